//! The messages between proposers, coordinators, acceptors and learners, on the same node and on
//! others.

use bytes::Bytes;

use super::{Ballot, Kind, Number, Proposal, Round};
use crate::{contract::membership::voters::NodeId, protocols::single_decree::sent::Sent};

/// A message between roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Asks an acceptor to take no part in earlier ballots, and to report its last vote (phase 1a,
    /// for both rounds of the ballot).
    Prepare {
        /// The sender's ballot.
        ballot: Ballot,
    },
    /// Answers [`Message::Prepare`]: the sender takes no part in earlier ballots (phase 1b).
    ///
    /// A sender that has not voted also promises. A refusal is a separate message.
    Promise {
        /// The ballot of the request.
        ballot: Ballot,
        /// The sender's last vote, with its round.
        voted: Option<Proposal>,
    },
    /// Asks an acceptor to vote for a value in a classic round (phase 2a).
    Accept {
        /// The round and its value.
        proposal: Proposal,
    },
    /// Lets an acceptor vote in the fast round of this ballot for the first value that it receives
    /// (phase 2a with the value "any", 3.1).
    Any {
        /// The ballot.
        ballot: Ballot,
    },
    /// Asks an acceptor to vote for this value in a fast round (3.1). Sent by proposers.
    Propose {
        /// The value.
        value: Bytes,
    },
    /// Reports the sender's vote to the round's coordinator and the learners (phase 2b).
    Accepted {
        /// The vote.
        proposal: Proposal,
    },
    /// Refuses to take part in a ballot, so that its coordinator need not wait for a timeout.
    Nack {
        /// The refused ballot.
        ballot: Ballot,
        /// The later ballot to which the sender has given a promise.
        promised: Ballot,
    },
    /// Sent by a learner. Asks acceptors for their votes and learners for the chosen value. Asks
    /// the coordinator of its own node to find out whether a value is chosen.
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
            // Only the ballot's own coordinator sends these.
            Self::Prepare { ballot } | Self::Any { ballot } => {
                ballot.is_plausible() && ballot.node == from
            }
            Self::Accept { proposal } => {
                let round = proposal.round;
                let own = round.ballot.is_plausible() && round.ballot.node == from;
                own && round.kind == Kind::Classic
            }
            Self::Promise { ballot, voted } => {
                let earlier = |vote: &Proposal| {
                    vote.round.ballot.is_plausible() && vote.round.ballot < *ballot
                };
                ballot.is_plausible() && voted.as_ref().is_none_or(earlier)
            }
            Self::Nack { ballot, promised } => {
                ballot.is_plausible() && promised.is_plausible() && ballot < promised
            }
            Self::Accepted { proposal } | Self::Chosen { proposal } => {
                proposal.round.ballot.is_plausible()
            }
            Self::Propose { .. } | Self::Ask => true,
        }
    }

    /// Returns the part of the message that other nodes rely on.
    pub(super) fn sent(&self) -> Sent<'_, Number, Proposal> {
        match self {
            Self::Prepare { ballot } => Sent::Prepare(*ballot),
            Self::Promise { ballot, voted } => Sent::Promise(*ballot, voted.as_ref()),
            Self::Any { ballot } => Sent::Accept(Round::fast(*ballot), None),
            Self::Accept { proposal } => Sent::Accept(proposal.round, Some(&proposal.value)),
            Self::Accepted { proposal } => Sent::Accepted(proposal),
            Self::Chosen { proposal } => Sent::Chosen(proposal),
            Self::Propose { .. } | Self::Nack { .. } | Self::Ask => Sent::Nothing,
        }
    }
}
