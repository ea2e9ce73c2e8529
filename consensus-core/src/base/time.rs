//! The host's monotonic clock, as a value.
//!
//! The core never reads a clock: every [`step`](crate::Process::step) gets the time as an argument.
//! In a node it is the machine's monotonic clock, read once for each batch. In the simulator it is
//! virtual.

use std::{
    fmt,
    ops::{Add, Sub},
    time::Duration,
};

use serde::{Deserialize, Serialize};

/// A time on the host's monotonic clock, in nanoseconds since the host started.
///
/// Times of two hosts must never be compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(u64);

impl Time {
    /// The start of the host.
    pub const ZERO: Self = Self(0);

    /// The latest possible time.
    pub const MAX: Self = Self(u64::MAX);

    /// Returns the time `since_start` after the start of the host.
    pub fn after_start(since_start: Duration) -> Self {
        Self(u64::try_from(since_start.as_nanos()).unwrap_or(u64::MAX))
    }

    /// Returns the time that has passed since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// Returns the same in microseconds, which takes fewer instructions.
    #[inline]
    pub(crate) fn micros_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0) / 1_000
    }
}

impl Add<Duration> for Time {
    type Output = Self;

    fn add(self, rhs: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(rhs.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Time {
    type Output = Self;

    fn sub(self, rhs: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(rhs.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", Duration::from_nanos(self.0))
    }
}

/// A point in time by wall clocks, in milliseconds since 1970 in UTC:
/// [`Cx::time`](crate::Cx::time).
///
/// It enters the core only inside commands, so that every replica sees the same value. States,
/// arguments and replies can hold it; it is written as that number.
///
/// ```
/// use std::time::Duration;
/// use consensus_core::WallTime;
///
/// let due = WallTime(1_700_000_000_000) + Duration::from_secs(60);
/// assert_eq!(due.since(WallTime(1_700_000_000_000)), Duration::from_secs(60));
/// ```
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct WallTime(pub u64);

impl WallTime {
    /// Returns the time that has passed since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

/// Saturates at the latest possible time.
impl Add<Duration> for WallTime {
    type Output = Self;

    fn add(self, rhs: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(rhs.as_millis()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for WallTime {
    type Output = Self;

    fn sub(self, rhs: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(rhs.as_millis()).unwrap_or(u64::MAX)))
    }
}

#[expect(clippy::disallowed_types, reason = "it is converted, not read")]
impl From<WallTime> for std::time::SystemTime {
    fn from(time: WallTime) -> Self {
        Self::UNIX_EPOCH + Duration::from_millis(time.0)
    }
}

/// A time before 1970 becomes zero.
#[expect(clippy::disallowed_types, reason = "it is converted, not read")]
impl From<std::time::SystemTime> for WallTime {
    fn from(time: std::time::SystemTime) -> Self {
        let since = time.duration_since(std::time::SystemTime::UNIX_EPOCH).unwrap_or_default();
        Self::default() + since
    }
}
