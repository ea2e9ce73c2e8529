//! The pauses between attempts: exponential backoff up to a maximum, with full jitter.

use std::time::Duration;

use crate::base::backoff::Backoff;

/// How long a request is repeated by default, if the saga would otherwise need an operator.
pub(super) const PATIENCE: Duration = Duration::from_secs(24 * 3600);

/// How often a step is requested by default, if the saga can be undone instead.
const ATTEMPTS_BEFORE_PIVOT: u32 = 8;

/// The number of attempts, and the pauses between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    /// The maximum number of attempts; at least one. After that, the saga is undone or waits for an
    /// operator. With `None`, a step before the pivot has eight, and all other requests are
    /// repeated for a day.
    pub attempts_max: Option<u32>,
    /// The maximum pause after the first attempt. It doubles with each attempt.
    pub base: Duration,
    /// The upper limit of all pauses.
    pub cap: Duration,
}

impl Default for Retry {
    fn default() -> Self {
        let base = Duration::from_millis(100);
        let cap = Duration::from_secs(10);
        Self { attempts_max: None, base, cap }
    }
}

impl Retry {
    /// Returns the pause after attempt number `attempt`, counted from one. `drawn` is a random
    /// number that selects a pause between zero and the maximum, so that requests that failed
    /// together are not repeated at the same time.
    pub fn pause(&self, attempt: u32, drawn: u64) -> Duration {
        Backoff::new(self.base, self.cap).jittered(attempt.saturating_sub(1), drawn)
    }

    /// Returns the number of attempts of a step before the pivot.
    pub fn attempts_before_pivot(&self) -> u32 {
        self.attempts_max.unwrap_or(ATTEMPTS_BEFORE_PIVOT).max(1)
    }

    /// Returns the shortest pause for a retriable step that is rejected after it was tried for so
    /// long. Each rejection is a record, so short pauses for a whole day would flood the log.
    pub(super) fn pause_min_after_rejection(&self, tried_for: Duration) -> Duration {
        if self.attempts_max.is_none() { tried_for / 10 } else { Duration::ZERO }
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
            attempts_max: Some(3),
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
        assert_eq!(retry.attempts_before_pivot(), 3);
        let endless = Retry { cap: Duration::MAX, base: Duration::MAX, ..retry };
        assert!(endless.pause(40, u64::MAX - 1) > Duration::from_secs(1));
    }
}
