//! Runs streams, transactions, moments and totals for remote clients.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{
    Outcome, ReadLevel,
    client::{Ask, Attempt, Request, Response},
    replica::REPLY_BYTES_MAX,
    spans::{Layout, Routes},
};

use super::client_routes::RouteView;
use crate::{
    base::{
        error::{Code, Error, Result},
        runtime,
    },
    config::sharding::family_or_own_name,
    group::{
        calls::{
            encoding::idempotency_key,
            hangup::Hangup,
            node_request::{NodeAnswer, NodeRequest, RemoteCall, Scope, compact},
            router::Part,
        },
        hosted::Group,
        streams::{Topic, reader::Reader},
    },
    net::{
        access::{Intent, Principal, Reach},
        transport::external_client::ExternalClient,
    },
    node::{
        Shared,
        access::{authorization, request_roles},
        operations::{
            moments::{self, Terms},
            totals::plan::add_up_in_own_moment,
        },
    },
    transactions::{Home, PlannedCall, key::CallersKey, run},
};

/// Starts a task that answers the request in `query`, of a client of the group `name`.
pub(in crate::node) fn start(
    node: Arc<Shared>,
    caller: Result<Principal>,
    name: &str,
    query: &[u8],
    client: ExternalClient,
    attempt: Attempt,
) {
    let group = node.catalog.group(name);
    let request = NodeRequest::read(query).ok_or_else(unknown);
    let connection = client.without_weight();
    let hangup = Hangup::new(move || !connection.is_connected());
    runtime::spawn(async move {
        let running = node.request_gate.enter().ok_or_else(|| Error::stopping(Outcome::NotApplied));
        let result = async {
            let _running = running?;
            answer(&node, &caller?, &*group?, request?).await
        };
        let answer = hangup.scope(result).await.map_or_else(NodeAnswer::Error, NodeAnswer::Reply);
        client.answer(Response { attempt, result: Ok(compact(&answer).into()) });
    });
}

fn unknown() -> Error {
    Error::invalid("the node does not know this request; build the client from the same version")
}

fn authorize(node: &Shared, caller: &Principal, group: &Group, intent: &Intent<'_>) -> Result {
    if group.protocol.is_byzantine() {
        return Err(Error::new(
            Code::WrongProtocol,
            "a group under pbft takes only signed requests of remote clients",
        ));
    }
    authorization::authorize(node, caller, group, intent)
}

/// Reads the name and the key of an encoded command or query.
fn intent_of(group: &Group, encoded: &[u8], is_command: bool) -> Result<Intent<'static>> {
    let interface = group.kind.state.interface;
    let known = if is_command { interface.commands } else { interface.queries };
    let operation = request_roles::find(known, encoded).ok_or_else(unknown)?;
    Ok(Intent::new(operation, is_command, request_roles::reach_of(encoded)))
}

/// Checks that a caller may follow a topic. Returns what a reader on this node must read for it.
fn part_to_read(
    node: &Shared,
    caller: &Principal,
    group: &Group,
    topic: Topic,
) -> Result<(Part, Topic)> {
    let intent = match &topic {
        Topic::Answers(query) => intent_of(group, query, false)?,
        Topic::Events(key) => Intent::query("events", Reach::of_key(key.as_deref())),
        Topic::Within(_) => Intent::query("events", Reach::All),
    };
    authorize(node, caller, group, &intent)?;
    let unsharded = Layout::first_of(group.kind.state);
    let layout = group.family.as_ref().map_or(unsharded, |family| family.layout);
    // The client has its own router, and has chosen this region.
    let sink =
        if group.router.is_some() { Arc::clone(&group.log.inbox) as _ } else { group.sink() };
    let (topic, span) = match topic {
        Topic::Within(span) => (Topic::Events(None), span),
        other => (other, Default::default()),
    };
    Ok((Part::of_group(sink, layout, span), topic))
}

