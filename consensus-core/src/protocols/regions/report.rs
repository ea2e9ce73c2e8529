//! What each node tells all others about its regions. Reports are never stored.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::ReplicaId;
pub use crate::state::replica::Size;
use crate::{
    base::sorted::{self, SortedMap},
    contract::{
        membership::{Membership, voters::NodeId},
        process::GroupId,
    },
    state::{
        replica::{KEY_LIFETIME, Versions},
        spans::{Owner, Span},
    },
};

/// The latest report of each node that is up.
pub type Reports = SortedMap<NodeId, Arc<Report>>;

/// The report of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// How many bytes of replicas it may hold; 0 while it stops, or its disk is full.
    pub capacity: u64,
    /// A hash of its release.
    pub release: u64,
    /// Its sharded families.
    pub families: SortedMap<String, HostedFamily>,
    /// The regions and other groups that it leads.
    pub led: SortedMap<GroupId, Led>,
    /// The groups that it should not lead, because it lacks entries or its disk hangs.
    pub behind: Vec<GroupId>,
    /// The groups in which its setting `priority` chooses the leader.
    pub prioritized: Vec<GroupId>,
    /// Whether the leaders of groups that are no regions must stay where they are.
    pub keeps_leaders: bool,
    /// Its replicas that have the state, and do not vote yet.
    pub ready: Vec<(GroupId, ReplicaId)>,
    /// The index of the newest state of the directory that it has. Earlier releases report none.
    pub directory_index: u64,
}

/// A sharded family, as a node hosts it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostedFamily {
    /// The settings on which all nodes must agree, as text.
    pub layout: String,
    /// The setting for the number of replicas. The highest one counts.
    pub replicas: usize,
    /// The versions that the node knows.
    pub versions: Versions,
    /// Its encoded release.
    pub release: Bytes,
}

/// A group, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Led {
    /// The leader's term.
    pub term: u64,
    /// The members that can lead. In a region they are [`ReplicaId`]s.
    pub voters: Vec<NodeId>,
    /// The versions that the group uses.
    pub versions: Versions,
    /// How long it keeps idempotency keys.
    pub key_lifetime: Duration,
    /// Its size.
    pub size: Size,
    /// Its span and name, once it has had a hand-over.
    pub owned: Option<(Span, Owner)>,
    /// Why its move does not go on.
    pub obstacle: Option<String>,
}

impl Led {
    /// Returns the report of a group that was not measured.
    pub fn new(term: u64, voters: Vec<NodeId>, versions: Versions) -> Self {
        Self {
            term,
            voters,
            versions,
            key_lifetime: KEY_LIFETIME,
            size: Size::default(),
            owned: None,
            obstacle: None,
        }
    }
}

impl Report {
    /// Returns whether two reports of a node differ in something that routing or placement must
    /// learn at once. Other changes, such as those of measured sizes, wait for the next periodic
    /// report.
    pub fn differs_beyond_sizes(&self, other: &Self) -> bool {
        let is_same_group = |(ours, theirs): (&Led, &Led)| {
            ours.term == theirs.term
                && ours.voters == theirs.voters
                && ours.versions == theirs.versions
                && ours.owned == theirs.owned
                && ours.size.epoch == theirs.size.epoch
        };
        let node_differs = self.capacity != other.capacity
            || self.families != other.families
            || self.behind != other.behind
            || self.ready != other.ready;
        node_differs
            || self.led.keys().ne(other.led.keys())
            || !self.led.values().zip(other.led.values()).all(is_same_group)
    }
}

impl ReplicaId {
    /// Returns whether this replica, with its `members` and `term`, handles the calls of its node. A
    /// new one may lack the state for long, and a removed one may never learn of its removal.
    pub fn serves(self, members: &Membership, term: u64, leader: Option<&Led>) -> bool {
        // The report of a leader from an earlier term says nothing about the present voters.
        let is_left_out = |led: &Led| led.term >= term && !led.voters.contains(&self.member());
        members.is_voter(self.member()) && !leader.is_some_and(is_left_out)
    }
}

/// Returns the node that leads each group, with what it reports of the group. A deposed leader may
/// still claim a group, so the claim with the highest term counts.
pub fn leaders(reports: &Reports) -> SortedMap<GroupId, (NodeId, &Led)> {
    let mut claims = Vec::new();
    for (node, report) in reports {
        claims.extend(report.led.iter().map(|(group, led)| (*group, (*node, led))));
    }
    // The highest term of a group comes last, and so replaces the others.
    sorted::sort_by_key(&mut claims, |(group, (node, led))| (*group, led.term, *node));
    claims.into_iter().collect()
}
