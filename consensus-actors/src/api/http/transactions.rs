//! `/v1/transactions`: runs transactions, and shows those that are not finished.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use actix_web::HttpResponse;
use consensus_core::{
    GroupId,
    eventual::SessionToken,
    transaction::{Answer, Decision, TransactionCommand, TransactionId},
};
use serde::{Deserialize, Deserializer};

use super::{Request, deadline, header, levels, ok, read_parameters, rule::may_see_keys};
use crate::{
    answers::{Done, OpenTransaction, Replies, Transactions},
    base::{
        arguments::{self, Arguments, JsonArguments},
        duration::IntoDuration,
        error::{Code, Error, Result},
        json,
    },
    config::table::ELECTION_TIMEOUT,
    group::{
        calls::{encoding::idempotency_key, node_request::Scope},
        named_call::NamedCall,
        status::error_of_hang,
    },
    net::access::{Intent, Principal, Reach},
    node::{
        Shared, access::authorization::authorize, health::open_transactions::open_transactions,
        regions::summary::describe_regions,
    },
    transactions::{
        self, PlannedCall,
        forced_decision::check_forced_decision,
        key::{CallersKey, two_scopes, unchanged_scope},
    },
};

/// The maximum number of calls in a request.
const CALLS_MAX: usize = 256;

/// A transaction in a request.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Transaction<'a> {
    #[serde(borrow)]
    calls: Vec<CallInTransaction<'a>>,
    timeout: Option<String>,
    /// The state to which the idempotency key belongs: `FAMILY/KEY`, or `GROUP`.
    #[serde(default, deserialize_with = "scope_name")]
    scope: Option<String>,
    #[serde(default, deserialize_with = "scope_name")]
    transitional_scope: Option<String>,
}

/// Refuses `null`. A caller's unset variable would otherwise turn the key into another one.
fn scope_name<'de, D: Deserializer<'de>>(
    field: D,
) -> std::result::Result<Option<String>, D::Error> {
    String::deserialize(field).map(Some)
}

/// Refuses a scope in the URL, where nodes of earlier releases would ignore it.
fn refuse_scope_in_url(parameters: &str) -> Result {
    let is_scope =
        |text: &str| text.starts_with("scope=") || text.starts_with("transitional_scope=");
    if parameters.split('&').any(is_scope) {
        let message = "a scope cannot be in the URL; make it a field of the body, beside `calls`";
        return Err(Error::invalid(message));
    }
    Ok(())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CallInTransaction<'a> {
    #[serde(borrow)]
    group: Cow<'a, str>,
    /// The key of the state, if the group is a family.
    key: Option<String>,
    /// The command or query.
    #[serde(borrow)]
    call: Cow<'a, str>,
    #[serde(default, borrow)]
    arguments: JsonArguments<'a>,
    /// The arguments as texts, each of which is read as the type that the operation expects.
    #[serde(default)]
    texts: BTreeMap<String, String>,
}

impl CallInTransaction<'_> {
    fn is_for(&self, scope: &str) -> bool {
        let Some(rest) = scope.strip_prefix(&*self.group) else { return false };
        match &self.key {
            Some(key) => rest.strip_prefix('/') == Some(key),
            None => rest.is_empty(),
        }
    }
}

const FORM: &str = "{\"calls\":[{\"group\":\"bank\",\"key\":\"alice\",\"call\":\"withdraw\",\
                    \"arguments\":{\"cents\":30}}]}";

