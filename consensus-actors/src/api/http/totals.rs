//! Answers with the totals of a family.

use actix_web::HttpResponse;
use consensus_core::index::Total;
use serde::Serialize;
use serde_json::value::RawValue;

use super::{
    Request, deadline,
    lookup::{apply_condition, find_index},
    moments,
    scan::{read_limit, refuse_others, roots_of_family},
};
use crate::{
    base::{duration::IntoDuration, error::Result},
    net::access::Intent,
    node::{access::authorization::authorize, operations::totals::plan::TotalPlan},
    replicated::scan::Page,
    schema::IndexType,
};

/// The answers are written directly, since a JSON value would round a sum of over 64 bits.
#[derive(Serialize)]
struct Values {
    values: Vec<ValueTotal>,
    next: Option<String>,
}

#[derive(Serialize)]
struct ValueTotal {
    value: Box<RawValue>,
    count: u64,
    sum: i128,
}

pub(super) async fn all(request: Request) -> Result<HttpResponse> {
    let (plan, _, others) = plan(&request).await?;
    refuse_others(&others, "equal, prefix, start, end, key_prefix and stale")?;
    Ok(HttpResponse::Ok().json(plan.all().await?))
}

pub(super) async fn by_value(request: Request) -> Result<HttpResponse> {
    let (mut plan, total, mut others) = plan(&request).await?;
    for (name, text) in others.extract_if(.., |(name, _)| name == "after" || name == "limit") {
        match &*name {
            "after" => plan.cursor = Some(text),
            _ => plan.limit = read_limit(&text),
        }
    }
    refuse_others(&others, "equal, prefix, start, end, key_prefix, stale, after and limit")?;
    let Page { items, next } = plan.by_value().await?;
    let values = items.into_iter().map(|row| {
        let Total { count, sum } = row.total;
        Ok(ValueTotal { value: (total.to_json)(&row.value)?, count, sum })
    });
    Ok(HttpResponse::Ok().json(Values { values: values.collect::<Result<_>>()?, next }))
}

/// Returns the query that a request describes, if its caller may make it, and the other parameters.
async fn plan(request: &Request) -> Result<(TotalPlan, &'static IndexType, Vec<(String, String)>)> {
    let Request { node, path: [family, name, _], .. } = request;
    let groups = roots_of_family(node, family)?;
    let total = find_index(family, groups[0].kind.indexes, "total", name)?;
    let sinks = moments::sinks_of(request, &groups, None).await?;
    let mut plan = TotalPlan::new(sinks, total.definition);
    plan.deadline = deadline(&request.http)?;
    let mut others = Vec::new();
    for (name, text) in request.parameters()? {
        match &*name {
            "equal" | "prefix" | "start" | "end" => {
                apply_condition(&mut plan.query.wanted, total, &name, &text)?
            }
            "key_prefix" => plan.query.key_prefix = text,
            "stale" => plan.age_max = text.as_str().into_duration()?,
            _ => others.push((name, text)),
        }
    }
    authorize(node, request.caller(), &groups[0], &Intent::total(&plan.query))?;
    Ok((plan, total, others))
}
