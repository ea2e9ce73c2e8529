//! The messages between participants, acceptors and leaders, on the same node and on others.

use std::collections::BTreeMap;

use crate::{
    contract::membership::voters::NodeId,
    protocols::{
        atomic_commit::{Decision, Transaction, Vote},
        single_decree::paxos::Ballot,
    },
};

/// A vote for each participant, or for some of them.
pub type Votes = BTreeMap<NodeId, Vote>;

/// The votes that an acceptor has accepted last.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Accepted {
    /// The ballot; `None` for ballot 0, in which each participant proposes its own vote.
    pub ballot: Option<Ballot>,
    /// The votes. In ballots above 0 there is one for each participant.
    pub votes: Votes,
}

/// A message between roles.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Sent by the coordinator. Asks a participant to vote.
    Prepare {
        /// The transaction.
        transaction: Transaction,
    },
    /// The vote of a participant: phase 2a of ballot 0.
    Vote {
        /// The transaction.
        transaction: Transaction,
        /// The sender's vote.
        vote: Vote,
    },
    /// Asks an acceptor to take no part in earlier ballots, and to report what it has accepted.
    Phase1a {
        /// The sender's ballot.
        ballot: Ballot,
        /// The transaction.
        transaction: Transaction,
    },
    /// Answers [`Message::Phase1a`]: the sender takes no part in earlier ballots.
    Phase1b {
        /// The ballot of the request.
        ballot: Ballot,
        /// The votes that the sender has accepted.
        accepted: Option<Accepted>,
    },
    /// Asks an acceptor to accept a vote for each participant.
    Phase2a {
        /// The sender's ballot.
        ballot: Ballot,
        /// The transaction.
        transaction: Transaction,
        /// The votes.
        votes: Votes,
    },
    /// Reports the votes that the sender has accepted.
    Phase2b {
        /// The votes.
        accepted: Accepted,
    },
    /// Refuses to take part in a ballot.
    Nack {
        /// The refused ballot.
        ballot: Ballot,
        /// The later ballot in which the sender takes part.
        promised: Ballot,
    },
    /// Reports the decision to a participant, or to a leader that does not know it yet.
    Decided {
        /// The decision.
        decision: Decision,
    },
    /// Sent by a participant. The decision is on its disk, so it never needs to ask for it.
    Ack,
    /// Sent by an acceptor that has waited too long. Asks a leader to end the transaction.
    Ask {
        /// The transaction.
        transaction: Transaction,
    },
    /// Reports to an acceptor that all participants know the decision. It may forget the votes.
    Forget {
        /// The decision.
        decision: Decision,
    },
}

impl Message {
    /// Returns whether `from` could have sent this message if it follows the protocol. Its content
    /// may still be untrue.
    pub(super) fn is_plausible(&self, from: NodeId) -> bool {
        let is_own = |ballot: &Ballot| ballot.is_plausible() && ballot.node == from;
        match self {
            Self::Prepare { transaction } => transaction.coordinator() == from,
            Self::Vote { transaction, .. } => transaction.participants().is_voter(from),
            Self::Phase1a { ballot, .. } => is_own(ballot),
            Self::Phase2a { ballot, transaction, votes } => {
                is_own(ballot) && votes.keys().copied().eq(transaction.participants().voters())
            }
            Self::Phase1b { ballot, accepted } => {
                let is_earlier = |accepted: &Accepted| accepted.ballot < Some(*ballot);
                ballot.is_plausible() && accepted.as_ref().is_none_or(is_earlier)
            }
            Self::Nack { ballot, promised } => promised.is_plausible() && ballot < promised,
            Self::Phase2b { .. }
            | Self::Decided { .. }
            | Self::Ack
            | Self::Ask { .. }
            | Self::Forget { .. } => true,
        }
    }
}
