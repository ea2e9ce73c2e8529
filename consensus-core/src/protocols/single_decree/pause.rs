//! Random pauses that grow, so that competing proposers do not keep the same pace (2.4).

use std::time::Duration;

use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use crate::contract::process::RoleId;

/// How long to wait before the next attempt.
#[derive(Clone, Debug)]
pub(crate) struct Pause {
    shortest: Duration,
    longest: Duration,
    attempts: u32,
    draw: ChaCha8Rng,
}

impl Pause {
    /// Makes the pauses of a role. Each role has its own random stream.
    pub(crate) fn new(seed: u64, seat: RoleId, shortest: Duration, longest: Duration) -> Self {
        let mut draw = ChaCha8Rng::seed_from_u64(seed);
        draw.set_stream(u64::from(seat.0));
        Self { shortest, longest, attempts: 0, draw }
    }

    /// Draws the next pause: the shortest pause plus a random time. The range of the random time
    /// doubles with each attempt, until the longest pause is reached.
    pub(crate) fn draw(&mut self) -> Duration {
        let doubled = 1_u32.checked_shl(self.attempts).unwrap_or(u32::MAX);
        let most = self.longest.saturating_sub(self.shortest);
        let spread = self.shortest.saturating_mul(doubled).min(most);
        self.attempts = self.attempts.saturating_add(1);
        let jitter = self.draw.next_u64() % (spread.as_nanos() as u64).max(1);
        self.shortest + Duration::from_nanos(jitter)
    }

    /// Starts again with short pauses.
    pub(crate) fn reset(&mut self) {
        self.attempts = 0;
    }
}
