//! Operators' requests to move a replica, drain a node or pause the driver. A request is repeated
//! until its answer says that it is done. Splits and merges are in `splitting`.

use consensus_core::{
    GroupId, NodeId,
    directory::Directory,
    regions::{Command, Move, Reason, RegionMap, Reports},
};

use super::{Regions, sharded_families, summary::describe_regions};
use crate::{
    answers::{Change, RegionList, RegionNode, RegionRow},
    base::error::{Code, Error, Result},
    node::Shared,
};

/// How many replicas a drained node still has, and how many of their regions are in each condition.
#[derive(Default)]
struct Remaining {
    replicas: usize,
    leaderless: usize,
    moving: usize,
}

pub(super) fn refusal(message: String) -> Error {
    Error::new(Code::BadChange, message)
}

fn done(effect: String) -> Change {
    Change { done: true, effect, groups: None }
}

fn under_way(effect: String) -> Change {
    Change { done: false, effect, groups: None }
}

/// Refuses to move a region that has no leader, or to a node that is down or has no room for it.
fn check_target(list: &RegionList, name: &str, to: NodeId) -> Result {
    let Some(region) = list.regions.iter().find(|row| row.name == name && row.leader.is_some())
    else {
        return Err(refusal(format!("{name} has no leader; start its nodes")));
    };
    let Some(target) = list.nodes.iter().find(|node| node.id == to.number() && node.up) else {
        return Err(refusal(format!("{to} is down; start it first")));
    };
    if target.bytes + region.bytes > target.capacity {
        return Err(refusal(format!("{to} has no room for {name}; raise its `regions.capacity`")));
    }
    Ok(())
}

/// Refuses to drain a node whose replicas cannot fit on the others. `wanted` is the number of
/// replicas that a region should have. A region with more needs no room, since its replica is
/// dropped without a replacement.
fn check_room(list: &RegionList, drained: u64, wanted: usize) -> Result {
    let takers =
        Vec::from_iter(list.nodes.iter().filter(|node| node.id != drained && !node.draining));
    // A node that is down or stops reports no capacity. It may have room when it is back.
    if takers.iter().any(|node| node.capacity == 0) {
        return Ok(());
    }
    let room = |node: &RegionNode| node.capacity.saturating_sub(node.bytes);
    let mut advice = "`add` a node first, or raise `regions.capacity`".to_owned();
    for other in list.nodes.iter().filter(|node| node.id != drained && node.draining && node.up) {
        advice += &format!(", or run `drain {} --cancel`", other.id);
    }
    let mut needed = 0;
    for region in &list.regions {
        let must_move = region.nodes.contains(&drained) && region.nodes.len() <= wanted;
        if !must_move {
            continue;
        }
        let candidates = takers.iter().filter(|node| !region.nodes.contains(&node.id));
        // Without any candidate, the region ends up with fewer replicas.
        let Some(most_room) = candidates.map(|node| room(node)).max() else {
            continue;
        };
        if region.bytes > most_room {
            let RegionRow { name, bytes, .. } = region;
            return Err(refusal(format!(
                "no other node has room for {name}, which has {bytes} bytes; {advice}"
            )));
        }
        needed += region.bytes;
    }
    let free = takers.iter().map(|node| room(node)).fold(0, u64::saturating_add);
    if needed > free {
        return Err(refusal(format!(
            "the replicas have {needed} bytes, and the other nodes have room for {free}; {advice}"
        )));
    }
    Ok(())
}

/// Returns the directory, and its state with all that was committed before the call. Operators'
/// requests are checked against this state. Fails if no family is sharded yet, as there are then no
/// regions to act on.
pub(super) async fn current_map(node: &Shared) -> Result<(&Regions, Directory)> {
    node.check_membership()?;
    match &node.regions {
        Some(regions) if has_placed_family(node) => {
            Ok((regions, regions.directory.current_state().await?))
        }
        Some(_) | None => {
            Err(refusal("no family is sharded on all nodes; see docs/sharding.md".to_owned()))
        }
    }
}

pub(crate) fn has_placed_family(node: &Shared) -> bool {
    node.regions.as_ref().is_some_and(|regions| !regions.file().families.is_empty())
}

pub(crate) async fn pause_driver(node: &Shared, is_on: bool) -> Result {
    let (regions, _) = current_map(node).await?;
    regions.change_regions(vec![Command::Pause(is_on)]).await
}

/// Begins to move a region's replica, or tells how far that move is. A preview only checks. The
/// move is only written into the map here; the region's leader carries it out.
pub(crate) async fn move_replica(
    node: &Shared,
    name: &str,
    from: NodeId,
    to: NodeId,
    is_preview: bool,
) -> Result<Change> {
    let (regions, state) = current_map(node).await?;
    let map = state.regions();
    let group = GroupId::named(name);
    let region = map.regions.get(&group).ok_or_else(|| super::unknown_region(name))?;
    let effect = format!("{name} moves from {from} to {to}");
    if region.moving.is_some_and(|moving| moving.from == Some(from) && moving.to == Some(to)) {
        return Ok(under_way(effect));
    }
    if region.replica_on(from).is_none() && region.replica_on(to).is_some() {
        return Ok(done(format!("{name} is on {to}, and not on {from}")));
    }
    let change = Move { from: Some(from), to: Some(to), reason: Reason::Manual };
    map.check_move(region, change, state.members()).map_err(refusal)?;
    check_target(&describe_regions(node, None), name, to)?;
    if !is_preview {
        regions.change_regions(vec![Command::Move(group, region.generation, change)]).await?;
    }
    Ok(under_way(effect))
}

