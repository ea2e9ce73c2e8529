//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use std::collections::BTreeSet;

pub(super) use super::wrong_in_common::{
    across_numbers, learn_twice, nack_counts, one_less, pause_fixed, read_joins_running_ballot,
    round_forgotten_on_restart,
};
use super::{
    Ballot, Config, Proposal,
    mutant::Mutant,
    proposer::{Phase, Proposer},
    wrong_in_common::counted_for,
};
use crate::contract::{
    membership::voters::NodeId,
    process::{Effects, Ticket},
};

/// Tells whether two ballots count as equal, because their nodes are not compared.
pub(super) fn rounds_alone(config: &Config, ballot: Ballot, promised: Ballot) -> bool {
    config.has_bug(Mutant::RoundsAlone) && ballot.round == promised.round
}

pub(super) fn late_promise_counts(
    proposer: &mut Proposer,
    ballot: Ballot,
    accepted: Option<Proposal>,
    out: &mut Effects<Proposer>,
) {
    if proposer.config.has_bug(Mutant::LatePromiseCounts)
        && let Phase::Accepting { proposal, .. } = &mut proposer.phase
        && let Some(accepted) = accepted
        && proposal.ballot == ballot
    {
        proposal.value = accepted.value;
        proposer.send(out);
    }
}

pub(super) fn duplicate_promise(
    config: &Config,
    from: NodeId,
    promised: &BTreeSet<NodeId>,
) -> NodeId {
    counted_for(config, Mutant::DuplicatePromiseCounts, from, promised)
}

/// Tells whether the proposer acts as if no promise had reported a value.
pub(super) fn overlooks_accepted(proposer: &Proposer, reads: &[Ticket]) -> bool {
    match proposer.value {
        Some(_) => proposer.config.has_bug(Mutant::OwnValueFirst),
        None => proposer.config.has_bug(Mutant::ReadOverlooksAccepted) && !reads.is_empty(),
    }
}

pub(super) fn duplicate_accepted_counts(
    config: &Config,
    from: NodeId,
    accepted: &BTreeSet<NodeId>,
) -> NodeId {
    counted_for(config, Mutant::DuplicateAcceptedCounts, from, accepted)
}
