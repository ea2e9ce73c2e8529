//! The messages between replicas. All that a replica states is signed, so that others can prove it.

use bytes::Bytes;

use super::{
    client_table::ClientTable,
    evidence::Evidence,
    keys::{Digest, Signature},
    request::{Batch, Request},
};
use crate::{
    base::codec::Encode, contract::membership::voters::NodeId, storage::snapshot::SnapshotId,
};

/// A view: a period with one primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct View(pub u64);

impl View {
    /// Returns the view that follows.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// The position of a batch of requests, from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sequence(pub u64);

impl Sequence {
    /// Returns the position that follows.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// Something that replicas sign.
pub trait Signable: Encode {
    /// The number of the type, which is signed, too. So a signature of one type is never valid for
    /// another.
    const KIND: u8;
}

/// A statement of a replica, with its signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signed<T> {
    /// The replica.
    pub signer: NodeId,
    /// The statement.
    pub body: T,
    /// The signature of the replica, the statement, and the group with its members.
    pub signature: Signature,
}

/// A primary's proposal: this batch is at this position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrePrepare {
    /// The view.
    pub view: View,
    /// The position.
    pub sequence: Sequence,
    /// The batch, a [`Stop`](super::Stop), or [`Batch::null`].
    pub digest: Digest,
}

/// A backup has accepted this proposal, and no other one for the position in this view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prepare(pub PrePrepare);

/// A replica can prove that enough others have accepted this proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Commit(pub PrePrepare);

/// A replica has executed all batches up to this position, and has them on its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Executed(pub Sequence);

/// The proof that a quorum has executed all batches up to a position: the low watermark.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watermark {
    /// The statements of a quorum. Empty at the beginning.
    pub votes: Vec<Signed<Executed>>,
}

/// A replica's state after all batches up to a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The snapshot with the state. Its term is the position.
    pub snapshot: SnapshotId,
    /// The digest of the snapshot's parts.
    pub state: Digest,
    /// The digest of the client table.
    pub clients: Digest,
}

/// The proof that a quorum has the same state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StableCheckpoint {
    /// The equal checkpoints of a quorum. Empty at the beginning, when all states are equal.
    pub checkpoints: Vec<Signed<Checkpoint>>,
    /// The client table at the checkpoint.
    pub clients: ClientTable,
}

/// The proof that a quorum has accepted a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedProof {
    /// The proposal.
    pub pre_prepare: Signed<PrePrepare>,
    /// The votes of backups, one less than a quorum.
    pub prepares: Vec<Signed<Prepare>>,
}

/// The proof that a batch is decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitProof {
    /// The equal votes of a quorum.
    pub commits: Vec<Signed<Commit>>,
}

/// A decision, with its batch unless it is null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The proof.
    pub proof: CommitProof,
    /// The batch.
    pub batch: Option<Batch>,
}

/// A replica suspects its primary, and wants this view. It still votes in its present view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspect(pub View);

/// A node opens or accepts a connection with this peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connect(pub NodeId);

/// A replica's owner approves the keyring with this digest as the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Approval(pub Digest);

/// A replica leaves its view, and tells what the next one must keep.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewChange {
    /// The new view.
    pub view: View,
    /// The replica's low watermark.
    pub watermark: Watermark,
    /// For each later position that was prepared: the proof of the latest view. In order.
    pub prepared: Vec<PreparedProof>,
}

/// A primary begins its view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewView {
    /// The view.
    pub view: View,
    /// The view changes of a quorum.
    pub view_changes: Vec<Signed<ViewChange>>,
    /// The proposals that follow from them. Each replica computes them again.
    pub pre_prepares: Vec<Signed<PrePrepare>>,
}

/// What a replica has. Others answer with what it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The replica's view.
    pub view: View,
    /// Whether the view has begun for this replica.
    pub has_begun: bool,
    /// The last position that was executed.
    pub executed: Sequence,
    /// The low watermark.
    pub watermark: Sequence,
    /// The latest checkpoint that the replica knows to be stable.
    pub stable: Sequence,
}

/// A part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatePart {
    /// The number of the part.
    pub part: u32,
    /// The part.
    pub bytes: Bytes,
    /// The digest of the parts after it.
    pub rest: Digest,
}

/// A message to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A client's request, for the primary or for all.
    Request(Request),
    /// A proposal. Without a batch, it proposes a stop, or only shows what the primary has signed.
    PrePrepare(Signed<PrePrepare>, Option<Batch>),
    /// A vote for a proposal.
    Prepare(Signed<Prepare>),
    /// A vote for a decision.
    Commit(Signed<Commit>),
    /// A digest of the sender's state.
    Checkpoint(Signed<Checkpoint>),
    /// A checkpoint that is stable.
    Stable(StableCheckpoint),
    /// The sender leaves its view.
    ViewChange(Signed<ViewChange>),
    /// The sender begins its view.
    NewView(Signed<NewView>),
    /// What the sender has.
    Progress(Progress),
    /// The sender has executed so far.
    Executed(Signed<Executed>),
    /// A quorum has executed so far.
    Watermark(Watermark),
    /// A replica wants another view.
    Suspect(Signed<Suspect>),
    /// Asks for the decisions after a position.
    FetchDecisions(Sequence),
    /// Decisions that the receiver lacks, in order.
    Decisions(Vec<Decision>),
    /// Asks for the batch with this digest.
    FetchBatch(Sequence, Digest),
    /// The batch. At position 0, it holds a [`Transition`](super::Transition) instead.
    Batch(Sequence, Batch),
    /// Asks for a part of a snapshot.
    FetchState(SnapshotId, u32),
    /// The part.
    StatePart(StatePart),
    /// The proof that a replica is faulty.
    Evidence(Evidence),
}

/// A replica's answers to the request of a remote client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The digest of the request.
    pub request: Digest,
    /// An encoded [`Response`](crate::client::Response) for each command, and then for each query.
    pub responses: Vec<Bytes>,
}

macro_rules! signable {
    ($($statement:ident = $kind:literal,)+) => {$(
        impl Signable for $statement {
            const KIND: u8 = $kind;
        }
    )+};
}

signable! {
    PrePrepare = 2,
    Prepare = 3,
    Commit = 4,
    Checkpoint = 5,
    ViewChange = 6,
    NewView = 7,
    Executed = 8,
    Suspect = 9,
    Reply = 10,
    Connect = 11,
    Approval = 12,
}

impl Watermark {
    /// Returns the position that all signers have reached.
    pub fn sequence(&self) -> Sequence {
        self.votes.iter().map(|vote| vote.body.0).min().unwrap_or_default()
    }
}

impl Checkpoint {
    /// Returns the position.
    pub fn sequence(&self) -> Sequence {
        Sequence(self.snapshot.term)
    }
}

impl StableCheckpoint {
    /// Returns the checkpoint; `None` at the beginning.
    pub fn checkpoint(&self) -> Option<&Checkpoint> {
        self.checkpoints.first().map(|signed| &signed.body)
    }

    /// Returns the position.
    pub fn sequence(&self) -> Sequence {
        self.checkpoint().map(Checkpoint::sequence).unwrap_or_default()
    }
}

impl CommitProof {
    /// Returns the decided proposal; `None` if the proof is empty.
    pub fn proposal(&self) -> Option<&PrePrepare> {
        self.commits.first().map(|signed| &signed.body.0)
    }
}