async fn answer(
    node: &Arc<Shared>,
    caller: &Principal,
    group: &Group,
    request: NodeRequest,
) -> Result<Bytes> {
    match request {
        NodeRequest::Next { topic, after, last_answer } => {
            let (part, topic) = part_to_read(node, caller, group, topic)?;
            Ok(compact(&Reader::next_page(part, topic, after, last_answer).await?))
        }
        NodeRequest::NextIfShort { topic, after } => {
            let (part, topic) = part_to_read(node, caller, group, topic)?;
            Ok(compact(&Reader::next_short_page(part, topic, after).await?))
        }
        NodeRequest::FrameworkVersion => Ok(compact(&group.log.status.versions().framework)),
        NodeRequest::Routes(region) => {
            let routes = present_routes(group, region).await?;
            RouteView { node, caller, group }.check_all(&routes)?;
            Ok(compact(&*routes))
        }
        NodeRequest::RoutesNear { region, keys } => {
            let routes = present_routes(group, region).await?;
            Ok(compact(&RouteView { node, caller, group }.near(&routes, &keys)))
        }
        NodeRequest::Transaction { calls, key, timeout } => {
            run_transaction(node, caller, group, calls, key, None, timeout).await
        }
        NodeRequest::ScopedTransaction { calls, key, scope, timeout } => {
            run_transaction(node, caller, group, calls, Some(key), Some(scope), timeout).await
        }
        NodeRequest::OpenMoment { families, time_limit } => {
            open_moment(node, caller, &families, time_limit).await
        }
        NodeRequest::ReadMoment { moment, group, query } => {
            let family = node.catalog.first_group(family_or_own_name(&group))?;
            let request = Request::Query { query: query.clone(), level: ReadLevel::Linearizable };
            authorization::authorize_request(node, caller, &family, &request)?;
            moments::remote::read(node, moment.parse()?, caller.name.clone(), &group, query).await
        }
        NodeRequest::CloseMoment(moment) => {
            moments::close(node, moment.parse()?, caller.name.clone()).await;
            Ok(compact(&()))
        }
        NodeRequest::Total { query, age_max } => {
            authorize(node, caller, group, &Intent::total(&query))?;
            let family = family_or_own_name(&group.name);
            Ok(compact(&add_up_in_own_moment(node, family, &query, age_max, None).await?))
        }
    }
}

async fn open_moment(
    node: &Arc<Shared>,
    caller: &Principal,
    families: &[String],
    time_limit: Duration,
) -> Result<Bytes> {
    authorization::authorize_moment(node, caller, families)?;
    let terms =
        Terms { caller: caller.name.clone(), time_limit: Some(time_limit), ..Terms::default() };
    let moment = moments::open(node, families, terms).await?;
    // The client routes its reads itself.
    let checked = moment.routes().try_for_each(|(root, routes)| {
        RouteView { node, caller, group: &*node.catalog.group(root)? }.check_all(routes)
    });
    if let Err(error) = checked {
        moments::close(node, moment.id, caller.name.clone()).await;
        let message =
            "the boundaries of regions are keys of other callers; read this moment over HTTP";
        return Err(Error::new(error.code(), message));
    }
    Ok(moment.for_remote_client())
}

/// Returns the routes of a root, after asking the region that has answered `Moved`.
async fn present_routes(group: &Group, region: Option<String>) -> Result<Arc<Routes>> {
    let router = group.router.as_ref().ok_or_else(unknown)?;
    router.refresh(region.as_deref(), 0).await;
    Ok(router.routes())
}

async fn run_transaction(
    node: &Shared,
    caller: &Principal,
    group: &Group,
    calls: Vec<RemoteCall>,
    key: Option<Bytes>,
    scope: Option<Scope>,
    timeout: Duration,
) -> Result<Bytes> {
    let plan = |RemoteCall { group, is_command, operation }| {
        let group = node.catalog.group(&group)?;
        authorize(node, caller, &group, &intent_of(&group, &operation, is_command)?)?;
        let ask = match is_command {
            true => Ask::Command(operation),
            false => Ask::Query { query: operation, level: ReadLevel::Linearizable },
        };
        Ok(PlannedCall::Group { sink: group.sink(), ask })
    };
    let key = key.map(|bytes| idempotency_key(&String::from_utf8_lossy(&bytes))).transpose()?;
    let key = CallersKey::new(key, scope)?;
    let calls = calls.into_iter().map(plan).collect::<Result<_>>()?;
    let replies = run(Home::Group(group.sink()), calls, key, Some(timeout)).await?;
    if replies.iter().map(Bytes::len).sum::<usize>() > REPLY_BYTES_MAX {
        let message =
            format!("the transaction is committed, but its replies exceed {REPLY_BYTES_MAX} bytes");
        return Err(Error::new(Code::TooLarge, message).having(Outcome::Applied));
    }
    Ok(compact(&replies))
}
