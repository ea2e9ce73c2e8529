//! Which replicas a node runs. The node stores this table before it starts or deletes a replica,
//! so it restarts without the directory, and a deleted replica never votes again.

use serde::{Deserialize, Serialize};

use super::{Mutant, RegionMap, ReplicaId};
use crate::{
    base::sorted::SortedMap,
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
    is_deleted: bool,
}

impl LocalReplica {
    /// Returns the membership with which a replica of a generation above 0 starts.
    pub fn first_members(&self) -> Membership {
        self.first.iter().map(|it| it.member()).collect::<Members>().into()
    }
}

impl LocalReplicas {
    /// Returns the replica that must run. `is_unsharded` tells whether this node has had the group
    /// from before its family was sharded.
    pub fn running(&self, group: GroupId, is_unsharded: bool) -> Option<LocalReplica> {
        self.0
            .get(&group)
            .cloned()
            .or_else(|| is_unsharded.then(LocalReplica::default))
            .filter(|it| !it.is_deleted)
    }

    /// Returns the region of the files with this id, and whether their replica is deleted.
    pub fn owner(&self, storage: GroupId) -> Option<(GroupId, bool)> {
        let (group, latest) = self.0.range(..=storage).next_back()?;
        let age = u64::from(latest.generation).checked_sub(storage.0 - group.0)?;
        Some((*group, age > 0 || latest.is_deleted))
    }

    /// Follows a map of any age. Returns whether the table has changed.
    pub fn follow(&mut self, node: NodeId, map: &RegionMap) -> bool {
        let mut has_changed = false;
        for (_, own) in
            self.0.iter_mut().filter(|(group, it)| !it.is_deleted && map.deleted.contains(group))
        {
            (own.first, own.is_deleted, has_changed) = (Vec::new(), true, true);
        }
        for (group, region) in &map.regions {
            let unsharded = LocalReplica::default();
            let own = self.0.get(group).or_else(|| region.first.is_empty().then_some(&unsharded));
            let may_restart =
                |it: &LocalReplica| it.is_deleted && map.bugs.has(Mutant::NoTombstone);
            let next = match (region.replica_on(node), own) {
                (Some(listed), own)
                    if own
                        .is_none_or(|it| it.generation < listed.generation || may_restart(it)) =>
                {
                    let first = match region.first.contains(&listed) {
                        true => region.first.clone(),
                        false if map.bugs.has(Mutant::JoinerFounds) => region.wanted().collect(),
                        false => Vec::new(),
                    };
                    LocalReplica { generation: listed.generation, first, is_deleted: false }
                }
                (None, Some(own))
                    if !own.is_deleted
                        && (own.generation <= region.generation
                            || map.bugs.has(Mutant::OldMapDeletes)) =>
                {
                    LocalReplica { generation: own.generation, first: Vec::new(), is_deleted: true }
                }
                _ => continue,
            };
            self.0.insert(*group, next);
            has_changed = true;
        }
        has_changed
    }
}
