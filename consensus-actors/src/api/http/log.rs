//! Answers with a page of a state's log.

use std::ops::Bound;

use actix_web::HttpResponse;
use bytes::Bytes;
use consensus_core::{WallTime, logs::LogPlace};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{
    Request, deadline, lookup::read_order, moments, read_parameters, scan::roots_of_family,
};
use crate::{
    base::{
        error::{Code, Error, Result},
        json::ToJson,
    },
    group::hosted::Group,
    net::access::{Intent, Reach},
    node::access::authorization::authorize,
    replicated::{log::LogPlan, scan::Page},
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    start: Option<u64>,
    end: Option<u64>,
    until: Option<String>,
    order: Option<String>,
    after: Option<String>,
    limit: Option<usize>,
}

#[derive(Serialize)]
struct Items {
    items: Vec<ShownItem>,
    next: Option<String>,
}

#[derive(Serialize)]
pub(super) struct ShownItem {
    /// Only an export has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    time: u64,
    revision: u64,
    value: Box<RawValue>,
}

impl ShownItem {
    pub(super) fn new((place, value): &(LogPlace, Bytes), to_json: ToJson) -> Result<Self> {
        Ok(Self { key: None, time: place.time.0, revision: place.revision, value: to_json(value)? })
    }

    pub(super) fn with_key(self, key: &str) -> Self {
        Self { key: Some(key.to_owned()), ..self }
    }
}

/// Returns what converts the items of a family, unless it has no logs.
pub(super) fn item_to_json(group: &Group) -> Result<ToJson> {
    let message =
        || format!("{:?} has no log on this node; add `#[replica(log = ..)]`", group.public_name());
    let log = group.kind.log_type.ok_or_else(|| Error::new(Code::UnknownOperation, message()))?;
    Ok(log.to_json)
}

pub(super) async fn page(request: Request) -> Result<HttpResponse> {
    let Request { node, http, path: [family, key, _], .. } = &request;
    let to_json = item_to_json(&roots_of_family(node, family)?[0])?;
    let group = node.catalog.group_of(family, Some(key))?;
    authorize(node, request.caller(), &group, &Intent::query("log", Reach::of_key(Some(key))))?;
    let example =
        "?start=MILLISECONDS&end=MILLISECONDS&until=CURSOR&order=descending&after=NEXT&limit=50";
    let Parameters { start, end, until, order, after, limit } = read_parameters(http, example)?;

    let sink = moments::sinks_of(&request, std::slice::from_ref(&group), None).await?.remove(0);
    let mut plan = LogPlan::new(sink, group.stored_key(key).into_owned());
    let start = start.map(WallTime).map_or(Bound::Unbounded, Bound::Included);
    plan.keep_times(start, end.map(WallTime).map_or(Bound::Unbounded, Bound::Excluded));
    plan.until = until.map(|cursor| cursor.parse()).transpose()?;
    plan.query.order = order.as_deref().map(read_order).transpose()?.unwrap_or_default();
    plan.query.limit = limit.unwrap_or(plan.query.limit);
    plan.after = after;
    plan.deadline = deadline(http)?;
    let Page { items, next } = plan.run().await?;
    let items = items.iter().map(|item| ShownItem::new(item, to_json));
    Ok(HttpResponse::Ok().json(Items { items: items.collect::<Result<_>>()?, next }))
}
