//! How splits and merges change the map. A region takes part in one at a time.

use super::{Region, RegionKeys, RegionMap, ReplicaId};
use crate::{
    contract::{
        membership::{Membership, voters::NodeId},
        process::GroupId,
    },
    state::ranges::Plan,
};

/// Returns the name of a region's root, and the id of the split that has made the region, or 0.
pub fn root_of(region: &str) -> (&str, u64) {
    region
        .rsplit_once(".r")
        .and_then(|(root, id)| Some((root, id.parse().ok()?)))
        .unwrap_or((region, 0))
}

impl RegionMap {
    /// Returns the region whose span ends where that of `upper` begins.
    pub fn below(&self, upper: &Region) -> Option<&Region> {
        let (root, start) = (root_of(&upper.name).0, &upper.keys.span.as_ref()?.start);
        self.regions.values().find(|it| {
            it.keys.span.as_ref().is_some_and(|it| it.end.as_ref() == Some(start))
                && root_of(&it.name).0 == root
        })
    }

    fn free(&self, group: GroupId, epoch: u64) -> Option<&Region> {
        self.regions.get(&group).filter(|it| it.keys.epoch == epoch && it.hand_over.is_none())
    }

    pub(super) fn on_split(
        &mut self,
        (source, epoch): (GroupId, u64),
        at: &str,
        nodes: &[NodeId],
        is_pinned: bool,
        members: &Membership,
    ) -> Option<()> {
        let region = self.free(source, epoch)?;
        let span = region.keys.span.as_ref().filter(|it| *it.start < *at)?.from(at)?;
        if nodes.is_empty()
            || nodes.iter().any(|it| !members.is_voter(*it) || self.draining.contains(it))
        {
            return None;
        }
        let (id, first) = (
            self.last_id + 1,
            Vec::from_iter(nodes.iter().map(|node| ReplicaId { node: *node, generation: 1 })),
        );
        let target = format!("{}.r{id}", root_of(&region.name).0);
        let keys = RegionKeys { is_pinned, ..RegionKeys::default() };
        let new = Region {
            name: target.clone(),
            family: region.family.clone(),
            replicas: first.clone(),
            first,
            generation: 1,
            keys,
            ..Region::default()
        };
        self.regions.insert(GroupId::named(&target), new);
        self.begin(&Plan { id, source, target, span, is_merge: false })
    }

    pub(super) fn on_merge(&mut self, source: GroupId, epoch: u64) -> Option<()> {
        let region = self.free(source, epoch)?;
        let target = self.below(region).filter(|it| it.hand_over.is_none())?.name.clone();
        self.begin(&Plan {
            id: self.last_id + 1,
            source,
            target,
            span: region.keys.span.clone()?,
            is_merge: true,
        })
    }

    fn begin(&mut self, plan: &Plan) -> Option<()> {
        self.last_id = plan.id;
        for group in [plan.source, GroupId::named(&plan.target)] {
            self.regions.get_mut(&group)?.hand_over = Some(plan.clone());
        }
        Some(())
    }

    pub(super) fn on_ended(
        &mut self,
        source: GroupId,
        id: u64,
        result: Result<(), String>,
    ) -> Option<()> {
        let region = self.regions.get_mut(&source)?;
        let Plan { target, span, .. } = region.hand_over.take_if(|it| it.id == id)?;
        let (target, is_released) = (GroupId::named(&target), result.is_ok());
        region.failure = result.err().map(|reason| (id, reason));
        if is_released {
            (region.keys.span, region.keys.epoch) =
                (region.keys.span.as_ref().and_then(|it| it.below(&span.start)), id);
        }
        let region = self.regions.get_mut(&target)?;
        region.hand_over = None;
        if is_released {
            (region.keys.span, region.keys.epoch) =
                (Some(span.joined_to(region.keys.span.as_ref())), id);
        }
        self.on_delete(target);
        Some(())
    }

    pub(super) fn on_delete(&mut self, group: GroupId) {
        if self
            .regions
            .get(&group)
            .is_some_and(|it| it.keys.span.is_none() && it.hand_over.is_none())
        {
            self.regions.remove(&group);
            self.deleted.insert(group);
        }
    }
}
