//! Limits the bytes in flight to a follower whose link carries less than the group commits.
//!
//! The faster followers set the pace. Without a limit, the excess would queue up on the slow link,
//! in front of the heartbeats and calls of all groups. With it, the excess waits in the log.
//!
//! A distant follower, or one with a slow disk, answers late whatever it is sent. So the limit
//! grows for as long as that makes the answers no later.
//!
//! A follower that has missed entries begins with the lowest limit. Otherwise the first Append
//! could block a slow link for so long that the follower seems lost again.

use std::hash::{Hash, Hasher};

use crate::contract::log::Index;

/// A follower lags if it has not answered for a committed entry after so many heartbeat intervals.
const LAGS_AFTER: u32 = 3;

/// After so many late answers, one more interval is tolerated, in case a disk has become slower.
const LATE_ANSWERS_PER_INTERVAL: u32 = 32;

const BYTES_MIN: usize = 8 << 10;

/// So many Appends share the limit, so that the link is busy while one is being stored.
const APPENDS_MIN: usize = 4;

#[derive(Clone, Debug, Default)]
pub(super) struct LagLimit {
    bytes_max: Option<usize>,
    /// How many intervals the first answer under this limit has taken.
    first_delay: Option<u32>,
    late_answers: u32,
    /// Whether the limit has begun at its lowest, and doubles until an answer is late.
    is_starting: bool,
    /// One Append at a time is timed.
    timed: Option<Timed>,
}

#[derive(Clone, Copy, Debug)]
struct Timed {
    last: Index,
    intervals: u32,
}

impl LagLimit {
    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max.unwrap_or(usize::MAX)
    }

    pub(super) fn append_bytes_max(&self) -> usize {
        self.bytes_max() / APPENDS_MIN
    }

    /// Begins again with the lowest limit.
    pub(super) fn restart(&mut self) {
        *self = Self { bytes_max: Some(BYTES_MIN), is_starting: true, ..Self::default() };
    }

    pub(super) fn on_sent(&mut self, last: Index) {
        self.timed.get_or_insert(Timed { last, intervals: 0 });
    }

    pub(super) fn on_matched(&mut self, index: Index) {
        let Some(timed) = self.timed.take_if(|timed| timed.last <= index) else { return };
        let Some(bytes_max) = &mut self.bytes_max else { return };
        let Some(first_delay) = self.first_delay else {
            self.first_delay = Some(timed.intervals);
            return;
        };
        // The first answer may have waited behind the backlog of other groups.
        self.first_delay = Some(first_delay.min(timed.intervals.saturating_add(1)));
        if timed.intervals <= first_delay + self.late_answers / LATE_ANSWERS_PER_INTERVAL {
            let growth = if self.is_starting { *bytes_max } else { *bytes_max / 4 };
            *bytes_max = bytes_max.saturating_add(growth);
        } else {
            self.is_starting = false;
            self.late_answers += 1;
        }
    }

    /// Returns for how many heartbeat intervals the timed Append has been unanswered.
    pub(super) fn intervals_waited(&self) -> u32 {
        self.timed.map_or(0, |timed| timed.intervals)
    }

    /// Sets a limit if the follower lags, and drops one that is not needed. `keeps_pace` says that
    /// the group commits no faster than this follower. The gates of the callers then limit its
    /// load.
    pub(super) fn on_interval(&mut self, bytes_in_flight: usize, keeps_pace: bool) {
        if bytes_in_flight < self.bytes_max() / 4 || keeps_pace {
            let timed = self.timed.filter(|_| bytes_in_flight > 0);
            *self = Self { timed, ..Self::default() };
        }
        let Some(timed) = &mut self.timed else { return };
        timed.intervals = timed.intervals.saturating_add(1);
        if timed.intervals >= LAGS_AFTER && !keeps_pace && self.bytes_max.is_none() {
            self.bytes_max = Some(BYTES_MIN.max(bytes_in_flight / 2));
            self.timed = None;
        }
    }
}

/// The logs of an exhaustive search are far shorter than any limit.
impl Hash for LagLimit {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps a follower busy for a while. Returns the bytes that it may then have in flight.
    fn limit_with(intervals_for: impl Fn(usize) -> usize) -> usize {
        let mut limit = LagLimit::default();
        let mut bytes = 40_000;
        for index in (1..=33).map(Index) {
            limit.on_sent(index);
            for _ in 0..intervals_for(bytes) {
                limit.on_interval(bytes, false);
            }
            limit.on_matched(index);
            bytes = limit.bytes_max();
        }
        bytes
    }

    // Goal: a limit does not hold back a follower that the majority needs.
    #[test]
    fn awaited_follower_has_no_limit() {
        let mut limit = LagLimit::default();
        limit.on_sent(Index(1));
        (0..LAGS_AFTER).for_each(|_| limit.on_interval(40_000, false));
        assert_eq!(limit.bytes_max(), 20_000);
        limit.on_interval(20_000, true);
        assert_eq!(limit.bytes_max(), usize::MAX);
    }

    // Goal: the queue of a slow link stays short, and a distant follower is not held back.
    #[test]
    fn only_a_queue_keeps_the_limit_low() {
        assert_eq!(limit_with(|bytes| bytes / 10_000), 31_250);
        assert!(limit_with(|_| 4) > 16 << 20);
    }
}
