//! Wall clocks that a test sets.

use std::{
    sync::atomic::{AtomicI64, AtomicU64, Ordering},
    time::Duration,
};

use consensus_core::WallTime;
use tokio::time::Instant;

use super::platform::now;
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
    /// How many milliseconds the test has skipped.
    pub(super) skipped: AtomicU64,
}

impl SkewedClock {
    pub(super) fn new(began: Instant) -> Self {
        Self {
            began,
            offset: AtomicI64::new(0),
            suspended: AtomicU64::new(0),
            skipped: AtomicU64::new(0),
        }
    }

    /// Returns what a correct clock would show.
    pub(super) fn true_wall(&self) -> WallTime {
        WallTime(NOON) + (now() - self.began) + self.skipped()
    }
}

impl TimeSource for SkewedClock {
    fn wall(&self) -> WallTime {
        WallTime(self.true_wall().0.saturating_add_signed(self.offset.load(Ordering::Relaxed)))
    }

    fn since_boot(&self) -> Option<Duration> {
        let suspended = Duration::from_millis(self.suspended.load(Ordering::Relaxed));
        Some(now() - self.began + suspended)
    }

    fn skipped(&self) -> Duration {
        Duration::from_millis(self.skipped.load(Ordering::Relaxed))
    }
}
