//! The known bug that a thread's tests run with, if the feature `mutants` is on. The functions here
//! put it into the objects under test.

use consensus_core::{
    StateMachine, paxos,
    replica::{Replica, VoterClocks},
};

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

/// Puts the bug into a configuration, if it is a bug of Basic Paxos.
pub(crate) fn paxos(builder: paxos::Builder) -> paxos::Builder {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Paxos(mutant)) = active_bug::bug() {
        return builder.mutant(mutant);
    }
    builder
}

/// Puts the bug into a replica, if it is a bug of replicas.
pub(crate) fn replica<S: StateMachine>(replica: Replica<S>) -> Replica<S> {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Replica(mutant)) = active_bug::bug() {
        return replica.with_mutant(mutant);
    }
    replica
}

/// Puts the bug into the clocks of voters, if it is a bug of replicas.
pub(crate) fn clocks(clocks: VoterClocks) -> VoterClocks {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Replica(mutant)) = active_bug::bug() {
        return clocks.with_mutant(mutant);
    }
    clocks
}
