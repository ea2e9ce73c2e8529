//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use bytes::Bytes;

use super::Saga;
use crate::{
    base::{bug_switch::Bugs, time::Time},
    protocols::saga::{
        event::{AttemptOutcome, Op},
        graph::{Class, StepId},
        mutant::Mutant,
    },
};

pub(super) fn unknown_is_rejected(bugs: Bugs<Mutant>, outcome: AttemptOutcome) -> AttemptOutcome {
    if bugs.has(Mutant::UnknownIsRejected) && matches!(outcome, AttemptOutcome::Unknown) {
        return AttemptOutcome::Rejected(Bytes::new());
    }
    outcome
}

/// Tells whether the pivot `id` does not wait for `before`, because it does not name that step.
pub(super) fn pivot_before_all(planner: &Saga, id: StepId, before: StepId) -> bool {
    planner.bugs.has(Mutant::PivotBeforeAll)
        && planner.class(id) == Class::Pivot
        && planner.graph.step(id).is_none_or(|step| !step.after.contains(&before))
}

pub(super) fn asked_on_the_way_back(planner: &mut Saga, id: StepId, now: Time) -> bool {
    if !planner.bugs.has(Mutant::AskedOnTheWayBack) {
        return false;
    }
    if !planner.pending_requests.contains_key(&id) {
        planner.schedule_request(id, Op::Action, 1, now);
    }
    true
}

pub(super) fn key_of_attempt(bugs: Bugs<Mutant>, round: u32, attempt: u32) -> u32 {
    if bugs.has(Mutant::KeyOfAttempt) { attempt - 1 } else { round }
}
