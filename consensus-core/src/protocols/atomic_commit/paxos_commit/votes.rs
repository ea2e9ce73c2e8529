//! The rules by which a leader counts and selects votes.

use super::{Accepted, Config, Votes, mutant::Mutant};
use crate::{
    base::sorted::SortedMap,
    contract::membership::voters::NodeId,
    protocols::atomic_commit::{Decision, Transaction, Vote},
};

/// Returns the decision, if the votes that acceptors have accepted in ballot 0 determine it.
/// `reports` has the votes of each acceptor.
pub(super) fn decision_of_ballot_0(
    config: &Config,
    transaction: &Transaction,
    reports: &SortedMap<NodeId, Votes>,
) -> Option<Decision> {
    let is_chosen = |participant: NodeId, vote: Vote| {
        let accepted = reports.values().filter(|votes| votes.get(&participant) == Some(&vote));
        config.is_majority(accepted.count())
    };
    let participants = || transaction.participants().voters();
    if participants().any(|node| is_chosen(node, Vote::Aborted)) {
        return Some(Decision::Abort);
    }
    participants().all(|node| is_chosen(node, Vote::Prepared)).then_some(Decision::Commit)
}

/// Returns the vote that a leader proposes for a participant. `accepted` is what the acceptors of a
/// majority have accepted.
///
/// The accepted vote with the highest ballot may already be chosen, so the leader proposes it again
/// (PXC-P01). If there is none, the participant may not be prepared, so the leader proposes
/// [`Vote::Aborted`] (PXC-P05).
pub(super) fn to_propose(config: &Config, participant: NodeId, accepted: &[&Accepted]) -> Vote {
    let votes = accepted
        .iter()
        .filter_map(|report| Some((report.ballot, *report.votes.get(&participant)?)));
    match votes.max_by_key(|(ballot, _)| *ballot) {
        Some((_, vote)) if !config.has_bug(Mutant::AcceptedIgnored) => vote,
        Some(_) | None => Vote::Aborted,
    }
}
