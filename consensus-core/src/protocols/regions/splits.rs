//! How splits and merges change the map. A region takes part in one at a time.

use super::{Region, RegionKeys, RegionMap, ReplicaId};
use crate::{
    contract::{
        membership::{Membership, voters::NodeId},
        process::GroupId,
    },
    state::spans::Plan,
};

/// Returns the name of a region's root, and the id of the split that has made the region, or 0.
pub fn root_of(region: &str) -> (&str, u64) {
    region
        .rsplit_once(".r")
        .and_then(|(root, id)| Some((root, id.parse().ok()?)))
        .unwrap_or((region, 0))
}

/// Returns the name of the region that the split with this id makes from the region `source`.
pub(super) fn name_after_split(source: &str, id: u64) -> String {
    let (root, _) = root_of(source);
    format!("{root}.r{id}")
}

impl RegionMap {
    /// Returns the region whose span ends where that of `upper` begins.
    pub fn below(&self, upper: &Region) -> Option<&Region> {
        let (root, _) = root_of(&upper.name);
        let bound = &upper.keys.span.as_ref()?.start;
        self.regions.values().find(|region| {
            let end = region.keys.span.as_ref().and_then(|span| span.end.as_ref());
            end == Some(bound) && root_of(&region.name).0 == root
        })
    }

    /// Returns a region if it has this epoch, and takes part in no hand-over.
    fn idle_region(&self, group: GroupId, epoch: u64) -> Option<&Region> {
        self.regions
            .get(&group)
            .filter(|region| region.keys.epoch == epoch && region.hand_over.is_none())
    }

    /// Creates a region on `nodes`, and plans to hand the positions from `at` on over to it. The
    /// new region has no span until that hand-over has ended. An outdated or invalid request is
    /// ignored. `is_pinned` keeps the driver from merging the new region back.
    pub(super) fn on_split(
        &mut self,
        (source, epoch): (GroupId, u64),
        at: &str,
        nodes: &[NodeId],
        is_pinned: bool,
        members: &Membership,
    ) {
        let Some(region) = self.idle_region(source, epoch) else { return };
        let Some(whole) = &region.keys.span else { return };
        let Some(span) = whole.from(at) else { return };
        let source_keeps_a_part = whole.start.as_str() < at;
        let takes_replicas =
            |node: &NodeId| members.is_voter(*node) && !self.draining.contains(node);
        if !source_keeps_a_part || nodes.is_empty() || !nodes.iter().all(takes_replicas) {
            return;
        }

        let id = self.last_id + 1;
        let target = name_after_split(&region.name, id);
        let first = Vec::from_iter(nodes.iter().map(|&node| ReplicaId { node, generation: 1 }));
        let new_region = Region {
            name: target.clone(),
            family: region.family.clone(),
            replicas: first.clone(),
            first,
            generation: 1,
            keys: RegionKeys { is_pinned, ..RegionKeys::default() },
            ..Region::default()
        };
        self.regions.insert(GroupId::named(&target), new_region);
        self.begin_hand_over(&Plan { id, source, target, span, is_merge: false });
    }

    /// Plans to hand the whole span of a region over to the region below it. The leader of `source`
    /// finds the plan in the map and carries it out. Nothing happens if the span has changed since
    /// `epoch`, or if either region is in another hand-over.
    pub(super) fn on_merge(&mut self, source: GroupId, epoch: u64) {
        let Some(upper) = self.idle_region(source, epoch) else { return };
        let Some(lower) = self.below(upper) else { return };
        if lower.hand_over.is_some() {
            return;
        }
        let Some(span) = upper.keys.span.clone() else { return };
        let target = lower.name.clone();
        self.begin_hand_over(&Plan { id: self.last_id + 1, source, target, span, is_merge: true });
    }

    /// Stores a plan in its source and in its target.
    fn begin_hand_over(&mut self, plan: &Plan) {
        self.last_id = plan.id;
        for group in [plan.source, GroupId::named(&plan.target)] {
            let Some(region) = self.regions.get_mut(&group) else { return };
            region.hand_over = Some(plan.clone());
        }
    }

    /// Ends a hand-over in both of its regions. Unless it was aborted, the span changes its owner.
    /// Both regions then take `id` as their epoch, by which routers tell the new spans from
    /// outdated ones. The reason for an abort is kept to be shown to operators. A repeated report
    /// has no effect.
    pub(super) fn on_ended(&mut self, source: GroupId, id: u64, result: Result<(), String>) {
        let Some(source) = self.regions.get_mut(&source) else { return };
        let Some(plan) = source.hand_over.take_if(|plan| plan.id == id) else { return };
        let is_released = result.is_ok();
        source.failure = result.err().map(|reason| (id, reason));
        if is_released {
            source.keys.span =
                source.keys.span.as_ref().and_then(|whole| whole.below(&plan.span.start));
            source.keys.epoch = id;
        }

        let target_group = GroupId::named(&plan.target);
        let Some(target) = self.regions.get_mut(&target_group) else { return };
        target.hand_over = None;
        if is_released {
            target.keys.span = Some(plan.span.joined_to(target.keys.span.as_ref()));
            target.keys.epoch = id;
        }
        // This deletes only the target of an aborted split, which has never got a span.
        self.on_delete(target_group);
    }

    /// Deletes a region, if it is unused.
    pub(super) fn on_delete(&mut self, group: GroupId) {
        if self.regions.get(&group).is_some_and(Region::is_unused) {
            self.regions.remove(&group);
            self.deleted.insert(group);
        }
    }
}
