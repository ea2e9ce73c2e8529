//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use bytes::Bytes;

use super::{
    answer::Answer,
    branch::Site,
    calls::carry_out,
    command::Decision,
    coordinator::{Coordinator, Effect, Standing, Verdict, Vote},
    cutoffs::Cutoffs,
    locks::ChangeTable,
    mutant::Mutant,
    table::TransactionTable,
};
use crate::{
    base::{bug_switch::Bugs, node_mutant::Mutant as NodeMutant, time::WallTime},
    state::{any_state::AnyState, items::Collected, request::Call},
};

pub(super) fn vote_counted_twice(
    coordinator: &mut Coordinator,
    participant: usize,
    vote: Vote,
    out: &mut Vec<Effect>,
) -> bool {
    coordinator.votes += usize::from(vote == Vote::Yes);
    let is_repeated = !coordinator.is(participant, Standing::Asked);
    let seem_all = coordinator.votes >= coordinator.roles.len();
    if is_repeated && seem_all && coordinator.bugs.has(Mutant::VoteCountedTwice) {
        coordinator.check(out);
        return true;
    }
    false
}

pub(super) fn late_vote_counts(
    coordinator: &mut Coordinator,
    participant: usize,
    vote: Vote,
    out: &mut Vec<Effect>,
) -> bool {
    if vote != Vote::Yes || !coordinator.bugs.has(Mutant::LateVoteCounts) {
        return false;
    }
    coordinator.set(participant, Standing::Ready);
    let have_all_voted = !coordinator.standings.contains(&Standing::Asked);
    if have_all_voted {
        coordinator.decide(out);
    }
    have_all_voted
}

pub(super) fn commit_before_decision(coordinator: &Coordinator, out: &mut Vec<Effect>) {
    if coordinator.bugs.has(Mutant::CommitBeforeDecision) {
        let changed = coordinator.participants_in_doubt();
        out.extend(changed.into_iter().map(|at| Effect::Finish(at, Decision::Commit)));
    }
}

pub(super) fn missing_record_aborts(coordinator: &Coordinator) -> Option<Verdict> {
    coordinator.bugs.has(Mutant::MissingRecordAborts).then_some(Verdict::Expired)
}

pub(super) fn forgotten_early(bugs: Bugs<Mutant>, in_doubt: &[usize], out: &mut Vec<Effect>) {
    if bugs.has(Mutant::ForgottenEarly) && !in_doubt.is_empty() {
        out.push(Effect::Forget);
    }
}

pub(super) fn restored_read_accepted(table: &mut TransactionTable) {
    if table.bugs.has(Mutant::RestoredReadAccepted) {
        table.changes = ChangeTable::default();
    }
}

/// Tries calls on the state itself. The caller has checked that a bug asks for that.
pub(super) fn try_without_copy<S: AnyState + ?Sized>(
    state: &mut S,
    site: Site<'_>,
    calls: &[Call],
) -> Result<(Vec<Bytes>, Collected), Answer> {
    carry_out(state, site, calls)
}

/// Saves a copy of the table that lacks what a bug leaves out. Returns whether it did.
pub(super) fn put_with_losses(
    table: &TransactionTable,
    framework: u32,
    node_bugs: Bugs<NodeMutant>,
    out: &mut Vec<u8>,
) -> bool {
    if table.bugs == Bugs::default() && node_bugs == Bugs::default() {
        return false;
    }
    let mut saved = table.clone();
    if table.bugs.has(Mutant::BranchNotSaved) {
        saved.branches.clear();
    }
    if table.bugs.has(Mutant::DecisionNotSaved) {
        saved.committed.clear();
    }
    if table.bugs.has(Mutant::CutoffNotSaved) {
        saved.cutoffs = Cutoffs::default();
    }
    if node_bugs.has(NodeMutant::HeldKeyNotSaved) {
        saved.branches.values_mut().for_each(|branch| branch.key = None);
    }
    if node_bugs.has(NodeMutant::KeptRepliesNotSaved) {
        saved.committed.values_mut().for_each(|decision| decision.replies = None);
    }
    saved.bugs = Bugs::default();
    saved.put(framework, Bugs::default(), out);
    true
}

impl TransactionTable {
    /// With the bug `BranchAbortsAlone`, drops the branches that have expired.
    pub(crate) fn abort_expired_branches(&mut self, now: WallTime) {
        if self.bugs.has(Mutant::BranchAbortsAlone) {
            for (id, branch) in self.branches.extract_if(.., |_, branch| now > branch.expires) {
                self.locks.unlock(id, &branch.parts);
            }
        }
    }
}
