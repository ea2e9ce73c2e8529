//! What a node asks its peers about the cluster: the origins of groups, decisions, and diagnoses.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{
    GroupId, Index, NodeId, decisions::Name, saga::SagaId, sorted::SortedMap, spans::Span,
    transaction::TransactionId,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::sleep;

use crate::{base::runtime, node::Shared};

/// Only members can send these. `api/http/rule_tests.rs` says where the program's rule sees each.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Question {
    /// Answered with the origins that the peer knows.
    Origins(Vec<GroupId>),
    /// Answered with [`Forwarded`](crate::node::decisions::calls::Forwarded).
    Decide { name: Name, value: Option<Bytes> },
    /// Answered with a text of JSON.
    Diagnosis,
    /// A request of a backup, with the number of its attempt. Only for nodes with regions.
    Copies(u64, CopyRequest),
    /// Answered with the unfinished transactions of the regions that the peer leads, or with one.
    Transactions(Option<String>),
    /// Answered with a text of JSON, which has the replicas of this group or family.
    Overview(String),
    /// Answered with the index and the newest state of the directory. Only for peers that report
    /// such an index.
    Directory,
    /// Answered with the last error of each saga.
    SagaErrors { group: String, sagas: Vec<SagaId> },
    /// Answered with whether the peer's owner has approved the keyring with this digest.
    HasApproved([u8; 32]),
    /// Answered with those of the transactions that the peer does not run.
    NotRunning(Vec<TransactionId>),
    /// Answered with the members of the peer's groups. It also announces the removal of a node.
    Survey { leaving: Option<NodeId> },
    /// Answered with the changes of members that the peer is making.
    AnnouncedChanges,
    /// A request to the peer's replica of a group that knows repairs.
    Repair { group: String, request: RepairRequest },
    /// Answered with the `phase1` with which each of these groups has first run on the peer.
    Phase1(Vec<String>),
    /// Answered once the peer knows whether its disk stalls.
    ProbeDisk,
    /// Begins a step of an erasure, and is answered with its progress.
    Erase(ErasureStep),
    /// Answered with entries from the peer's spool.
    Entries(Positions),
    /// Answered with the marks of these groups, if all are at these indexes.
    Marks(Vec<(String, Index)>),
    /// Tells the peer of a stored backup.
    BackupStored(Stored),
    /// Only for peers that know moments.
    Moment(MomentRequest),
}

/// A request about a moment, or about the pins of its cut. See the
/// [module](super::operations::moments).
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum MomentRequest {
    /// Hold back the new writes of these families. There is no answer.
    Pause { id: u64, families: Vec<String>, limit: Duration },
    /// End that pause. There is no answer.
    Resume { id: u64, families: Vec<String> },
    /// Pin these groups if they are as described.
    Pin { cut: u64, groups: Vec<GroupAtCut> },
    /// Answer a query from a pin.
    Read { cut: u64, group: String, query: Bytes },
    /// Keep the pins for longer. There is no answer.
    Renew { cut: u64 },
    /// End the pins. There is no answer.
    Release { cut: u64 },
    /// Describe a moment that this caller has opened on the peer, and perhaps end it.
    Find { moment: u64, caller: Option<String>, ends: bool },
}

/// What a cut has found of a group.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct GroupAtCut {
    pub(crate) name: String,
    pub(crate) index: Index,
    /// The keys that readers will ask it for.
    pub(crate) spans: Vec<Span>,
}

/// A request about the copies of one attempt at a backup.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum CopyRequest {
    /// Copy these regions if they are at these indexes, and keep the copies for this node.
    Make(NodeId, Vec<(String, Index)>),
    /// Send the next piece of a copy.
    Read(String),
    Drop,
    /// Copy this region at this index or a later one, which is the number in the answer.
    MakeBase(NodeId, String, Index),
}

/// For each group, the index after which entries are wanted.
pub(crate) type Positions = SortedMap<GroupId, u64>;

/// A backup that a tool has stored.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Stored {
    /// The time of its cut, since 1970.
    pub(crate) time_ms: u64,
    /// When an archiver means to store the next one.
    pub(crate) interval_ms: Option<u64>,
}

/// What all nodes must have done before an erasure goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ErasureStep {
    /// The random number of the erasure.
    pub(super) id: u64,
    pub(super) stage: ErasureStage,
    pub(super) scope: ErasureScope,
}

/// What an operator can choose for an erasure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ErasureScope {
    /// Whether the files of groups that the program does not host may stay as they are.
    pub(crate) skips_unhosted: bool,
    /// If set, the events and the ended sagas that are older than this are erased too.
    pub(crate) history_age: Option<Duration>,
}

/// See the [module](super::operations::erasure).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ErasureStage {
    Settle,
    Replicas { round: u32 },
    Journal,
}

/// What the node that compares or repairs a group asks of each replica.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum RepairRequest {
    /// Hold back new entries, or admit them again.
    Hold(bool),
    /// Read the replica when it has applied exactly this index.
    Read(u64, Reading),
    /// All replicas were equal at this index: take a snapshot, and serve again.
    Resume(u64),
}

/// What is read of a replica.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Reading {
    /// The hashes of all messages, timers and committed transactions.
    Contents,
    /// The hashes of some states from the key `first` on, or of that key alone.
    Page { first: String, is_alone: bool },
    /// The fields of these states, as texts.
    Fields(Vec<String>),
    /// The first of these states, encoded for the log.
    States(Vec<String>),
}

/// Returns the id under which the questions are sent. No group has this name.
pub(super) fn address() -> GroupId {
    GroupId::named("/questions")
}

/// Asks the peers that are up, as [`ask_each`] does.
pub(crate) async fn ask_peers<A: DeserializeOwned>(
    node: &Shared,
    question: &Question,
    limit: Duration,
) -> Vec<(NodeId, A)> {
    ask_each(node, node.identity.present_peers(), question, limit).await
}

/// Asks all of `peers` at once. Returns the answers that arrive within `limit`.
pub(super) async fn ask_each<A: DeserializeOwned>(
    node: &Shared,
    peers: Vec<NodeId>,
    question: &Question,
    limit: Duration,
) -> Vec<(NodeId, A)> {
    let ask = |peer: NodeId| async move {
        let answer: A = node.questions.ask_within(peer, question, limit).await?;
        Some((peer, answer))
    };
    runtime::join_all(peers.into_iter().map(ask)).await.into_iter().flatten().collect()
}

/// Asks a question whose answer may take long. The wait also ends as soon as the peer is down, or
/// a connection is replaced, which may lose the question or its answer.
pub(super) async fn ask_while_up<A: DeserializeOwned>(
    node: &Shared,
    peer: NodeId,
    question: &Question,
    limit: Duration,
) -> Option<A> {
    const CHECK_EVERY: Duration = Duration::from_millis(50);
    let detector = &node.identity.failure_detector;
    let renewals = detector.renewals(peer);
    let lost = async {
        while node.identity.is_up(peer) && detector.renewals(peer) == renewals {
            sleep(CHECK_EVERY).await;
        }
    };
    tokio::select! {
        biased;
        answer = node.questions.ask_within(peer, question, limit) => answer,
        () = lost => None,
    }
}
