//! Operators' requests about regions.

use actix_web::HttpResponse;
use consensus_core::NodeId;
use serde::Deserialize;

use super::{
    Request,
    changes::{parse_member_id, progress},
    ok, read_parameters,
    rule::{check_scan, hide_keys_of_regions, may_see_keys},
};
use crate::{
    answers::Done,
    base::error::{Error, Result},
    node::regions::{
        drain_and_move::{self, pause_driver},
        splitting::{await_hand_over, merge_region, region_of, split_region},
        summary::describe_regions,
        unknown_region,
    },
};

pub(super) async fn list(request: Request) -> Result<HttpResponse> {
    // The route for all families has no name in its path.
    let only = Some(&*request.path[0]).filter(|name| !name.is_empty());
    if let Some(name) = only {
        let group = request.node.catalog.group_or_family(name)?;
        let is_sharded_family = group.family.as_ref().is_some_and(|family| family.name == name);
        if !is_sharded_family {
            let message = format!("{name:?} is not a sharded family; see docs/sharding.md");
            return Err(Error::invalid(message));
        }
    }
    let mut list = describe_regions(&request.node, only);
    hide_keys_of_regions(&request, &mut list);
    Ok(HttpResponse::Ok().json(list))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ShowParameters {
    key: Option<String>,
}

/// Describes the region in the path. With a key, the path names a family, and the key its region.
pub(super) async fn show(request: Request) -> Result<HttpResponse> {
    let ShowParameters { key } = read_parameters(&request.http, "?key=KEY, or no parameters")?;
    let name = match key {
        Some(key) => {
            // The regions of chosen keys would reveal the boundaries.
            if !may_see_keys(&request, &request.path[0]) {
                check_scan(&request, &request.path[0], key.clone())?;
            }
            region_of(&request.node, &request.path[0], &key).await?
        }
        None => request.path[0].clone(),
    };
    let mut list = describe_regions(&request.node, None);
    hide_keys_of_regions(&request, &mut list);
    let region = list.regions.iter().find(|region| region.name == name);
    ok(region.ok_or_else(|| unknown_region(&name))?)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MoveParameters {
    from: NodeId,
    to: NodeId,
    #[serde(default)]
    preview: bool,
}

pub(super) async fn move_replica(request: Request) -> Result<HttpResponse> {
    let MoveParameters { from, to, preview } = read_parameters(&request.http, "?from=1&to=4")?;
    Ok(progress(
        &drain_and_move::move_replica(&request.node, &request.path[0], from, to, preview).await?,
    ))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DrainParameters {
    #[serde(default)]
    preview: bool,
}

pub(super) async fn drain(request: Request) -> Result<HttpResponse> {
    let DrainParameters { preview } =
        read_parameters(&request.http, "?preview=true, or no parameters")?;
    let member = parse_member_id(&request.path[0])?;
    Ok(progress(&drain_and_move::drain(&request.node, member, false, preview).await?))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HandOverParameters {
    at: Option<String>,
    id: Option<u64>,
}

/// Begins a split or a merge, or waits for the one with an id. Answers 202 while it is under way.
pub(super) async fn hand_over(request: Request, is_split: bool) -> Result<HttpResponse> {
    let node = &request.node;
    let name = &request.path[0];
    let state = match read_parameters(&request.http, "?at=KEY to split, or ?id=ID to wait")? {
        HandOverParameters { id: Some(id), .. } => await_hand_over(node, name, id).await?,
        HandOverParameters { at, .. } if is_split => {
            split_region(node, name, at.as_deref()).await?
        }
        HandOverParameters { at: None, .. } => merge_region(node, name).await?,
        HandOverParameters { .. } => {
            return Err(Error::invalid("a merge takes no key; leave out `at`"));
        }
    };
    let mut response = ok(&state)?;
    if !state.done {
        *response.status_mut() = actix_web::http::StatusCode::ACCEPTED;
    }
    Ok(response)
}

pub(super) async fn end_drain(request: Request) -> Result<HttpResponse> {
    ok(&drain_and_move::end_drain(&request.node, parse_member_id(&request.path[0])?).await?)
}

pub(super) async fn pause(request: Request) -> Result<HttpResponse> {
    pause_driver(&request.node, true).await?;
    ok(&Done { done: "paused".into(), groups: None })
}

pub(super) async fn resume(request: Request) -> Result<HttpResponse> {
    pause_driver(&request.node, false).await?;
    ok(&Done { done: "resumed".into(), groups: None })
}
