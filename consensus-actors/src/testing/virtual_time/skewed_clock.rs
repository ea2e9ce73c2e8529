//! Wall clocks that a test sets.

use std::{
    sync::atomic::{AtomicI64, AtomicU64, Ordering},
    time::Duration,
};

use consensus_core::WallTime;
use tokio::time::Instant;

use crate::base::clock::TimeSource;

/// Noon of some day.
const NOON: u64 = 1_700_000_000_000;

/// A wall clock that is wrong.
pub(super) struct SkewedClock {
    pub(super) began: Instant,
    /// How many milliseconds it is fast.
    pub(super) offset: AtomicI64,
    /// How many milliseconds its machine has been suspended.
    pub(super) suspended: AtomicU64,
}

impl SkewedClock {
    pub(super) fn new(began: Instant) -> Self {
        Self { began, offset: AtomicI64::new(0), suspended: AtomicU64::new(0) }
    }
}

impl TimeSource for SkewedClock {
    fn wall(&self) -> WallTime {
        let now = NOON + self.began.elapsed().as_millis() as u64;
        WallTime(now.saturating_add_signed(self.offset.load(Ordering::Relaxed)))
    }

    fn since_boot(&self) -> Option<Duration> {
        let suspended = Duration::from_millis(self.suspended.load(Ordering::Relaxed));
        Some(self.began.elapsed() + suspended)
    }
}
