//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use std::collections::BTreeSet;

use super::{Config, mutant::Mutant};
use crate::{
    contract::membership::voters::{Members, NodeId},
    protocols::{atomic_commit::Decision, single_decree::paxos::Ballot},
};

pub(super) fn majority_of_votes_commits(
    config: &Config,
    participants: &Members,
    prepared: &BTreeSet<NodeId>,
) -> bool {
    config.has_bug(Mutant::MajorityOfVotesCommits) && prepared.len() >= participants.majority()
}

pub(super) fn minority_elects(config: &Config, needed: usize) -> usize {
    if config.has_bug(Mutant::MinorityElects) { needed - 1 } else { needed }
}

pub(super) fn repeated_ack_counts(
    config: &Config,
    participants: &Members,
    from: NodeId,
    acknowledged: &mut BTreeSet<NodeId>,
) {
    if config.has_bug(Mutant::RepeatedAckCounts) && acknowledged.contains(&from) {
        let other = participants.voters().find(|node| !acknowledged.contains(node));
        acknowledged.extend(other);
    }
}

pub(super) fn minority_decides(config: &Config, needed: usize) -> usize {
    if config.has_bug(Mutant::MinorityDecides) { needed.saturating_sub(1) } else { needed }
}

pub(super) fn earliest_attempt_counts(
    config: &Config,
    attempts: impl Iterator<Item = (Option<Ballot>, Decision)>,
) -> impl Iterator<Item = (Option<Ballot>, Decision)> {
    let counted = if config.has_bug(Mutant::EarliestAttemptCounts) {
        Vec::from_iter(attempts.min_by_key(|(epoch, _)| *epoch))
    } else {
        Vec::from_iter(attempts)
    };
    counted.into_iter()
}
