//! Operators' requests to split and merge regions.

use std::time::Duration;

use consensus_core::{
    GroupId, STATE_KEY_BYTES_MAX,
    internal::stored_key,
    regions::{Command, Region, RegionMap, Reports, leaders, root_of},
    spans::{Layout, Span},
};
use tokio::time::{Instant, sleep};

use super::{
    BUSY_PAUSE,
    drain_and_move::{current_map, refusal},
    unknown_region,
};
use crate::{answers::HandOverState, base::error::Result, node::Shared};

/// How long a request waits for the end of its hand-over.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Returns a region that can begin a hand-over, and its span.
fn free_region<'a>(map: &'a RegionMap, name: &str) -> Result<(&'a Region, &'a Span)> {
    let region = map.regions.get(&GroupId::named(name)).ok_or_else(|| unknown_region(name))?;
    match (&region.hand_over, &region.keys.span) {
        (Some(_), _) => Err(refusal(format!("{name} is being split or merged; call again later"))),
        (None, None) => Err(refusal(format!("{name} was merged; see `regions list`"))),
        (None, Some(span)) => Ok((region, span)),
    }
}

/// Returns the position that halves a span of hashes. Hashes are spread evenly, so a split there
/// needs no measurement. Returns `None` if a bound is not hexadecimal.
fn middle_hash(span: &Span) -> Option<String> {
    // A position is a 64-bit hash in hexadecimal digits, which may lack its trailing zeros.
    let hash_at = |position: &str| u128::from_str_radix(&format!("{position:0<16}"), 16).ok();
    let start = hash_at(&span.start)?;
    let end = match &span.end {
        Some(end) => hash_at(end)?,
        None => 1 << 64,
    };
    let middle = start.midpoint(end);
    Some(format!("{middle:016x}").trim_end_matches('0').to_owned())
}

/// Returns the middle that a region's leader has reported, if it was measured for the present span.
fn measured_middle(region: &Region, reports: &Reports) -> Option<String> {
    let (_, led) = *leaders(reports).get(&GroupId::named(&region.name))?;
    if led.size.epoch == region.keys.epoch { led.size.middle.clone() } else { None }
}

/// Returns the id of the latest hand-over of `source`, if that may be the requested one: a split at
/// the position `split_at`, or else a merge. The map ignores an outdated command without an error,
/// so the sender must find out from the region whether its hand-over is running, was aborted, or
/// has ended.
fn requested_hand_over(source: &Region, split_at: Option<&String>) -> Option<u64> {
    if let Some(running) = &source.hand_over {
        let is_giving = running.target != source.name;
        let is_as_requested = match split_at {
            Some(at) => !running.is_merge && running.span.start == *at,
            None => running.is_merge,
        };
        return (is_giving && is_as_requested).then_some(running.id);
    }
    if let Some((aborted_id, _)) = &source.failure {
        return Some(*aborted_id);
    }
    // After a split, the source ends at the position. After a merge, it has no span.
    let span = source.keys.span.as_ref();
    let has_ended = match split_at {
        Some(at) => span.is_some_and(|span| span.end.as_ref() == Some(at)),
        None => span.is_none(),
    };
    has_ended.then_some(source.keys.epoch)
}

/// Describes the result of the hand-over `id` of `source`, which is not under way. The map keeps no
/// list of past hand-overs, so the result is inferred from the present regions. Fails if the
/// hand-over was aborted, or has left no trace.
fn describe_outcome(map: &RegionMap, source: &Region, id: u64) -> Result<String> {
    let name = &source.name;
    if let Some((aborted_id, reason)) = &source.failure
        && *aborted_id == id
    {
        return Err(refusal(format!("{name} keeps its keys: {reason}; call again later")));
    }
    // A split names the new region after its id.
    let (root, founding_id) = root_of(name);
    let new = format!("{root}.r{id}");
    let is_in_lifetime = founding_id < id && id <= source.keys.epoch;
    if is_in_lifetime && map.regions.contains_key(&GroupId::named(&new)) {
        return Ok(format!("{name} is split; the new region is {new}"));
    }
    if source.keys.epoch == id && source.keys.span.is_none() {
        return Ok(format!("{name} is merged"));
    }
    Err(refusal(format!("{name} has no split or merge {id}; see `regions show`")))
}

/// Returns the name of the region of a family that has a key.
pub(crate) async fn region_of(node: &Shared, family: &str, key: &str) -> Result<String> {
    let root = node.catalog.group_of(family, Some(key))?;
    let Some(router) = &root.router else { return Ok(root.name.clone()) };
    let key = root.stored_key(key);
    // The router may not know of the latest split or merge.
    router.refresh(Some(router.owner(key.as_bytes())?.name()), 0).await;
    Ok(router.owner(key.as_bytes())?.name().to_owned())
}

