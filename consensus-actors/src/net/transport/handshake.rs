//! The handshake, by which two nodes check each other before they exchange messages.
//!
//! # Which nodes are accepted
//!
//! The *peer table* (`peer_table/mod.rs`) has the address and the incarnation of every other
//! node, and whether the node was removed. Its entries come from `--peers`, from the memberships of
//! hosted groups (a member's `contact` is its address), and from peers: a caller reports its own
//! address, and a node that answers reports the other nodes that it knows. The table is stored in
//! the data directory. If the configuration or a membership only repeats an address, it is ignored,
//! since the node may have moved since. There is a link to each node in the peer table. A host name
//! is resolved at each connection attempt.
//!
//! A node exchanges messages only with nodes of its peer table. It refuses a node that has another
//! incarnation than before, since the promises of the former incarnation may be lost. It also
//! refuses a node that was removed: a group may still rely on that node's former promises, and a
//! new node with the same id would break them. A refused node is sent an error that says what to
//! do, and remains idle.
//!
//! A node also reports which process it is, and how far its journal was when that process began
//! (`transport/disks.rs`). If the journal then had less than the node had acknowledged, the node
//! has an older copy of its disk, and is refused for good. A second process on a copy of the disk
//! is refused for as long as the first one is in contact. `identity` in the core implements this
//! rule. A node that starts sends nothing in its groups before its peers have checked it
//! (`transport/disk_check.rs`).
//!
//! A node that is not in the peer table is refused, too, but remembered for a while, so that
//! `members` can list the nodes that wait to be added. The refusing node also asks its peers
//! whether they know the caller. In this way a node that missed a membership change finds the
//! current members. If all peers that know the caller are down, the caller itself can show that it
//! was added: only members learn a node's incarnation, so a member greets with a hash of it.
//!
//! A node that is to join a cluster asks the addresses of `--join` which nodes there are. It need
//! not be known there.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    GroupId, NodeId,
    identity::{Impostor, Process},
    msgpack::read_value,
    replica::Versions,
};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    time::timeout,
};
use twox_hash::XxHash3_128;

use super::{
    DiskCheck, client_handshake,
    disk_check::IN_SERVICE,
    disks::Seen,
    failure_detector::FailureDetector,
    features, frame,
    greeted::Greeted,
    peer_auth::{IdProofs, PeerAuth},
    peer_rejection::{Cause, PeerRejection},
    peer_table::{Claim, PeerInfo, PeerTable, Standing, are_most_voters, lost_disk_remedy},
    reports::Hearing,
    reports::Reports,
    seed_id::{Restore, SeedId, unqualified},
    stream::Stream,
};
use crate::surroundings::Limits;

/// The version of the layout of frames, items and messages in this build.
pub(super) const PROTOCOL_VERSION: u32 = 3;

/// Marks a greeting of this protocol, so that other callers are recognized.
const MAGIC: &str = "consensus-peer";

/// The greatest length of a greeting or an answer. A peer's greeting takes less than a kilobyte.
/// Its answer takes a little more for each node and group that it lists, and a client's greeting for
/// each operation that it names.
const HELLO_BYTES_MAX: usize = 256 << 10;

/// How long a peer may take to send its greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);

/// The end of the refusal of a node that has begun with other nodes.
pub(crate) const SAME_FOUNDERS: &str = concat!(
    "give all initial nodes the same --peers, and an empty data directory to those that change; ",
    "a cluster with data keeps its list, and further nodes use --join"
);

/// The caller's first frame.
#[derive(Debug, Serialize, Deserialize)]
struct Hello {
    magic: String,
    version: u32,
    cluster: String,
    from: NodeId,
    incarnation: u128,
    /// The node that the caller wants. A caller that only looks may not know its id.
    to: Option<NodeId>,
    /// The address at which other nodes reach the caller.
    #[serde(default)]
    address: Option<String>,
    #[serde(default)]
    wish: Wish,
    /// The caller's features beyond this version.
    features: Vec<String>,
    /// The proof of the caller's id, if it has keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    proof: Option<Bytes>,
    /// Its proofs under later keyrings, each with its epoch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    later_proofs: Vec<(u64, Bytes)>,
    /// The caller's [`voucher`], if it is a member and knows the incarnation of the node it wants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    voucher: Option<u128>,
    /// The node that relays this connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    relay: Option<NodeId>,
    /// The nodes with which the caller has founded its cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    founders: Vec<NodeId>,
    /// Set by a caller that only wants to know whether the node serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    readiness: Option<ReadinessOf>,
    /// What the caller has seen of the journal of the node that it wants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    seen: Option<Seen>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ReadinessOf {
    /// The only group that counts.
    group: Option<String>,
}

