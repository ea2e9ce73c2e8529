//! The part of the directory that says which nodes have the replicas of each region.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Mutant, ReplicaId, replica_id::GENERATION_MAX};
use crate::{
    base::{bug_switch::Bugs, sorted::SortedMap},
    contract::{
        membership::{Membership, voters::NodeId},
        process::GroupId,
    },
    state::spans::{Plan, Span},
};

/// The regions of all sharded families, and the nodes that can hold them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionMap {
    /// The nodes that have registered.
    pub nodes: SortedMap<NodeId, NodeRecord>,
    /// The nodes that give up their replicas.
    pub draining: Vec<NodeId>,
    /// The regions.
    pub regions: SortedMap<GroupId, Region>,
    /// The id of the last hand-over.
    pub last_id: u64,
    /// The regions that no longer exist.
    pub deleted: BTreeSet<GroupId>,
    /// Whether an operator has stopped the driver.
    pub is_paused: bool,
    #[serde(skip)]
    pub(crate) bugs: Bugs<Mutant>,
}

/// What the map keeps of a node, also while it is down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Its zone.
    pub zone: String,
    /// The families that it will never again host unsharded, each with whether it has their data
    /// from a backup.
    pub families: SortedMap<String, bool>,
}

/// A group of a sharded family.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Region {
    /// The name of the group.
    pub name: String,
    /// The name of the family.
    pub family: String,
    /// The replicas that have founded the group; empty if it is older than the region.
    pub first: Vec<ReplicaId>,
    /// The replicas that must run, with those that a move adds or removes.
    pub replicas: Vec<ReplicaId>,
    /// It grows with each change.
    pub generation: u32,
    /// The change that is under way.
    pub moving: Option<Move>,
    /// Its keys, as of its last hand-over that has ended.
    pub keys: RegionKeys,
    /// The hand-over of which it is the source or the target.
    pub hand_over: Option<Plan>,
    /// The id of its last hand-over, and the reason, if that was aborted.
    pub failure: Option<(u64, String)>,
}

/// Which keys a region has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionKeys {
    /// `None` before a split has ended, and after a merge.
    pub span: Option<Span>,
    /// The id of the hand-over that has given it this span.
    pub epoch: u64,
    /// Whether an operator has split it off, so that only an operator merges it.
    pub is_pinned: bool,
}

/// A change of a region's replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The node that loses its replica.
    pub from: Option<NodeId>,
    /// The node that gets one.
    pub to: Option<NodeId>,
    /// The reason.
    pub reason: Reason,
}

/// Why a replica moves, in the order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// A node is dead, or the region has too few or too many replicas.
    Repair,
    /// A node gives up its replicas.
    Drain,
    /// The region can be in more zones.
    Zones,
    /// The nodes have uneven numbers of bytes.
    Balance,
    /// An operator has asked for it.
    Manual,
    /// The opposite move could not end.
    Cancel,
}

/// A command of the map. It has no effect unless it fits the present state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Stores the record of a node.
    Register(NodeId, NodeRecord),
    /// Adds the regions of a family that all members have registered.
    AddFamily {
        /// The node that asks.
        by: NodeId,
        /// The name of the family.
        family: String,
        /// Its groups.
        regions: Vec<(String, RegionKeys)>,
        /// The number of replicas of a new group.
        replicas: usize,
    },
    /// Begins a move, if the region has this generation.
    Move(GroupId, u32, Move),
    /// Turns a move back, if the region has this generation.
    Cancel(GroupId, u32),
    /// Reports a membership that a region has committed.
    Committed {
        /// The region.
        group: GroupId,
        /// Its voters.
        voters: Vec<ReplicaId>,
        /// Members that it has removed for good.
        removed: Vec<ReplicaId>,
    },
    /// Begins to hand the positions from `at` on to a new region.
    Split {
        /// The region, and the epoch that it must have.
        source: (GroupId, u64),
        /// The position.
        at: String,
        /// The nodes of the new region.
        nodes: Vec<NodeId>,
        /// See [`RegionKeys::is_pinned`].
        is_pinned: bool,
    },
    /// Begins to hand all positions of a region to the one below it, if it has this epoch.
    Merge(GroupId, u64),
    /// Reports that the hand-over with this source and id was released, or why it was aborted.
    Ended(GroupId, u64, Result<(), String>),
    /// Deletes a region that has no span and no unfinished transaction.
    Delete(GroupId),
    /// Takes over the last id and the deleted regions of the cluster from which this one was restored.
    Inherit(u64, Vec<GroupId>),
    /// Begins or ends the drain of a node.
    Drain(NodeId, bool),
    /// Stops or continues the driver.
    Pause(bool),
    /// Adds further first regions of a family, if they do not all fit into [`Self::AddFamily`].
    AddRegions {
        /// The node that asks.
        by: NodeId,
        /// The name of the family.
        family: String,
        /// Its groups. Those that the map has, or has had, are ignored.
        regions: Vec<(String, RegionKeys)>,
        /// The number of replicas of a new group.
        replicas: usize,
    },
}

