//! Which replicas a node runs. The node stores this table before it starts or deletes a replica,
//! so it restarts without the directory, and a deleted replica never votes again.

use serde::{Deserialize, Serialize};

#[cfg(feature = "mutants")]
use super::wrong;
use super::{Mutant, Region, RegionMap, ReplicaId};
use crate::{
    base::{bug_switch::mutant, sorted::SortedMap},
    contract::{
        membership::{
            Membership,
            voters::{Members, NodeId},
        },
        process::GroupId,
    },
};

/// The latest replica of each region on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalReplicas(SortedMap<GroupId, LocalReplica>);

/// A replica on this node. All replicas of earlier generations are deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalReplica {
    /// See [`ReplicaId::generation`].
    pub generation: u32,
    /// The founders of the group, if this replica is one of them.
    first: Vec<ReplicaId>,
    pub(super) is_deleted: bool,
}

impl LocalReplica {
    /// Returns the membership with which a replica of a generation above 0 starts.
    pub fn first_members(&self) -> Membership {
        self.first.iter().map(|founder| founder.member()).collect::<Members>().into()
    }

    /// Returns the record that remains of this replica once it is deleted.
    fn tombstone(&self) -> Self {
        Self { generation: self.generation, first: Vec::new(), is_deleted: true }
    }
}

impl LocalReplicas {
    /// Returns the replica that must run. `is_unsharded` tells whether this node has had the group
    /// from before its family was sharded.
    pub fn running(&self, group: GroupId, is_unsharded: bool) -> Option<LocalReplica> {
        match self.0.get(&group) {
            Some(replica) if replica.is_deleted => None,
            Some(replica) => Some(replica.clone()),
            None => is_unsharded.then(LocalReplica::default),
        }
    }

    /// Returns the region of the files with this id, and whether their replica is deleted.
    pub fn owner(&self, storage: GroupId) -> Option<(GroupId, bool)> {
        // The id of the files is that of the group plus the generation; see `ReplicaId::storage`.
        let (group, latest) = self.0.range(..=storage).next_back()?;
        let generation = storage.0 - group.0;
        let generations_behind = u64::from(latest.generation).checked_sub(generation)?;
        let is_deleted = generations_behind > 0 || latest.is_deleted;
        Some((*group, is_deleted))
    }

    /// Adds and deletes the replicas of `node` as a map says, which may be outdated. Returns
    /// whether the table has changed. The caller must then store it, before it starts or deletes
    /// any replica.
    pub fn follow(&mut self, node: NodeId, map: &RegionMap) -> bool {
        let mut has_changed = false;
        for (group, replica) in self.0.iter_mut() {
            if !replica.is_deleted && map.deleted.contains(group) {
                *replica = replica.tombstone();
                has_changed = true;
            }
        }
        for (group, region) in &map.regions {
            if let Some(replica) = self.changed_replica(node, *group, region, map) {
                self.0.insert(*group, replica);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Returns the new record for a region, if `node` must start or delete a replica of it. The
    /// record of a deletion is a tombstone, which keeps an outdated map from starting the replica
    /// again.
    fn changed_replica(
        &self,
        node: NodeId,
        group: GroupId,
        region: &Region,
        map: &RegionMap,
    ) -> Option<LocalReplica> {
        // A group that is older than its region runs in generation 0, without a record.
        let unsharded = LocalReplica::default();
        let local = self.0.get(&group).or_else(|| region.first.is_empty().then_some(&unsharded));

        let Some(listed) = region.replica_on(node) else {
            let local = local.filter(|local| !local.is_deleted)?;
            // A map from before the replica was added lacks it too, and must not delete it.
            let was_removed =
                local.generation <= region.generation || map.bugs.has(Mutant::OldMapDeletes);
            return was_removed.then(|| local.tombstone());
        };

        mutant! { let local = wrong::no_tombstone(map, local) }
        let is_new = local.is_none_or(|local| local.generation < listed.generation);
        if !is_new {
            return None;
        }
        // Only founders start with a membership. A later replica waits until the leader adds it.
        let first = if region.first.contains(&listed) { region.first.clone() } else { Vec::new() };
        Some(LocalReplica { generation: listed.generation, first, is_deleted: false })
    }
}
