//! Durations as arguments of public functions.

mod text;

use std::time::Duration;

use crate::base::error::{Error, Result};

/// Returns a duration that can be added to any instant. A longer one means "without a limit".
pub(crate) fn bounded(duration: Duration) -> Duration {
    const THIRTY_YEARS: Duration = Duration::from_secs(30 * 365 * 24 * 3_600);
    duration.min(THIRTY_YEARS)
}

/// A length of time: a `Duration`, or text with units, such as `"250ms"`, `"1.5s"` or `"1h30m"`.
pub trait IntoDuration {
    /// Returns the duration.
    ///
    /// # Errors
    /// [`Code::InvalidArgument`](crate::Code::InvalidArgument) if the text is not a duration.
    fn into_duration(self) -> Result<Duration>;
}

impl IntoDuration for Duration {
    fn into_duration(self) -> Result<Duration> {
        Ok(self)
    }
}

impl IntoDuration for &str {
    fn into_duration(self) -> Result<Duration> {
        text::parse(self).ok_or_else(|| {
            let message =
                format!("{self:?} is not a duration; write it as \"250ms\", \"2s\" or \"1m\"");
            Error::invalid(message)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: durations are read as people type them. Unclear and overlong ones are refused.
    #[test]
    fn durations_are_read_as_typed() {
        for (text, milliseconds) in [
            ("1h", 3_600_000),
            ("1d", 86_400_000),
            ("1m30s", 90_000),
            ("1m 30.5s", 90_500),
            ("1.5s", 1_500),
            (".5s", 500),
            ("2 s", 2_000),
            ("5min", 300_000),
            ("007m", 420_000),
            ("0s", 0),
            ("18446744073709551615ms", u64::MAX),
        ] {
            assert_eq!(text.into_duration(), Ok(Duration::from_millis(milliseconds)), "{text}");
        }
        assert_eq!("18446744073709551615s".into_duration(), Ok(Duration::from_secs(u64::MAX)));
        for text in
            ["", "5", "s", "-1s", "1,5s", "5M", "1 5s", "1m30", "18446744073709551615s1000ms"]
        {
            assert!(text.into_duration().is_err(), "{text}");
        }
    }
}