/// The purpose of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum Wish {
    /// To send frames, as a member.
    #[default]
    Link,
    /// To find out which node this is. Any node of the cluster may do so.
    Look,
    /// To be connected to this node, as a member.
    Relay(NodeId),
}

/// The answer to a greeting.
#[derive(Debug, Serialize, Deserialize)]
enum Welcome {
    Accepted {
        incarnation: u128,
        /// The peers of the node that answers.
        #[serde(default)]
        peers: Vec<PeerInfo>,
        /// The features beyond this version of the node that answers.
        #[serde(default)]
        features: Vec<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        proof: Option<Bytes>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        later_proofs: Vec<(u64, Bytes)>,
        /// What the node that answers has seen of the caller's journal.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seen: Option<Seen>,
        /// The restore with which the cluster has begun.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        restore: Option<Restore>,
    },
    Shown(NodeInfo),
    Readiness {
        node: NodeId,
        /// Why the node does not serve.
        obstacle: Option<String>,
    },
    /// All further bytes go to the node that the caller wants to be connected to.
    Relaying,
    Refused {
        reason: String,
        #[serde(default)]
        cause: Cause,
        /// The id of the cluster's seed, for a node that wants to join.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        seed: Option<u64>,
        /// The restore that has written that seed, for the same node.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        restore: Option<Restore>,
        /// When that seed was written, for a node whose cluster has the same name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        restored_at: Option<u64>,
        /// The node that refuses the caller's data directory, and a [`voucher`] that shows its own
        /// incarnation.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        refuser: Option<(NodeId, u128)>,
    },
}

/// What a node reports to a caller that only looks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NodeInfo {
    pub(crate) node: NodeId,
    /// Whether the node is a member of a group.
    pub(crate) is_member: bool,
    /// The groups that it hosts.
    pub(crate) groups: BTreeSet<GroupId>,
    /// The protocols that replicate these groups on the node.
    #[serde(default)]
    pub(crate) protocols: BTreeMap<GroupId, String>,
    /// Whether its program has asked for a decision before the node was added.
    #[serde(default, skip_serializing_if = "consensus_core::is_default")]
    pub(crate) awaits_decision: bool,
    /// The nodes that it knows, including itself.
    pub(crate) peers: Vec<PeerInfo>,
    /// Its features beyond this version, and the description of its disk.
    #[serde(default)]
    features: Vec<String>,
}

impl NodeInfo {
    /// Tells whether the node's release can follow a group with these versions.
    pub(crate) fn knows(&self, versions: Versions) -> bool {
        features::suffice_for(&self.features, versions)
    }
}

/// The identity of this node, and what it knows about its peers.
#[derive(Clone)]
pub(crate) struct Identity {
    pub(crate) limits: Limits,
    pub(crate) cluster: Arc<str>,
    pub(crate) seed_id: SeedId,
    /// The nodes in `peers` at the first start, in ascending order. Empty if this node has joined.
    pub(crate) founders: Arc<[NodeId]>,
    pub(crate) node: NodeId,
    pub(crate) incarnation: u128,
    /// The address at which other nodes reach this one. `None` if it does not listen.
    pub(crate) address: Option<Arc<str>>,
    pub(crate) peer_table: PeerTable,
    pub(crate) failure_detector: FailureDetector,
    pub(crate) greeted: Greeted,
    pub(crate) reports: Reports,
    pub(crate) disk_check: DiskCheck,
    /// `None` if the node has no keys, and trusts its peers.
    pub(crate) auth: Option<Arc<PeerAuth>>,
}

