//! The states of a participant.

use crate::protocols::{atomic_commit::Decision, single_decree::paxos::Ballot};

/// The state of a participant, with the letter that the papers use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum State {
    /// q: the participant has not voted.
    Initial,
    /// w: it has voted to commit.
    Waiting,
    /// p: a coordinator tries to commit.
    PreCommitted {
        /// The epoch of the coordinator; `None` for the first one.
        epoch: Option<Ballot>,
    },
    /// A coordinator tries to abort.
    PreAborted {
        /// The epoch of the coordinator, which was elected.
        epoch: Ballot,
    },
    /// c or a: the participant knows the decision, or has voted to abort.
    Decided(Decision),
}

impl State {
    /// Returns the decision, if the participant knows it.
    pub fn decision(self) -> Option<Decision> {
        match self {
            Self::Decided(decision) => Some(decision),
            Self::Initial | Self::Waiting | Self::PreCommitted { .. } | Self::PreAborted { .. } => {
                None
            }
        }
    }

    /// Returns the last attempt to decide in which the participant took part: the epoch of the
    /// coordinator, and the decision that it tried.
    pub(super) fn attempt(self) -> Option<(Option<Ballot>, Decision)> {
        match self {
            Self::PreCommitted { epoch } => Some((epoch, Decision::Commit)),
            Self::PreAborted { epoch } => Some((Some(epoch), Decision::Abort)),
            Self::Initial | Self::Waiting | Self::Decided(_) => None,
        }
    }
}
