//! The peer table: the other nodes, each with its address and its incarnation.
//!
//! Its entries come from the configuration, from the memberships of hosted groups, and from the
//! greetings of peers. The table is durable, so that a node finds its peers after a restart, even
//! if they have moved. A node that is not in the table is refused.

mod addresses;
mod standing;
mod storing;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use consensus_core::{GroupId, Membership, NodeId, sorted::SortedMap};
use serde::{Deserialize, Serialize};
pub(crate) use standing::Standing;
pub(crate) use storing::Store;
use storing::Storing;
use tokio::{sync::Notify, time::Instant};

use super::peer_rejection::{Cause, PeerRejection};
use crate::{
    base::sync::lock,
    config::{constants::directory_id, protocols::Protocol},
};

/// The greatest number of nodes in a peer table. Further nodes that a peer lists are ignored.
const PEERS_MAX: usize = 256;

/// The greatest number of remembered nodes that wait to be added.
const WAITING_MAX: usize = 16;

/// How long after its last call a node that waits to be added is remembered.
const WAITING_FOR: Duration = Duration::from_secs(10);

/// How long a refused caller is remembered. A refused node calls again within this time.
const REFUSED_FOR: Duration = Duration::from_secs(12);

/// Another node, as this node knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Peer {
    /// The address at which it listens, as HOST:PORT. Empty as long as it is unknown.
    pub(crate) address: String,
    /// The address that the configuration had last. Only a new address there counts, since the node
    /// may have reported another one later.
    pub(crate) configured: String,
    /// The address that a membership had last.
    pub(crate) contact: String,
    /// The incarnation that the node had at the first contact.
    pub(crate) incarnation: Option<u128>,
    /// Whether it was removed from every group. Its id is never used again.
    pub(crate) removed: bool,
}

/// What one node reports about another to a third.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerInfo {
    pub(crate) node: NodeId,
    pub(crate) address: String,
    /// Only sent to members, since a node that knows an incarnation could claim to be that node.
    #[serde(default)]
    pub(crate) incarnation: Option<u128>,
}

/// The identity that a caller claims to have.
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    pub(crate) node: NodeId,
    pub(crate) incarnation: u128,
    /// The address at which it listens, if it does.
    pub(crate) address: Option<String>,
}

/// A caller that is not a member.
#[derive(Clone, Debug)]
struct Applicant {
    address: String,
    at: Instant,
}

/// The peer table of a node. Clones share the same table.
#[derive(Clone)]
pub(crate) struct PeerTable(Arc<Shared>);

struct Shared {
    node: NodeId,
    inner: Mutex<Inner>,
    storing: Storing,
    /// Notifies that a node was added or removed, or has another address.
    changed: Notify,
    /// Notifies that an unknown node called. Other nodes may know it.
    unknown_caller: Notify,
    readiness: OnceLock<Readiness>,
    /// Why the node refuses all calls, although it needs no peer to answer them.
    alone_by_mistake: OnceLock<String>,
}

/// Returns why this node does not serve its groups, or the one that is named.
type Readiness = Box<dyn Fn(Option<&str>) -> Option<String> + Send + Sync>;

#[derive(Default)]
struct Inner {
    peers: SortedMap<NodeId, Peer>,
    memberships: SortedMap<GroupId, Membership>,
    /// The regions. Their members say nothing about those of the cluster.
    regions: BTreeSet<GroupId>,
    /// The protocols that replicate the hosted groups.
    protocols: BTreeMap<GroupId, String>,
    /// The peers on which a group is eventual although it is not here, or the reverse.
    with_other_protocol: SortedMap<GroupId, BTreeSet<NodeId>>,
    /// Whether the node counts as a member as long as its groups have no membership yet.
    was_member: bool,
    /// Whether the node has joined its cluster, and has not seen itself in the directory yet.
    awaits_directory: bool,
    /// Whether the cluster has keys, so that some peers may lie.
    has_keys: bool,
    awaits_decision: bool,
    /// The nodes whose greetings this node has refused lately, with the reason.
    refused_callers: SortedMap<Option<NodeId>, (String, Instant)>,
    /// The reasons for which there is no connection to a peer, because one of the nodes refuses the
    /// other.
    refusals: SortedMap<NodeId, PeerRejection>,
    /// Why a node at an address to join refuses this one.
    join_refusal: Option<PeerRejection>,
    /// Why this node must never take part again.
    retired: Option<String>,
    /// Other possible addresses of peers, as other nodes report them.
    other_addresses: SortedMap<NodeId, BTreeSet<String>>,
    waiting: SortedMap<NodeId, Applicant>,
}

