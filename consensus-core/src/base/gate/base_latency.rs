//! Estimates how long the calls of a lane take without any queue, in microseconds.
//!
//! The estimate falls whenever calls are quicker. It rises only if a much smaller window has not
//! made slow calls any quicker. That all calls of a round take equally long proves nothing, because
//! they may have shared one batch.

use super::{round::Round, window::CALLS_MIN};
use crate::base::time::Time;

/// While calls are refused, the estimate loses this part of itself in each round.
const AGING_DIVISOR: u64 = 16;

/// The estimate rises to at most so many times the latency of a round's quickest call. A wider
/// spread comes from a queue, which may be that of another lane or node.
const SPREAD_MAX: u64 = 4;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BaseLatency {
    estimate: u64,
    /// The slow round with which later ones are compared, as long as calls are slow or wait.
    peak: Option<Peak>,
}

#[derive(Clone, Copy, Debug)]
struct Peak {
    load: u64,
    latency: u64,
    /// When the last call at this load has ended.
    lasted_until: Time,
    /// The latency of the quickest round since then.
    lowest_since: u64,
}

impl BaseLatency {
    pub(super) fn get(self) -> u64 {
        self.estimate
    }

    /// Returns whether a latency exceeds the estimate by at most an eighth.
    pub(super) fn explains(self, latency: u64) -> bool {
        latency <= self.estimate + self.estimate / 8
    }

    /// Returns whether all calls of a round are about as slow as the estimate.
    pub(super) fn is_proven_by(self, round: &Round) -> bool {
        self.explains(round.mean_latency()) && 2 * round.lowest_latency >= self.estimate
    }

    /// Ends the comparison when the lane has been idle. Later calls may meet other queues, such as
    /// that of the work which the earlier calls have started.
    pub(super) fn forget_peak(&mut self) {
        self.peak = None;
    }

    pub(super) fn learn(&mut self, round: &Round, target: u64, is_shedding: bool, has_queue: bool) {
        let latency = round.mean_latency();
        if round.has_many_timeouts() {
            // A timeout cuts a latency short, and so does not measure it.
            self.estimate = self.estimate.min(latency / 2);
            self.peak = None;
        } else if latency > target {
            self.compare_with_peak(round, target);
        } else {
            self.estimate -= self.estimate.saturating_sub(latency) / 4;
            if has_queue && self.peak.is_some() {
                self.compare_with_peak(round, target);
            } else {
                self.peak = None;
            }
        }
        if is_shedding && !self.explains(latency) {
            // The estimate may include the queue of another lane, so it must be proven again.
            self.estimate -= self.estimate / AGING_DIVISOR;
        }
    }

    fn compare_with_peak(&mut self, round: &Round, target: u64) {
        let latency = round.mean_latency();
        let lasted_until = round.highest_load_ended;
        let present =
            Peak { load: round.highest_load, latency, lasted_until, lowest_since: latency };
        let Some(peak) = &mut self.peak else { return self.peak = Some(present) };
        peak.lowest_since = peak.lowest_since.min(latency);
        // A queue takes some rounds to build up, so the first slow round understates it.
        if 8 * present.load >= 7 * peak.load {
            peak.latency = peak.latency.max(latency);
            peak.lasted_until = present.lasted_until;
        } else if round.latest_start < peak.lasted_until {
            // These calls have waited behind those of the peak, so they prove nothing.
            return;
        }
        let least_load = CALLS_MIN * round.mean_cost();
        let has_halved = 2 * present.load <= peak.load;
        let is_slower = 4 * present.latency > 5 * peak.latency;
        let is_much_quicker = 2 * present.latency < peak.latency;
        let is_as_slow = 5 * present.latency >= 4 * peak.latency && present.latency > target;
        // Calls that share syncs take up to twice as long as a single one, even without a queue.
        let has_hardly_helped = 5 * present.load <= peak.load && !is_much_quicker;

        let is_proven = if present.load.max(peak.load) <= least_load {
            true
        } else {
            !is_slower && ((has_halved && is_as_slow) || has_hardly_helped)
        };
        if is_proven {
            let proven = peak.lowest_since.min(SPREAD_MAX * round.lowest_latency);
            self.estimate = self.estimate.max(proven);
        }
        let may_fall_further = least_load < present.load && present.load < peak.load;
        let is_outdated = is_much_quicker || (is_slower && has_halved);
        if is_proven || is_outdated || !may_fall_further {
            self.peak = Some(present);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{
        super::{Ending, window::Share},
        *,
    };

    const TARGET: u64 = 100_000;

    /// Returns the estimate in ms. Each round is given as its start in ms, load, and latency in ms.
    fn estimate_after(rounds: &[(u64, u32, u64)]) -> u64 {
        let mut base_latency = BaseLatency::default();
        for &(start_ms, load, latency_ms) in rounds {
            let started = Time::default() + Duration::from_millis(start_ms);
            let share = Share { started, load, timeout_ms: 10_000, cost: 1 };
            let mut round = Round::default();
            round.begin(1, started);
            round.add(started + Duration::from_millis(latency_ms), share, Ending::Served);
            base_latency.learn(&round, TARGET, false, true);
        }
        base_latency.get() / 1_000
    }

    // Goal: half of the load is compared with the slowest round of the peak, not with its first.
    #[test]
    fn growing_queue_is_no_base_latency() {
        assert_eq!(estimate_after(&[(0, 390, 700), (700, 380, 700), (2_000, 190, 600)]), 600);
        assert_eq!(estimate_after(&[(0, 390, 700), (700, 380, 1_000), (2_000, 190, 600)]), 0);
    }

    // Goal: slow calls prove nothing if they have started while those of the peak still ran.
    #[test]
    fn wait_behind_the_peak_is_no_base_latency() {
        assert_eq!(estimate_after(&[(0, 400, 2_200), (2_500, 110, 2_000)]), 2_000);
        assert_eq!(estimate_after(&[(0, 400, 2_200), (1_000, 110, 2_000)]), 0);
    }
}
