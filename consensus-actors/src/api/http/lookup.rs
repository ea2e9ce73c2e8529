//! Finds the keys of a family by the values of an index.

use std::{
    ops::Bound::{Excluded, Included, Unbounded},
    sync::Arc,
};

use actix_web::HttpResponse;
use consensus_core::index::{Interval, Order, without_text_end};

use super::{
    Request,
    admin::roots_with_states,
    deadline, levels, moments,
    scan::{answer_with_page, authorized_query, read_limit},
};
use crate::{
    answers::{Count, to_json},
    base::{
        error::{Code, Error, Result},
        suggest::listed,
    },
    group::calls::session::Past,
    net::access::Intent,
    replicated::lookup::{
        conditions::{keep_encoded, keep_encoded_prefix},
        plan::LookupPlan,
    },
    schema::IndexType,
};

/// The parameters with which a lookup chooses its keys. The first four take values of the index.
pub(super) const PARAMETERS: [&str; 8] =
    ["equal", "prefix", "start", "end", "key_prefix", "order", "after", "limit"];

/// Answers with a page of keys. If the path names a query, each key comes with its reply.
pub(super) async fn page(request: Request) -> Result<HttpResponse> {
    let session = levels::session(&request.http)?;
    let plan = plan(&request, &session).await?;
    let [family, _, query] = &request.path;
    let kind = request.node.catalog.group_or_family(family)?.kind;
    let to_json = plan.request.query.is_some().then(|| (kind.reply_to_json)(query));
    answer_with_page(plan.page().await?, to_json, &session)
}

pub(super) async fn count(request: Request) -> Result<HttpResponse> {
    let session = levels::session(&request.http)?;
    let count = plan(&request, &session).await?.count().await?;
    Ok(levels::ok_with_token(session.token()).json(to_json(&Count { count })))
}

/// Returns the lookup that a request describes, if its caller may make it.
async fn plan(request: &Request, session: &Arc<Past>) -> Result<LookupPlan> {
    let Request { node, path: [family, index, query], .. } = request;
    let groups = roots_with_states(node, family)?;
    let index = find_index(family, groups[0].kind.indexes, "index", index)?;
    let sinks = moments::sinks_of(request, &groups, Some(session)).await?;
    let mut plan = LookupPlan::new(sinks, index.definition);
    plan.deadline = deadline(&request.http)?;
    let mut arguments = Vec::new();
    for (name, text) in request.parameters()? {
        if PARAMETERS.contains(&&*name) {
            apply_parameter(&mut plan, index, &name, text)?;
        } else if query.is_empty() {
            let known = listed(PARAMETERS.into_iter());
            return Err(Error::invalid(format!("{name:?} is not a parameter; use {known}")));
        } else {
            arguments.push((name, text));
        }
    }
    let listing = Intent::lookup(&plan.request);
    plan.request.query = authorized_query(request, &groups[0], listing, query, arguments)?;
    Ok(plan)
}

/// Finds an index or a total, as `kind` says.
pub(super) fn find_index<'a>(
    family: &str,
    all: &'a [IndexType],
    kind: &str,
    name: &str,
) -> Result<&'a IndexType> {
    let of_kind = || all.iter().filter(|index| index.definition.is_total == (kind == "total"));
    of_kind().find(|index| index.definition.name == name).ok_or_else(|| {
        let known = listed(of_kind().map(|index| index.definition.name));
        let message = format!("{family:?} has no {kind} {name:?} on this node; it has: {known}");
        Error::new(Code::UnknownOperation, message)
    })
}

pub(super) fn read_order(text: &str) -> Result<Order> {
    match text {
        "ascending" => Ok(Order::Ascending),
        "descending" => Ok(Order::Descending),
        _ => Err(Error::invalid("`order` must be ascending or descending")),
    }
}

fn apply_parameter(plan: &mut LookupPlan, index: &IndexType, name: &str, text: String) -> Result {
    match name {
        "key_prefix" => plan.request.key_prefix = text,
        "order" => plan.request.order = read_order(&text)?,
        "after" => plan.cursor = Some(text),
        "limit" => plan.limit = read_limit(&text),
        _ => return apply_condition(&mut plan.request.wanted, index, name, &text),
    }
    Ok(())
}

/// Applies `equal`, `prefix`, `start` or `end`.
pub(super) fn apply_condition(
    wanted: &mut Interval,
    index: &IndexType,
    name: &str,
    text: &str,
) -> Result {
    let value = index.parse(name, text).map_err(|reason| {
        Error::invalid(format!(
            "{reason}; the values of {:?} are `{}`",
            index.definition.name, index.value_type
        ))
    })?;
    match name {
        "start" => keep_encoded(wanted, &Included(value.encoded), &Unbounded),
        "end" => keep_encoded(wanted, &Unbounded, &Excluded(value.encoded)),
        // With only the first parts of a tuple, `equal` and `prefix` both mean that these are equal.
        _ if !value.has_all_parts => keep_encoded_prefix(wanted, &value.encoded),
        "prefix" => keep_encoded_prefix(wanted, without_text_end(&value.encoded)),
        _ => keep_encoded(wanted, &Included(value.encoded.clone()), &Included(value.encoded)),
    }
}