impl RegionKeys {
    /// Returns the keys of a root that was never split.
    pub fn all() -> Self {
        Self { span: Some(Span::default()), ..Self::default() }
    }
}

impl Region {
    /// Returns the replica on a node.
    pub fn replica_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.replicas.iter().copied().find(|replica| replica.node == node)
    }

    /// Returns the replicas that the region has after its move.
    pub fn wanted(&self) -> impl Iterator<Item = ReplicaId> + Clone {
        let leaving = self.moving.and_then(|change| change.from);
        self.replicas.iter().copied().filter(move |replica| Some(replica.node) != leaving)
    }

    /// Returns whether the region has no span, and is not about to get one.
    pub(super) fn is_unused(&self) -> bool {
        self.keys.span.is_none() && self.hand_over.is_none()
    }

    /// Drops the replicas that the region has removed, and ends the move if nothing is left to do.
    /// `voters` and `removed` are from a membership change that the region's log has committed, so
    /// the nodes may now delete the removed replicas.
    fn on_committed(&mut self, voters: &[ReplicaId], removed: &[ReplicaId]) {
        let count_before = self.replicas.len();
        let move_before = self.moving;
        // The region has finished a move that the map has cancelled, or the other way round.
        let is_overtaken = self.wanted().any(|replica| removed.contains(&replica));
        self.replicas.retain(|replica| !removed.contains(replica));

        let none_leaves = self.wanted().count() == self.replicas.len();
        let all_vote = self.replicas.iter().all(|replica| voters.contains(replica));
        if is_overtaken || (none_leaves && all_vote) {
            self.moving = None;
        }
        // A new generation makes the map ignore moves that were planned for the former state.
        if self.replicas.len() != count_before || self.moving != move_before {
            self.generation += 1;
        }
    }
}