impl Identity {
    /// Returns whether `node` is this node, or a peer that is present.
    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        node == self.node || self.failure_detector.is_present(node)
    }

    /// Tells whether a peer ran release 0.1.4 when it was last connected.
    pub(crate) fn has_outdated_peer(&self) -> bool {
        self.peer_table.peer_ids().into_iter().any(|peer| self.greeted.lacks_moments(peer))
    }

    /// Returns the peers that are up.
    pub(crate) fn present_peers(&self) -> Vec<NodeId> {
        self.greeted.peers().filter(|peer| self.failure_detector.is_present(*peer)).collect()
    }

    /// Returns which peers this node hears, if the cluster has keys.
    pub(super) fn hearing(&self) -> Hearing {
        let Some(auth) = &self.auth else { return Hearing::default() };
        Hearing::new(&auth.keyring_in_force(), |node| self.failure_detector.is_silent(node))
    }

    /// Returns the features that this node names: those of its build, the description of its disk,
    /// and whether it is in service.
    fn features(&self) -> Vec<String> {
        let in_service = self.disk_check.is_given().then(|| IN_SERVICE.to_owned());
        features::of_node(Versions::of_framework(self.limits.framework_version))
            .chain(self.reports.disks().own())
            .chain(in_service)
            .collect()
    }

    /// Checks that a peer is the only process of its node, and that its disk still has everything
    /// that the node ever acknowledged.
    fn check_disk(&self, peer: NodeId, named: &[String]) -> Result<(), PeerRejection> {
        let failure_detector = &self.failure_detector;
        let checked = self.reports.disks().check_greeting(
            peer,
            named,
            failure_detector.is_connected(peer),
            failure_detector.silence_max(),
        );
        checked.map_err(|impostor| match impostor {
            Impostor::OldDisk { .. } => {
                let successor = "a node with an empty one, a new --id";
                let remedy = lost_disk_remedy(peer, self.auth.is_some(), successor);
                let reason = format!(
                    "{peer} runs on an older copy of its disk ({impostor}), without votes and \
                     entries that it had acknowledged; restore its newest data directory, or \
                     {remedy}"
                );
                PeerRejection::new(Cause::OldDisk, reason)
            }
            Impostor::Copy => PeerRejection::new(Cause::Copy, already_running_message(peer)),
        })
    }

    /// Checks that a peer has seen no more of this process than the process remembers. Otherwise
    /// this node is excluded for good, as it is for an older copy of its disk.
    fn check_own_memory(&self, peer: NodeId, seen: Option<Seen>) -> Result<(), PeerRejection> {
        let has_forgotten = seen.is_some_and(|seen| self.reports.disks().has_forgotten(peer, seen));
        if !has_forgotten {
            return Ok(());
        }
        let successor = "a node with an empty data directory, a new --id";
        let remedy = lost_disk_remedy(self.node, self.auth.is_some(), successor);
        let reason = format!(
            "{} was reset to an earlier snapshot of its machine, without votes and entries that it \
             had acknowledged to {peer}; {remedy}",
            self.node
        );
        // With keys, a single node's word does not take this one out of service.
        let is_believed =
            |auth: &Arc<PeerAuth>| auth.record_refusal(peer, Cause::OldDisk) == Cause::OldDisk;
        if self.auth.as_ref().is_none_or(is_believed) {
            self.disk_check.exclude();
            self.peer_table.retire(&reason);
        }
        Err(PeerRejection::new(Cause::Mistaken, reason))
    }

    /// Returns the cause that this node believes. The memory of a peer counts for nothing if that
    /// peer itself has another data directory than before.
    fn weigh_refusal(&self, cause: Cause, refuser: Option<(NodeId, u128)>) -> Cause {
        // The newcomers with the other list stay silent, since this node refuses them too.
        if cause == Cause::RivalFounders && self.disk_check.is_cluster_running() {
            return Cause::Mistaken;
        }
        let Some((peer, shown)) = refuser else { return cause };
        let known = self.peer_table.peers().get(&peer).and_then(|entry| entry.incarnation);
        let is_stranger =
            known.is_some_and(|known| voucher(known, peer, self.incarnation) != shown);
        if is_stranger { Cause::Mistaken } else { cause }
    }

    /// Returns whether this node has met peers, and forms a majority with them. A single node that
    /// was restored by mistake has not.
    pub(super) fn has_met_majority(&self) -> bool {
        let mut peers = self.peer_table.peers();
        peers.retain(|_, peer| !peer.removed);
        let met_count = peers.values().filter(|peer| peer.incarnation.is_some()).count();
        met_count > 0 && 2 * (met_count + 1) > peers.len() + 1
    }

    /// Records that the node at the address of `peer` has refused this one, and when its cluster was
    /// restored. Returns whether this node must yield to that cluster.
    ///
    /// A trial restore may use one machine of a healthy cluster. So a running cluster yields only if
    /// the restored one has taken the place of most of its voters.
    fn is_superseded(&self, peer: NodeId, restored_at: Option<u64>) -> bool {
        let is_replaced = restored_at.is_some_and(|time| self.seed_id.precedes(time));
        let replaced_peers = self.disk_check.record_replaced(peer, is_replaced);
        is_replaced
            && (!self.disk_check.is_cluster_running() || self.are_most_of_cluster(&replaced_peers))
            && self.peer_table.standing() != Standing::Waiting
    }

    /// Returns whether these peers include a majority of the voters of each group.
    fn are_most_of_cluster(&self, peers: &BTreeSet<NodeId>) -> bool {
        let groups = self.peer_table.memberships();
        !groups.is_empty() && groups.iter().all(|members| are_most_voters(peers, members))
    }

    /// Checks that a peer has begun with the same nodes as this one. Otherwise, their majorities need
    /// not overlap.
    fn check_founders(&self, peer: NodeId, theirs: &[NodeId]) -> Result<(), PeerRejection> {
        let ours = &*self.founders;
        if ours.is_empty() || theirs.is_empty() || ours == theirs {
            return Ok(());
        }
        // Nodes that have met under an earlier release may have agreed on their members since.
        let peers = self.peer_table.peers();
        let is_first_meeting = peers.get(&peer).is_none_or(|known| known.incarnation.is_none());
        if !is_first_meeting {
            return Ok(());
        }
        // Neither side can tell which list is right. If both could serve, both must stop.
        let in_either = ours.len() + theirs.iter().filter(|node| !ours.contains(node)).count();
        let majority = |nodes: &[NodeId]| nodes.len() / 2 + 1;
        let can_both_serve = majority(ours) + majority(theirs) <= in_either;
        let cause = if can_both_serve { Cause::RivalFounders } else { Cause::Mistaken };
        let [theirs, ours] = [theirs, ours]
            .map(|nodes| Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", "));
        let reason = format!(
            "{peer} began with the nodes {theirs}, and {} with {ours}; {SAME_FOUNDERS}",
            self.node
        );
        Err(PeerRejection::new(cause, reason))
    }

    /// Stops a node that has founded a cluster alone, if a caller knows its id with another data
    /// directory. It has then lost its disk, and has started without `peers`.
    fn check_not_alone_by_mistake(
        &self,
        caller: &Claim,
        shown: Option<u128>,
    ) -> Result<(), PeerRejection> {
        let expected = voucher(self.incarnation, caller.node, caller.incarnation);
        let is_known_with_other_disk = shown.is_some_and(|shown| shown != expected);
        let is_alone = *self.founders == [self.node] && self.peer_table.peers().is_empty();
        if !is_known_with_other_disk || !is_alone {
            return Ok(());
        }
        let successor = "a node with an empty data directory, a new --id";
        let reason = format!(
            "{} has founded a cluster of its own, but {} knows it with another data directory; start \
             it with that directory, or {}",
            self.node,
            caller.node,
            lost_disk_remedy(self.node, self.auth.is_some(), successor)
        );
        self.peer_table.record_alone_by_mistake(caller.node, &reason);
        Err(PeerRejection::new(Cause::Mistaken, reason))
    }

    fn proofs_for(&self, peer: NodeId) -> IdProofs {
        self.auth.as_ref().map(|auth| auth.proofs(peer)).unwrap_or_default()
    }

    fn greeting(&self, to: Option<NodeId>, wish: Wish) -> Hello {
        // A caller that only looks may not know the other node, and names itself instead.
        let proofs = self.proofs_for(to.unwrap_or(self.node));
        Hello {
            magic: MAGIC.to_owned(),
            version: PROTOCOL_VERSION,
            cluster: self.seed_id.qualify(&self.cluster),
            from: self.node,
            incarnation: self.incarnation,
            to,
            address: self.address.as_deref().map(str::to_owned),
            wish,
            features: self.features(),
            proof: proofs.first,
            later_proofs: proofs.later,
            voucher: to.and_then(|to| self.voucher_for(to)),
            relay: None,
            readiness: None,
            seen: to.and_then(|to| self.reports.disks().seen_of(to)),
            founders: self.founders.to_vec(),
        }
    }

    fn voucher_for(&self, peer: NodeId) -> Option<u128> {
        let incarnation = self.peer_table.peers().get(&peer)?.incarnation?;
        let is_member = self.peer_table.standing() == Standing::Member;
        is_member.then(|| voucher(incarnation, self.node, self.incarnation))
    }

    /// Returns the message that this node waits to be added to its cluster.
    pub(crate) fn waiting_message(&self) -> String {
        if let Some(reason) = self.peer_table.join_refusal() {
            return format!("this node cannot join its cluster: {reason}");
        }
        let cluster = &self.cluster;
        let id = self.node.number();
        let address = self.address.as_deref().unwrap_or("ADDRESS");
        format!(
            "this node waits to be added to cluster {cluster:?}: run `add {id} {address}` against \
             one of its members"
        )
    }

    /// Returns the addresses of this node and of all others that were not removed.
    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, String> {
        let mut addresses = self.peer_table.reachable();
        if let Some(address) = self.address.as_deref() {
            addresses.insert(self.node, address.to_owned());
        }
        addresses
    }

    /// Returns what any caller may know.
    fn node_info(&self) -> NodeInfo {
        let peer_info = |(node, address)| PeerInfo { node, address, incarnation: None };
        let peers = self.addresses().into_iter().map(peer_info).collect();
        let is_member = self.peer_table.standing() == Standing::Member;
        let groups = self.peer_table.groups();
        let protocols = self.peer_table.protocols();
        NodeInfo {
            node: self.node,
            is_member,
            groups,
            protocols,
            awaits_decision: self.peer_table.awaits_decision(),
            peers,
            features: self.features(),
        }
    }

    /// Checks that the node that was found at an address is not another process of this node.
    pub(super) fn check_not_a_copy(&self, info: &NodeInfo) -> Result<(), PeerRejection> {
        let is_this = self.reports.disks().is_this(&info.features);
        if info.node == self.node && is_this != Some(true) {
            return Err(PeerRejection::by_peer(Cause::Copy, already_running_message(self.node)));
        }
        Ok(())
    }
}

