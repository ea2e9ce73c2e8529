//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use std::{collections::BTreeSet, time::Duration};

use super::{Ballot, Config, Phase, Proposal, mutant::Mutant, proposer::Proposer};
use crate::{
    base::time::Time,
    contract::{
        membership::voters::NodeId,
        process::{Effects, Ticket},
    },
    protocols::single_decree::Round,
};

/// Makes the longest pause as short as the shortest one, so that all are equal.
pub(super) fn pause_fixed(config: &Config, longest: Duration) -> Duration {
    if config.has_bug(Mutant::PauseFixed) { config.retry() } else { longest }
}

pub(super) fn one_less(config: &Config, off_by_one: Mutant, needed: usize) -> usize {
    if config.has_bug(off_by_one) { needed.saturating_sub(1) } else { needed }
}

/// With the bug `doubles`, lets a repeated answer count for another acceptor.
pub(super) fn counted_for(
    config: &Config,
    doubles: Mutant,
    from: NodeId,
    counted: &BTreeSet<NodeId>,
) -> NodeId {
    if !config.has_bug(doubles) || !counted.contains(&from) {
        return from;
    }
    config.acceptors().voters().find(|other| !counted.contains(other)).unwrap_or(from)
}

pub(super) fn learn_twice(config: &Config, from: NodeId, counted: &BTreeSet<NodeId>) -> NodeId {
    counted_for(config, Mutant::LEARNED_TWICE, from, counted)
}

pub(super) fn across_numbers(config: &Config, accepted: &Proposal, proposal: &Proposal) -> bool {
    config.has_bug(Mutant::VALUE_ACROSS_NUMBERS) && accepted.value == proposal.value
}

pub(super) fn read_joins_running_ballot(proposer: &mut Proposer, ticket: Ticket) -> bool {
    if proposer.config.has_bug(Mutant::ReadJoinsRunningBallot)
        && let Phase::Preparing(running) = &mut proposer.phase
    {
        running.reads.push(ticket);
        return true;
    }
    false
}

pub(super) fn nack_counts(
    proposer: &mut Proposer,
    now: Time,
    from: NodeId,
    ballot: Ballot,
    out: &mut Effects<Proposer>,
) -> bool {
    if !proposer.config.has_bug(Mutant::NackCountsAsPromise) {
        return false;
    }
    proposer.on_promise(now, from, ballot, None, out);
    true
}

pub(super) fn round_forgotten_on_restart(config: &Config, round: Round) -> Round {
    if config.has_bug(Mutant::RoundForgottenOnRestart) { Round::default() } else { round }
}
