//! A failure detector with a level of suspicion (Hayashibara et al., 2004).
//!
//! Phi is the negative decimal logarithm of the probability that a live peer is silent for so long.
//! Intervals are taken to be normally distributed. It serves routing, hints and operators, and must
//! never decide about safety. The arithmetic is in integers, so it is the same on every machine.

use std::{collections::VecDeque, time::Duration};

/// The number of intervals that are remembered.
const WINDOW: usize = 64;

/// The highest level that is reported, in hundredths.
pub const PHI_MAX: u32 = 10_000;

/// Phi in hundredths, for silences of -3 to 8 standard deviations above the mean.
const PHI_BY_DEVIATION: [u64; 12] = [0, 1, 8, 30, 80, 164, 287, 450, 654, 901, 1_189, 1_521];

/// The intervals between the heartbeats of one peer.
#[derive(Clone, Debug)]
pub struct PhiAccrual {
    expected: Duration,
    /// In microseconds.
    intervals: VecDeque<u64>,
}

impl PhiAccrual {
    /// Starts with heartbeats that are expected at this interval.
    pub fn new(expected: Duration) -> Self {
        Self { expected, intervals: VecDeque::from([micros(expected)]) }
    }

    /// Records the interval between two heartbeats.
    ///
    /// Much shorter intervals than expected are traffic, and much longer ones are outages. Neither
    /// says how long a live peer may be silent, so they are ignored (PHI-P05).
    pub fn record(&mut self, interval: Duration) {
        if interval < self.expected / 2 || interval > self.expected.saturating_mul(10) {
            return;
        }
        if self.intervals.len() == WINDOW {
            self.intervals.pop_front();
        }
        self.intervals.push_back(micros(interval));
    }

    /// Returns phi in hundredths after a silence of this length.
    pub fn phi(&self, silence: Duration) -> u32 {
        let count = self.intervals.len() as u128;
        let mean =
            self.intervals.iter().map(|interval| u128::from(*interval)).sum::<u128>() / count;
        let squares =
            self.intervals.iter().map(|interval| u128::from(*interval).abs_diff(mean).pow(2));
        // Without a floor, one late heartbeat of a very regular peer would convict it (PHI-P01).
        let floor = u128::from(micros(self.expected) / 3).max(1);
        let deviation = (squares.sum::<u128>() / count).isqrt().max(floor);
        let above = (u128::from(micros(silence)) + 3 * deviation).saturating_sub(mean);
        let step = above / deviation;
        let part = above % deviation;
        let phi_at = |step: u128| {
            let known = usize::try_from(step).ok().and_then(|step| PHI_BY_DEVIATION.get(step));
            // Further out, phi approaches z^2 / (2 ln 10).
            known.map_or_else(|| 132 + 217 * (step.min(99) - 3).pow(2) / 10, |phi| (*phi).into())
        };
        let phi = phi_at(step) + (phi_at(step + 1) - phi_at(step)) * part / deviation;
        u32::try_from(phi).unwrap_or(PHI_MAX).min(PHI_MAX)
    }
}

/// Limits times to twelve days, so that sums of squares cannot overflow.
fn micros(duration: Duration) -> u64 {
    duration.as_micros().min(1 << 40) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detector(intervals: &[u64]) -> PhiAccrual {
        let mut detector = PhiAccrual::new(Duration::from_millis(100));
        let all = intervals.iter().cycle().take(intervals.len() * WINDOW);
        for millis in all {
            detector.record(Duration::from_millis(*millis));
        }
        detector
    }

    fn suspected_after(detector: &PhiAccrual) -> u64 {
        (0..).find(|millis| detector.phi(Duration::from_millis(*millis)) >= 800).unwrap()
    }

    // Goal: suspicion starts at zero, never decreases with silence, and stays finite (PHI-P03).
    #[test]
    fn suspicion_grows_with_silence() {
        let detector = detector(&[100]);
        let levels: Vec<_> =
            (0..5_000).map(|millis| detector.phi(Duration::from_millis(millis))).collect();
        assert!(levels.is_sorted() && levels[0] == 0);
        assert_eq!((levels[100], detector.phi(Duration::MAX)), (30, PHI_MAX));
    }

    // Goal: a regular peer has slack (PHI-P01), one that never sent is suspected (PHI-P02), an
    // irregular one gets more time, and neither outages nor traffic change anything (PHI-P05).
    #[test]
    fn detector_adapts_to_jitter_only() {
        let regular = suspected_after(&detector(&[100]));
        assert!((280..300).contains(&regular), "{regular}");
        assert_eq!(suspected_after(&detector(&[])), regular);
        assert_eq!(suspected_after(&detector(&[1, 100, 60_000])), regular);
        assert!(suspected_after(&detector(&[60, 400])) > 3 * regular);
    }
}