/// Runs a transaction.
pub(super) async fn run(request: Request) -> Result<HttpResponse> {
    let caller = request.caller().clone();
    let Request { node, http, body, .. } = request;
    node.check_membership()?;
    refuse_scope_in_url(http.query_string())?;
    let body = json::without_mark(&body);
    let transaction = json::check(&body).and_then(|()| serde_json::from_slice(&body));
    let Transaction { calls, timeout, scope, transitional_scope } =
        transaction.map_err(|error| {
            let message = format!("the body is not a transaction: {error}; write {FORM}");
            Error::new(Code::MalformedBody, message)
        })?;
    if calls.is_empty() || calls.len() > CALLS_MAX {
        let message = format!("a transaction has 1 to {CALLS_MAX} calls, not {}", calls.len());
        return Err(Error::invalid(message));
    }
    if scope.is_some() && transitional_scope.is_some() {
        return Err(two_scopes());
    }
    let is_transitional = transitional_scope.is_some();
    let scope_name = scope.or(transitional_scope);
    let mut scope = None;
    let mut conversions = Vec::with_capacity(calls.len());
    let mut planned = Vec::with_capacity(calls.len());
    for (position, requested) in calls.into_iter().enumerate() {
        let is_for_scope = scope_name.as_ref().is_some_and(|name| requested.is_for(name));
        let (call, to_json) = plan_call(&node, &caller, requested)
            .map_err(|error| error.with_prefix(&format!("call {}: ", position + 1)))?;
        if is_for_scope && call.is_command() {
            scope = Some(Scope { call: position, is_transitional });
        }
        planned.push(call);
        conversions.push(to_json);
    }
    if let Some(name) = scope_name.filter(|_| scope.is_none()) {
        return Err(unchanged_scope().with_prefix(&format!(
            "scope {name:?}, read as GROUP or as FAMILY/KEY like \"bank/alice\": "
        )));
    }
    let key = header(&http, "Idempotency-Key", Code::InvalidKey)?;
    let key = CallersKey::new(key.map(idempotency_key).transpose()?, scope)?;
    let timeout = timeout.map(|timeout| timeout.into_duration()).transpose()?;
    let timeout = timeout.or(deadline(&http)?);
    let home = transactions::Home::Node(Arc::clone(&node.transactions));
    let replies = transactions::run(home, planned, key, timeout).await;
    let replies = replies.map_err(|error| error.with_reply_types(&conversions))?;
    let converted = replies.iter().zip(conversions).map(|(reply, to_json)| to_json(reply));
    let replies = converted.collect::<Result<Vec<_>>>()?;
    let token = Arc::new(SessionToken::of_several_logs());
    Ok(levels::ok_with_token(Some(token)).json(Replies { replies }))
}

fn plan_call(
    node: &Shared,
    caller: &Principal,
    requested: CallInTransaction<'_>,
) -> Result<(PlannedCall, json::ToJson)> {
    let state = requested.key.as_deref();
    let names = requested.arguments.keys().chain(requested.texts.keys()).map(String::as_str);
    arguments::check_names(names.collect()).map_err(Error::invalid)?;
    let arguments = if requested.texts.is_empty() {
        Arguments::Json(requested.arguments)
    } else {
        Arguments::Text(requested.texts.into_iter().collect())
    };
    let named = NamedCall { state, name: &requested.call, arguments, eventual: Default::default() };
    let group = node.catalog.group_of(&requested.group, state)?;
    let is_command =
        group.kind.state.interface.queries.iter().all(|query| query.name != requested.call);
    let intent = Intent::new(&requested.call, is_command, Reach::of_key(state));
    authorize(node, caller, &group, &intent)?;
    let call = PlannedCall::Group { ask: group.transaction_call(named)?, sink: group.sink() };
    Ok((call, (group.kind.reply_to_json)(&requested.call)))
}

/// A transaction is usually finished within this time, and not listed before that.
const USUAL_AGE: Duration = Duration::from_secs(1);

/// The transactions to list.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ListArguments {
    /// Whether young ones are listed, too.
    #[serde(default)]
    all: bool,
}

/// Lists the transactions that the groups on this node have not finished.
pub(super) async fn list(request: Request) -> Result<HttpResponse> {
    let Request { node, http, .. } = &request;
    let ListArguments { all } = read_parameters(http, "?all=true, or no parameters")?;
    let mut found = open_transactions(node, None).await;
    check_none_hangs(node)?;
    found.retain(|transaction| all || Duration::from_millis(transaction.age_ms) >= USUAL_AGE);
    answer_with(&request, found)
}

fn answer_with(request: &Request, mut transactions: Vec<OpenTransaction>) -> Result<HttpResponse> {
    for OpenTransaction { group, locks, .. } in &mut transactions {
        if let Some(locks) = locks
            && !may_see_keys(request, group)
        {
            locks.keys.clear();
        }
    }
    let unlisted_regions =
        describe_regions(&request.node, None).families.iter().map(|family| family.leaderless).sum();
    ok(&Transactions { transactions, unlisted_regions })
}

