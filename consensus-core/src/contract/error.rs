//! Errors: one enum for each operation. Each shows whether the operation may have taken effect.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::contract::membership::{change::ChangeError, voters::NodeId};

/// Whether a failed operation has taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// It has not taken effect and will not: repeating it is safe.
    NotApplied,
    /// It has taken effect, and the result is known.
    Applied,
    /// It may have taken effect, or may still do so. Only a repetition under the same identity is
    /// safe.
    Unknown,
}

/// The reason why a protocol did not accept, or did not complete, a command or a read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError {
    /// This replica does not lead; nothing was appended.
    #[error("this replica does not lead the group")]
    NotLeader {
        /// The leader, as far as this replica knows.
        leader: Option<NodeId>,
    },
    /// This replica is a witness: it stores no commands, and has no state to read.
    #[error("this replica is a witness and has no state")]
    NoState {
        /// The leader, as far as this replica knows.
        leader: Option<NodeId>,
    },
    /// The maximum number of commands is in flight; nothing was appended.
    #[error("{limit} commands are in flight, which is the leader's limit; try again later")]
    Busy {
        /// The maximum number.
        limit: usize,
    },
    /// The group stores the maximum number of idempotency keys, and the command has a new one;
    /// nothing was appended.
    #[error("the group stores {limit} idempotency keys of the last day, which is its limit")]
    TooManyKeys {
        /// The maximum number.
        limit: usize,
    },
    /// The disk is full; nothing was appended.
    #[error("the leader's disk is full")]
    StorageFull,
    /// Leadership is being transferred to another member, which will take the command; nothing was
    /// appended.
    #[error("leadership is being transferred to {to}")]
    Transferring {
        /// The next leader.
        to: NodeId,
    },
    /// Leadership cannot be transferred as requested; this replica still leads.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// The replica cannot prove that its state is as fresh as a read requires, and there is no
    /// leader to ask.
    #[error("the state may be older than the read allows")]
    TooStale {
        /// The maximum age of the state; `None` if nothing is known since the replica started.
        age: Option<Duration>,
    },
    /// The read requires leases, which the group's members do not use.
    #[error("the members of the group do not use leases")]
    NoLeases,
    /// The requested membership change was refused; nothing was appended.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The replica lost leadership while the command was in flight: it may still be committed.
    #[error("leadership ended while the command was in flight")]
    LeadershipLost,
    /// No single node of a group under PBFT or EPaxos may request this; nothing was appended.
    #[error(
        "under pbft and epaxos, no node may choose the leader or skip an entry, and under pbft \
         none may change the members; see docs/choosing.md#features-by-protocol"
    )]
    Unsupported,
    /// The client may not make this request.
    #[error("the client's role, or the application, does not allow this call")]
    Forbidden,
}

impl SubmitError {
    /// Returns whether the command may have taken effect.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::NotLeader { .. }
            | Self::NoState { .. }
            | Self::Busy { .. }
            | Self::TooManyKeys { .. }
            | Self::StorageFull
            | Self::Transferring { .. }
            | Self::TooStale { .. }
            | Self::NoLeases
            | Self::Unsupported
            | Self::Forbidden
            | Self::Transfer(_)
            | Self::Change(_) => Outcome::NotApplied,
            Self::LeadershipLost => Outcome::Unknown,
        }
    }
}

/// The reason why a leader does not hand over leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// Only a voting member can lead.
    #[error("{to} is not a voter of the group")]
    NotAVoter {
        /// The requested node.
        to: NodeId,
    },
    /// No other voter that could lead has answered the leader recently.
    #[error("no follower that can lead has answered recently")]
    NoFollower,
    /// Leadership is already being transferred to another member.
    #[error("leadership is already being transferred to {to}")]
    UnderWay {
        /// The next leader.
        to: NodeId,
    },
    /// The target did not catch up, or did not win its election, within an election timeout; or it
    /// refused to lead.
    #[error("{to} did not become leader in time, or refused to")]
    Aborted {
        /// The target.
        to: NodeId,
    },
}

/// The reason why a process cannot be rebuilt from its records.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// Two records cannot both be true.
    #[error("record {token} contradicts the ones before it: {reason}")]
    Contradiction {
        /// The record with the contradiction.
        token: u64,
        /// A description of the contradiction.
        reason: &'static str,
    },
    /// The records were signed under another epoch, or under other keys of replicas.
    #[error("the records were signed under another epoch or other keys")]
    OtherKeys,
}