/// Returns what shows that a caller knows the incarnation of the node that it calls. Another
/// process at that address does not learn the incarnation from it.
fn voucher(called_incarnation: u128, caller: NodeId, caller_incarnation: u128) -> u128 {
    let parts = [called_incarnation, caller.number().into(), caller_incarnation];
    XxHash3_128::oneshot(parts.map(u128::to_le_bytes).as_flattened())
}

pub(super) fn encode(message: &impl Serialize) -> io::Result<Vec<u8>> {
    rmp_serde::to_vec_named(message).map_err(io::Error::other)
}

pub(super) async fn send<W>(stream: &mut W, message: &impl Serialize) -> io::Result<()>
where
    W: AsyncWrite + Unpin,
{
    stream.write_all(&frame::of(&encode(message)?)).await?;
    stream.flush().await
}

pub(super) async fn receive<R>(stream: &mut R, bytes_max: usize) -> io::Result<Bytes>
where
    R: AsyncRead + Unpin,
{
    let body = timeout(GREETING_TIMEOUT, frame::read(stream, bytes_max)).await??;
    body.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

pub(super) fn parse<M: for<'de> Deserialize<'de>>(body: &[u8]) -> io::Result<M> {
    let reason = "the first frame is not a greeting";
    read_value(body).map_err(|_| io::Error::new(io::ErrorKind::InvalidData, reason))
}

/// Greets `peer` as the caller. `relay` is the node in between, if there is one.
///
/// # Errors
/// [`PeerRejection`] within the error if one of the nodes refuses the other, and any error of the
/// socket.
pub(super) async fn call(
    stream: &mut Stream,
    identity: &Identity,
    peer: NodeId,
    relay: Option<NodeId>,
) -> io::Result<()> {
    stream.check_node(peer).map_err(PeerRejection::into_io)?;
    send(&mut stream.write, &Hello { relay, ..identity.greeting(Some(peer), Wish::Link) }).await?;
    match parse(&receive(&mut stream.read, HELLO_BYTES_MAX).await?)? {
        Welcome::Accepted {
            incarnation,
            mut peers,
            features,
            proof,
            later_proofs,
            seen,
            restore,
        } => {
            if let Some(auth) = &identity.auth {
                let proofs = IdProofs { first: proof, later: later_proofs };
                auth.check(peer, identity.node, &proofs).map_err(PeerRejection::into_io)?;
                auth.record_accepted(peer);
                // The peer may lie about other nodes.
                peers.clear();
            }
            features::check_floor(peer, &features).map_err(PeerRejection::into_io)?;
            let answering = Claim { node: peer, incarnation, address: None };
            identity.peer_table.check_member(&answering).map_err(PeerRejection::into_io)?;
            identity.check_disk(peer, &features).map_err(PeerRejection::into_io)?;
            identity.check_own_memory(peer, seen).map_err(PeerRejection::into_io)?;
            // With keys, the peer may lie. A node then believes only the member that it has joined.
            if identity.auth.is_none() {
                identity.seed_id.learn(restore);
            }
            identity.disk_check.record_replaced(peer, false);
            identity.peer_table.add_reported_peers(peers);
            identity.greeted.add(peer, features::have_moments(&features));
            identity.disk_check.record_features(peer, &features);
            identity.peer_table.await_stored_incarnation(peer).await.map_err(PeerRejection::into_io)
        }
        Welcome::Refused { reason, cause, restore, restored_at, refuser, .. } => {
            let cause = identity.weigh_refusal(cause, refuser);
            // A node without data yields even to a single restored node. It has missed its copy.
            let is_empty = identity.reports.disks().has_begun_empty();
            let missed_restore = restore.filter(|_| is_empty).map(|restore| restore.at);
            let restored_at = restored_at.or(missed_restore);
            let is_superseded = identity.is_superseded(peer, restored_at);
            let cause = if is_superseded { Cause::Superseded } else { cause };
            let cause =
                identity.auth.as_ref().map_or(cause, |auth| auth.record_refusal(peer, cause));
            let reason = if cause == Cause::Superseded { superseded_message(peer) } else { reason };
            Err(PeerRejection::by_peer(cause, reason).into_io())
        }
        Welcome::Shown(_) | Welcome::Readiness { .. } | Welcome::Relaying => {
            Err(unexpected_answer())
        }
    }
}

/// Asks `relay` to pass all further bytes on to `peer`. A node that cannot do so closes the
/// connection.
pub(super) async fn ask_to_relay(
    stream: &mut Stream,
    identity: &Identity,
    relay: NodeId,
    peer: NodeId,
) -> io::Result<()> {
    stream.check_node(relay).map_err(PeerRejection::into_io)?;
    send(&mut stream.write, &identity.greeting(Some(relay), Wish::Relay(peer))).await?;
    let answer = parse(&receive(&mut stream.read, HELLO_BYTES_MAX).await?)?;
    if matches!(answer, Welcome::Relaying) { Ok(()) } else { Err(unexpected_answer()) }
}

/// Tells a [`Caller::Detour`] that it is connected.
pub(super) async fn agree_to_relay(stream: &mut Stream) -> io::Result<()> {
    send(&mut stream.write, &Welcome::Relaying).await
}

/// Asks a node for its id and for the nodes that it knows.
///
/// # Errors
/// As [`call`].
pub(super) async fn query_node(stream: &mut Stream, identity: &Identity) -> io::Result<NodeInfo> {
    send(&mut stream.write, &identity.greeting(None, Wish::Look)).await?;
    match parse(&receive(&mut stream.read, HELLO_BYTES_MAX).await?)? {
        Welcome::Shown(info) => {
            stream.check_node(info.node).map(|()| info).map_err(PeerRejection::into_io)
        }
        Welcome::Refused { reason, cause, seed, restore, refuser, .. } => {
            let cause = identity.weigh_refusal(cause, refuser);
            if seed.is_some_and(|id| identity.seed_id.offer(id)) {
                identity.seed_id.learn(restore);
                return Err(io::Error::other("it is of a restored cluster; this node asks again"));
            }
            // With keys, a single node's word does not take this one out of service.
            let is_doubtful = identity.auth.is_some() && cause != Cause::Copy;
            let cause = if is_doubtful { Cause::Mistaken } else { cause };
            Err(PeerRejection::by_peer(cause, reason).into_io())
        }
        Welcome::Accepted { .. } | Welcome::Readiness { .. } | Welcome::Relaying => {
            Err(unexpected_answer())
        }
    }
}

/// Asks `peer` why it does not serve its groups, or the group `only`. Returns `None` if it does, or
/// if its release cannot tell.
pub(super) async fn query_readiness(
    stream: &mut Stream,
    identity: &Identity,
    peer: NodeId,
    only: Option<&str>,
) -> io::Result<Option<String>> {
    stream.check_node(peer).map_err(PeerRejection::into_io)?;
    let readiness = Some(ReadinessOf { group: only.map(str::to_owned) });
    send(&mut stream.write, &Hello { readiness, ..identity.greeting(None, Wish::Look) }).await?;
    match parse(&receive(&mut stream.read, HELLO_BYTES_MAX).await?)? {
        Welcome::Readiness { node, .. } | Welcome::Shown(NodeInfo { node, .. }) if node != peer => {
            Ok(Some(format!("{node} listens at its address")))
        }
        Welcome::Readiness { obstacle, .. } => Ok(obstacle),
        Welcome::Shown(_) | Welcome::Refused { cause: Cause::Removed, .. } => Ok(None),
        Welcome::Refused { reason, .. } => Ok(Some(reason)),
        Welcome::Accepted { .. } | Welcome::Relaying => Err(unexpected_answer()),
    }
}

fn unexpected_answer() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the answer does not match the greeting")
}