impl PeerTable {
    /// Creates the peer table of `node`. `was_member` is false if the node was started to join a
    /// cluster, and has not been added yet.
    pub(crate) fn new(
        node: NodeId,
        was_member: bool,
        peers: SortedMap<NodeId, Peer>,
        store: Box<dyn Store>,
    ) -> Self {
        let storing = Storing::new(store, peers.clone());
        let inner = Inner { peers, was_member, ..Inner::default() };
        let changed = Notify::new();
        let unknown_caller = Notify::new();
        // The first notification makes the waiting task read the initial content.
        changed.notify_one();
        Self(Arc::new(Shared {
            node,
            inner: Mutex::new(inner),
            storing,
            changed,
            unknown_caller,
            readiness: OnceLock::new(),
            alone_by_mistake: OnceLock::new(),
        }))
    }

    /// Sets how this node finds out whether it serves, for the peers that ask.
    pub(crate) fn set_readiness(&self, readiness: Readiness) {
        self.0.readiness.set(readiness).ok();
    }

    /// Returns why this node does not serve its groups, or the group `only`.
    pub(crate) fn own_obstacle(&self, only: Option<&str>) -> Option<String> {
        match self.0.readiness.get() {
            Some(readiness) => readiness(only),
            None => Some("the node is starting".to_owned()),
        }
    }

    /// Returns all peers, including those that were removed.
    pub(crate) fn peers(&self) -> SortedMap<NodeId, Peer> {
        lock(&self.0.inner).peers.clone()
    }

    /// Waits until [`PeerTable::reachable`] may have changed. Only one task may wait.
    pub(super) async fn changed(&self) {
        self.0.changed.notified().await;
    }

    /// Waits until an unknown node has called. Only one task may wait.
    pub(super) async fn unknown_caller(&self) {
        self.0.unknown_caller.notified().await;
    }

    /// Returns this node's standing in its cluster.
    pub(crate) fn standing(&self) -> Standing {
        lock(&self.0.inner).standing(self.0.node)
    }

    /// Returns the reasons for which peers refuse this node, or this node refuses them.
    pub(crate) fn refusals(&self) -> SortedMap<NodeId, PeerRejection> {
        lock(&self.0.inner).refusals.clone()
    }

    /// Returns the nodes that wait to be added, with their addresses.
    pub(crate) fn waiting(&self) -> BTreeMap<NodeId, String> {
        let mut inner = lock(&self.0.inner);
        inner.waiting.retain(|_, applicant| applicant.at.elapsed() < WAITING_FOR);
        let waiting = inner.waiting.iter();
        waiting.map(|(node, applicant)| (*node, applicant.address.clone())).collect()
    }

    /// Checks whether a caller is accepted as a member.
    pub(super) fn check_member(&self, caller: &Claim) -> Result<(), PeerRejection> {
        let mut inner = lock(&self.0.inner);
        let checked = inner.check_incarnation(&self.0, caller.node, caller.incarnation);
        if checked.as_ref().is_err_and(|refusal| refusal.cause == Cause::Unknown) {
            inner.remember_applicant(self.0.node, caller);
            self.0.unknown_caller.notify_one();
        }
        checked
    }

    /// Excludes this node from its cluster for good, because a peer reports that the node's disk
    /// has lost something.
    pub(super) fn retire(&self, reason: &str) {
        if lock(&self.0.inner).retired.is_some() {
            return;
        }
        // The exclusion is stored before it is reported, so that no crash undoes what an operator
        // has seen. The table is not locked meanwhile, since other threads must not wait for the
        // disk.
        let stored = self.0.storing.store().retire(reason);
        self.report_retired(reason.to_owned());
        if let Err(error) = stored {
            tracing::error!(
                node = %self.0.node, %error,
                "this cannot be stored: do not start a node with this data directory again"
            );
        }
    }

