//! Answers with a page of the states themselves, or of the items in their logs.
//!
//! All pages of an export show one moment. The first one opens it, the cursor names it, and the last
//! one ends it.

use std::{ops::Bound, sync::Arc};

use actix_web::{HttpResponse, http::header::ContentType};
use consensus_core::{
    effects::PAGE_LIMIT,
    internal::{ExportedState, stored_key},
    scan::{PAGE_KEYS_MAX, successor},
};
use serde::Serialize;
use serde_json::Value;

use super::{
    Request,
    admin::roots_with_states,
    deadline,
    log::{ShownItem, item_to_json},
    moments,
    scan::{apply_range, reach_of, refuse_others, roots_of_family},
};
use crate::{
    answers::{OpenedMoment, to_json},
    base::{
        error::{Error, Result},
        json::ToJson,
    },
    config::sharding::group_in_family,
    group::hosted::Group,
    net::access::{Intent, Reach},
    node::{access::authorization::authorize, operations::moments::MomentId},
    replicated::{
        export::{read_only_state, read_states},
        log::LogPlan,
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
    let convert = move || {
        let lines = states.into_iter().map(|(key, state)| {
            kind.export_line(key.as_deref().map(|key| group.stored_key(key)).as_deref(), state)
        });
        lines.collect::<Result<Vec<_>>>()
    };
    // Converting runs the user's code, and a deeply nested state needs a large stack.
    let lines = node.surroundings.platform.unblock(convert).await?.join(",");
    let next = Value::from(next);
    let moment = to_json(&moment);
    // A `Value` would round integers of over 64 bits.
    let body = format!(r#"{{"states":[{lines}],"next":{next},"moment":{moment}}}"#);
    Ok(HttpResponse::Ok().content_type(ContentType::json()).body(body))
}

pub(super) async fn export_log(request: Request) -> Result<HttpResponse> {
    #[derive(Serialize)]
    struct ItemPage {
        items: Vec<ShownItem>,
        next: Option<String>,
        moment: Option<OpenedMoment>,
    }
    let groups = roots_of_family(&request.node, &request.path[0])?;
    let to_json = item_to_json(&groups[0])?;
    let mut parameters = request.parameters()?;
    let in_cursor = take_moment_of_cursor(&mut parameters)?;
    let after =
        parameters.extract_if(.., |(name, _)| name == "after").last().map(|(_, after)| after);
    let (plan, reach) = plan_scan(&request, &groups, parameters)?;
    for intent in [Intent::export(reach.clone()), Intent::query("log", reach)] {
        authorize(&request.node, request.caller(), &groups[0], &intent)?;
    }
    let read = async |plan| read_items(plan, after.as_deref(), to_json).await;
    let (Page { items, next }, moment) = in_moment(&request, plan, in_cursor, true, read).await?;
    Ok(HttpResponse::Ok().json(ItemPage { items, next, moment }))
}

/// Reads the logs of the next keys. The cursor `after` is the `next` of a log, a colon, and its key.
async fn read_items(
    mut scan: ScanPlan,
    after: Option<&str>,
    to_json: ToJson,
) -> Result<Page<ShownItem>> {
    let (place, first_key) = after.unwrap_or(":").split_once(':').ok_or_else(|| {
        Error::invalid("the cursor is not the `next` of an export; begin again without `after`")
    })?;
    if !scan.is_by_value() {
        scan.begin_at(Bound::Included(first_key));
    } else if after.is_some() {
        // The key of a cursor is never before the start, although its text may be.
        first_key.clone_into(&mut scan.range.start);
    }
    let roots = scan.groups.clone();
    let deadline = scan.deadline;
    let keys = scan.run().await?.into_keys();
    let mut items = Vec::new();
    let mut bytes = 0;
    for key in &keys.items {
        if items.len() >= PAGE_KEYS_MAX || bytes >= PAGE_LIMIT.bytes {
            return Ok(Page { items, next: Some(format!(":{key}")) });
        }
        let table = roots[0].table();
        let root = &roots[group_in_family(table.is_some(), key, roots.len())];
        let mut log = LogPlan::new(
            Arc::clone(root),
            table.map_or_else(|| key.clone(), |table| stored_key(table, key)),
        );
        log.after = Some(place.to_owned()).filter(|place| key == first_key && !place.is_empty());
        log.deadline = deadline;
        let page = log.run().await?;
        for item in &page.items {
            bytes += key.len() + item.1.len();
            items.push(ShownItem::new(item, to_json)?.with_key(key));
        }
        if let Some(place) = page.next {
            return Ok(Page { items, next: Some(format!("{place}:{key}")) });
        }
    }
    Ok(Page { items, next: keys.next.map(|last| format!(":{}", successor(&last))) })
}

async fn read_single_state(request: &Request, group: &Group) -> Result<StatePage> {
    let name = &request.path[0];
    let refusal = match request.parameters()?.first() {
        Some((parameter, _)) => Some(parameter.clone()),
        None => moments::in_header(request).await?.map(|_| moments::HEADER.to_owned()),
    };
    if let Some(needless) = refusal {
        let message = format!("{name:?} has a single state, so leave out `{needless}`");
        return Err(Error::invalid(message));
    }
    authorize(&request.node, request.caller(), group, &Intent::export(Reach::All))?;
    let state = read_only_state(group.sink()).await?;
    Ok(StatePage { states: vec![(None, state)], next: None, moment: None })
}

async fn read_family(request: &Request, groups: &[Arc<Group>]) -> Result<StatePage> {
    let mut parameters = request.parameters()?;
    let in_cursor = take_moment_of_cursor(&mut parameters)?;
    let (plan, reach) = plan_scan(request, groups, parameters)?;
    // One state is of one moment anyway.
    let needs_moment = !matches!(reach, Reach::Key(_)) && !groups[0].is_eventual();
    authorize(&request.node, request.caller(), &groups[0], &Intent::export(reach))?;
    let (Page { items, next }, moment) =
        in_moment(request, plan, in_cursor, needs_moment, read_states).await?;
    let states = items.into_iter().map(|(key, state)| (Some(key), state)).collect();
    Ok(StatePage { states, next, moment })
}

/// Reads a page in the moment of the request's header or cursor, or else in a new one if it needs one.
async fn in_moment<T>(
    request: &Request,
    mut plan: ScanPlan,
    in_cursor: Option<MomentId>,
    needs_moment: bool,
    read: impl AsyncFnOnce(ScanPlan) -> Result<Page<T>>,
) -> Result<(Page<T>, Option<OpenedMoment>)> {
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
    let mut page = read(plan).await;
    if let Some(moment) = moment.as_ref().filter(|_| owns_moment) {
        match &mut page {
            Ok(Page { next: Some(key), .. }) => *key = format!("{CURSOR_START}{}:{key}", moment.id),
            // The caller may repeat this page.
            Err(_) if in_cursor.is_some() => {}
            Ok(_) | Err(_) => moments::close_for(request, moment.id).await,
        }
    }
    Ok((page?, moment.as_ref().map(moments::describe)))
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

/// Returns the scan that the parameters of an export ask for, and its keys as the rule sees them.
fn plan_scan(
    request: &Request,
    groups: &[Arc<Group>],
    parameters: Vec<(String, String)>,
) -> Result<(ScanPlan, Reach<'static>)> {
    let mut plan = ScanPlan::new(groups.iter().map(|group| group.sink()).collect());
    plan.deadline = deadline(&request.http)?;
    if let [(parameter, key)] = &parameters[..]
        && parameter == "key"
    {
        plan.range.start.clone_from(key);
        plan.range.end = Some(successor(key));
        return Ok((plan, Reach::Key(key.clone().into())));
    }
    let others = apply_range(parameters, &mut plan);
    refuse_others(&others, "either key, or prefix, start, after, end and limit")?;
    // A whole family is exported without the index of its keys, which may not be built yet.
    let has_bounds = !plan.range.start.is_empty() || plan.range.end.is_some();
    if has_bounds && groups[0].kind.has_integer_keys() {
        plan.compare_keys_by_value();
    }
    let reach = reach_of(&plan);
    Ok((plan, reach))
}
