//! Undoes a part of a command, such as the closure of a saga's guard.
//!
//! A state can only be restored as a whole. So the command is undone, and then runs again. That
//! time, the part returns its error at once.

use crate::state::state_machine::{Cx, FailedParts, Rerun, Undo};

impl Cx {
    /// Returns the parts that have failed in earlier runs of this command.
    #[doc(hidden)]
    #[inline]
    pub fn failed_parts(&self) -> FailedParts {
        self.rerun.as_ref().map(|rerun| rerun.failed_parts.clone()).unwrap_or_default()
    }

    /// Lets the command be undone, and run again without a part, if the group undoes commands.
    #[doc(hidden)]
    pub fn rerun_without(&mut self, part: usize, error: String) {
        if self.undo != Undo::Never {
            let rerun = self.rerun.get_or_insert_default();
            rerun.failed_parts.insert(part, error);
            rerun.is_requested = true;
        }
    }

    #[inline]
    pub(super) fn wants_rerun(&self) -> bool {
        self.rerun.as_ref().is_some_and(|rerun| rerun.is_requested)
    }

    /// Returns what the next run must know, if there is to be one.
    #[inline]
    pub(crate) fn take_rerun(&mut self) -> Option<Box<Rerun>> {
        self.rerun.take_if(|rerun| std::mem::take(&mut rerun.is_requested))
    }
}
