//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{config::Config, mutant::Mutant};
use crate::{
    contract::membership::voters::NodeId,
    protocols::{atomic_commit::Vote, single_decree::Ballot},
};

pub(super) fn one_less(config: &Config, off_by_one: Mutant, needed: usize) -> usize {
    if config.has_bug(off_by_one) { needed.saturating_sub(1).max(1) } else { needed }
}

pub(super) fn vote_forgotten_on_restart(config: &Config, vote: Vote) -> Vote {
    if config.has_bug(Mutant::VoteForgottenOnRestart) { Vote::Aborted } else { vote }
}

pub(super) fn to_propose(
    config: &Config,
    accepted: impl Iterator<Item = (Option<Ballot>, Vote)>,
) -> Option<Vote> {
    match accepted.min_by_key(|(ballot, _)| *ballot) {
        Some((_, lowest)) => config.has_bug(Mutant::LowestBallotCounts).then_some(lowest),
        None => config.has_bug(Mutant::MissingIsPrepared).then_some(Vote::Prepared),
    }
}

/// Lets a repeated answer count for another acceptor (PXC-P02).
pub(super) fn counted_for<'a>(
    config: &Config,
    from: NodeId,
    counted: impl Iterator<Item = &'a NodeId>,
) -> NodeId {
    if !config.has_bug(Mutant::RepeatedReportCounts) {
        return from;
    }
    let counted: Vec<NodeId> = counted.copied().collect();
    let other = config.acceptors().voters().find(|node| !counted.contains(node));
    if counted.contains(&from) { other.unwrap_or(from) } else { from }
}