impl RegionMap {
    /// Puts a known bug back, for tests that must find it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn with_mutant(self, mutant: Mutant) -> Self {
        Self { bugs: Bugs::only(mutant), ..self }
    }

    /// Returns whether the map has the regions of a family.
    pub fn has_family(&self, family: &str) -> bool {
        self.regions.values().any(|region| region.family == family)
    }

    /// Returns whether a node has the data of a family from a backup; `None` if the node has not
    /// registered the family.
    pub fn registration(&self, node: NodeId, family: &str) -> Option<bool> {
        self.nodes.get(&node)?.families.get(family).copied()
    }

    /// Returns whether [`Command::AddFamily`] of a node would have an effect.
    pub fn may_add_family(&self, by: NodeId, family: &str, members: &Membership) -> bool {
        self.knows_first_regions(by, family, members) && !self.has_family(family)
    }

    /// Returns whether [`Command::AddRegions`] of a node would add the regions that are new.
    pub fn may_add_regions(&self, by: NodeId, family: &str, members: &Membership) -> bool {
        self.knows_first_regions(by, family, members) && self.has_family(family)
    }

    /// Returns whether the map has a region, or has deleted it.
    pub fn has_had(&self, group: GroupId) -> bool {
        self.regions.contains_key(&group) || self.deleted.contains(&group)
    }

    /// Returns whether `node` may tell the map with which regions a family begins. All members must
    /// have registered the family. If any has its data from a backup, `node` must have that too,
    /// since only the backup says which keys each restored region has.
    fn knows_first_regions(&self, node: NodeId, family: &str, members: &Membership) -> bool {
        let node_registration = self.registration(node, family);
        members.members().all(|member| {
            match (node_registration, self.registration(member, family)) {
                (Some(node_has_backup), Some(member_has_backup)) => {
                    node_has_backup || !member_has_backup
                }
                (None, _) | (_, None) => false,
            }
        })
    }

    /// Checks that a move can begin. `members` are those of the cluster.
    ///
    /// # Errors
    /// The reason, in words.
    pub fn check_move(
        &self,
        region: &Region,
        change: Move,
        members: &Membership,
    ) -> Result<(), String> {
        let Region { name, family, .. } = region;
        if region.moving.is_some() {
            return Err(format!("{name} is being moved; wait until that has ended"));
        }
        if region.generation >= GENERATION_MAX {
            return Err(format!("{name} was moved too often; restore a backup"));
        }
        if let Some(from) = change.from
            && region.replica_on(from).is_none()
        {
            return Err(format!("{from} has no replica of {name}; see `regions show`"));
        }
        let Some(to) = change.to else {
            if region.replicas.len() < 2 {
                return Err(format!("{name} needs its last replica"));
            }
            return Ok(());
        };
        if region.replica_on(to).is_some() {
            return Err(format!("{to} has a replica of {name} already; choose another node"));
        }
        if !members.is_voter(to) {
            return Err(format!("{to} is not a voter of the cluster; `add` or `promote` it first"));
        }
        if self.draining.contains(&to) {
            return Err(format!("{to} is being drained; choose another node"));
        }
        if self.registration(to, family).is_none() {
            return Err(format!(
                "{to} does not host {family} yet; try again if it has just joined, or else start \
                 the same program there"
            ));
        }
        Ok(())
    }

    /// Applies a command from the directory's log, or ignores it if it no longer fits the map.
    /// `members` are those of the cluster. `exists` tells whether a group was founded on all nodes
    /// before its family was sharded, and so has replicas already.
    pub fn execute(
        &mut self,
        command: Command,
        members: &Membership,
        exists: &dyn Fn(GroupId) -> bool,
    ) {
        match command {
            Command::Register(node, record) => {
                self.nodes.insert(node, record);
            }
            Command::AddFamily { by, family, regions, replicas } => {
                if self.may_add_family(by, &family, members) {
                    self.add_regions(&family, regions, replicas, members, exists);
                }
            }
            Command::AddRegions { by, family, mut regions, replicas } => {
                if self.may_add_regions(by, &family, members) {
                    regions.retain(|(name, _)| !self.has_had(GroupId::named(name)));
                    self.add_regions(&family, regions, replicas, members, exists);
                }
            }
            Command::Move(group, generation, change) => {
                self.on_move(group, generation, change, members)
            }
            Command::Cancel(group, generation) => self.on_cancel(group, generation),
            Command::Committed { group, voters, removed } => {
                if let Some(region) = self.regions.get_mut(&group) {
                    region.on_committed(&voters, &removed);
                }
            }
            Command::Split { source, at, nodes, is_pinned } => {
                self.on_split(source, &at, &nodes, is_pinned, members)
            }
            Command::Merge(source, epoch) => self.on_merge(source, epoch),
            Command::Ended(source, id, result) => self.on_ended(source, id, result),
            Command::Delete(group) => self.on_delete(group),
            Command::Inherit(id, deleted) => {
                self.last_id = self.last_id.max(id);
                self.deleted.extend(deleted);
            }
            Command::Drain(node, is_on) => {
                self.draining.retain(|drained| *drained != node);
                if is_on {
                    self.draining.push(node);
                }
            }
            Command::Pause(is_on) => self.is_paused = is_on,
        }
        // Any command also clears out the nodes that have left the cluster.
        self.nodes.retain(|node, _| !members.is_retired(*node));
        self.draining.retain(|node| members.is_member(*node));
    }

    /// Adds regions to a family. Each that is a new group gets `replica_count` replicas.
    fn add_regions(
        &mut self,
        family: &str,
        regions: Vec<(String, RegionKeys)>,
        replica_count: usize,
        members: &Membership,
        exists: &dyn Fn(GroupId) -> bool,
    ) {
        let mut loads = self.candidate_loads(family, members);
        for (name, keys) in regions {
            let group = GroupId::named(&name);
            let mut region = Region {
                name,
                family: family.to_owned(),
                keys,
                generation: 1,
                ..Region::default()
            };
            if exists(group) {
                // The group was founded on all nodes, and its replicas keep their ids.
                region.replicas =
                    members.members().map(|node| ReplicaId { node, generation: 0 }).collect();
            } else {
                region.first = self.first_replicas(group, replica_count, &mut loads);
                region.replicas.clone_from(&region.first);
            }
            self.regions.insert(group, region);
        }
    }

    /// Returns the nodes that may get the first replicas of a family, each with the number of
    /// replicas that it has now. `first_replicas` uses these numbers to spread new regions evenly.
    fn candidate_loads(&self, family: &str, members: &Membership) -> SortedMap<NodeId, usize> {
        // Only the nodes of the best rank are candidates. Data from a backup counts most.
        let rank = |node| {
            let has_backup = self.registration(node, family);
            let keeps_replicas = !self.draining.contains(&node);
            (has_backup, members.is_voter(node), keeps_replicas)
        };
        let best_rank = members.members().map(rank).max();
        let candidates = members.members().filter(|node| Some(rank(*node)) == best_rank);
        let mut loads: SortedMap<_, _> = candidates.map(|node| (node, 0)).collect();
        for replica in self.regions.values().flat_map(Region::wanted) {
            if let Some(load) = loads.get_mut(&replica.node) {
                *load += 1;
            }
        }
        loads
    }

    /// Chooses up to `count` founders of a new region, and counts them in `loads`, the number of
    /// replicas on each candidate. It prefers different zones, and then nodes with few replicas.
    /// Ties are broken differently for each group, so that the work of a failed node is spread over
    /// all others.
    fn first_replicas(
        &self,
        group: GroupId,
        count: usize,
        loads: &mut SortedMap<NodeId, usize>,
    ) -> Vec<ReplicaId> {
        let zone = |node: NodeId| self.nodes.get(&node).map(|record| &record.zone);
        let mut chosen: Vec<ReplicaId> = Vec::new();
        for _ in 0..count.max(1) {
            let free = loads
                .iter_mut()
                .filter(|(node, _)| chosen.iter().all(|replica| replica.node != **node));
            let best = free.min_by_key(|(node, load)| {
                let in_zone =
                    chosen.iter().filter(|replica| zone(replica.node) == zone(**node)).count();
                let tie_break =
                    twox_hash::XxHash3_64::oneshot_with_seed(group.0, &node.number().to_le_bytes());
                (in_zone, **load, tie_break)
            });
            let Some((node, load)) = best else { break };
            *load += 1;
            chosen.push(ReplicaId { node: *node, generation: 1 });
        }
        chosen
    }

    /// Begins a move, unless it is invalid or the region has changed since the `generation` for
    /// which it was planned. The new replica is listed at once, so that its node starts it. The old
    /// one stays listed, and so keeps running, until the region has committed its removal.
    fn on_move(&mut self, group: GroupId, generation: u32, change: Move, members: &Membership) {
        let Some(region) = self.regions.get(&group) else { return };
        let is_outdated = region.generation != generation;
        if is_outdated || self.check_move(region, change, members).is_err() {
            return;
        }

        let Some(region) = self.regions.get_mut(&group) else { return };
        region.generation += 1;
        if let Some(node) = change.to {
            // The new generation gives the replica an id that no earlier one on this node has had.
            let generation = region.generation;
            region.replicas.push(ReplicaId { node, generation });
        }
        region.moving = Some(change);
    }

    /// Replaces the move of a region by the opposite one. Just forgetting the move would not do,
    /// since the region may have added the new replica as a member already.
    fn on_cancel(&mut self, group: GroupId, generation: u32) {
        let Some(region) = self.regions.get_mut(&group) else { return };
        if region.generation != generation {
            return;
        }
        let Some(Move { from, to, .. }) = region.moving else { return };
        region.moving = Some(Move { from: to, to: from, reason: Reason::Cancel });
        region.generation += 1;
    }
}
