//! The messages between proposers, acceptors and learners, on the same node and on others.

use super::{Ballot, Number, Proposal};
use crate::{contract::membership::voters::NodeId, protocols::single_decree::sent::Sent};

/// A message between roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Asks an acceptor to take no part in earlier ballots, and to report the proposal that it has
    /// accepted (phase 1a).
    Prepare {
        /// The sender's ballot.
        ballot: Ballot,
    },
    /// Answers [`Message::Prepare`]: the sender takes no part in earlier ballots (phase 1b).
    ///
    /// A sender that has accepted nothing also promises. A refusal is a separate message.
    Promise {
        /// The ballot of the request.
        ballot: Ballot,
        /// The proposal with the highest number that the sender has accepted.
        accepted: Option<Proposal>,
    },
    /// Asks an acceptor to accept a proposal (phase 2a).
    Accept {
        /// The proposal.
        proposal: Proposal,
    },
    /// Reports to the proposer and the learners that the sender has accepted a proposal (phase 2b,
    /// 2.3).
    Accepted {
        /// The proposal.
        proposal: Proposal,
    },
    /// Refuses to take part in a ballot, so that its proposer need not wait for a timeout (2.2,
    /// end).
    Nack {
        /// The refused ballot.
        ballot: Ballot,
        /// The later ballot to which the sender has given a promise.
        promised: Ballot,
    },
    /// Sent by a learner. Asks acceptors for the proposals that they have accepted, and learners
    /// for the chosen one. Asks the proposer of its own node to find out whether a value is chosen
    /// (2.3).
    Ask,
    /// Reports the chosen proposal.
    Chosen {
        /// The proposal.
        proposal: Proposal,
    },
}

impl Message {
    /// Tells whether `from` could have sent this message if it follows the protocol. Its content
    /// may still be untrue.
    pub(super) fn is_plausible(&self, from: NodeId) -> bool {
        match self {
            // Only the ballot's own proposer sends this.
            Self::Prepare { ballot } => ballot.is_plausible() && ballot.node == from,
            Self::Accept { proposal } => {
                proposal.ballot.is_plausible() && proposal.ballot.node == from
            }
            Self::Promise { ballot, accepted } => {
                let earlier = |proposal: &Proposal| {
                    proposal.ballot.is_plausible() && proposal.ballot < *ballot
                };
                ballot.is_plausible() && accepted.as_ref().is_none_or(earlier)
            }
            Self::Nack { ballot, promised } => {
                ballot.is_plausible() && promised.is_plausible() && ballot < promised
            }
            Self::Accepted { proposal } | Self::Chosen { proposal } => {
                proposal.ballot.is_plausible()
            }
            Self::Ask => true,
        }
    }

    /// Returns the part of the message that other nodes rely on.
    pub(super) fn sent(&self) -> Sent<'_, Number, Proposal> {
        match self {
            Self::Prepare { ballot } => Sent::Prepare(*ballot),
            Self::Promise { ballot, accepted } => Sent::Promise(*ballot, accepted.as_ref()),
            Self::Accept { proposal } => Sent::Accept(proposal.ballot, Some(&proposal.value)),
            Self::Accepted { proposal } => Sent::Accepted(proposal),
            Self::Chosen { proposal } => Sent::Chosen(proposal),
            Self::Nack { .. } | Self::Ask => Sent::Nothing,
        }
    }
}