    /// Records that a group of this node uses this version of the framework.
    pub(crate) fn require_framework(&self, version: u32) {
        if let Err(error) = self.0.storing.store().require_framework(version) {
            tracing::error!(node = %self.0.node, %error, "cannot store which release is required");
        }
    }

    /// See [`Store::try_allow_chained_rows`].
    pub(crate) fn try_allow_chained_rows(&self) -> bool {
        self.0.storing.store().try_allow_chained_rows()
    }

    /// Reports that this node is excluded from its cluster, in the log and in its standing. It
    /// stores nothing.
    pub(crate) fn report_retired(&self, reason: String) {
        tracing::error!(node = %self.0.node, %reason, "{RETIRED}");
        lock(&self.0.inner).retired = Some(reason);
    }

    /// Records a caller that is not a member. Returns an error if it must not become one.
    pub(super) fn check_applicant(&self, caller: &Claim) -> Result<(), PeerRejection> {
        let mut inner = lock(&self.0.inner);
        match inner.check_incarnation(&self.0, caller.node, caller.incarnation) {
            Err(refusal) if refusal.cause == Cause::Unknown => {}
            checked => return checked,
        }
        inner.remember_applicant(self.0.node, caller);
        Ok(())
    }

    /// Lists a caller as waiting to be added, unless it is known.
    pub(super) fn note_applicant(&self, caller: &Claim) {
        let mut inner = lock(&self.0.inner);
        if !inner.peers.contains_key(&caller.node) {
            inner.remember_applicant(self.0.node, caller);
        }
    }

    /// Returns whether a peer that was not removed has no known address.
    pub(super) fn lacks_address(&self) -> bool {
        lock(&self.0.inner).peers.values().any(|peer| !peer.removed && peer.address.is_empty())
    }

    /// Adds the nodes that another node reports. Existing information is not overwritten: the first
    /// report is kept.
    pub(super) fn add_reported_peers(&self, reported: Vec<PeerInfo>) {
        let mut inner = lock(&self.0.inner);
        let before = inner.peers.clone();
        let mut other_addresses = Vec::new();
        for PeerInfo { node, address, incarnation } in reported {
            let is_known = inner.peers.contains_key(&node);
            if node == self.0.node || !is_known && inner.peers.len() >= PEERS_MAX {
                continue;
            }
            let peer = inner.peers.entry(node).or_default();
            if peer.address.is_empty() {
                peer.address = address;
            } else if peer.address != address {
                other_addresses.push((node, address));
            }
            if peer.incarnation.is_some()
                && incarnation.is_some_and(|incarnation| peer.incarnation != Some(incarnation))
            {
                tracing::error!(
                    node = %self.0.node, peer = %node,
                    "other nodes have recorded another incarnation of this peer"
                );
            }
            peer.incarnation = peer.incarnation.or(incarnation);
        }
        if inner.peers != before {
            self.0.storing.request_write();
            self.0.changed.notify_one();
        }
        drop(inner);
        for (node, address) in other_addresses {
            self.add_possible_address(node, address);
        }
    }

    /// Returns what this node reports to a member about the other nodes.
    pub(super) fn peers_to_report(&self) -> Vec<PeerInfo> {
        let inner = lock(&self.0.inner);
        let known = inner.peers.iter().filter(|(_, peer)| !peer.removed);
        let reported = known.map(|(node, peer)| PeerInfo {
            node: *node,
            address: peer.address.clone(),
            incarnation: peer.incarnation,
        });
        reported.collect()
    }

    /// Records the protocol of a group that is hosted from now on.
    pub(crate) fn record_protocol(&self, group: GroupId, protocol: &str) {
        lock(&self.0.inner).protocols.insert(group, protocol.to_owned());
    }

    /// Returns whether this node hosts a group as an eventual one.
    pub(crate) fn is_eventual(&self, group: GroupId) -> bool {
        let inner = lock(&self.0.inner);
        inner.protocols.get(&group).is_some_and(|name| name == Protocol::Eventual.name())
    }

