//! Answers with a page of the states themselves.
//!
//! All pages of an export show one moment. The first one opens it, the cursor names it, and the last
//! one ends it.

use std::sync::Arc;

use actix_web::{HttpResponse, http::header::ContentType};
use consensus_core::{Outcome, internal::ExportedState, scan::successor};
use serde_json::Value;
use tokio::sync::oneshot;

use super::{
    Request,
    admin::roots_with_states,
    deadline, moments,
    scan::{apply_range, refuse_others},
};
use crate::{
    answers::{OpenedMoment, to_json},
    base::error::{Code, Error, Result},
    group::hosted::Group,
    net::access::{Intent, Reach},
    node::{access::authorization::authorize, operations::moments::MomentId},
    replicated::{
        export::{read_only_state, read_states},
        scan::{Page, ScanPlan},
    },
};

/// A cursor is this text, a moment, a colon and a key. Without a moment, it is only the key.
const CURSOR_START: &str = "@moment:";

/// Some states with their keys.
struct StatePage {
    states: Vec<(Option<String>, ExportedState)>,
    next: Option<String>,
    moment: Option<OpenedMoment>,
}

pub(super) async fn export(request: Request) -> Result<HttpResponse> {
    let Request { node, path: [name, ..], .. } = &request;
    let groups = roots_with_states(node, name)?;
    let StatePage { states, next, moment } = if groups[0].kind.has_keys {
        read_family(&request, &groups).await?
    } else {
        read_single_state(&request, &groups[0]).await?
    };
    let group = Arc::clone(&groups[0]);
    // The forms of a table's states count in the versions of its keyspace.
    let kind = node.catalog.group(&group.name)?.kind;
    let (finished, lines) = oneshot::channel::<Result<Vec<String>>>();
    // The conversion runs the user's code, and a deeply nested state needs a large stack.
    node.surroundings.platform.run_blocking(Box::new(move || {
        let lines = states.into_iter().map(|(key, state)| {
            kind.export_line(key.as_deref().map(|key| group.stored_key(key)).as_deref(), state)
        });
        finished.send(lines.collect()).ok();
    }));
    let lines = lines.await.map_err(|_| Error::stopping(Outcome::NotApplied))??.join(",");
    let next = Value::from(next);
    let moment = to_json(&moment);
    // A `Value` would round integers of over 64 bits.
    let body = format!(r#"{{"states":[{lines}],"next":{next},"moment":{moment}}}"#);
    Ok(HttpResponse::Ok().content_type(ContentType::json()).body(body))
}

async fn read_single_state(request: &Request, group: &Group) -> Result<StatePage> {
    let name = &request.path[0];
    let refusal = match request.parameters()?.first() {
        Some((parameter, _)) => Some(parameter.clone()),
        None => moments::in_header(request).await?.map(|_| moments::HEADER.to_owned()),
    };
    if let Some(needless) = refusal {
        let message = format!("{name:?} has a single state, so leave out `{needless}`");
        return Err(Error::new(Code::InvalidArgument, message));
    }
    authorize(&request.node, request.caller(), group, &Intent::export(Reach::All))?;
    let state = read_only_state(group.sink()).await?;
    Ok(StatePage { states: vec![(None, state)], next: None, moment: None })
}

async fn read_family(request: &Request, groups: &[Arc<Group>]) -> Result<StatePage> {
    let mut parameters = request.parameters()?;
    let in_cursor = take_moment_of_cursor(&mut parameters)?;
    let mut plan = ScanPlan::new(groups.iter().map(|group| group.sink()).collect());
    plan.deadline = deadline(&request.http)?;
    let reach = select_keys(parameters, &mut plan)?;
    // One state is of one moment anyway.
    let needs_moment = !matches!(reach, Reach::Key(_)) && !groups[0].is_eventual();
    authorize(&request.node, request.caller(), &groups[0], &Intent::export(reach))?;

    let in_header = moments::in_header(request).await?;
    let owns_moment = in_header.is_none();
    let moment = match (in_header, in_cursor) {
        (Some(moment), _) => Some(moment),
        (None, Some(id)) => Some(moments::find_for(request, id).await?),
        (None, None) if needs_moment => Some(moments::open_for(request, &request.path[..1]).await?),
        (None, None) => None,
    };
    if let Some(moment) = &moment {
        plan.groups = plan.groups.iter().map(|present| moment.sink_for(&**present)).collect();
    }
    let mut page = read_states(plan).await;
    if let Some(moment) = moment.as_ref().filter(|_| owns_moment) {
        match &mut page {
            Ok(Page { next: Some(key), .. }) => *key = format!("{CURSOR_START}{}:{key}", moment.id),
            // The caller may repeat this page.
            Err(_) if in_cursor.is_some() => {}
            Ok(_) | Err(_) => moments::close_for(request, moment.id).await,
        }
    }
    let Page { items, next } = page?;
    let states = items.into_iter().map(|(key, state)| (Some(key), state)).collect();
    Ok(StatePage { states, next, moment: moment.as_ref().map(moments::describe) })
}

/// Returns the moment that the parameter `after` names, and leaves only the key there.
fn take_moment_of_cursor(parameters: &mut [(String, String)]) -> Result<Option<MomentId>> {
    let Some((_, cursor)) = parameters.iter_mut().find(|(name, _)| name == "after") else {
        return Ok(None);
    };
    let parts = cursor.strip_prefix(CURSOR_START).and_then(|rest| rest.split_once(':'));
    let Some((id, key)) = parts else { return Ok(None) };
    let id = id.parse()?;
    *cursor = key.to_owned();
    Ok(Some(id))
}

/// Sets the range of an export from its parameters, and returns it as the rule sees it.
fn select_keys(parameters: Vec<(String, String)>, plan: &mut ScanPlan) -> Result<Reach<'static>> {
    if let [(parameter, key)] = &parameters[..]
        && parameter == "key"
    {
        plan.range.start.clone_from(key);
        plan.range.end = Some(successor(key));
        return Ok(Reach::Key(key.clone().into()));
    }
    let others = apply_range(parameters, plan);
    refuse_others(&others, "either key, or prefix, start, after, end and limit")?;
    Ok(Reach::of_scan(&plan.unread_range()))
}
