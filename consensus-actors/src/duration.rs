//! Durations as arguments of public functions.

use std::time::Duration;

use crate::error::{Code, Error, Result};

/// Returns a duration that can be added to any instant. A longer one means "without a limit".
pub(crate) fn bounded(duration: Duration) -> Duration {
    const THIRTY_YEARS: Duration = Duration::from_secs(30 * 365 * 24 * 3_600);
    duration.min(THIRTY_YEARS)
}

/// A length of time: a `Duration`, or text with a unit, such as `"250ms"`, `"2s"` or `"1m"`.
pub trait IntoDuration {
    /// Returns the duration.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`] if the text is not a duration.
    fn into_duration(self) -> Result<Duration>;
}

impl IntoDuration for Duration {
    fn into_duration(self) -> Result<Duration> {
        Ok(self)
    }
}

impl IntoDuration for &str {
    fn into_duration(self) -> Result<Duration> {
        let digits = self.find(|c: char| !c.is_ascii_digit()).unwrap_or(self.len());
        let (number, unit) = self.split_at(digits);
        let number: Option<u64> = number.parse().ok();
        let duration = match (number, unit) {
            (Some(number), "ms") => Some(Duration::from_millis(number)),
            (Some(number), "s") => Some(Duration::from_secs(number)),
            (Some(number), "m") => number.checked_mul(60).map(Duration::from_secs),
            _ => None,
        };
        duration.ok_or_else(|| {
            let message =
                format!("{self:?} is not a duration; write it as \"250ms\", \"2s\" or \"1m\"");
            Error::new(Code::InvalidArgument, message)
        })
    }
}