    /// Records whether a group is eventual on only one of this node and a peer.
    pub(crate) fn record_other_protocol(&self, group: GroupId, peer: NodeId, differs: bool) {
        let with_other_protocol = &mut lock(&self.0.inner).with_other_protocol;
        if differs {
            with_other_protocol.entry(group).or_default().insert(peer);
        } else if let Some(peers) = with_other_protocol.get_mut(&group) {
            peers.remove(&peer);
        }
    }

    /// Ignores the members of a region from now on.
    pub(crate) fn add_region(&self, group: GroupId) {
        let mut inner = lock(&self.0.inner);
        inner.regions.insert(group);
        inner.memberships.get_mut(&group).map(std::mem::take);
    }

    /// Returns the peers that were not removed.
    pub(crate) fn peer_ids(&self) -> Vec<NodeId> {
        lock(&self.0.inner)
            .peers
            .iter()
            .filter(|(_, peer)| !peer.removed)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Records the membership of a hosted group.
    pub(crate) fn update_membership(&self, group: GroupId, membership: &Membership) {
        let mut inner = lock(&self.0.inner);
        if inner.regions.contains(&group) {
            return;
        }
        let standing = inner.standing(self.0.node);
        inner.memberships.insert(group, membership.clone());
        if group == directory_id() && membership.is_member(self.0.node) {
            inner.awaits_directory = false;
        }
        let before = inner.peers.clone();
        for node in membership.members().filter(|node| *node != self.0.node) {
            let contact = membership.contact(node).unwrap_or_default();
            let applicant = inner.waiting.remove(&node);
            let has_keys = inner.has_keys;
            let peer = inner.peers.entry(node).or_default();
            if peer.contact != contact && !contact.is_empty() {
                peer.contact = contact.to_owned();
                // With keys, a group that trusts all nodes must not redirect the links of PBFT.
                if !has_keys || peer.address.is_empty() {
                    peer.address = contact.to_owned();
                }
            }
            // The members of a group under PBFT have no addresses.
            if let Some(applicant) = applicant.filter(|_| peer.address.is_empty()) {
                peer.address = applicant.address;
            }
        }
        inner.update_removed();
        let now = inner.standing(self.0.node);
        if inner.peers != before {
            self.0.storing.request_write();
        }
        if inner.peers != before || now != standing {
            self.0.changed.notify_one();
        }
        drop(inner);
        if now != standing {
            match now {
                Standing::Member => tracing::info!(node = %self.0.node, "is a member now"),
                Standing::Removed => tracing::warn!(node = %self.0.node, "{}", REMOVED),
                Standing::Waiting
                | Standing::Refused(_)
                | Standing::Copy(_)
                | Standing::OldDisk(_) => {}
            }
        }
    }

    /// Records whether a node that was called by its address alone refuses this one.
    pub(super) fn record_join_refusal(&self, refusal: Option<PeerRejection>) {
        lock(&self.0.inner).join_refusal = refusal;
    }

    /// Returns the protocols that replicate the groups of this node.
    pub(crate) fn protocols(&self) -> BTreeMap<GroupId, String> {
        lock(&self.0.inner).protocols.clone()
    }

    /// Returns the groups that this node hosts.
    pub(crate) fn groups(&self) -> BTreeSet<GroupId> {
        lock(&self.0.inner).memberships.keys().copied().filter(|id| *id != directory_id()).collect()
    }

    /// Returns the memberships of the hosted groups that have one.
    pub(crate) fn memberships(&self) -> Vec<Membership> {
        let inner = lock(&self.0.inner);
        let directory = directory_id();
        let known = inner
            .memberships
            .iter()
            .filter(|(id, members)| **id != directory && !members.is_empty());
        known.map(|(_, membership)| membership.clone()).collect()
    }

    /// Records that the program has asked for a decision before this node was added.
    pub(crate) fn set_awaits_decision(&self) {
        lock(&self.0.inner).awaits_decision = true;
    }

    pub(super) fn awaits_decision(&self) -> bool {
        lock(&self.0.inner).awaits_decision
    }

    /// Lets a node that has joined its cluster mark no peer as removed before it is a member of the
    /// directory. Until then it knows the members of only some groups. A peer that these groups
    /// have removed may be the only one that can add this node to the others.
    pub(crate) fn set_awaits_directory(&self) {
        lock(&self.0.inner).awaits_directory = true;
    }

    /// Records that the cluster has keys.
    pub(crate) fn set_has_keys(&self) {
        lock(&self.0.inner).has_keys = true;
    }

    /// Records why the greeting of a node was refused, or that it was accepted. The caller is
    /// unknown if TLS has failed, and may then be any node that greets later.
    pub(super) fn record_greeting(&self, caller: Option<NodeId>, refusal: Option<String>) {
        let refused = &mut lock(&self.0.inner).refused_callers;
        refused.retain(|node, (_, at)| {
            node.is_some() && *node != caller && at.elapsed() < REFUSED_FOR
        });
        if let Some(refusal) = refusal
            && refused.len() < WAITING_MAX
        {
            refused.insert(caller, (refusal, Instant::now()));
        }
    }

    /// Returns the reasons for which this node has refused callers lately.
    pub(crate) fn refused_callers(&self) -> Vec<String> {
        let refused = &lock(&self.0.inner).refused_callers;
        let recent = refused.iter().filter(|(_, (_, at))| at.elapsed() < REFUSED_FOR);
        recent.map(|(_, (reason, _))| reason.clone()).collect()
    }

    /// Returns why the node at an address to join refuses this one.
    pub(crate) fn join_refusal(&self) -> Option<String> {
        Some(lock(&self.0.inner).join_refusal.as_ref()?.reason.clone())
    }

    /// Records that this node has founded a cluster alone, although it belongs to that of `peer`.
    pub(super) fn record_alone_by_mistake(&self, peer: NodeId, reason: &str) {
        self.record_refusal(peer, &PeerRejection::by_peer(Cause::Wiped, reason.to_owned()));
        self.0.alone_by_mistake.get_or_init(|| reason.to_owned());
    }

    /// Returns why this node must not serve as a cluster of its own. It takes no lock.
    pub(crate) fn alone_by_mistake(&self) -> Option<&str> {
        self.0.alone_by_mistake.get().map(String::as_str)
    }

    /// Records that a peer refuses this node, or this node the peer. Returns whether the refusal is
    /// new.
    pub(super) fn record_refusal(&self, peer: NodeId, refusal: &PeerRejection) -> bool {
        let former = lock(&self.0.inner).refusals.insert(peer, refusal.clone());
        former.as_ref() != Some(refusal)
    }
}

/// The log message of a node that is no longer a member.
pub(crate) const REMOVED: &str = concat!(
    "this node was removed from its cluster, and its id is never used again; stop it, or start it ",
    "with an empty data directory, a new --id and --join, and add that id"
);

/// The log message of a node whose disk has lost something, as a peer reports.
const RETIRED: &str =
    "this node is excluded from its cluster: its disk has lost data that it had acknowledged";

/// Why a node does not serve whose protocol for a group is not that of the majority.
const OTHER_PROTOCOL: &str = concat!(
    "a group is eventual on this node but not on most others, or the reverse; run `doctor` to see ",
    "which, and replace this node with one that has the same `protocol` as the others"
);

/// Says what to do about a node whose data is lost. `successor` describes the node to start.
pub(crate) fn lost_disk_remedy(node: NodeId, has_keys: bool, successor: &str) -> String {
    if has_keys {
        return format!("start {successor}, a new key and --join, as in docs/pbft.md#members");
    }
    format!("start {successor} and --join, and run `replace {} NEW ADDRESS`", node.number())
}

/// Returns whether `nodes` include a majority of a group's voters.
pub(super) fn are_most_voters(nodes: &BTreeSet<NodeId>, members: &Membership) -> bool {
    let voters = members.voters();
    voters.voters().filter(|voter| nodes.contains(voter)).count() >= voters.majority()
}

impl Inner {
    fn check_incarnation(
        &mut self,
        table: &Shared,
        node: NodeId,
        incarnation: u128,
    ) -> Result<(), PeerRejection> {
        let here = table.node;
        let peer = if node == here { None } else { self.peers.get(&node) };
        let Some(peer) = peer else {
            let reason = format!(
                "{node} is not among the peers of {here}; check --peers, or start it with --join \
                 and then run `add {} ADDRESS`",
                node.number()
            );
            return Err(PeerRejection::new(Cause::Unknown, reason));
        };
        if peer.removed {
            let reason = format!(
                "{node} was removed from the cluster, and its id is never used again; start it \
                 with an empty data directory, a new --id and --join, and then run `add ID ADDRESS`"
            );
            return Err(PeerRejection::new(Cause::Removed, reason));
        }
        match peer.incarnation {
            Some(seen) if seen == incarnation => Ok(()),
            Some(seen) => {
                // The incarnation is logged and not sent to the caller, which could otherwise claim
                // to be that node.
                tracing::error!(
                    "{node} has incarnation {incarnation:032x}, but {here} has recorded {seen:032x}"
                );
                let remedy = lost_disk_remedy(node, self.has_keys, "it with a new --id");
                let reason = format!(
                    "{node} has another data directory than before, and may have lost votes and \
                     entries that it had acknowledged; restore its previous data directory, or \
                     {remedy}"
                );
                Err(PeerRejection::new(Cause::Wiped, reason))
            }
            None => {
                self.peers.entry(node).or_default().incarnation = Some(incarnation);
                table.storing.request_write();
                Ok(())
            }
        }
    }

