//! Notices that a program has ended the transaction in which it was given a connection.
//!
//! Its further statements would each commit by themselves, so the connection must close first. The
//! driver hides whether a session is in a transaction. But since version 14, the server reports each
//! change of [`MARK`]. A transaction that has turned this setting on with `SET LOCAL` turns it off by
//! ending. The setting has no effect on a transaction that has begun.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

pub(super) const MARK: &str = "default_transaction_read_only";

/// Sets [`MARK`]. A savepoint must follow, or an error of the program would turn it off too.
pub(crate) const SET_MARK: &str = "SET LOCAL default_transaction_read_only = on";

/// Says whether the transaction of a session has to stay open. Its clones share that.
#[derive(Clone, Default)]
pub(crate) struct TransactionWatch {
    is_armed: Arc<AtomicBool>,
}

/// Disarms a watch, also when the program's statements panic or are dropped.
struct Armed<'a>(&'a TransactionWatch);

impl Drop for Armed<'_> {
    fn drop(&mut self) {
        self.0.disarm();
    }
}

impl TransactionWatch {
    /// Runs statements of the program in a transaction that has run [`SET_MARK`]. Returns `None` if
    /// they have ended it.
    pub(crate) async fn during<T>(&self, statements: impl Future<Output = T>) -> Option<T> {
        self.is_armed.store(true, SeqCst);
        let _armed = Armed(self);
        let result = statements.await;
        self.disarm().then_some(result)
    }

    /// Returns whether it was armed.
    pub(super) fn disarm(&self) -> bool {
        self.is_armed.swap(false, SeqCst)
    }
}
