//! The replicas of the data, and their quorums.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::call::Level;
use crate::{
    base::sorted::SortedMap,
    contract::membership::{Membership, voters::NodeId},
};

/// The nodes that are to store the data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The replicas that count for quorums.
    pub voters: BTreeSet<NodeId>,
    /// The other replicas.
    pub learners: BTreeSet<NodeId>,
}

impl From<&Membership> for Members {
    /// Takes the members of the group's log, without its witnesses.
    fn from(membership: &Membership) -> Self {
        let storing = membership.members().filter(|node| !membership.is_witness(*node));
        let (voters, learners) = storing.partition(|node| membership.voters().is_voter(*node));
        Self { voters, learners }
    }
}

/// The replicas from one entry of the group's log on. View 0 has the founders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    pub(crate) number: u64,
    /// The voters, each with the view in which it became one.
    pub(crate) voters: SortedMap<NodeId, u64>,
    pub(crate) learners: BTreeSet<NodeId>,
    /// The version of the program that all replicas have.
    pub(super) version: u32,
}

impl View {
    pub(super) fn first(founders: &BTreeSet<NodeId>) -> Self {
        let voters = founders.iter().map(|node| (*node, 0)).collect();
        Self { number: 0, voters, learners: BTreeSet::new(), version: 1 }
    }

    pub(crate) fn has(&self, node: NodeId) -> bool {
        self.voters.contains_key(&node) || self.learners.contains(&node)
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = NodeId> {
        self.voters.keys().chain(&self.learners).copied()
    }

    pub(super) fn needed(&self, level: Level) -> usize {
        match level {
            Level::One => 1,
            Level::Quorum => self.voters.len() / 2 + 1,
            Level::All => self.voters.len(),
        }
    }

    /// Returns the next view on the way to `target`, if there is a change. At most one voter leaves
    /// and one joins, so that the quorums of neighbouring views overlap.
    pub(super) fn toward(&self, target: &Members, version: u32) -> Option<Self> {
        let mut next = Self { version, ..self.clone() };
        let leaving = self.voters.keys().find(|node| !target.voters.contains(node));
        leaving.map(|node| next.voters.remove(node));
        let joining = target.voters.iter().find(|node| !self.voters.contains_key(node));
        next.voters.extend(joining.map(|node| (*node, self.number + 1)));
        let others = target.voters.union(&target.learners).copied();
        next.learners = others.filter(|node| !next.voters.contains_key(node)).collect();
        if next == *self || next.voters.is_empty() {
            return None;
        }
        Some(Self { number: self.number + 1, ..next })
    }
}
