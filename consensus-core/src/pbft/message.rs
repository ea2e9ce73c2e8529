//! The messages between replicas. All that a replica states is signed, so that others can prove it.

use bytes::Bytes;

use super::keys::{Digest, PublicKey, Signature};
use crate::{codec::Encode, log::Index, members::NodeId, snapshot::SnapshotId, time::WallTime};

/// A view: a period with one primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct View(pub u64);

impl View {
    /// Returns the view that follows.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The position of a batch of requests, from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Sequence(pub u64);

impl Sequence {
    /// Returns the position that follows.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A client's command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The client.
    pub client: PublicKey,
    /// The encoded command, with the identity by which it is applied once.
    pub command: Bytes,
    /// The client's signature.
    pub signature: Signature,
}

impl Request {
    /// Returns the request's digest, which covers its signature.
    pub fn digest(&self) -> Digest {
        Digest::of("request", &[&self.encoded()])
    }
}

/// The requests at one position, in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The time that the commands see.
    pub time: WallTime,
    /// The requests.
    pub requests: Vec<Request>,
}

impl Batch {
    /// Returns the digest, which covers the time, the requests and their order.
    pub fn digest(&self) -> Digest {
        Digest::of("batch", &[&self.encoded()])
    }

    /// Returns the digest of the null request, which executes as nothing. No batch has it
    /// (PBFT-P18).
    pub fn null() -> Digest {
        Digest::of("null", &[])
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
    /// The batch, or [`Batch::null`].
    pub digest: Digest,
}

/// A backup has accepted this proposal, and no other one for the position in this view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prepare(pub PrePrepare);

/// A replica can prove that enough others have accepted this proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Commit(pub PrePrepare);

/// A replica's state after all batches up to a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The position.
    pub sequence: Sequence,
    /// The number of commands up to there.
    pub index: Index,
    /// The time of the last batch.
    pub time: WallTime,
    /// The digest of the state.
    pub state: Digest,
}

/// The proof that a quorum has the same state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StableCheckpoint {
    /// The equal checkpoints of a quorum. None at the beginning, when all states are equal.
    pub checkpoints: Vec<Signed<Checkpoint>>,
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

/// A replica leaves its view, and tells what the next one must keep.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewChange {
    /// The new view.
    pub view: View,
    /// The replica's last stable checkpoint.
    pub stable: StableCheckpoint,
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
    /// The last stable checkpoint.
    pub stable: Sequence,
}

/// A message to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A client's request, for the primary or for all.
    Request(Request),
    /// A proposal, with its batch unless it is null.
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
    /// A decision that the receiver lacks, with its batch unless it is null.
    Decided(CommitProof, Option<Batch>),
    /// Asks for the batch with this digest.
    FetchBatch(Digest),
    /// The batch.
    Batch(Batch),
    /// Asks for a part of the state at a checkpoint.
    FetchState {
        /// The checkpoint.
        sequence: Sequence,
        /// The number of the part.
        part: u32,
    },
    /// A part of a state.
    StatePart {
        /// The snapshot with the state.
        snapshot: SnapshotId,
        /// The number of the part.
        part: u32,
        /// The part.
        bytes: Bytes,
    },
}

impl Signable for PrePrepare {
    const KIND: u8 = 2;
}

impl Signable for Prepare {
    const KIND: u8 = 3;
}

impl Signable for Commit {
    const KIND: u8 = 4;
}

impl Signable for Checkpoint {
    const KIND: u8 = 5;
}

impl Signable for ViewChange {
    const KIND: u8 = 6;
}

impl Signable for NewView {
    const KIND: u8 = 7;
}

impl StableCheckpoint {
    /// Returns the checkpoint; `None` at the beginning.
    pub fn checkpoint(&self) -> Option<&Checkpoint> {
        self.checkpoints.first().map(|signed| &signed.body)
    }

    /// Returns the position.
    pub fn sequence(&self) -> Sequence {
        self.checkpoint().map(|checkpoint| checkpoint.sequence).unwrap_or_default()
    }
}

impl CommitProof {
    /// Returns the decided proposal; `None` if the proof is empty.
    pub fn proposal(&self) -> Option<&PrePrepare> {
        self.commits.first().map(|signed| &signed.body.0)
    }
}
