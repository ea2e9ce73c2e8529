//! What operators ask of the map. A request is repeated until its answer says that it is done.

use consensus_core::{
    GroupId, NodeId,
    directory::Directory,
    regions::{Command, Move, Reason},
};

use crate::{
    answers::{Change, RegionList, RegionNode, RegionRow},
    base::error::{Code, Error, Result},
    node::{Shared, directory::LocalDirectory},
};

pub(super) fn refusal(message: String) -> Error {
    Error::new(Code::BadChange, message)
}

fn progress(done: bool, effect: String) -> Change {
    Change { done, effect, groups: None }
}

/// Refuses to drain a node whose replicas cannot fit on the others. `wanted` is the number of
/// replicas that a region should have.
fn check_room(list: &RegionList, drained: u64, wanted: usize) -> Result {
    let takers =
        Vec::from_iter(list.nodes.iter().filter(|node| node.id != drained && !node.draining));
    // A node that is down or stops reports no capacity. It may have room when it is back.
    if takers.iter().any(|node| node.capacity == 0) {
        return Ok(());
    }
    let room = |node: &RegionNode| node.capacity.saturating_sub(node.bytes);
    let advice = "`add` a node first, or raise `regions.capacity`";
    let mut needed = 0;
    for region in &list.regions {
        let candidates = takers.iter().filter(|node| !region.nodes.contains(&node.id));
        let must_move = region.nodes.contains(&drained) && region.nodes.len() <= wanted;
        // Without any candidate, the region ends up with fewer replicas.
        let Some(most_room) = candidates.map(|node| room(node)).max().filter(|_| must_move) else {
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

impl Shared {
    pub(super) async fn current_map(&self) -> Result<(&LocalDirectory, Directory)> {
        self.check_membership()?;
        let directory =
            self.directory.as_ref().filter(|_| self.has_placed_family()).ok_or_else(|| {
                refusal("no family is sharded on all nodes; see docs/sharding.md".to_owned())
            })?;
        Ok((directory, directory.current_state().await?))
    }

    pub(crate) fn has_placed_family(&self) -> bool {
        self.directory.as_ref().is_some_and(|it| !it.regions.file().families.is_empty())
    }

    pub(crate) async fn pause_driver(&self, is_on: bool) -> Result {
        self.current_map().await?.0.change_regions(vec![Command::Pause(is_on)]).await
    }

    pub(crate) async fn move_replica(
        &self,
        name: &str,
        from: NodeId,
        to: NodeId,
        is_preview: bool,
    ) -> Result<Change> {
        let (directory, state) = self.current_map().await?;
        let (group, effect) = (GroupId::named(name), format!("{name} moves from {from} to {to}"));
        let region = state
            .regions()
            .regions
            .get(&group)
            .ok_or_else(|| super::summary::unknown_region(name))?;
        if region.moving.is_some_and(|it| (it.from, it.to) == (Some(from), Some(to))) {
            return Ok(progress(false, effect));
        }
        if region.replica_on(from).is_none() && region.replica_on(to).is_some() {
            return Ok(progress(true, format!("{name} is on {to}, and not on {from}")));
        }
        let change = Move { from: Some(from), to: Some(to), reason: Reason::Manual };
        state.regions().check_move(region, change, state.members()).map_err(refusal)?;
        let list = self.describe_regions(None);
        let row = list.regions.iter().find(|it| it.name == name && it.leader.is_some());
        let row = row.ok_or_else(|| refusal(format!("{name} has no leader; start its nodes")))?;
        let target = list.nodes.iter().find(|it| it.id == to.number() && it.up);
        let target = target.ok_or_else(|| refusal(format!("{to} is down; start it first")))?;
        if target.bytes + row.bytes > target.capacity {
            return Err(refusal(format!(
                "{to} has no room for {name}; raise its `regions.capacity`"
            )));
        }
        if !is_preview {
            directory.change_regions(vec![Command::Move(group, region.generation, change)]).await?;
        }
        Ok(progress(false, effect))
    }

    /// Moves all replicas off a node. Only with `may_shrink` can regions end up with fewer replicas.
    pub(crate) async fn drain(
        &self,
        node: NodeId,
        may_shrink: bool,
        is_preview: bool,
    ) -> Result<Change> {
        let (directory, mut state) = self.current_map().await?;
        if !state.members().is_member(node) {
            let message = format!("{node} is not a member; see `members`");
            return if may_shrink { Ok(progress(true, message)) } else { Err(refusal(message)) };
        }
        let families = self.sharded_families();
        let others = state
            .members()
            .voters()
            .voters()
            .filter(|it| *it != node && !state.regions().draining.contains(it))
            .count();
        let wanted = families.iter().map(|it| it.report.replicas).max().unwrap_or(1);
        if others < if may_shrink { usize::from(!is_preview) } else { wanted } {
            return Err(refusal(format!(
                "regions need {wanted} nodes, and without {node} there are {others}; `add` a node first"
            )));
        }
        let is_new = !state.regions().draining.contains(&node);
        // A node that is down can be removed in any case.
        if is_new && self.identity.is_up(node) {
            check_room(&self.describe_regions(None), node.number(), wanted)?;
        }
        if is_new && !is_preview {
            directory.change_regions(vec![Command::Drain(node, true)]).await?;
            state = directory.current_state().await?;
        }
        let (map, reports) = (state.regions(), directory.regions.reports(self));
        let is_converting = |name| !map.has_family(name) && map.registration(node, name).is_some();
        if let Some(family) =
            families.iter().find(|it| is_converting(&it.name) && self.identity.is_up(node))
        {
            return Err(refusal(format!(
                "{} is about to be sharded; see `doctor`, and call again",
                family.name
            )));
        }
        // Nothing moves the regions of a family that the program no longer has.
        let is_hosted = |family| {
            self.is_starting() || reports.values().any(|it| it.families.contains_key(family))
        };
        let left = map
            .regions
            .iter()
            .filter(|(_, it)| it.replica_on(node).is_some() && is_hosted(&it.family));
        let stuck = left
            .clone()
            .filter(|(group, _)| reports.values().all(|it| !it.led.contains_key(group)))
            .count();
        let note = match left.clone().count() {
            0 => return Ok(progress(true, format!("{node} has no replicas"))),
            _ if map.is_paused => ", after `regions resume`".to_owned(),
            _ if stuck > 0 => format!(", and {stuck} of them wait for a leader"),
            _ if others < wanted => format!(", and {others} nodes are left for each region"),
            _ if left.clone().all(|(_, it)| it.moving.is_none()) && !is_preview => {
                "; if none moves, see `doctor`".to_owned()
            }
            _ => String::new(),
        };
        Ok(progress(false, format!("{} replicas must leave {node}{note}", left.count())))
    }

    pub(crate) async fn end_drain(&self, node: NodeId) -> Result<Change> {
        let (directory, state) = self.current_map().await?;
        if !state.members().is_member(node) {
            return Err(refusal(format!("{node} is not a member; see `members`")));
        }
        directory.change_regions(vec![Command::Drain(node, false)]).await?;
        let note = if state.members().is_voter(node) { "" } else { ", after `promote`" };
        Ok(progress(true, format!("{node} takes replicas again{note}")))
    }
}