    /// Remembers for a while that an unknown node waits to be added.
    fn remember_applicant(&mut self, here: NodeId, caller: &Claim) {
        let has_room = self.waiting.contains_key(&caller.node) || self.waiting.len() < WAITING_MAX;
        if let Some(address) = &caller.address
            && has_room
            && caller.node != here
            && self.standing(here) == Standing::Member
        {
            let applicant = Applicant { address: address.clone(), at: Instant::now() };
            self.waiting.insert(caller.node, applicant);
        }
    }

    /// Marks the peers that were removed from some group and are members of none.
    fn update_removed(&mut self) {
        let groups = || self.memberships.values();
        let members: BTreeSet<NodeId> = groups().flat_map(Membership::members).collect();
        // With keys, a faulty node could use the directory to retire the id of each new node.
        let doubts_directory = self.has_keys && self.memberships.len() > 1;
        let trusted =
            self.memberships.iter().filter(|(id, _)| !doubts_directory || **id != directory_id());
        let retired: BTreeSet<NodeId> = if self.awaits_directory {
            BTreeSet::new()
        } else {
            trusted.flat_map(|(_, group)| group.retired()).collect()
        };
        for node in &retired {
            self.peers.entry(*node).or_default();
        }
        for (node, peer) in &mut self.peers {
            // A removal that was recorded before a restart stays valid until some group has the
            // node as a member.
            peer.removed = !members.contains(node) && (peer.removed || retired.contains(node));
        }
    }

