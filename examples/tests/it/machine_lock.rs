//! A lock for tests that need the whole machine.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The lock of the machine. Tests that need the whole machine lock it for writing, the others for
/// reading.
static MACHINE: RwLock<()> = RwLock::new(());

/// A lock of the machine. Dropping it releases the lock.
#[derive(Debug)]
#[expect(dead_code, reason = "guards are held, not read")]
pub(crate) enum MachineLock {
    Shared(RwLockReadGuard<'static, ()>),
    Exclusive(RwLockWriteGuard<'static, ()>),
}

impl MachineLock {
    /// Waits until no other test runs.
    pub(crate) fn exclusive() -> Self {
        Self::Exclusive(MACHINE.write().unwrap_or_else(PoisonError::into_inner))
    }

    /// Waits until no test runs that needs the whole machine.
    pub(crate) fn shared() -> Self {
        Self::Shared(MACHINE.read().unwrap_or_else(PoisonError::into_inner))
    }
}
