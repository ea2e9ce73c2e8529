//! The invariants of a group, checked after every step of every test.

pub use super::observer::Observer;
use super::{Acceptor, Ballot, Number, Proposal, Role, Round, disk_mirror::DiskMirror};
use crate::{contract::membership::voters::NodeId, protocols::single_decree::paxos};

/// A property that does not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// Only one value is chosen (2.1).
    #[error("agreement: {first:?} and {second:?} choose different values")]
    Agreement {
        /// The first round in which a value was chosen.
        first: Round,
        /// The round in which another value was chosen.
        second: Round,
    },
    /// Acceptors vote only for values that were proposed (2.1).
    #[error("validity: no caller submitted a value of {round:?}")]
    Validity {
        /// The round.
        round: Round,
    },
    /// A node learns a value only after it was chosen (2.1).
    #[error("{node} reports a value as chosen that is not chosen")]
    NotChosen {
        /// The node.
        node: NodeId,
    },
    /// A coordinator uses each ballot only once, restarts included.
    #[error("{node} uses ballot {} a second time", round.0)]
    RoundUsedTwice {
        /// The coordinator.
        node: NodeId,
        /// The round of the ballot.
        round: paxos::Round,
    },
    /// A classic round has only one value (2.2).
    #[error("round {round:?} has two values")]
    TwoValues {
        /// The round.
        round: Round,
    },
    /// An acceptor votes only once in a round (2.2).
    #[error("{node} votes for two values in round {round:?}")]
    TwoVotes {
        /// The acceptor.
        node: NodeId,
        /// The round.
        round: Round,
    },
    /// A value is proposed, or a fast round opened, only if no other value is or can become chosen
    /// in an earlier round (2.2.2, 3.1).
    #[error("safe at: {round:?} begins, but another value may be chosen in {earlier:?}")]
    NotSafe {
        /// The round.
        round: Round,
        /// The earlier round.
        earlier: Round,
    },
    /// An acceptor's promise and the round of its last vote never decrease, and it keeps its
    /// promise.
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
    pub(super) fn validity(round: Number) -> Self {
        Self::Validity { round }
    }

    pub(super) fn two_values(round: Number) -> Self {
        Self::TwoValues { round }
    }

    pub(super) fn two_votes(node: NodeId, round: Number) -> Self {
        Self::TwoVotes { node, round }
    }

    pub(super) fn not_safe(round: Number, earlier: Number) -> Self {
        Self::NotSafe { round, earlier }
    }
}

/// Tells whether a rebuilt role has the state that its disk holds.
pub(super) fn is_as_written(role: &Role, disk: &DiskMirror) -> bool {
    match role {
        Role::Proposer(proposer) => {
            let is_new = disk.round == paxos::Round::default();
            is_new || proposer.round() == disk.round
        }
        Role::Acceptor(acceptor) => {
            let promised = disk.promised.unwrap_or_else(|| acceptor.config().first());
            acceptor.promised() == promised && acceptor.voted() == disk.accepted.as_ref()
        }
        Role::Learner(learner) => learner.chosen() == disk.chosen.as_ref(),
    }
}

/// Returns the ballot of an acceptor's last promise.
pub(super) fn promised(acceptor: &Acceptor) -> Option<Ballot> {
    Some(acceptor.promised())
}

/// Returns an acceptor's last vote.
pub(super) fn accepted(acceptor: &Acceptor) -> Option<&Proposal> {
    acceptor.voted()
}
