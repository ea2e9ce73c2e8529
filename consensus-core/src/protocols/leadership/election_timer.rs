//! The election timer: when a node without a leader campaigns.

use std::time::Duration;

use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use crate::base::time::Time;

/// When a node gives up its leader. Timeouts are random, so that nodes seldom campaign at the same
/// time.
#[derive(Clone, Debug)]
pub(crate) struct ElectionTimer {
    deadline: Time,
    random: ChaCha8Rng,
}

impl ElectionTimer {
    /// Makes an expired timer.
    pub(crate) fn new(seed: u64, now: Time) -> Self {
        Self { deadline: now, random: ChaCha8Rng::seed_from_u64(seed) }
    }

    /// Draws a new deadline, from `earliest` to `earliest + spread`.
    pub(crate) fn reset(&mut self, earliest: Time, spread: Duration) {
        let spread = spread.as_nanos() as u64;
        let jitter = Duration::from_nanos(self.random.next_u64() % spread.max(1));
        self.deadline = earliest + jitter;
    }

    /// Tells whether the timer ran out.
    pub(crate) fn has_run_out(&self, now: Time) -> bool {
        now >= self.deadline
    }
}
