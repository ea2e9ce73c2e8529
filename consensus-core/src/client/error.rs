//! The errors that callers get.

use std::time::Duration;

use crate::{
    contract::{
        error::{Outcome, SubmitError},
        log::Index,
        membership::voters::NodeId,
    },
    state::replica::Rejection,
};

/// The reason why a call has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The deadline passed.
    #[error("no answer before the deadline")]
    Deadline {
        /// Whether the command may have been applied.
        outcome: Outcome,
        /// The leader at the deadline, if known.
        leader: Option<NodeId>,
    },
    /// Too many calls are in flight, at this client or at the leader. Nothing was applied.
    #[error("{limit} calls are in flight, which is the limit; try again later")]
    Busy {
        /// The maximum number.
        limit: usize,
    },
    /// Until the deadline, a transaction had locked what the call uses. Nothing was applied.
    #[error("a transaction has locked what the call uses")]
    Locked,
    /// The leader's disk is full. Nothing was applied.
    #[error("the leader's disk is full")]
    StorageFull,
    /// The session expired while the command was retried. The command may have been applied.
    #[error("the session expired while the command was in flight")]
    SessionExpired,
    /// The replicas decided that there is no reply.
    #[error(transparent)]
    Rejected(Rejection),
    /// A query has no reply. Queries change nothing.
    #[error("{0}")]
    Unanswered(Rejection),
    /// No replica could prove that its state is fresh enough for the query.
    #[error("no replica could prove that its state is at most {max_lag:?} old")]
    TooStale {
        /// The maximum age that the query allows.
        max_lag: Duration,
        /// The maximum age of the state by the replica's clock; `None` if unknown.
        age: Option<Duration>,
    },
    /// The replica has not yet applied the index that the query must see.
    #[error("the replica has not applied the log up to index {index} yet")]
    Behind {
        /// The index.
        index: Index,
    },
    /// The group refuses the request, and would refuse it again.
    #[error(transparent)]
    Refused(SubmitError),
    /// Another region has the key. The call can be sent there. The outcome is unknown only for a
    /// command with an idempotency key, which has then moved too.
    #[error("another region has the key")]
    Moved(Outcome),
}

impl CallError {
    /// Returns whether the command has been applied.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Deadline { outcome, .. } | Self::Moved(outcome) => *outcome,
            Self::Busy { .. }
            | Self::Locked
            | Self::StorageFull
            | Self::Unanswered(_)
            | Self::TooStale { .. }
            | Self::Behind { .. } => Outcome::NotApplied,
            Self::SessionExpired => Outcome::Unknown,
            Self::Rejected(rejection) => rejection.outcome(),
            Self::Refused(error) => error.outcome(),
        }
    }
}
