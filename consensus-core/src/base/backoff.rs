//! The pauses between the attempts at something that keeps failing.

use std::time::Duration;

/// Pauses that double with each failure, from `first` up to `longest`.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The pause after the first failure.
    pub first: Duration,
    /// No pause is longer.
    pub longest: Duration,
}

impl Backoff {
    /// Creates pauses that begin with `first`.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest }
    }

    /// Returns the pause after a failure that follows so many others.
    pub fn pause(self, earlier_failures: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(self.longest)
    }

    /// Returns between zero and [`Self::pause`], as the random number `drawn` selects. Attempts that
    /// have failed together are then not repeated together.
    pub fn jittered(self, earlier_failures: u32, drawn: u64) -> Duration {
        let longest = self.pause(earlier_failures).as_nanos();
        let longest = u64::try_from(longest).unwrap_or(u64::MAX);
        Duration::from_nanos(drawn % longest.saturating_add(1))
    }

    /// Returns the pause that follows `previous`, which is zero before the first failure.
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.first).min(self.longest)
    }

    /// Returns the whole series, for a loop that keeps no count.
    pub const fn pauses(self) -> Pauses {
        Pauses { backoff: self, previous: Duration::ZERO }
    }
}

/// A place in the series of a [`Backoff`].
#[derive(Clone, Copy, Debug)]
pub struct Pauses {
    backoff: Backoff,
    previous: Duration,
}

impl Pauses {
    /// Returns the pause after one more failure.
    pub fn next_pause(&mut self) -> Duration {
        self.previous = self.backoff.after(self.previous);
        self.previous
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: counting failures and following the series give the same pauses, and none overflows.
    #[test]
    fn pauses_double_up_to_the_longest() {
        let backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(50));
        let mut pauses = backoff.pauses();
        for (failures, expected_ms) in [(0, 10), (1, 20), (2, 40), (3, 50), (u32::MAX, 50)] {
            let expected = Duration::from_millis(expected_ms);
            assert_eq!((backoff.pause(failures), pauses.next_pause()), (expected, expected));
            assert!(backoff.jittered(failures, u64::MAX) <= expected);
        }
        let endless = Backoff::new(Duration::MAX, Duration::MAX);
        assert_eq!(endless.after(endless.pause(u32::MAX)), Duration::MAX);
        assert_eq!(endless.jittered(1, 7), Duration::from_nanos(7));
    }
}
