//! The parts of its node and its protocol that a replica uses.

use std::{path::PathBuf, sync::Arc, time::Duration};

use consensus_core::{
    GroupId, Index, NodeId, Read, Submission, Ticket,
    client::{Admin, Attempt, Patience},
    pbft::{Request, Signer},
    transaction::Heuristic,
};
use tokio::sync::oneshot;

use super::snapshots::SnapshotServices;
use crate::{
    backup::pause::WritePause,
    clock::NodeClock,
    group::status::GroupStatus,
    recorder::GroupMetrics,
    transaction::TransactionServices,
    transport::{FailureDetector, Features, Links, Network, PeerTable, Reports},
};

/// The protocol's roles on this node, as the replica sees them.
pub(crate) trait ProtocolHandle: Send + Sync {
    /// Proposes commands.
    fn submit(&self, submissions: Vec<Submission>);
    /// Returns whether inputs, such as commands, wait for the role that takes commands.
    fn has_inputs(&self) -> bool;
    /// Proposes the signed request of a remote client.
    fn submit_signed(&self, request: Request);
    /// Requests reads.
    fn read(&self, reads: Vec<Read>);
    /// Requests a snapshot of the committed state.
    fn take_snapshot(&self);
    /// Reports that the replica has too many entries to apply (true), or can accept more again
    /// (false).
    fn behind(&self, behind: bool);
    /// Passes on operators' requests.
    fn admin(&self, requests: Vec<(Ticket, Admin)>);
    /// Reports that the node is shutting down.
    fn resign(&self, ticket: Ticket);
    /// Requests how far the log of each follower is known to match.
    fn request_follower_progress(&self, answer: oneshot::Sender<Vec<(NodeId, Index)>>);
}

/// The identity of a replica, and the parts of its node that it uses.
pub(crate) struct ReplicaContext {
    pub(crate) node: NodeId,
    pub(crate) group: GroupId,
    pub(crate) name: Arc<str>,
    pub(crate) protocol: Arc<dyn ProtocolHandle>,
    pub(crate) links: Links,
    pub(crate) features: Features,
    pub(crate) failure_detector: FailureDetector,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) peer_table: PeerTable,
    /// The stable name of the state machine.
    pub(crate) machine: &'static str,
    pub(crate) clock: NodeClock,
    pub(crate) reports: Reports,
    pub(crate) group_status: Arc<GroupStatus>,
    pub(crate) patience: Patience,
    /// The number of the first attempt. It is random at each start, so that late answers to the
    /// previous process are not mistaken for new ones.
    pub(crate) first_attempt: Attempt,
    pub(crate) deadline: Duration,
    pub(crate) snapshot_services: SnapshotServices,
    /// Whether snapshots and digests are made from a second copy of the state.
    pub(crate) has_standby: bool,
    /// The highest version of its program to which the group is raised.
    pub(crate) version_max: u32,
    /// The maximum number of idempotency keys that the leader keeps. At the limit, it refuses new
    /// ones.
    pub(crate) keys_max: usize,
    /// The interval between heartbeats. Other actors on the thread may not be delayed for longer.
    pub(crate) heartbeat: Duration,
    pub(crate) transactions: Arc<TransactionServices>,
    /// What the group decides alone for transactions that stay in doubt.
    pub(crate) heuristic: Option<Heuristic>,
    /// Whether the replica runs on another thread than the node's other actors.
    pub(crate) is_apart: bool,
    /// The data directory, unless the node runs in memory.
    pub(crate) data: Option<PathBuf>,
    pub(crate) write_pause: Arc<WritePause>,
    pub(crate) digest_every: Duration,
    pub(crate) metrics: Option<GroupMetrics>,
    pub(crate) byzantine: Option<ByzantineContext>,
}

/// The parts of its node that a replica uses if it does not trust the others.
pub(crate) struct ByzantineContext {
    pub(crate) signer: Signer,
    pub(crate) cluster: String,
}
