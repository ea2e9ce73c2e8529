//! The pauses between attempts: exponential backoff up to a maximum, with full jitter.

use std::time::Duration;

/// The number of attempts, and the pauses between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    /// The maximum number of attempts; at least one. After that, the saga is undone or waits for an
    /// operator.
    pub attempts_max: u32,
    /// The maximum pause after the first attempt. It doubles with each attempt.
    pub base: Duration,
    /// The upper limit of all pauses.
    pub cap: Duration,
}

impl Default for Retry {
    fn default() -> Self {
        let base = Duration::from_millis(100);
        let cap = Duration::from_secs(10);
        Self { attempts_max: 8, base, cap }
    }
}

impl Retry {
    /// Returns the pause after attempt number `attempt`, counted from one. `drawn` is a random
    /// number that selects a pause between zero and the maximum, so that requests that failed
    /// together are not repeated at the same time.
    pub fn pause(&self, attempt: u32, drawn: u64) -> Duration {
        let doubled = 1_u32.checked_shl(attempt.saturating_sub(1)).unwrap_or(u32::MAX);
        let longest = self.base.saturating_mul(doubled).min(self.cap);
        let nanos = u64::try_from(longest.as_nanos()).unwrap_or(u64::MAX - 1);
        Duration::from_nanos(drawn % (nanos + 1))
    }

    /// Returns whether this is the last attempt.
    pub(super) fn is_last(&self, attempt: u32) -> bool {
        attempt >= self.attempts_max.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: the maximum pause doubles up to the limit, and no pause is longer, for any random
    // number and any number of attempts.
    #[test]
    fn pauses_are_bounded() {
        let retry = Retry {
            attempts_max: 3,
            base: Duration::from_millis(100),
            cap: Duration::from_secs(2),
        };
        for (attempt, longest) in [(1, 100), (2, 200), (5, 1_600), (6, 2_000), (u32::MAX, 2_000)] {
            let longest = Duration::from_millis(longest);
            assert_eq!(retry.pause(attempt, 0), Duration::ZERO);
            let nanos = longest.as_nanos() as u64;
            assert_eq!(retry.pause(attempt, nanos), longest);
            assert!(retry.pause(attempt, u64::MAX) <= longest);
        }
        assert!(!retry.is_last(2) && retry.is_last(3));
        let endless = Retry { cap: Duration::MAX, base: Duration::MAX, ..retry };
        assert!(endless.pause(40, u64::MAX - 1) > Duration::from_secs(1));
    }
}
