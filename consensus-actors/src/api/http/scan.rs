//! Lists the keys of a family, and deletes those with a prefix.

use std::{ops::Bound, sync::Arc};

use actix_web::HttpResponse;
use bytes::Bytes;
use consensus_core::{Operation, internal::without_key, scan::KeyRange};
use serde::Deserialize;

use super::{
    Request, admin::roots_with_states, calls, deadline, levels, lookup, moments, read_parameters,
};
use crate::{
    answers::Keys,
    base::{
        arguments::Arguments,
        error::{Error, Result},
        json::ToJson,
        runtime::try_join_all,
    },
    group::{
        calls::{encoding::operation, session::Past},
        hosted::{Group, Replied},
        named_call::NamedCall,
    },
    net::access::{Intent, Reach},
    node::{Shared, access::authorization::authorize},
    replicated::scan::{DELETES_AT_ONCE, EncodedPage, ScanPlan, check_deleted_prefix, partly_done},
};

/// Answers with a page of keys. If the path names a query, each key comes with its reply.
pub(super) async fn scan(request: Request) -> Result<HttpResponse> {
    let Request { node, path: [family, query, _], .. } = &request;
    let has_query = !query.is_empty();
    let groups = roots_of_family(node, family)?;
    let session = levels::session(&request.http)?;
    let mut plan = ScanPlan::new(moments::sinks_of(&request, &groups, Some(&session)).await?);
    plan.deadline = deadline(&request.http)?;
    if groups[0].kind.has_integer_keys() {
        plan.compare_keys_by_value();
    }
    let mut arguments = apply_range(request.parameters()?, &mut plan);
    let declared = groups[0].kind.state.interface.queries.iter().find(|known| known.name == query);
    if !declared.is_some_and(has_argument_order) {
        for (_, order) in arguments.extract_if(.., |(name, _)| name == "order") {
            plan.order = lookup::read_order(&order)?;
        }
    }
    if !has_query {
        refuse_others(&arguments, "prefix, start, after, end, order and limit")?;
    }
    let listing = Intent::query("scan", reach_of(&plan));
    plan.range.query = authorized_query(&request, &groups[0], listing, query, arguments)?;
    let to_json = has_query.then(|| (groups[0].kind.reply_to_json)(query));
    answer_with_page(plan.run().await?, to_json, &session)
}

/// Returns the keys of a scan as the rule of `authorize` sees them.
pub(super) fn reach_of(plan: &ScanPlan) -> Reach<'static> {
    // A rule compares texts, and a range of numbers may have any of these.
    let texts = if plan.is_by_value() { KeyRange::default() } else { plan.unread_range() };
    Reach::of_scan(&texts)
}

pub(super) fn roots_of_family(node: &Shared, name: &str) -> Result<Vec<Arc<Group>>> {
    let groups = roots_with_states(node, name)?;
    if !groups[0].kind.has_keys {
        let message = format!("{name:?} has a single state, and no keys; name a family");
        return Err(Error::invalid(message));
    }
    Ok(groups)
}

/// Deletes a page of the states with a prefix, and answers with their keys.
pub(super) async fn delete_prefix(request: Request) -> Result<HttpResponse> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Parameters {
        prefix: String,
        after: Option<String>,
    }
    let Request { node, http, path: [family, ..], .. } = &request;
    let Parameters { prefix, after } = read_parameters(http, "?prefix=TEXT&after=KEY")?;
    check_deleted_prefix(&prefix)?;
    let groups = roots_of_family(node, family)?;
    let session = levels::session(http)?;
    let mut plan = ScanPlan::new(groups.iter().map(|group| session.attach(group.sink())).collect());
    plan.range.prefix = prefix;
    plan.range.limit = DELETES_AT_ONCE;
    plan.cursors.extend(after);
    plan.deadline = deadline(http)?;
    let listing = Intent::query("scan", Reach::of_scan(&plan.unread_range()));
    authorize(node, request.caller(), &groups[0], &listing)?;
    let page = plan.run().await?;

    // No delete is sent before all of the page are authorized.
    let mut deletes = Vec::new();
    for (key, _) in &page.items {
        deletes.push(calls::deletion(&request, Some(key), None)?);
    }
    for Replied { session: token, .. } in try_join_all(deletes).await.map_err(partly_done)? {
        session.add_token(token);
    }
    answer_with_page(page, None, &session)
}

/// Checks that the caller may list some keys, and may call the query `name` on them.
/// Returns the encoded query, or `None` if `name` is empty.
pub(super) fn authorized_query(
    request: &Request,
    group: &Group,
    listing: Intent<'_>,
    name: &str,
    mut arguments: Vec<(String, String)>,
) -> Result<Option<Bytes>> {
    authorize(&request.node, request.caller(), group, &listing)?;
    if name.is_empty() {
        return Ok(None);
    }
    authorize(&request.node, request.caller(), group, &Intent::query(name, listing.reach))?;
    // The prefix marks an argument whose name the route uses too, as in `arg.limit`.
    for (argument, _) in &mut arguments {
        *argument = argument.strip_prefix("arg.").unwrap_or(argument).to_owned();
    }
    // The query is encoded as a call to the empty key, and then that key is cut off.
    let arguments = Arguments::Text(arguments);
    let call = NamedCall { state: Some(""), name, arguments, eventual: Default::default() };
    let (_, ask) = group.query_call(call)?.into_parts();
    Ok(Some(Bytes::copy_from_slice(without_key(operation(&ask?)))))
}

/// Answers with the keys of a page. With `to_json`, each has the reply of a query.
pub(super) fn answer_with_page(
    page: EncodedPage,
    to_json: Option<ToJson>,
    session: &Past,
) -> Result<HttpResponse> {
    let convert = |to_json: ToJson| page.items.iter().map(|(_, reply)| to_json(reply)).collect();
    let replies: Option<Result<Vec<_>>> = to_json.map(convert);
    let keys = page.items.into_iter().map(|(key, _)| key).collect();
    let answer = Keys { keys, replies: replies.transpose()?, next: page.next };
    Ok(levels::ok_with_token(session.token()).json(answer))
}

/// Returns whether the parameter `order` belongs to a query. Callers of earlier releases rely on that.
pub(super) fn has_argument_order(query: &Operation) -> bool {
    query.arguments.iter().any(|argument| argument.name == "order")
}

/// Sets the range of a scan from the parameters, and returns the other parameters.
pub(super) fn apply_range(
    parameters: Vec<(String, String)>,
    plan: &mut ScanPlan,
) -> Vec<(String, String)> {
    let mut others = Vec::new();
    for (parameter, value) in parameters {
        match &*parameter {
            "prefix" => plan.range.prefix = value,
            "start" => plan.begin_at(Bound::Included(&value)),
            "after" => plan.cursors.push(value),
            "end" => plan.range.end = Some(value),
            "limit" => plan.range.limit = read_limit(&value),
            _ => others.push((parameter, value)),
        }
    }
    others
}

/// Any other text than a number gives 0. Each plan refuses that, and names the valid limits.
pub(super) fn read_limit(text: &str) -> usize {
    text.parse().unwrap_or(0)
}

pub(super) fn refuse_others(others: &[(String, String)], known: &str) -> Result {
    let Some((parameter, _)) = others.first() else { return Ok(()) };
    Err(Error::invalid(format!("{parameter:?} is not a parameter; use {known}")))
}
