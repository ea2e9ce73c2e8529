//! Answers with a page of a family's changes.

use std::{sync::Arc, time::Duration};

use actix_web::{HttpResponse, http::header::ContentType};
use bytes::Bytes;
use consensus_core::{
    effects::EffectQuery,
    logs::{ChangeKind, FeedEntry},
};
use serde::Serialize;
use serde_json::value::RawValue;

use super::{
    Request, deadline,
    log::item_to_json,
    moments,
    scan::{authorized_query, read_limit, refuse_others, roots_of_family},
};
use crate::{
    base::{
        duration::IntoDuration,
        error::{Code, Error, Result},
    },
    group::{
        calls::{encoding::decode, hangup::Hangup},
        hosted::Group,
    },
    net::access::Intent,
    node::{Shared, access::authorization::authorize},
    replicated::changes::{ChangePage, plan::ChangesPlan},
};

/// A longer wait is cut to this. The page is then empty, and the consumer asks again.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Serialize)]
struct ShownPage {
    changes: Vec<ShownChange>,
    next: String,
    has_more: bool,
}

#[derive(Serialize)]
struct ShownChange {
    kind: &'static str,
    key: String,
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Box<RawValue>>,
}

/// Without a query in the path, the page has the states themselves.
pub(super) async fn page(request: Request) -> Result<HttpResponse> {
    let Request { node, path: [family, name, _], .. } = &request;
    let groups = roots_of_family(node, family)?;
    let group = Arc::clone(&groups[0]);
    if !group.kind.state.effects.has_changes {
        let message = format!("{family:?} has no feed on this node; add `#[replica(changes)]`");
        return Err(Error::new(Code::UnknownOperation, message));
    }
    let mut plan = ChangesPlan::new(moments::sinks_of(&request, &groups, None).await?);
    plan.deadline = deadline(&request.http)?;
    let arguments = apply_parameters(request.parameters()?, &mut plan)?;
    let listing = Intent::feed(String::new());
    if name.is_empty() {
        refuse_others(&arguments, "after, wait and limit")?;
        authorize(node, request.caller(), &group, &Intent::export(listing.reach.clone()))?;
    }
    let query = authorized_query(&request, &group, listing, name, arguments)?;
    let reading = plan.run(query.unwrap_or_else(|| EffectQuery::Export.to_request()));
    let page = end_of_wait(node).scope(reading).await?;
    let body = if name.is_empty() {
        // The forms of a table's states count in the versions of its keyspace.
        let kind = node.catalog.group(&group.name)?.kind;
        let convert = move || {
            show(page, &group, &|key, exported| {
                let state =
                    kind.exported_to_json(Some(&group.stored_key(key)), decode(exported)?)?;
                RawValue::from_string(state).map_err(unwritable)
            })
        };
        // A deeply nested state needs a large stack.
        node.surroundings.platform.unblock(convert).await?
    } else {
        let to_json = (group.kind.reply_to_json)(name);
        show(page, &group, &|_, answer| to_json(answer))?
    };
    Ok(HttpResponse::Ok().content_type(ContentType::json()).body(body))
}

/// A consumer waits no longer once it has hung up, or once the node shuts down.
fn end_of_wait(node: &Arc<Shared>) -> Hangup {
    let of_connection = Hangup::current();
    let node = Arc::clone(node);
    Hangup::new(move || {
        of_connection.as_ref().is_some_and(Hangup::has_happened)
            || node.request_gate.enter().is_none()
    })
}

/// Returns the other parameters, which are the arguments of the query.
fn apply_parameters(
    parameters: Vec<(String, String)>,
    plan: &mut ChangesPlan,
) -> Result<Vec<(String, String)>> {
    let mut arguments = Vec::new();
    for (name, text) in parameters {
        match &*name {
            "after" => plan.cursor = Some(text),
            "wait" => plan.wait = text.as_str().into_duration()?.min(WAIT_MAX),
            "limit" => plan.limit = read_limit(&text),
            _ => arguments.push((name, text)),
        }
    }
    Ok(arguments)
}

type AnswerToJson<'a> = &'a dyn Fn(&str, &Bytes) -> Result<Box<RawValue>>;

fn show(
    page: ChangePage<FeedEntry>,
    group: &Group,
    answer_to_json: AnswerToJson<'_>,
) -> Result<String> {
    let changes = page.items.into_iter().map(|FeedEntry { key, revision, kind, value }| {
        let (kind, time, value) = match kind {
            ChangeKind::State => ("state", None, Some(answer_to_json(&key, &value)?)),
            ChangeKind::Item(time) => ("item", Some(time.0), Some(item_to_json(group)?(&value)?)),
            ChangeKind::Deleted => ("deleted", None, None),
        };
        Ok(ShownChange { kind, key, revision, time, value })
    });
    let changes = changes.collect::<Result<_>>()?;
    serde_json::to_string(&ShownPage { changes, next: page.next, has_more: page.has_more })
        .map_err(unwritable)
}

fn unwritable(error: serde_json::Error) -> Error {
    Error::new(Code::Undecodable, format!("a change cannot be written as JSON: {error}"))
}
