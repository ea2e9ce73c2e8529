//! The known bug that a thread's tests run with, if the feature `mutants` is on. The functions here
//! put it into the objects under test.

use consensus_core::{
    StateMachine,
    client::Client,
    identity::Record,
    journal::{self, Disk},
    paxos,
    replica::{Replica, VoterClocks},
    saga::{Barrier, Ledger, NestedSagas, Saga},
    snapshot::{Draft, Store},
    transaction::Coordinator,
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

/// Puts the bug into a saga, if it is a bug of sagas.
pub(crate) fn saga(saga: Saga) -> Saga {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Saga(mutant)) = active_bug::bug() {
        return saga.with_mutant(mutant);
    }
    saga
}

/// Puts the bug into a ledger of sagas, if it is a bug of sagas.
pub(crate) fn ledger(ledger: Ledger) -> Ledger {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Saga(mutant)) = active_bug::bug() {
        return ledger.with_mutant(mutant);
    }
    ledger
}

/// Puts the bug into nested sagas, if it is a bug of sagas.
pub(crate) fn nested_sagas(nested_sagas: NestedSagas) -> NestedSagas {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Saga(mutant)) = active_bug::bug() {
        return nested_sagas.with_mutant(mutant);
    }
    nested_sagas
}

/// Puts the bug into a barrier, if it is a bug of sagas.
pub(crate) fn barrier(barrier: Barrier) -> Barrier {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Saga(mutant)) = active_bug::bug() {
        return barrier.with_mutant(mutant);
    }
    barrier
}

/// Puts the bug into a replica, if it is a bug of replicas or of transactions.
pub(crate) fn replica<S: StateMachine>(replica: Replica<S>) -> Replica<S> {
    #[cfg(feature = "mutants")]
    match active_bug::bug() {
        Some(consensus_core::mutants::Bug::Replica(mutant)) => return replica.with_mutant(mutant),
        Some(consensus_core::mutants::Bug::Transaction(mutant)) => {
            return replica.with_transaction_mutant(mutant);
        }
        _ => {}
    }
    replica
}

/// Puts the bug into the coordinator of a transaction, if it is a bug of transactions.
pub(crate) fn coordinator(coordinator: Coordinator) -> Coordinator {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Transaction(mutant)) = active_bug::bug() {
        return coordinator.with_mutant(mutant);
    }
    coordinator
}

/// Puts the bug into the clocks of voters, if it is a bug of replicas.
pub(crate) fn clocks(clocks: VoterClocks) -> VoterClocks {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Replica(mutant)) = active_bug::bug() {
        return clocks.with_mutant(mutant);
    }
    clocks
}

/// Puts the bug into a client, if it is a bug of clients.
pub(crate) fn client<W>(client: Client<W>) -> Client<W> {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Client(mutant)) = active_bug::bug() {
        return client.with_mutant(mutant);
    }
    client
}

/// Puts the bug into a store of snapshots, if it is a bug of snapshots.
pub(crate) fn store<D: Disk>(store: Store<D>) -> Store<D> {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Snapshot(mutant)) = active_bug::bug() {
        return store.with_mutant(mutant);
    }
    store
}

/// Puts the bug into a node's record of another node, if it is a bug of the identity checks.
pub(crate) fn record(record: Record) -> Record {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Identity(mutant)) = active_bug::bug() {
        return record.with_mutant(mutant);
    }
    record
}

/// Puts the bug into a journal's configuration, if it is a bug of the identity checks.
pub(crate) fn journal(builder: journal::Builder) -> journal::Builder {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Identity(mutant)) = active_bug::bug() {
        return builder.mutant(mutant);
    }
    builder
}

/// Puts the bug into a snapshot that is being written, if it is a bug of snapshots.
pub(crate) fn draft<D: Disk>(draft: Draft<D>) -> Draft<D> {
    #[cfg(feature = "mutants")]
    if let Some(consensus_core::mutants::Bug::Snapshot(mutant)) = active_bug::bug() {
        return draft.with_mutant(mutant);
    }
    draft
}
