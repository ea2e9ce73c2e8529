//! Whether this node may send messages in its groups. It may not before its peers have checked its
//! disk.
//!
//! A node that has forgotten its earlier votes and acknowledgements must not send new ones, since
//! the earlier ones still count. So a node that starts greets its peers first. A peer that knows of
//! records that the node has lost refuses it ([`disks`](super::disks)). The node waits only for a
//! limited time for peers that do not answer. It stops waiting as soon as a majority has answered
//! that is in service, since such a majority remembers how far this node's journal was. Until then,
//! messages of the groups wait in the queues of the links.
//!
//! One peer's refusal keeps a starting node silent towards all peers. Otherwise two nodes that have
//! both lost their disks, or that have both missed a restore, would accept each other and form a
//! majority. A majority that is in service outweighs such a refusal.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use consensus_core::NodeId;
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use super::{
    Kind,
    peer_rejection::{Cause, PeerRejection},
    peer_table::PeerTable,
};
use crate::base::sync::lock;

/// The shortest time to wait for peers that do not answer. Peers that were started together with
/// this node have read their journals by then.
const WAIT_MIN: Duration = Duration::from_secs(1);

/// The only messages that are sent before the clearance. They promise nothing, and are sent only
/// once.
pub(super) const SENT_BEFORE_DISK_CHECK: Kind = Kind::Release;

/// The name by which a node reports in greetings and answers that it is in service.
pub(super) const IN_SERVICE: &str = "in-service";

/// Whether this node may send messages in its groups. Clones share the same state.
#[derive(Clone)]
pub(crate) struct DiskCheck(Arc<Inner>);

struct Inner {
    is_given: AtomicBool,
    /// Whether this node is excluded from its cluster for good.
    is_excluded: AtomicBool,
    /// When the wait for peers that have not answered ends.
    until: Instant,
    state: Mutex<State>,
    /// Notifies the links when the clearance is given.
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// The peers that have checked this node since it started.
    answered: BTreeSet<NodeId>,
    /// The peers that were already in service when they answered.
    in_service: BTreeSet<NodeId>,
    /// The peers that are in contact with another process of this node.
    peers_with_other_process: BTreeSet<NodeId>,
    /// The peers whose last answer was that this node has the wrong data directory. That still
    /// counts while they are down.
    peers_refusing_directory: BTreeSet<NodeId>,
    /// The peers at whose addresses a later restore of the cluster has answered last.
    replaced_peers: BTreeSet<NodeId>,
    /// Whether this process has been in service, or has found a majority that is.
    is_cluster_running: bool,
    /// Whether the wait for the peers is over.
    is_wait_over: bool,
}

impl DiskCheck {
    /// Starts to wait for the peers: for `wait`, and at least for [`WAIT_MIN`].
    pub(crate) fn new(wait: Duration) -> Self {
        let until = Instant::now() + crate::base::duration::bounded(wait.max(WAIT_MIN));
        let is_given = AtomicBool::new(false);
        let is_excluded = AtomicBool::new(false);
        let (state, changed) = Default::default();
        Self(Arc::new(Inner { is_given, is_excluded, until, state, changed }))
    }

    /// Tells whether this node may send messages in its groups.
    pub(super) fn is_given(&self) -> bool {
        self.0.is_given.load(Ordering::Acquire) && !self.is_excluded()
    }

    /// Waits until this node may send messages in its groups.
    pub(super) async fn given(&self) {
        loop {
            let changed = self.0.changed.notified();
            if self.is_given() {
                return;
            }
            changed.await;
        }
    }

    /// Tells whether this node is excluded from its cluster for good.
    pub(super) fn is_excluded(&self) -> bool {
        self.0.is_excluded.load(Ordering::Acquire)
    }

    /// Tells whether this process has been in service, or has found a majority that is.
    pub(super) fn is_cluster_running(&self) -> bool {
        lock(&self.0.state).is_cluster_running
    }

    /// Excludes the node from its cluster for good.
    pub(crate) fn exclude(&self) {
        self.0.is_excluded.store(true, Ordering::Release);
    }

    /// Records whether a peer is in service, from the features in its answer.
    pub(super) fn record_features(&self, peer: NodeId, named: &[String]) {
        if named.iter().any(|name| name == IN_SERVICE) {
            lock(&self.0.state).in_service.insert(peer);
        }
    }

    /// Records whether a later restore of the cluster has answered at the address of a peer. Returns
    /// all peers for which that holds.
    pub(super) fn record_replaced(&self, peer: NodeId, is_replaced: bool) -> BTreeSet<NodeId> {
        let replaced_peers = &mut lock(&self.0.state).replaced_peers;
        if is_replaced {
            replaced_peers.insert(peer);
        } else {
            replaced_peers.remove(&peer);
        }
        replaced_peers.clone()
    }

    /// Records that a peer has accepted this node, or why it has refused it.
    pub(super) fn record_answer(
        &self,
        peer: NodeId,
        refusal: Option<&PeerRejection>,
        peer_table: &PeerTable,
    ) {
        let cause = refusal.filter(|refusal| refusal.is_by_peer).map(|refusal| refusal.cause);
        if cause == Some(Cause::OldDisk) {
            return self.exclude();
        }
        self.change(|state| {
            state.answered.insert(peer);
            if cause == Some(Cause::Copy) {
                state.peers_with_other_process.insert(peer);
            } else {
                state.peers_with_other_process.remove(&peer);
            }
            if cause.is_some_and(Cause::is_wrong_directory) {
                state.peers_refusing_directory.insert(peer);
            } else {
                state.peers_refusing_directory.remove(&peer);
            }
            let peers = peer_table.reachable();
            let in_service = |peer: &&NodeId| state.in_service.contains(peer);
            let is_majority = 2 * peers.keys().filter(in_service).count() + 1 > peers.len();
            let has_each_answered = peers.keys().all(|peer| state.answered.contains(peer));
            state.is_wait_over |= is_majority || has_each_answered;
            state.is_cluster_running |= is_majority;
        });
    }

    /// Records that a peer cannot be reached. If it reported another process of this node, that
    /// process may have ended.
    pub(super) fn record_unreachable(&self, peer: NodeId) {
        self.change(|state| {
            state.peers_with_other_process.remove(&peer);
            state.replaced_peers.remove(&peer);
        });
    }

    /// Ends the wait for the peers when its time is over, or at once if there are no peers.
    pub(crate) async fn wait(self, peer_table: PeerTable) {
        if !peer_table.reachable().is_empty() {
            sleep_until(self.0.until).await;
        }
        self.change(|state| state.is_wait_over = true);
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = lock(&self.0.state);
        change(&mut state);
        let is_directory_accepted =
            state.is_cluster_running || state.peers_refusing_directory.is_empty();
        let is_given = state.is_wait_over
            && state.peers_with_other_process.is_empty()
            && is_directory_accepted;
        state.is_cluster_running |= is_given;
        self.0.is_given.store(is_given, Ordering::Release);
        if is_given {
            self.0.changed.notify_waiters();
        }
    }
}
