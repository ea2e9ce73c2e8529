//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use bytes::Bytes;

pub(super) use super::wrong_in_common::{
    across_numbers, learn_twice, nack_counts, one_less, pause_fixed, read_joins_running_ballot,
    round_forgotten_on_restart,
};
use super::{
    Kind, Proposal, Round, acceptor::Acceptor, choice::Choice, config::Config, coordinator::Phase,
    mutant::Mutant, proposer::Proposer, wrong_in_common::counted_for,
};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        membership::voters::NodeId,
        process::{Effects, Ticket},
    },
};

pub(super) fn votes_again(
    acceptor: &mut Acceptor,
    voted: Option<Round>,
    value: Bytes,
    out: &mut Effects<Acceptor>,
) -> bool {
    if acceptor.config.has_bug(Mutant::VotesAgain)
        && let Some(round) = voted
        && round.is_fast()
    {
        acceptor.vote(Proposal { round, value }, out);
        return true;
    }
    false
}

pub(super) fn lowest_round_picked<'a>(
    config: &Config,
    votes: impl Iterator<Item = &'a Proposal>,
    last: Round,
) -> Round {
    if config.has_bug(Mutant::LowestRoundPicked) {
        votes.map(|vote| vote.round).fold(last, Round::min)
    } else {
        last
    }
}

pub(super) fn threshold_of_quorum(config: &Config, answers: usize) -> usize {
    if config.has_bug(Mutant::ThresholdOfQuorum) { config.quorums().prepare() } else { answers }
}

pub(super) fn choosable_off_by_one(config: &Config, needed: usize) -> usize {
    if config.has_bug(Mutant::ChoosableOffByOne) { needed + 1 } else { needed }
}

pub(super) fn phase_one_skipped(proposer: &mut Proposer, now: Time, out: &mut Effects<Proposer>) {
    if proposer.config.has_bug(Mutant::PhaseOneSkipped) {
        proposer.decide(now, out);
    }
}

pub(super) fn duplicate_promise(
    config: &Config,
    from: NodeId,
    promised: &SortedMap<NodeId, Option<Proposal>>,
) -> NodeId {
    counted_for(config, Mutant::DuplicatePromiseCounts, from, &promised.keys().copied().collect())
}

/// Lets the coordinator act as if no promise had reported a vote.
pub(super) fn votes_overlooked(proposer: &Proposer, choice: Choice, reads: &[Ticket]) -> Choice {
    let is_bound = matches!(choice, Choice::Bound(_));
    let only_reads = proposer.value.is_none() && !reads.is_empty();
    let overlooks = (is_bound && proposer.config.has_bug(Mutant::AnyThoughChoosable))
        || (only_reads && proposer.config.has_bug(Mutant::ReadOverlooksVotes));
    if overlooks { Choice::Anything } else { choice }
}

pub(super) fn own_value_first(config: &Config, choice: Choice) -> Choice {
    match choice {
        Choice::Bound(value) if config.has_bug(Mutant::OwnValueFirst) => Choice::Free(value),
        Choice::Anything | Choice::Free(_) | Choice::Bound(_) => choice,
    }
}

pub(super) fn duplicate_vote<'a>(
    config: &Config,
    from: NodeId,
    voted: impl Iterator<Item = &'a NodeId>,
) -> NodeId {
    counted_for(config, Mutant::DuplicateVoteCounts, from, &voted.copied().collect())
}

pub(super) fn late_vote_counts(
    proposer: &mut Proposer,
    vote: &Proposal,
    out: &mut Effects<Proposer>,
) {
    if proposer.config.has_bug(Mutant::LateVoteCounts)
        && let Phase::Accepting { proposal, .. } = &mut proposer.phase
        && Round::fast(proposal.round.ballot) == vote.round
    {
        proposal.value = vote.value.clone();
        proposer.send(out);
    }
}

pub(super) fn collision_needs_all(config: &Config, votes: usize) -> bool {
    config.has_bug(Mutant::CollisionNeedsAll) && votes < config.acceptors().voters().len()
}

pub(super) fn fast_quorum_like_classic(config: &Config, kind: Kind) -> Kind {
    if config.has_bug(Mutant::FastQuorumLikeClassic) { Kind::Classic } else { kind }
}
