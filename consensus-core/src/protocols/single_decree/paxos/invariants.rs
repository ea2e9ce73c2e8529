//! The invariants of a group, checked after every step of every test.

pub use super::observer::Observer;
use super::{Acceptor, Ballot, Number, Proposal, Role, Round, disk_mirror::DiskMirror};
use crate::contract::membership::voters::NodeId;

/// A property that does not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// Only one value is chosen (2.1).
    #[error("agreement: {first:?} and {second:?} choose different values")]
    Agreement {
        /// The first ballot in which a value was chosen.
        first: Ballot,
        /// The ballot in which another value was chosen.
        second: Ballot,
    },
    /// Only a value that was proposed may be chosen (2.1).
    #[error("validity: no caller submitted the value of {ballot:?}")]
    Validity {
        /// The ballot.
        ballot: Ballot,
    },
    /// A node learns a value only after it was chosen (2.1).
    #[error("{node} reports a value as chosen that is not chosen")]
    NotChosen {
        /// The node.
        node: NodeId,
    },
    /// A proposer uses each round only once, restarts included (2.5).
    #[error("{node} uses round {} a second time", round.0)]
    RoundUsedTwice {
        /// The proposer.
        node: NodeId,
        /// The round.
        round: Round,
    },
    /// A ballot has only one value (2.2).
    #[error("ballot {ballot:?} has two values")]
    TwoValues {
        /// The ballot.
        ballot: Ballot,
    },
    /// A proposal is issued only if no other value is or can become chosen in an earlier ballot
    /// (P2b).
    #[error("safe at: {ballot:?} has a proposal, but another value may be chosen in {earlier:?}")]
    NotSafe {
        /// The ballot of the proposal.
        ballot: Ballot,
        /// The earlier ballot.
        earlier: Ballot,
    },
    /// An acceptor's promise and the number of its accepted proposal never decrease, and it keeps
    /// its promise.
    #[error("{node}: {what}")]
    Order {
        /// The acceptor.
        node: NodeId,
        /// What is out of order.
        what: &'static str,
    },
    /// A message promises something that is not durable on its sender, or that is untrue.
    #[error("persist before promise: {node} {what}")]
    Promise {
        /// The sender.
        node: NodeId,
        /// The broken promise.
        what: &'static str,
    },
    /// A restart restores everything that was durable.
    #[error("the restart of {node} did not restore its durable state")]
    Restart {
        /// The node.
        node: NodeId,
    },
    /// A read sees a value that was chosen before the read arrived.
    #[error("{node} answers that nothing was chosen, but a value was chosen before the read")]
    StaleRead {
        /// The proposer.
        node: NodeId,
    },
}

impl Violation {
    pub(super) fn validity(ballot: Number) -> Self {
        Self::Validity { ballot }
    }

    pub(super) fn two_values(ballot: Number) -> Self {
        Self::TwoValues { ballot }
    }

    /// Returns the violation of an acceptor that accepted two values under one number. In Basic
    /// Paxos this means that a ballot has two values.
    pub(super) fn two_votes(_: NodeId, ballot: Number) -> Self {
        Self::TwoValues { ballot }
    }

    pub(super) fn not_safe(ballot: Number, earlier: Number) -> Self {
        Self::NotSafe { ballot, earlier }
    }
}

/// Tells whether a rebuilt role has the state that its disk holds.
pub(super) fn is_as_written(role: &Role, disk: &DiskMirror) -> bool {
    match role {
        Role::Proposer(proposer) => proposer.round() == disk.round,
        Role::Acceptor(acceptor) => {
            acceptor.promised() == disk.promised && acceptor.accepted() == disk.accepted.as_ref()
        }
        Role::Learner(learner) => learner.chosen() == disk.chosen.as_ref(),
    }
}

/// Returns the ballot of an acceptor's last promise.
pub(super) fn promised(acceptor: &Acceptor) -> Option<Ballot> {
    acceptor.promised()
}

/// Returns the proposal that an acceptor has accepted last.
pub(super) fn accepted(acceptor: &Acceptor) -> Option<&Proposal> {
    acceptor.accepted()
}