fn read_id(text: &str) -> Result<TransactionId> {
    text.parse().map_err(|error| Error::invalid(format!("{text:?} is not a transaction: {error}")))
}

/// A list would lack the transactions of a replica that hangs.
fn check_none_hangs(node: &Shared) -> Result {
    let mut groups = node.groups.all().into_iter();
    let hanging = groups.find(|(_, group)| group.log.status.is_hanging.load(Relaxed));
    hanging.map_or(Ok(()), |(name, group)| Err(error_of_hang(&name, &group.log.status)))
}

async fn find_one(node: &Arc<Shared>, id: &str) -> Result<(TransactionId, Vec<OpenTransaction>)> {
    let id = read_id(id)?;
    let found = open_transactions(node, Some(&id.to_string())).await;
    check_none_hangs(node)?;
    if found.is_empty() {
        let message = format!(
            "no group on this node has an unfinished transaction {id}; it is finished, or it has \
             never begun here"
        );
        return Err(Error::new(Code::UnknownTransaction, message));
    }
    Ok((id, found))
}

/// Shows an unfinished transaction, with a row for each group.
pub(super) async fn show(request: Request) -> Result<HttpResponse> {
    let (_, found) = find_one(&request.node, &request.path[0]).await?;

    answer_with(&request, found)
}

/// The arguments of an operator's request.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OrderArguments {
    reason: Option<String>,
    decision: Option<String>,
}

/// Carries out an operator's request. `resolve` decides for the groups that are in doubt, and
/// `forget` deletes what is known of such a decision.
pub(super) async fn order(request: Request) -> Result<HttpResponse> {
    let Request { node, http, path: [id, order, ..], .. } = request;
    const WANTED: &str = "?decision=commit&reason=WHY, or ?decision=abort&reason=WHY";
    let OrderArguments { reason, decision } = read_parameters(&http, WANTED)?;
    let (id, found) = find_one(&node, &id).await?;
    let reason = reason.filter(|reason| !reason.trim().is_empty());
    let (command, state) = match (&*order, decision.as_deref()) {
        ("resolve", Some("commit" | "abort")) if reason.is_none() => {
            let message = "a reason is missing, which is written to the log; add &reason=WHY";
            return Err(Error::invalid(message));
        }
        ("resolve", Some(decision @ ("commit" | "abort"))) => {
            let decision = match decision {
                "commit" => Decision::Commit,
                _ => Decision::Abort,
            };
            (TransactionCommand::Override { id, decision }, "in_doubt")
        }
        ("forget", None) => (TransactionCommand::ForgetOverride { id }, "overridden"),
        ("resolve" | "forget", _) => {
            let message = format!("the arguments of {order:?} are invalid; write {WANTED}");
            return Err(Error::invalid(message));
        }
        _ => {
            let message = format!("{order:?} is unknown; use resolve or forget");
            return Err(Error::new(Code::UnknownPath, message));
        }
    };
    let concerned: Vec<_> = found.iter().filter(|transaction| transaction.state == state).collect();
    if concerned.is_empty() {
        let message = format!(
            "{order:?} is not possible for the transaction {id}: {}",
            if order == "forget" {
                "no operator has decided for one of its groups"
            } else {
                "no group on this node waits for its decision"
            }
        );
        return Err(Error::new(Code::OrderRefused, message));
    }
    if let TransactionCommand::Override { decision, .. } = command {
        let election_timeout = node.settings.current().get(&ELECTION_TIMEOUT);
        check_forced_decision(&node.transactions, id, &found, decision, election_timeout).await?;
    }
    let mut groups = Vec::new();
    for OpenTransaction { group, .. } in concerned {
        let answer = node.transactions.send_to_group(GroupId::named(group), &command, None).await?;
        if answer == Answer::Expired {
            // The group has learned the real decision meanwhile, or is the home itself.
            continue;
        }
        tracing::warn!(transaction = %id, %group, %order, ?decision, ?reason, "an operator decided");
        groups.push(group.clone());
    }
    if groups.is_empty() {
        let message = format!("nothing was forced: the coordinator group decides transaction {id}");
        return Err(Error::new(Code::OrderRefused, message));
    }
    ok(&Done { done: order, groups: Some(groups) })
}
