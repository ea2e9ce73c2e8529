//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{
    changes::Stage,
    instance::{Ballot, Id, Phase, Vote},
    mutant::Mutant,
    state::State,
};
use crate::{base::bug_switch::Bugs, contract::process::Token};

pub(super) fn recovery_of_2013(state: &State, vote: &mut Vote, joined: Ballot) {
    if state.has_bug(Mutant::RecoveryOf2013) && matches!(vote.phase, Phase::Accepted(_)) {
        vote.phase = Phase::Accepted(joined);
    }
}

pub(super) fn stop_without_trial(state: &State, stage: Stage) -> Stage {
    if state.has_bug(Mutant::StopWithoutTrial) { Stage::Approved } else { stage }
}

pub(super) fn fast_quorum_is_majority(state: &State, fast_quorum: usize) -> usize {
    if state.has_bug(Mutant::FastQuorumIsMajority) { state.config.quorum() } else { fast_quorum }
}

pub(super) fn commit_not_durable(state: &mut State, id: Id) -> bool {
    if !state.has_bug(Mutant::CommitNotDurable) {
        return false;
    }
    state.pass_to_executor(id);
    true
}

pub(super) fn seal_of_one(state: &State, needed: usize) -> usize {
    if state.has_bug(Mutant::SealOfOne) { 1 } else { needed }
}

pub(super) fn dropped_without_quorum(state: &State, needed: usize) -> usize {
    if state.has_bug(Mutant::DroppedWithoutQuorum) { 1 } else { needed }
}

pub(super) fn read_without_quorum(state: &State, needed: usize) -> usize {
    if state.has_bug(Mutant::ReadWithoutQuorum) { needed - 1 } else { needed }
}

pub(super) fn counts_as_accepted(state: &State, is_accepted: bool) -> bool {
    (is_accepted && !state.has_bug(Mutant::AcceptedValueIgnored))
        || state.has_bug(Mutant::RecoveryOf2013)
}

pub(super) fn fast_votes_missed(state: &State, needed: usize) -> usize {
    if state.has_bug(Mutant::FastVotesMissed) { needed + 1 } else { needed }
}

pub(super) fn open_instance_invalidates(state: &State, has_open_rival: bool) -> bool {
    has_open_rival && state.has_bug(Mutant::OpenInstanceInvalidates)
}

/// Turns `ComponentUnsorted` off while the journal is empty. It is meant to begin at a restart.
pub(super) fn bugs_of_executor(state: &State, bugs: Bugs<Mutant>) -> Bugs<Mutant> {
    let is_dormant = state.has_bug(Mutant::ComponentUnsorted) && state.durable == Token::default();
    if is_dormant { Bugs::default() } else { bugs }
}

pub(super) fn nop_numbered(state: &mut State) {
    if state.has_bug(Mutant::NopNumbered) {
        state.index.0 += 1;
    }
}

pub(super) fn own_stop_wins(state: &State, id: Id) -> bool {
    state.has_bug(Mutant::OwnStopWins) && id.owner == state.config.me
}
