//! The messages between coordinators and participants, on the same node and on others.

use super::State;
use crate::{
    contract::membership::voters::NodeId,
    protocols::{
        atomic_commit::{Decision, Transaction, Vote},
        single_decree::paxos::Ballot,
    },
};

/// A message between roles.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Sent by the first coordinator. Asks a participant to vote.
    CanCommit {
        /// The transaction.
        transaction: Transaction,
    },
    /// Answers [`Message::CanCommit`].
    Vote {
        /// The sender's vote.
        vote: Vote,
    },
    /// Asks a participant to be ready to commit.
    PreCommit {
        /// The epoch of the coordinator; `None` for the first one.
        epoch: Option<Ballot>,
    },
    /// Asks a participant to be ready to abort.
    PreAbort {
        /// The epoch of the coordinator, which was elected.
        epoch: Ballot,
        /// The transaction, of which the participant may not have heard before.
        transaction: Transaction,
    },
    /// Answers [`Message::PreCommit`] and [`Message::PreAbort`].
    AckPre {
        /// The state that the sender has entered.
        state: State,
    },
    /// Reports that the decision is to commit.
    DoCommit,
    /// Reports that the decision is to abort.
    Abort,
    /// Asks a participant to elect the sender, and to take part in no earlier epoch.
    StateRequest {
        /// The epoch of the sender.
        epoch: Ballot,
        /// The transaction.
        transaction: Transaction,
    },
    /// Answers [`Message::StateRequest`]. A participant that knows the decision answers all
    /// requests with it.
    StateReply {
        /// The epoch of the request.
        epoch: Option<Ballot>,
        /// The sender's state.
        state: State,
    },
    /// Refuses a request of an earlier coordinator.
    Nack {
        /// The epoch of the request.
        epoch: Option<Ballot>,
        /// The epoch of the coordinator that the sender has elected last.
        elected: Ballot,
    },
    /// Sent by a participant that has waited too long, to the coordinator of its own node. Asks it
    /// to end the transaction.
    Ask {
        /// The transaction.
        transaction: Transaction,
    },
}

impl Message {
    /// Returns the message that reports a decision.
    pub(super) fn of(decision: Decision) -> Self {
        match decision {
            Decision::Commit => Self::DoCommit,
            Decision::Abort => Self::Abort,
        }
    }

    /// Returns whether `from` could have sent this message if it follows the protocol. Its content
    /// may still be untrue.
    pub(super) fn is_plausible(&self, from: NodeId) -> bool {
        let is_own = |epoch: &Ballot| epoch.is_plausible() && epoch.node == from;
        match self {
            Self::CanCommit { transaction } => transaction.coordinator() == from,
            Self::PreCommit { epoch } => epoch.as_ref().is_none_or(is_own),
            Self::PreAbort { epoch, .. } | Self::StateRequest { epoch, .. } => is_own(epoch),
            Self::Nack { epoch, elected } => elected.is_plausible() && *epoch < Some(*elected),
            Self::Vote { .. }
            | Self::AckPre { .. }
            | Self::DoCommit
            | Self::Abort
            | Self::StateReply { .. }
            | Self::Ask { .. } => true,
        }
    }
}