/// Splits a region in its middle or before a key. With a key, `name` may be the family. The new
/// region is pinned, so that the driver does not merge it back. If the split does not end within a
/// short wait, the answer has the id with which the operator can wait further.
pub(crate) async fn split_region(
    node: &Shared,
    name: &str,
    key: Option<&str>,
) -> Result<HandOverState> {
    if key.is_some_and(|key| key.len() > STATE_KEY_BYTES_MAX) {
        return Err(refusal(format!("a key has {STATE_KEY_BYTES_MAX} bytes at most")));
    }
    let (regions, state) = current_map(node).await?;
    let name = match key {
        Some(key) if node.catalog.is_family(name) => region_of(node, name, key).await?,
        Some(_) | None => name.to_owned(),
    };
    let map = state.regions();
    let reports = regions.reports(node);
    let (region, span) = free_region(map, &name)?;
    let Some(layout) = regions.file().families.get(&region.family).copied() else {
        return Err(unknown_region(&name));
    };
    let at = match (key, layout) {
        (Some(key), Layout::Partition) => Some(layout.position(stored_key("", key).as_bytes())),
        (Some(key), Layout::Hash | Layout::Range) => Some(layout.position(key.as_bytes())),
        (None, Layout::Hash | Layout::Partition) => middle_hash(span),
        (None, Layout::Range) => measured_middle(region, &reports),
    };
    let at = at.ok_or_else(|| {
        refusal(format!("{name} has no known split point yet; name a key with `--at`"))
    })?;
    // The boundary exists already, as when a request is repeated. That counts as success.
    if at == span.start {
        return Ok(HandOverState {
            effect: format!("{name} begins at {at:?} already"),
            region: name,
            id: 0,
            done: true,
        });
    }
    if !span.contains(at.as_bytes()) {
        return Err(refusal(format!(
            "{name} has {span}, and not {at:?}; name the family {}",
            region.family
        )));
    }
    // The new region begins on the nodes of its source.
    let nodes = Vec::from_iter(region.wanted().map(|replica| replica.node));
    let must_leave = |holder| map.draining.contains(&holder) || !state.members().is_voter(holder);
    if let Some(holder) = nodes.iter().find(|holder| must_leave(**holder)) {
        return Err(refusal(format!("{name} must first leave {holder}; call again later")));
    }
    let source = (GroupId::named(&name), region.keys.epoch);
    let split = Command::Split { source, at, nodes, is_pinned: true };
    begin_hand_over(node, map, &[&name], split).await
}

/// Hands all keys of a region to the neighbour whose span ends where its own begins, and waits some
/// time for the end. Refuses if either of them is being split or merged.
pub(crate) async fn merge_region(node: &Shared, name: &str) -> Result<HandOverState> {
    let (_, state) = current_map(node).await?;
    let map = state.regions();
    let (region, _) = free_region(map, name)?;
    let below = map.below(region).ok_or_else(|| {
        refusal(format!(
            "{name} is an initial region of its family, and cannot be merged away; name a region \
             that was split off"
        ))
    })?;
    free_region(map, &below.name)?;
    let merge = Command::Merge(GroupId::named(name), region.keys.epoch);
    begin_hand_over(node, map, &[name, &below.name], merge).await
}

/// Sends a split or a merge to the map, and waits some time for its end. `regions` take part in
/// it, the source first. `before` is the map from which the command was made.
async fn begin_hand_over(
    node: &Shared,
    before: &RegionMap,
    names: &[&str],
    command: Command,
) -> Result<HandOverState> {
    let (regions, _) = current_map(node).await?;
    let name = names[0];
    // If a region has no leader, this fails before the map is changed.
    for group in names.iter().filter_map(|region| node.groups.find(region)) {
        group.read_index().await?;
    }
    regions.change_regions(vec![command.clone()]).await?;
    let after = regions.directory.current_state().await?;
    let Some(source) = after.regions().regions.get(&GroupId::named(name)) else {
        return Err(unknown_region(name));
    };
    let split_at = if let Command::Split { at, .. } = &command { Some(at) } else { None };
    // Another request or the driver may have come first. This one may also have ended already.
    let Some(id) = requested_hand_over(source, split_at).filter(|id| *id > before.last_id) else {
        return Err(refusal(format!("{name} has just changed; call again")));
    };
    await_hand_over(node, name, id).await
}

/// Waits up to [`WAIT_MAX`] for the end of a region's hand-over. Fails if that was aborted. If it
/// is still running, the answer has `done` unset, and the client asks again with the same `id`.
pub(crate) async fn await_hand_over(node: &Shared, name: &str, id: u64) -> Result<HandOverState> {
    let until = Instant::now() + WAIT_MAX;
    let group = GroupId::named(name);
    let answer = |done, effect| Ok(HandOverState { region: name.to_owned(), id, done, effect });
    loop {
        let (regions, state) = current_map(node).await?;
        let map = state.regions();
        let Some(region) = map.regions.get(&group) else {
            if map.deleted.contains(&group) {
                return answer(true, format!("{name} is merged"));
            }
            return Err(unknown_region(name));
        };
        // The next request to this node must see the result.
        let is_known_here = regions
            .directory
            .state()
            .is_some_and(|local| local.regions().regions.get(&group) == Some(region));
        let is_time_up = Instant::now() >= until;
        let running = region.hand_over.as_ref().filter(|plan| plan.id == id);
        match running {
            Some(plan) if is_time_up => {
                return answer(false, format!("{name} gives {} to {}", plan.span, plan.target));
            }
            None if is_known_here || is_time_up => {
                return answer(true, describe_outcome(map, region, id)?);
            }
            Some(_) | None => sleep(BUSY_PAUSE).await,
        }
    }
}
