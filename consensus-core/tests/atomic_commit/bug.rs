//! The known bug that a thread's tests run with, if the feature `mutants` is on.

use consensus_core::atomic_commit::{paxos_commit, three_phase};

#[cfg(feature = "mutants")]
mod active_bug {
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

    pub(super) fn bug() -> Option<Bug> {
        BUG.get()
    }
}

#[cfg(feature = "mutants")]
pub(crate) use active_bug::with;

/// Puts the bug into a configuration, if it is a bug of Paxos Commit.
pub(crate) fn paxos_commit(builder: paxos_commit::Builder) -> paxos_commit::Builder {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::PaxosCommit(mutant)) = active_bug::bug() {
        return builder.mutant(mutant);
    }
    builder
}

/// Puts the bug into a configuration, if it is a bug of three-phase commit.
pub(crate) fn three_phase(builder: three_phase::Builder) -> three_phase::Builder {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::ThreePhaseCommit(mutant)) = active_bug::bug() {
        return builder.mutant(mutant);
    }
    builder
}
