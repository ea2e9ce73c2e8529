//! Compares and repairs the replicas of a group, or of each group of a family in turn.

use std::sync::Arc;

use actix_web::HttpResponse;
use consensus_core::{NodeId, Outcome};
use serde::Deserialize;

use super::{
    Request,
    admin::{answer_for_groups, groups},
    read_parameters,
};
use crate::{
    base::error::{Error, Result},
    group::hosted::Group,
    node::{Shared, operations::repair, regions::splitting::region_of},
};

/// How many keys an answer lists by default, and at most.
const LISTED_KEYS: usize = 100;
const LISTED_KEYS_MAX: usize = 100_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Comparison {
    key: Option<String>,
    limit: Option<usize>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Repair {
    from: NodeId,
    key: Option<String>,
}

pub(super) async fn compare(request: Request) -> Result<HttpResponse> {
    let Request { node, http, path: [name, ..], .. } = request;
    let Comparison { key, limit } = read_parameters(&http, "?key=alice&limit=100, or nothing")?;
    let mut room = limit.unwrap_or(LISTED_KEYS);
    if room > LISTED_KEYS_MAX {
        let message = format!("at most {LISTED_KEYS_MAX} keys can be listed; lower `limit`");
        return Err(Error::invalid(message));
    }
    let mut results = Vec::new();
    for group in chosen_groups(&node, &name, key.as_deref()).await? {
        let compared = repair::compare(&node, &group, key.as_deref(), room).await;
        room -= compared.as_ref().map_or(0, |compared| compared.keys.len());
        results.push((group.name.clone(), compared));
    }
    answer_for_groups(&name, results)
}

pub(super) async fn repair(request: Request) -> Result<HttpResponse> {
    let Request { node, http, path: [name, ..], .. } = request;
    let Repair { from, key } = read_parameters(&http, "?from=2, with the node that is right")?;
    let mut results = Vec::new();
    for group in chosen_groups(&node, &name, key.as_deref()).await? {
        let repaired = repair::repair(&node, &group, from, key.as_deref()).await;
        results.push((group.name.clone(), repaired));
    }
    let has_replaced =
        results.iter().any(|(_, result)| result.as_ref().is_ok_and(|done| done.replaced > 0));
    match answer_for_groups(&name, results) {
        Err(error) if has_replaced => Err(error.having(Outcome::Unknown)),
        answer => answer,
    }
}

/// Returns the groups with this name, or only the one that has the key.
async fn chosen_groups(node: &Shared, name: &str, key: Option<&str>) -> Result<Vec<Arc<Group>>> {
    if let Some(key) = key {
        return groups(node, &region_of(node, name, key).await?);
    }
    let groups = groups(node, name)?;
    if node.catalog.is_family(name) {
        repair::check_whole_family(&groups).await?;
    }
    Ok(groups)
}
