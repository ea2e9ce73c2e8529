//! A sample of a region's states, from which its size follows whatever the states' sizes are.
//!
//! This is threshold sampling. A state that is at least as large as the threshold is always in the
//! sample, and counts with its size. A smaller one is in it with the chance `size / threshold`, and
//! counts as large as the threshold. The hash of the key draws that lot. With n states in the sample,
//! the standard error of the sum is at most 1/√n of it.
//!
//! Each state is measured once, and again after it has changed. A replica in memory has a sample
//! only while it is asked for its size. One on disk always has it, and stores it in its head.

use std::collections::{BTreeMap, BTreeSet};

use twox_hash::XxHash3_64;

/// With more states than this in the sample, the threshold is raised.
const STATES_MAX: usize = 1_024;

/// If deletions leave fewer states than this, a new sample is drawn. So the standard error stays
/// below 4.5 %.
const STATES_MIN: usize = 512;

/// If the changed keys between two rounds are longer than this, all states are measured again.
const CHANGED_BYTES_MAX: usize = 4 << 20;

/// Ends each changed key. UTF-8 never has this byte.
const KEY_END: u8 = 0xff;

/// Makes the lots independent of the hash that spreads keys over regions.
const LOT_SEED: u64 = 0x5a3e;

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub(super) struct SizeSample {
    /// The id of the region's last hand-over when the sample was begun.
    pub(super) hand_over: u64,
    threshold: u64,
    sizes: BTreeMap<String, u64>,
    /// The key at which the first pass over all states goes on; `None` after that pass.
    pub(super) next_key: Option<String>,
    /// The changed keys that the present round must still measure.
    pub(super) due: BTreeSet<String>,
    /// The keys for the next round. Each command adds one, so this allocates nothing for a key.
    changed: Vec<u8>,
}

impl SizeSample {
    pub(super) fn new(hand_over: u64) -> Self {
        Self {
            hand_over,
            threshold: 1,
            sizes: BTreeMap::new(),
            next_key: Some(String::new()),
            due: BTreeSet::new(),
            changed: Vec::new(),
        }
    }

    /// Returns the complete sample of an empty family.
    pub(super) fn of_no_states() -> Self {
        Self { next_key: None, ..Self::new(0) }
    }

    #[inline]
    pub(super) fn note_change(&mut self, key: &[u8]) {
        if !self.has_lost_track() {
            self.changed.extend_from_slice(key);
            self.changed.push(KEY_END);
        }
    }

    #[inline]
    fn has_lost_track(&self) -> bool {
        self.changed.len() >= CHANGED_BYTES_MAX
    }

    pub(super) fn is_round_over(&self) -> bool {
        self.next_key.is_none() && self.due.is_empty()
    }

    /// Makes the keys that have changed due.
    pub(super) fn begin_round(&mut self) {
        if self.has_lost_track() {
            *self = Self::new(self.hand_over);
            return;
        }
        let changed = std::mem::take(&mut self.changed);
        let keys = BTreeSet::from_iter(changed.split(|byte| *byte == KEY_END));
        self.due = keys.into_iter().map(|key| String::from_utf8_lossy(key).into_owned()).collect();
    }

    /// Begins anew if too few states are left in the sample to stand for the others.
    pub(super) fn renew_if_thin(&mut self, states: usize) {
        if self.is_round_over() && self.threshold > 1 && self.sizes.len() < STATES_MIN.min(states) {
            *self = Self::new(self.hand_over);
        }
    }

    /// Records the size of a state, which is 0 for a deleted one.
    pub(super) fn set(&mut self, key: &str, bytes: u64) {
        if !is_drawn(key, bytes, self.threshold) {
            self.sizes.remove(key);
            return;
        }
        self.sizes.insert(key.to_owned(), bytes);
        while self.sizes.len() > STATES_MAX {
            self.threshold += self.threshold.div_ceil(4);
            self.sizes.retain(|key, bytes| is_drawn(key, *bytes, self.threshold));
        }
    }

    /// Returns the keys of the sample, each with the bytes for which it stands.
    pub(super) fn weights(&self) -> impl Iterator<Item = (&str, u64)> {
        self.sizes.iter().map(|(key, bytes)| (&**key, self.threshold.max(*bytes)))
    }

    /// Returns the largest state of the sample, with its size.
    pub(super) fn largest(&self) -> Option<(&String, &u64)> {
        self.sizes.iter().max_by_key(|(_, bytes)| **bytes)
    }
}

/// Returns whether a state is in the sample. One that is not drawn at some threshold is not drawn
/// at a higher one either.
fn is_drawn(key: &str, bytes: u64, threshold: u64) -> bool {
    let lot = XxHash3_64::oneshot_with_seed(LOT_SEED, key.as_bytes());
    // This scales the lot to a number below the threshold.
    let needed = (u128::from(lot) * u128::from(threshold)) >> u64::BITS;
    u128::from(bytes) > needed
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATES: u64 = 20_000;

    // Goal: the estimate is right within a fifth, however the sizes are spread over the keys.
    #[test]
    fn any_distribution_is_estimated() {
        let distributions: [fn(u64) -> u64; 6] = [
            |_| 100,
            |state| if state == 7_777 { 50 << 20 } else { 20 },
            |state| if (9_000..9_012).contains(&state) { 1 << 20 } else { 20 },
            |state| if state % 79 == 0 { 10 } else { 5_000 },
            |state| if state % 79 == 1 { 5_000 } else { 10 },
            |state| (1 << 24) / (state + 1),
        ];
        for (number, size_of) in distributions.into_iter().enumerate() {
            for prefix in 0..10 {
                let mut sample = SizeSample::new(0);
                for state in 0..STATES {
                    sample.set(&format!("{prefix}/{state:05}"), size_of(state));
                }
                let actual: u64 = (0..STATES).map(size_of).sum();
                let estimate: u64 = sample.weights().map(|(_, bytes)| bytes).sum();
                assert!(estimate.abs_diff(actual) < actual / 5, "{number}: {estimate}, {actual}");
            }
        }
    }

    // Goal: after the large states were deleted, the few small ones in the sample do not stand for all.
    #[test]
    fn thin_sample_is_drawn_again() {
        let mut sample = SizeSample::new(0);
        for state in 0..STATES {
            sample.set(&state.to_string(), if state < 2_000 { 1 << 20 } else { 10 });
        }
        sample.next_key = None;
        sample.renew_if_thin(20_000);
        assert!(sample.is_round_over());
        for state in 0..2_000 {
            sample.set(&state.to_string(), 0);
        }
        sample.renew_if_thin(18_000);
        assert!(!sample.is_round_over());
    }
}
