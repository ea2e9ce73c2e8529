//! Estimates the size and the load of a region from samples, and finds where to split it.

use serde::{Deserialize, Serialize};

use super::{AnyReplica, StoredStates, size_sample::SizeSample};
use crate::{
    base::{msgpack::Nils, sorted::SortedMap},
    state::{
        keyspace::{partition_of, stored_key},
        spans::{Layout, Phase},
        transaction::Parts,
    },
};

/// The keys of so many timers show where the timers' bytes lie.
const TIMER_SAMPLES: usize = 256;

/// They are spread over at most so many timers, since reaching one takes time too.
const TIMERS_MAX: usize = 1 << 20;

/// One step measures about so many bytes. Callers wait for so long.
const STEP_BYTES: u64 = 2 << 20;

/// Finding and copying a state takes as long as encoding so many bytes.
const BYTES_FOR_A_STATE: u64 = 512;

/// From this size on, the largest state is reported with its key.
const LARGE_BYTES: u64 = 64 << 10;

/// The size of a region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Size {
    /// The epoch in which it was measured.
    pub epoch: u64,
    /// The number of states.
    pub keys: u64,
    /// The encoded length of states, logs, timers and messages. Data that expires is left out.
    pub bytes: u64,
    /// The position that halves the bytes, if there is more than one key.
    pub middle: Option<String>,
    /// The largest key that was seen, with its bytes, if it is large.
    pub largest: Option<(String, u64)>,
    /// The calls in a second.
    pub calls: u64,
    /// The position that halves them, unless there is a hot key.
    pub call_middle: Option<String>,
    /// The key that gets most of them.
    pub hot_key: Option<String>,
    /// How full the table of idempotency keys is, in percent.
    pub key_percent: u64,
    /// Whether a split would divide that table between the two regions.
    pub splits_keys: bool,
    /// Whether the group has given its span away, and has finished its transactions.
    pub is_finished: bool,
}

impl AnyReplica {
    /// Measures some of the states whose sizes are not known. Returns false if some are left.
    pub(crate) fn measure_states(&mut self) -> bool {
        if self.is_in_hand_over() {
            return true;
        }
        if let Some(states) = self.machine.as_stored_mut() {
            // A large state may have grown since its row was written.
            states.store_all().ok();
            return states.complete_sizes();
        }
        // A hand-over adds and removes states without any command.
        let hand_over = self.ownership().map_or(0, |ownership| ownership.last);
        let known = self.local.size_sample.take().filter(|sample| sample.hand_over == hand_over);
        let mut sample = known.unwrap_or_else(|| Box::new(SizeSample::new(hand_over)));
        if sample.is_round_over() {
            sample.begin_round();
        }
        let mut work = 0;
        let measure = |sample: &mut SizeSample, key: &str| {
            let bytes = self.state_bytes(key);
            sample.set(key, bytes);
            bytes + BYTES_FOR_A_STATE
        };
        if let Some(first) = sample.next_key.take() {
            // The first round measures all states.
            for key in self.machine.keys_from(&first) {
                if work >= STEP_BYTES {
                    sample.next_key = Some(key.to_owned());
                    break;
                }
                work += measure(&mut sample, key);
            }
        } else {
            // Later rounds measure the states that have changed.
            while work < STEP_BYTES
                && let Some(key) = sample.due.pop_first()
            {
                work += measure(&mut sample, &key);
            }
            sample.renew_if_thin(self.machine.key_count());
        }
        let is_done = sample.is_round_over();
        self.local.size_sample = Some(sample);
        is_done
    }

    /// Frees what [`Self::measure_states`] has found out.
    pub(crate) fn forget_sizes(&mut self) {
        self.local.size_sample = None;
    }

    fn is_in_hand_over(&self) -> bool {
        self.ownership().is_some_and(|ownership| ownership.phase != Phase::Idle)
    }