#[derive(Clone, Copy)]
pub(super) struct AcceptedPeer {
    pub(super) peer: NodeId,
    pub(super) process: Option<Process>,
    pub(super) is_relayed: bool,
}

/// The kinds of callers.
pub(super) enum Caller {
    /// A peer, which has been accepted.
    Peer(AcceptedPeer),
    /// A member that wants to be connected to `target`, and has not been answered.
    Detour { caller: NodeId, target: NodeId },
    /// A node that only wanted to look, and has been answered.
    Query,
    /// A client with this greeting, which has not been answered.
    Client(Bytes),
}

/// Answers a caller if it is a node. Returns which kind of caller it is.
///
/// # Errors
/// As [`call`].
pub(super) async fn answer(stream: &mut Stream, identity: &Identity) -> io::Result<Caller> {
    /// The field that every greeting has.
    #[derive(Deserialize)]
    struct Opening {
        magic: String,
    }
    let body = receive(&mut stream.read, HELLO_BYTES_MAX).await?;
    if parse::<Opening>(&body)?.magic == client_handshake::MAGIC {
        return Ok(Caller::Client(body));
    }
    let hello: Hello = parse(&body)?;
    // A removed node may ask too, since an operator may wait there for its successor.
    if let Some(ReadinessOf { group }) = &hello.readiness
        && hello.cluster == identity.seed_id.qualify(&identity.cluster)
        && stream.check_node(hello.from).is_ok()
    {
        let obstacle = identity.peer_table.own_obstacle(group.as_deref());
        send(&mut stream.write, &Welcome::Readiness { node: identity.node, obstacle }).await?;
        return Ok(Caller::Query);
    }
    answer_node(stream, identity, hello).await
}

