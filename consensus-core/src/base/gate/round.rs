//! The sums over the calls that have ended in one round of a window. Times are microseconds.

use super::{Ending, window::Share};
use crate::base::time::Time;

#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) calls: u64,
    pub(super) timeouts: u64,
    /// The highest load at which one of the calls has started.
    pub(super) highest_load: u64,
    /// When the last call that started at this load has ended.
    pub(super) highest_load_ended: Time,
    /// How many calls have ended after one that had started much later.
    overtaken: u64,
    pub(super) latest_start: Time,
    pub(super) lowest_latency: u64,
    pub(super) cost: u64,
    loads: u64,
    latencies: u64,
    timeouts_ms: u64,
    ends_at_cost: u64,
    ends_at: Time,
}

impl Round {
    /// Lets the round end at a sum of costs or at a time, whichever comes first.
    #[inline]
    pub(super) fn begin(&mut self, ends_at_cost: u64, ends_at: Time) {
        self.ends_at_cost = ends_at_cost;
        self.ends_at = ends_at;
        self.lowest_latency = u64::MAX;
    }

    #[inline]
    pub(super) fn add(&mut self, now: Time, share: Share, ending: Ending) {
        let latency = now.micros_since(share.started);
        self.calls += 1;
        self.overtaken += u64::from(self.latest_start.micros_since(share.started) > latency / 4);
        self.latest_start = self.latest_start.max(share.started);
        self.timeouts += u64::from(ending == Ending::TimedOut);
        self.cost += u64::from(share.cost);
        self.loads += u64::from(share.load);
        self.latencies += latency;
        self.lowest_latency = self.lowest_latency.min(latency);
        self.timeouts_ms += u64::from(share.timeout_ms);
        if u64::from(share.load) >= self.highest_load {
            self.highest_load = share.load.into();
            self.highest_load_ended = now;
        }
    }

    #[inline]
    pub(super) fn is_over(&self, now: Time) -> bool {
        (self.cost >= self.ends_at_cost || now >= self.ends_at) && self.calls > 0
    }

    /// Returns whether more than a quarter of the calls have timed out.
    pub(super) fn has_many_timeouts(&self) -> bool {
        4 * self.timeouts > self.calls
    }

    /// Returns whether most calls look as if they had passed one queue.
    pub(super) fn is_in_order(&self) -> bool {
        3 * self.overtaken < self.calls
    }

    pub(super) fn mean_cost(&self) -> u64 {
        self.cost.div_ceil(self.calls)
    }

    pub(super) fn mean_load(&self) -> u64 {
        self.loads.div_ceil(self.calls)
    }

    pub(super) fn mean_latency(&self) -> u64 {
        (self.latencies / self.calls).max(1)
    }

    pub(super) fn mean_timeout(&self) -> u64 {
        self.timeouts_ms * 1_000 / self.calls
    }
}
