//! Estimates how long the calls of a lane take without any queue, in microseconds.
//!
//! The estimate falls whenever calls are quicker. It rises only if a much smaller window has not
//! made slow calls any quicker. That all calls of a round take equally long proves nothing, because
//! they may have shared one batch.

use super::{round::Round, window::CALLS_MIN};

/// By what factor the load must fall to show that it does not cause the latency.
const LOAD_FACTOR: u64 = 2;

/// While calls are refused, the estimate loses this part of itself in each round.
const AGING_DIVISOR: u64 = 16;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct BaseLatency {
    estimate: u64,
    /// While the latency is above the target: the round with which later ones are compared.
    peak: Option<Peak>,
}

#[derive(Clone, Copy, Debug)]
struct Peak {
    load: u64,
    latency: u64,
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

    pub(super) fn learn(&mut self, round: &Round, target: u64, is_shedding: bool) {
        let latency = round.mean_latency();
        if round.has_many_timeouts() {
            // A timeout cuts a latency short, and so does not measure it.
            self.estimate = self.estimate.min(latency / 2);
            self.peak = None;
        } else if latency > target {
            self.compare_with_peak(round);
        } else {
            self.peak = None;
            self.estimate -= self.estimate.saturating_sub(latency) / 4;
        }
        if is_shedding && !self.explains(latency) {
            // The estimate may include the queue of another lane, so it must be proven again.
            self.estimate -= self.estimate / AGING_DIVISOR;
        }
    }

    fn compare_with_peak(&mut self, round: &Round) {
        let present = Peak { load: round.highest_load, latency: round.mean_latency() };
        let Some(peak) = self.peak else { return self.peak = Some(present) };
        let is_least = present.load.max(peak.load) <= CALLS_MIN * round.mean_cost();
        let has_fallen = is_least || LOAD_FACTOR * present.load <= peak.load;
        let lower_latency = present.latency.min(peak.latency);
        let is_as_slow = present.latency.abs_diff(peak.latency) <= lower_latency / 4;
        if is_least || (has_fallen && is_as_slow) {
            self.estimate = lower_latency.min(4 * round.lowest_latency).max(self.estimate);
        }
        if has_fallen || present.load >= peak.load {
            self.peak = Some(present);
        }
    }
}