    /// Returns the size of a region, as [`Self::measure_states`] has found it; `None` during a
    /// hand-over. `called` is a sample of the keys of recent calls.
    pub fn size(&self, called: &[String]) -> Option<Size> {
        if self.is_in_hand_over() {
            return None;
        }
        let mut calls = SortedMap::<String, u64>::new();
        for key in called.iter().filter(|key| self.check_key(key.as_bytes(), false).is_ok()) {
            *calls.entry(self.unit_of(key)).or_default() += 1;
        }
        let all_calls: u64 = calls.values().sum();
        let hottest = calls.iter().find(|(_, count)| **count * 2 > all_calls);
        let hot_key = hottest.map(|(key, _)| key.clone());
        let mut weights = self.weights();
        let bytes = weights.values().sum::<u64>()
            + self.tables.logs.lasting_bytes()
            + self.tables.effects.outbox().bytes() as u64;
        for (key, bytes) in self.tables.logs.weights() {
            *weights.entry(self.unit_of(&key)).or_default() += bytes;
        }
        let largest = match self.layout() {
            Layout::Partition => weights.iter().max_by_key(|(_, bytes)| **bytes),
            Layout::Hash | Layout::Range => self.sizes().and_then(SizeSample::largest),
        };
        let largest = largest
            .filter(|(_, bytes)| **bytes >= LARGE_BYTES)
            .map(|(key, bytes)| (key.clone(), *bytes));
        let has_finished = self.has_finished_all();
        Some(Size {
            epoch: self.epoch(),
            keys: self.machine.key_count() as u64,
            bytes,
            middle: middle(self.layout(), &weights),
            largest,
            call_middle: if hot_key.is_some() { None } else { middle(self.layout(), &calls) },
            hot_key,
            splits_keys: self.versions.removes_moved_keys() && !self.tables.keys.has_shared_keys(),
            is_finished: has_finished && self.owns_nothing(),
            ..Size::default()
        })
    }

    /// Returns some keys, each with the bytes of states and timers for which it stands.
    fn weights(&self) -> SortedMap<String, u64> {
        let of_states = self.sizes().into_iter().flat_map(SizeSample::weights);
        let mut weights = SortedMap::<String, u64>::new();
        for (key, bytes) in of_states {
            *weights.entry(self.unit_of(key)).or_default() += bytes;
        }
        let timers = &self.tables.effects.timers;
        let timers_max = if self.is_on_disk() { TIMER_SAMPLES } else { TIMERS_MAX };
        // Each timer in an evenly spaced sample stands for an equal share of all timers' bytes.
        let stride = timers.totals().count.clamp(1, timers_max).div_ceil(TIMER_SAMPLES);
        let sample = Vec::from_iter(timers.by_time().take(timers_max).step_by(stride));
        for key in sample.iter().filter_map(|timer| str::from_utf8(timer.key()).ok()) {
            *weights.entry(self.unit_of(key)).or_default() +=
                (timers.totals().bytes / sample.len()) as u64;
        }
        weights
    }

    /// Returns the key of all that a split cannot part from `key`: in a keyspace, its partition.
    fn unit_of(&self, key: &str) -> String {
        match self.layout() {
            Layout::Partition => {
                stored_key("", &String::from_utf8_lossy(partition_of(key.as_bytes())))
            }
            Layout::Hash | Layout::Range => key.to_owned(),
        }
    }

    fn sizes(&self) -> Option<&SizeSample> {
        self.stored_states().map(StoredStates::sizes).or(self.local.size_sample.as_deref())
    }

    /// Returns the encoded length of a state. If encoding fails or panics, the bytes so far count.
    fn state_bytes(&self, key: &str) -> u64 {
        if !self.machine.contains(key) {
            return 0;
        }
        let mut bytes = Vec::new();
        let write =
            || self.machine.copy(Some(&Parts::of_state(key))).write_to(&mut bytes, Nils::Ignored);
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(write)).ok();
        bytes.len() as u64
    }
}

/// Returns a short position that has about half of the weight below it.
fn middle(layout: Layout, weights: &SortedMap<String, u64>) -> Option<String> {
    let sorted: SortedMap<_, _> =
        weights.iter().map(|(key, weight)| (layout.position(key.as_bytes()), *weight)).collect();
    let total: u64 = sorted.values().sum();
    // A cut lies between two neighbouring positions. The first with the least imbalance is taken.
    let mut best_cut = None;
    let mut below = 0;
    for ((lower, weight), upper) in sorted.iter().zip(sorted.keys().skip(1)) {
        below += *weight;
        let imbalance = total.abs_diff(2 * below);
        if best_cut.is_none_or(|(least, _, _)| imbalance < least) {
            best_cut = Some((imbalance, lower, upper));
        }
    }
    let (_, lower, upper) = best_cut?;
    // The shortest prefix of `upper` that is greater than `lower` separates the two.
    let shared = lower.chars().zip(upper.chars()).take_while(|(a, b)| a == b).count();
    Some(upper.chars().take(shared + 1).collect())
}
