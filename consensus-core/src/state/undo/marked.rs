//! `#[command(atomic)]`. In the entries from before version 9 of the framework, only a command with
//! this mark is undone.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use crate::state::state_machine::Cx;

impl Cx {
    /// Runs a command. If it panics or its reply is an error, the state is as before and the command
    /// has no effects. That holds once the group has reached the version `since`.
    #[doc(hidden)]
    pub fn atomically<S: Clone, R>(
        &mut self,
        state: &mut S,
        since: u32,
        command: impl FnOnce(&mut S, &mut Self) -> R,
        is_error: impl FnOnce(&R) -> bool,
    ) -> R {
        if std::mem::take(&mut self.is_undone_by_caller) {
            return command(state, self);
        }
        // Until then, some replicas run a release that keeps the changes of a failed command.
        if since > 1 && self.version() < since {
            return command(state, self);
        }
        let state_before = state.clone();
        // The earlier commands of a transaction have put their effects into the same list.
        let effects_before = self.collected.items.len();
        let deletes_before = self.collected.deletes;
        let dot_before = self.last_dot;

        let result = catch_unwind(AssertUnwindSafe(|| command(state, self)));
        if result.as_ref().map_or(true, is_error) {
            *state = state_before;
            self.collected.items.truncate(effects_before);
            self.collected.deletes = deletes_before;
            self.last_dot = dot_before;
            // The counter stays raised, because the error may contain one of its numbers.
        }
        result.unwrap_or_else(|panic| resume_unwind(panic))
    }
}
