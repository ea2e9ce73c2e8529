//! Writes times for people.

use std::time::{Duration, SystemTime};

/// The last millisecond of the year 9999, after which a time has no text.
const TIME_MAX: u64 = 253_402_300_799_999;

/// Returns milliseconds since 1970 in the form of RFC 3339.
pub(crate) fn format_time(time_ms: u64) -> String {
    let since_epoch = Duration::from_millis(time_ms.min(TIME_MAX));
    humantime::format_rfc3339_millis(SystemTime::UNIX_EPOCH + since_epoch).to_string()
}
