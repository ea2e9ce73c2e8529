//! Notices when a lane serves no call for a while, and chooses calls that test why.

use std::{collections::VecDeque, time::Duration};

use crate::base::time::Time;

/// A lane has stalled if no call was served for this long.
const STALL_MIN: Duration = Duration::from_millis(250);

/// A stall of this length is no queue, because the first call in a queue would have ended.
pub(super) const LONG_STALL: Duration = Duration::from_secs(1);

const PROBED_KEYS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Stall {
    /// When a call was last served, or the lane was last idle.
    since: Time,
    next_probe: Time,
    /// The keys of the latest calls that have started beyond the window, and may hang too.
    probed_keys: VecDeque<u32>,
}

impl Stall {
    #[inline]
    pub(super) fn end(&mut self, now: Time) {
        self.since = now;
        self.next_probe = now;
        self.probed_keys.clear();
    }

    #[inline]
    pub(super) fn has_lasted(&self, now: Time, time: Duration) -> bool {
        now >= self.since + time
    }

    /// Returns whether all running calls may hang, so that one more should start.
    pub(super) fn is_probe_due(&self, now: Time, usual_latency: Duration) -> bool {
        self.has_lasted(now, STALL_MIN.max(2 * usual_latency)) && now >= self.next_probe
    }

    pub(super) fn has_probed(&self, key: u32) -> bool {
        self.probed_keys.contains(&key)
    }

    pub(super) fn note_probe(&mut self, now: Time, key: u32) {
        let is_first = self.probed_keys.is_empty();
        let pause = if is_first { STALL_MIN } else { now.since(self.since).min(LONG_STALL) };
        self.next_probe = now + pause;
        self.probed_keys.push_front(key);
        self.probed_keys.truncate(PROBED_KEYS_MAX);
    }
}
