//! The durable records of a replica.

use super::{
    evidence::Evidence,
    keys::Digest,
    message::{
        Checkpoint, CommitProof, NewView, PrePrepare, PreparedProof, Sequence, Signed,
        StableCheckpoint, ViewChange, Watermark,
    },
    request::Batch,
};

/// A durable fact. A replica that has signed something has a record of it, so that it never signs a
/// contradiction after a restart (PBFT-P19).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The digest of the keyring under which the records are signed.
    Keyring(Digest),
    /// A batch that was proposed for a position. At position 0, it holds a
    /// [`Transition`](super::Transition) instead.
    Batch(Sequence, Batch),
    /// The replica has proposed or accepted this proposal.
    Accepted(Signed<PrePrepare>),
    /// The proposal is prepared, and the replica has voted for its decision.
    Prepared(PreparedProof),
    /// A batch is decided.
    Decided(CommitProof),
    /// The replica has signed this checkpoint.
    Checkpoint(Signed<Checkpoint>),
    /// The replica has left its view.
    ViewChange(Signed<ViewChange>),
    /// The replica has entered a view.
    NewView(Signed<NewView>),
    /// A quorum has executed so far.
    Watermark(Watermark),
    /// A quorum has this checkpoint, and this replica has its snapshot.
    Stable(StableCheckpoint),
    /// A replica is faulty.
    Evidence(Evidence),
}