/// Accepts or refuses a node that has greeted.
async fn answer_node(stream: &mut Stream, identity: &Identity, hello: Hello) -> io::Result<Caller> {
    let peer = hello.from;
    let wish = hello.wish;
    let is_same_cluster = *hello.cluster == *identity.cluster;
    let seed = if is_same_cluster { identity.seed_id.get() } else { None };
    let has_same_name = unqualified(&hello.cluster) == &*identity.cluster;
    let restored_at =
        identity.seed_id.restored_at().filter(|_| has_same_name && identity.has_met_majority());
    let own_voucher = voucher(identity.incarnation, identity.node, hello.incarnation);
    let incarnation = Some(hello.incarnation);
    let is_relayed = hello.relay.is_some();
    let knows_moments = features::have_moments(&hello.features);
    let has_other_founders = identity.check_founders(peer, &hello.founders).is_err();
    let mut checked = stream.check_node(peer).and_then(|()| check_hello(hello, identity));
    let process = identity.reports.disks().process_of(peer);
    if checked.is_ok() && wish == Wish::Link {
        // While the disk stalls, the peer gives up and calls again. Without a time limit, its
        // abandoned greetings would use up the connections of this port.
        let stored = timeout(GREETING_TIMEOUT, identity.peer_table.await_stored_incarnation(peer));
        let stalled = |_| io::Error::other(format!("the disk is too slow to record {peer}"));
        checked = stored.await.map_err(stalled)?;
    }
    // Waiting nodes and members that lost data are listed elsewhere. A removed node may call once
    // more.
    let is_unexpected = |refusal: &&PeerRejection| match refusal.cause {
        Cause::Unknown | Cause::Wiped | Cause::OldDisk => false,
        Cause::Removed => {
            let known = identity.peer_table.peers().get(&peer).and_then(|entry| entry.incarnation);
            known.is_some() && known != incarnation
        }
        Cause::Mistaken | Cause::Copy | Cause::RivalFounders | Cause::Superseded => true,
    };
    let reason =
        checked.as_ref().err().filter(is_unexpected).map(|rejection| rejection.reason.clone());
    identity.peer_table.record_greeting(Some(peer), reason);
    if let Err(rejection) = checked {
        let PeerRejection { cause, reason, .. } = rejection.clone();
        let refuser = cause.is_wrong_directory().then_some((identity.node, own_voucher));
        let restore = identity.seed_id.restore().filter(|_| seed.is_some()).cloned();
        let refused = Welcome::Refused { reason, cause, seed, restore, restored_at, refuser };
        send(&mut stream.write, &refused).await?;
        return Err(rejection.into_io());
    }
    match wish {
        Wish::Link => {
            identity.greeted.add(peer, knows_moments);
            let proofs = identity.proofs_for(peer);
            let accepted = Welcome::Accepted {
                incarnation: identity.incarnation,
                peers: identity.peer_table.peers_to_report(),
                features: identity.features(),
                proof: proofs.first,
                later_proofs: proofs.later,
                seen: identity.reports.disks().seen_of(peer),
                restore: identity.seed_id.restore().cloned(),
            };
            send(&mut stream.write, &accepted).await?;
            Ok(Caller::Peer(AcceptedPeer { peer, process, is_relayed }))
        }
        Wish::Relay(target) => Ok(Caller::Detour { caller: peer, target }),
        Wish::Look => {
            let mut info = identity.node_info();
            if has_other_founders {
                // The caller would keep these nodes even after this one has been corrected.
                info.peers.clear();
            }
            send(&mut stream.write, &Welcome::Shown(info)).await?;
            Ok(Caller::Query)
        }
    }
}

