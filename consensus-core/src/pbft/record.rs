//! The durable records of a replica.

use super::message::{
    Batch, Checkpoint, CommitProof, NewView, PrePrepare, PreparedProof, Signed, StableCheckpoint,
    ViewChange,
};

/// A durable fact. A replica that has signed something has a record of it, so that it never signs a
/// contradiction after a restart (PBFT-P19).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The replica has proposed or accepted this proposal.
    Accepted(Signed<PrePrepare>, Option<Batch>),
    /// The proposal is prepared, and the replica has voted for its decision.
    Prepared(PreparedProof),
    /// A batch is decided.
    Decided(CommitProof, Option<Batch>),
    /// The replica has signed this checkpoint.
    Checkpoint(Signed<Checkpoint>),
    /// The replica has left its view.
    ViewChange(Signed<ViewChange>),
    /// The replica has entered a view.
    NewView(Signed<NewView>),
    /// A quorum has this checkpoint. The records that follow, up to [`Retained`](Self::Retained),
    /// repeat what is still needed from earlier ones.
    Stable(StableCheckpoint),
    /// All that is needed from earlier records was repeated.
    Retained,
}
