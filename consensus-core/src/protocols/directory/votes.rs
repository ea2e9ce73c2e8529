//! The votes that sealed acceptors report, and the results that follow from them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Mutant;
#[cfg(feature = "mutants")]
use super::wrong;
use crate::{
    base::{
        bug_switch::{Bugs, mutant},
        sorted,
    },
    contract::membership::voters::NodeId,
    protocols::{
        decisions::Decides,
        single_decree::{fast_paxos, paxos},
    },
    state::transaction::TransactionId,
};

/// All that a node knows of the instances of one set of acceptors.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Votes {
    /// Whether the node makes decisions by Fast Paxos.
    pub is_fast: bool,
    /// The last vote for each decision.
    pub decisions: Vec<DecisionVote>,
    /// The last vote for each participant of each transaction.
    pub commits: Vec<CommitVote>,
}

/// The order of votes: that of their rounds. A result that is known to be chosen comes last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rank(u64, u64, bool);

impl Rank {
    /// The rank of a result that is known to be chosen. No ballot has this round.
    pub const CHOSEN: Self = Self(u64::MAX, 0, false);

    pub(super) fn is_chosen(self) -> bool {
        self == Self::CHOSEN
    }
}

impl From<paxos::Ballot> for Rank {
    fn from(ballot: paxos::Ballot) -> Self {
        fast_paxos::Round::classic(ballot).into()
    }
}

impl From<fast_paxos::Round> for Rank {
    fn from(round: fast_paxos::Round) -> Self {
        Self(round.ballot.round.0, round.ballot.node.number(), !round.is_fast())
    }
}

/// A vote for the value of a decision.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DecisionVote {
    /// The name of the decision.
    pub name: String,
    /// The round of the vote.
    pub rank: Rank,
    /// The value.
    pub value: Bytes,
}

/// The vote of a participant, as an acceptor has accepted it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CommitVote {
    pub(crate) id: TransactionId,
    pub(crate) participant: NodeId,
    /// The ballot, and whether the participant is prepared; `None` if no vote was accepted.
    pub(crate) accepted: Option<(Rank, bool)>,
}

/// A protocol for decisions whose acceptors can be replaced.
pub trait Voting: Decides {
    /// Returns the vote of an acceptor, or the value of a learner, if the record has one.
    fn vote_in(record: &Self::Record) -> Option<(Rank, Bytes)>;
}

impl Voting for paxos::Role {
    fn vote_in(record: &paxos::Record) -> Option<(Rank, Bytes)> {
        match record {
            paxos::Record::Accepted(vote) => Some((vote.ballot.into(), vote.value.clone())),
            paxos::Record::Chosen(chosen) => Some((Rank::CHOSEN, chosen.value.clone())),
            paxos::Record::Round(_) | paxos::Record::Promised(_) => None,
        }
    }
}

impl Voting for fast_paxos::Role {
    fn vote_in(record: &fast_paxos::Record) -> Option<(Rank, Bytes)> {
        match record {
            fast_paxos::Record::Voted(vote) => Some((vote.round.into(), vote.value.clone())),
            fast_paxos::Record::Chosen(chosen) => Some((Rank::CHOSEN, chosen.value.clone())),
            fast_paxos::Record::Round(_) | fast_paxos::Record::Promised(_) => None,
        }
    }
}

/// Returns for each decision the value with the most votes in the highest round. If the votes are
/// those of a quorum, no other value can be chosen.
pub fn pick_values(mut votes: Vec<DecisionVote>) -> Vec<(String, Bytes)> {
    // Sorting brings together the votes for one decision, and among these the equal ones.
    sorted::sort(&mut votes);
    let mut values = Vec::new();
    for decision in votes.chunk_by(|vote, next| vote.name == next.name) {
        let equal_votes = decision.chunk_by(|vote, next| vote == next);
        let tallies = equal_votes.filter_map(|equal| Some((equal.first()?, equal.len())));
        if let Some((winner, _)) = tallies.max_by_key(|(vote, count)| (vote.rank, *count)) {
            values.push((winner.name.clone(), winner.value.clone()));
        }
    }
    values
}

/// Returns the transactions that are committed when a set of acceptors is replaced: those in which
/// the latest vote of each participant is `Prepared`. The old set may already have committed them.
/// All others count as aborted. `bugs` matters only in tests.
#[cfg_attr(not(feature = "mutants"), expect(unused_variables))]
pub(super) fn pick_committed(mut votes: Vec<CommitVote>, bugs: Bugs<Mutant>) -> Vec<TransactionId> {
    // The order is by transaction, participant and rank, so a participant's latest vote is last.
    sorted::sort(&mut votes);
    let is_prepared = |votes: &[CommitVote]| {
        let latest = votes.last().and_then(|vote| vote.accepted);
        mutant! { if let Some(verdict) = wrong::is_prepared(bugs, latest) { return verdict } }
        latest.is_some_and(|(_, is_prepared)| is_prepared)
    };
    let mut committed = Vec::new();
    for transaction in votes.chunk_by(|vote, next| vote.id == next.id) {
        let mut participants =
            transaction.chunk_by(|vote, next| vote.participant == next.participant);
        if participants.all(is_prepared)
            && let Some(vote) = transaction.first()
        {
            committed.push(vote.id);
        }
    }
    committed
}
