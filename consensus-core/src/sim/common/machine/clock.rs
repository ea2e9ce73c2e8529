//! The clocks of a simulated node.

use std::time::Duration;

use crate::{
    base::time::{Time, WallTime},
    state::replica::ClockReading,
};

/// A node's clocks.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    pub(crate) started: Time,
    /// How much faster (positive) or slower (negative) than true time the clocks run, in
    /// millionths.
    pub(crate) drift: i64,
    /// How far the wall clock is set forward or back, in milliseconds.
    pub(crate) offset: i64,
    /// What the wall clock showed when the process started.
    pub(crate) began: WallTime,
    /// Whether the wall clock was ever ahead by days. Other nodes may still use a reading from that
    /// time.
    pub(crate) was_ahead: bool,
}

/// The time at which all wall clocks start, in milliseconds since the Unix epoch.
pub(crate) const NOON: i64 = 1_700_000_000_000;

pub(crate) const HOUR: i64 = 60 * 60 * 1_000;

impl Clock {
    /// Makes the clocks of a machine that was never started.
    pub(crate) fn new(drift: i64) -> Self {
        Self { started: Time::ZERO, drift, offset: 0, began: WallTime::default(), was_ahead: false }
    }

    pub(crate) fn scaled(&self, true_time: Duration) -> Duration {
        let nanoseconds = i128::try_from(true_time.as_nanos()).unwrap_or(i128::MAX);
        let scaled = nanoseconds + nanoseconds * i128::from(self.drift) / 1_000_000;
        Duration::from_nanos(u64::try_from(scaled).unwrap_or_default())
    }

    /// Reads the monotonic clock, which starts with the process.
    pub(crate) fn now(&self, now: Time) -> Time {
        Time::after_start(self.scaled(now.since(self.started)))
    }

    /// Returns the true time at which the monotonic clock will show `local`.
    pub(crate) fn true_time_at(&self, local: Time) -> Time {
        let rate = u128::try_from(1_000_000 + self.drift).unwrap_or(1_000_000);
        let nanoseconds = local.since(Time::ZERO).as_nanos() * 1_000_000 / rate;
        self.started + Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(u64::MAX))
    }

    /// Reads the wall clock.
    pub(crate) fn wall(&self, now: Time) -> WallTime {
        let since = self.scaled(now.since(Time::ZERO)).as_millis() as i64;
        WallTime(u64::try_from(NOON + since + self.offset).unwrap_or_default())
    }

    /// Restarts the monotonic clock, for a process that starts.
    pub(crate) fn begin(&mut self, now: Time) {
        self.began = self.wall(now);
        self.started = now;
    }

    /// Reads both clocks.
    pub(crate) fn reading(&self, now: Time) -> ClockReading {
        let since = self.now(now).since(Time::ZERO).as_millis() as u64;
        ClockReading { wall: self.wall(now), steady: WallTime(self.began.0 + since) }
    }

    /// Sets the wall clock ahead by this many hours.
    pub(crate) fn set_ahead(&mut self, hours: i64) {
        self.offset = hours * HOUR;
        self.was_ahead = true;
    }
}
