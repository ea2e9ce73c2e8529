//! The known bug that a thread's tests run with.

use std::{
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind},
    thread,
};

use consensus_core::mutants::Bug;

thread_local! {
    static BUG: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Runs a test with a bug put back. Returns an error if the test panics.
pub(crate) fn with<T>(bug: Option<Bug>, test: impl FnOnce() -> T) -> thread::Result<T> {
    let before = BUG.replace(bug);
    let result = catch_unwind(AssertUnwindSafe(test));
    BUG.set(before);
    result
}

/// Returns the bug that is put back.
pub(crate) fn current() -> Option<Bug> {
    BUG.get()
}
