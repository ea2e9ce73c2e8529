//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{
    instance::{Ballot, Phase, Vote},
    mutant::Mutant,
    state::State,
};

pub(super) fn recovery_of_2013(state: &State, vote: &mut Vote, joined: Ballot) {
    if state.has_bug(Mutant::RecoveryOf2013) && matches!(vote.phase, Phase::Accepted(_)) {
        vote.phase = Phase::Accepted(joined);
    }
}

pub(super) fn fast_quorum_is_majority(state: &State, fast_quorum: usize) -> usize {
    if state.has_bug(Mutant::FastQuorumIsMajority) { state.config.quorum() } else { fast_quorum }
}

pub(super) fn counts_as_accepted(state: &State, is_accepted: bool) -> bool {
    is_accepted || state.has_bug(Mutant::RecoveryOf2013)
}
