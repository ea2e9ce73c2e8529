//! Undoes a command that returns an `Err` or panics.
//!
//! This file runs the command, and keeps a copy of a small state meanwhile. A large state is
//! changed in place, and the replica rebuilds it after a failure (`replica/undo.rs`). Both ways
//! give the same state, so each replica chooses for itself.

mod errors;
mod marked;
mod rerun;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

pub(crate) use self::errors::is_error;
pub use self::errors::is_error_of_result;
use super::state_machine::{Cx, Failure, StateMachine, Undo};
use crate::base::msgpack::{Nils, write_state};
use crate::state::mutant::Mutant;

/// Applies a command to one state. If it fails, it has no effects, `cx.failure` is set, and the
/// state is treated as `cx.undo` says.
#[inline]
pub(crate) fn apply<S: StateMachine>(state: &mut S, cx: &mut Cx, command: S::Command) -> S::Reply {
    let checks_first = S::checks_first(&command);
    let state_before = matches!(cx.undo, Undo::FromCopy | Undo::Verified).then(|| state.clone());
    let result = catch_unwind(AssertUnwindSafe(|| state.apply(cx, command)));
    let failure = match &result {
        _ if cx.undo == Undo::Never => None,
        Ok(_) if cx.wants_rerun() && !checks_first => Some(Failure::Anywhere),
        // A guard must keep its rejection, even if the command passes it on as an `Err`.
        Ok(_) if cx.rerun.is_some() && !checks_first => None,
        Ok(reply) if !is_error(reply) && !S::refuses(reply) => None,
        Ok(_) if checks_first => Some(Failure::BeforeChanges),
        Ok(_) | Err(_) => Some(Failure::Anywhere),
    };
    if checks_first {
        // By the command's promise, a part that has failed has changed nothing.
        cx.rerun = None;
    }
    if let Some(failure) = failure {
        on_failure(state, state_before, cx, failure);
    }
    result.unwrap_or_else(|panic| resume_unwind(panic))
}

#[cold]
fn on_failure<S: StateMachine>(state: &mut S, before: Option<S>, cx: &mut Cx, failure: Failure) {
    cx.fail(failure);
    let Some(before) = before else { return };
    match failure {
        Failure::Anywhere if cx.bugs.has(Mutant::FailedCommandChangesState) => {}
        Failure::Anywhere => *state = before,
        // A replica without a copy could not restore the state, so none does.
        Failure::BeforeChanges => assert!(
            cx.undo != Undo::Verified || encode(state) == encode(&before),
            "the command is marked `checks_first`, but has changed its state before it returned an \
             error; remove the mark, or check first"
        ),
    }
}

fn encode<S: StateMachine>(state: &S) -> Vec<u8> {
    let mut encoded = Vec::new();
    write_state(&mut encoded, state, Nils::Ignored).ok();
    encoded
}

impl Cx {
    /// Notes that the only command of this context has failed, and drops its effects.
    pub(crate) fn fail(&mut self, failure: Failure) {
        self.failure = Some(failure);
        if !self.bugs.has(Mutant::FailedCommandHasEffects) {
            self.collected.items.clear();
        }
        self.collected.deletes = false;
        // The counter stays raised, because the error may contain one of its numbers.
    }
}