fn superseded_message(peer: NodeId) -> String {
    format!(
        "a later restore or recovery of this cluster runs at the address of {peer}; stop this \
         node, and give it a copy of the new data directory, or, to keep the old cluster, stop the \
         restored node and restart this one"
    )
}

/// Returns the message that two processes run as the same node.
fn already_running_message(node: NodeId) -> String {
    format!(
        "{node} is running already: two processes with copies of one data directory would both \
         vote; stop one of them"
    )
}

fn check_hello(hello: Hello, identity: &Identity) -> Result<(), PeerRejection> {
    let node = identity.node;
    let reject = |reason: String| Err(PeerRejection::new(Cause::Mistaken, reason));
    if hello.magic != MAGIC {
        return reject("the caller speaks another protocol".to_owned());
    }
    if hello.version != PROTOCOL_VERSION {
        return reject(format!(
            "{} speaks version {} of the protocol and {node} speaks {PROTOCOL_VERSION}; run the \
             same release on both",
            hello.from, hello.version
        ));
    }
    if hello.cluster != identity.seed_id.qualify(&identity.cluster) {
        if unqualified(&hello.cluster) == &*identity.cluster {
            return reject(format!(
                "{} and {node} do not come from the same restore or recovery of {:?}; stop the \
                 nodes of the old cluster, and start all initial nodes on copies of one new \
                 directory",
                hello.from, identity.cluster
            ));
        }
        return reject(format!(
            "{} belongs to cluster {:?} and {node} to {:?}; check --cluster and --peers",
            hello.from, hello.cluster, identity.cluster
        ));
    }
    if let Some(wanted) = hello.to.filter(|wanted| *wanted != node) {
        return reject(format!(
            "{} called {wanted}, but this is {node}; check --peers",
            hello.from
        ));
    }
    features::check_floor(hello.from, &hello.features)?;
    if hello.from == node && identity.reports.disks().is_this(&hello.features) == Some(false) {
        return Err(PeerRejection::new(Cause::Copy, already_running_message(node)));
    }
    if let Some(auth) = &identity.auth {
        let addressee = if hello.wish == Wish::Look { hello.from } else { node };
        let proofs = IdProofs { first: hello.proof, later: hello.later_proofs };
        auth.check(hello.from, addressee, &proofs)?;
    }
    let claim = Claim { node: hello.from, incarnation: hello.incarnation, address: hello.address };
    identity.check_not_alone_by_mistake(&claim, hello.voucher)?;
    if let Err(rejection) = identity.check_founders(hello.from, &hello.founders) {
        // The caller may look, but its incarnation is not stored, so that it can begin again.
        return if hello.wish == Wish::Look { Ok(()) } else { Err(rejection) };
    }
    match hello.wish {
        Wish::Link => {
            if let Standing::OldDisk(reason) = identity.peer_table.standing() {
                return reject(reason);
            }
            add_if_vouched(&claim, hello.voucher, identity);
            identity.peer_table.check_member(&claim)?;
            identity.check_disk(claim.node, &hello.features)?;
            identity.check_own_memory(claim.node, hello.seen)?;
            identity.peer_table.update_address(&claim);
            Ok(())
        }
        // Any node that has seen the proof of such a call can repeat it. So nothing is stored.
        Wish::Look if identity.auth.is_some() => {
            identity.peer_table.note_applicant(&claim);
            Ok(())
        }
        Wish::Look => identity.peer_table.check_applicant(&claim),
        Wish::Relay(_) => identity.peer_table.check_member(&claim),
    }
}

/// Adds an unknown caller to the peer table if it shows that it is a member. It was then added while
/// this node was away.
fn add_if_vouched(caller: &Claim, shown: Option<u128>, identity: &Identity) {
    let expected = voucher(identity.incarnation, caller.node, caller.incarnation);
    if let Some(address) = caller.address.clone()
        && shown == Some(expected)
        && identity.auth.is_none()
        && !identity.peer_table.peers().contains_key(&caller.node)
    {
        let new = PeerInfo { node: caller.node, address, incarnation: None };
        identity.peer_table.add_reported_peers(vec![new]);
    }
}