    fn standing(&self, here: NodeId) -> Standing {
        if let Some(reason) = &self.retired {
            return Standing::OldDisk(reason.clone());
        }
        let takes_part = self.memberships.values().any(|group| group.is_member(here));
        let retired = self.memberships.values().any(|group| group.is_retired(here));
        let refusals = || {
            // Only refusals by other nodes count. Refusals by this node do not change its own
            // standing.
            let refusals = self.refusals.values().chain(&self.join_refusal);
            refusals.filter(|refusal| refusal.is_by_peer)
        };
        let removed = refusals().any(|refusal| refusal.cause == Cause::Removed);
        if retired && !takes_part || removed {
            return Standing::Removed;
        }
        if let Some(refusal) = refusals().find(|refusal| refusal.cause == Cause::Copy) {
            return Standing::Copy(refusal.reason.clone());
        }
        if let Some(refusal) = refusals().find(|refusal| refusal.cause.is_wrong_directory()) {
            return Standing::Refused(refusal.reason.clone());
        }
        if self.is_outvoted_in_protocol() {
            // Otherwise an eventual group would take writes that can never reach another node.
            return Standing::Refused(OTHER_PROTOCOL.to_owned());
        }
        let is_unknown = self.memberships.values().all(Membership::is_empty);
        if takes_part || is_unknown && self.was_member {
            Standing::Member
        } else {
            Standing::Waiting
        }
    }

    /// Returns whether most voters of some group host it in another way than this node.
    fn is_outvoted_in_protocol(&self) -> bool {
        self.with_other_protocol.iter().any(|(group, peers)| {
            self.memberships.get(group).is_some_and(|members| are_most_voters(peers, members))
        })
    }
}

#[cfg(test)]
mod tests;