/// Marks a node as draining, so that the driver moves all replicas off it, and tells how many are
/// left. A preview changes nothing. `may_shrink` is set when the drain is part of the node's
/// removal from the cluster; only then can regions end up with fewer replicas.
pub(crate) async fn drain(
    node: &Shared,
    drained: NodeId,
    may_shrink: bool,
    is_preview: bool,
) -> Result<Change> {
    let (regions, mut state) = current_map(node).await?;
    if !state.members().is_member(drained) {
        let message = format!("{drained} is not a member; see `members`");
        return if may_shrink { Ok(done(message)) } else { Err(refusal(message)) };
    }
    let families = sharded_families(node);
    let stays = |voter: &NodeId| *voter != drained && !state.regions().draining.contains(voter);
    let others = state.members().voters().voters().filter(stays).count();
    let wanted = families.iter().map(|family| family.report.replicas).max().unwrap_or(1);
    let others_min = match (may_shrink, is_preview) {
        (false, _) => wanted,
        (true, false) => 1,
        (true, true) => 0,
    };
    if others < others_min {
        return Err(refusal(format!(
            "regions need {wanted} nodes, and without {drained} there are {others}; `add` a node first"
        )));
    }
    let is_new = !state.regions().draining.contains(&drained);
    // A node that is down can be removed in any case.
    let must_have_room = is_new && node.identity.is_up(drained);
    let check_present_room = || check_room(&describe_regions(node, None), drained.number(), wanted);
    if must_have_room {
        check_present_room()?;
    }
    let is_room_checked = must_have_room;
    if is_new && !is_preview {
        regions.change_regions(vec![Command::Drain(drained, true)]).await?;
        state = regions.directory.current_state().await?;
    }
    let map = state.regions();
    let reports = regions.reports(node);
    // The map lacks the regions of a family that is just being sharded. The count below would miss
    // their replicas, and could report the drain as done too early.
    let is_converting = |name| !map.has_family(name) && map.registration(drained, name).is_some();
    if let Some(family) = families.iter().find(|family| is_converting(&family.name))
        && node.identity.is_up(drained)
    {
        return Err(refusal(format!(
            "{} is about to be sharded; see `doctor`, and call again",
            family.name
        )));
    }
    let Remaining { replicas, leaderless, moving } = remaining_on(node, drained, map, &reports);
    if replicas == 0 {
        return Ok(done(format!("{drained} has no replicas")));
    }
    let note = if map.is_paused {
        ", after `regions resume`".to_owned()
    } else if leaderless > 0 {
        format!(", and {leaderless} of them wait for a leader")
    } else if others < wanted {
        format!(", and {others} nodes are left for each region")
    } else if moving == 0 && !is_preview {
        // The other nodes may have filled up since the drain began. It goes on once they have room.
        let room = if is_room_checked { Ok(()) } else { check_present_room() };
        match room {
            Ok(()) => "; if none moves, see `doctor`".to_owned(),
            Err(lack_of_room) => format!(", but {}", lack_of_room.message()),
        }
    } else {
        String::new()
    };
    Ok(under_way(format!("{replicas} replicas must leave {drained}{note}")))
}

/// Counts the replicas that must still leave a node that is drained. The counts of leaderless and
/// moving regions serve to tell the operator why the drain has not ended.
fn remaining_on(node: &Shared, drained: NodeId, map: &RegionMap, reports: &Reports) -> Remaining {
    // Nothing moves the regions of a family that the program no longer has.
    let is_hosted = |family| {
        node.catalog.is_starting()
            || reports.values().any(|report| report.families.contains_key(family))
    };
    let mut remaining = Remaining::default();
    for (group, region) in &map.regions {
        if region.replica_on(drained).is_none() || !is_hosted(&region.family) {
            continue;
        }
        let has_leader = reports.values().any(|report| report.led.contains_key(group));
        remaining.replicas += 1;
        remaining.leaderless += usize::from(!has_leader);
        remaining.moving += usize::from(region.moving.is_some());
    }
    remaining
}

pub(crate) async fn end_drain(node: &Shared, drained: NodeId) -> Result<Change> {
    let (regions, state) = current_map(node).await?;
    if !state.members().is_member(drained) {
        return Err(refusal(format!("{drained} is not a member; see `members`")));
    }
    regions.change_regions(vec![Command::Drain(drained, false)]).await?;
    let note = if state.members().is_voter(drained) { "" } else { ", after `promote`" };
    Ok(done(format!("{drained} takes replicas again{note}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a drain that lacks room names the drain of a node that would have room.
    #[test]
    fn refusal_names_the_other_drain() {
        let node = |id, capacity| RegionNode { id, capacity, up: true, ..Default::default() };
        let region = RegionRow { nodes: vec![1], bytes: 100, ..Default::default() };
        let nodes =
            vec![node(1, 1_000), node(2, 10), RegionNode { draining: true, ..node(3, 1_000) }];
        let mut list = RegionList { nodes, regions: vec![region], ..Default::default() };
        let refusal = check_room(&list, 1, 1).expect_err("node 2 is too small");
        assert!(refusal.message().ends_with("or run `drain 3 --cancel`"), "{refusal}");

        list.nodes[2].draining = false;
        check_room(&list, 1, 1).expect("node 3 has room");
    }
}
