//! The transactions with services that this node runs at present.
//!
//! A service's branch may expire hours from now, because of a long timeout or a clock that was
//! ahead. It is given up sooner if no node runs its transaction.

use std::{collections::BTreeSet, sync::Mutex};

use consensus_core::transaction::TransactionId;

use crate::base::sync::lock;

#[derive(Default)]
pub(crate) struct RunningTransactions(Mutex<BTreeSet<TransactionId>>);

/// Lists a transaction until it is dropped.
pub(super) struct Listing<'a> {
    running: &'a RunningTransactions,
    id: TransactionId,
}

impl RunningTransactions {
    pub(super) fn list(&self, id: TransactionId) -> Listing<'_> {
        lock(&self.0).insert(id);
        Listing { running: self, id }
    }

    /// Returns those of the transactions that this node does not run.
    pub(crate) fn exclude_from(&self, mut ids: Vec<TransactionId>) -> Vec<TransactionId> {
        let running = lock(&self.0);
        ids.retain(|id| !running.contains(id));
        ids
    }
}

impl Drop for Listing<'_> {
    fn drop(&mut self) {
        lock(&self.running.0).remove(&self.id);
    }
}
