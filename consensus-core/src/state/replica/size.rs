//! Estimates the size and the load of a region from samples, and finds where to split it.

use serde::{Deserialize, Serialize};

use super::AnyReplica;
use crate::{
    base::{msgpack::Nils, sorted::SortedMap},
    state::{
        ranges::{Layout, Mutant, Phase},
        state_machine::Key,
        transaction::Parts,
    },
};

/// A sample is spread over at most so many items, since reaching one takes time too.
const ITEMS_MAX: usize = 1 << 20;

/// A sample has so many items. It has fewer, down to the least number, to stay near so many bytes.
const SAMPLES_MAX: u64 = 256;
const SAMPLES_MIN: u64 = 8;
const SAMPLE_BYTES: u64 = 4 << 20;

/// A state of this size is named. If the sample has no other such state, it stands only for itself.
const LARGE_BYTES: u64 = 64 << 10;

/// The size of a region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Size {
    /// The epoch in which it was measured.
    pub epoch: u64,
    /// The number of states.
    pub keys: u64,
    /// The encoded length of states, timers and messages. Data that expires is left out.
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
    /// Returns the size of a region; `None` during a hand-over. `called` is a sample of the keys
    /// of recent calls, and `large` a key that was large before.
    #[doc(hidden)]
    pub fn size(&self, called: &[String], large: Option<&str>) -> Option<Size> {
        if self.ownership().is_some_and(|it| it.phase != Phase::Idle) {
            return None;
        }
        let (mut calls, called) = (
            SortedMap::<&str, u64>::new(),
            called.iter().filter(|it| self.check_key(it.as_bytes(), false).is_ok()),
        );
        called.clone().for_each(|key| *calls.entry(key).or_default() += 1);
        let hot_key = calls
            .iter()
            .find(|(_, count)| **count * 2 > called.clone().count() as u64)
            .map(|it| (*it.0).to_owned());
        let (weights, largest) =
            self.weights(&mut called.map(|it| &**it).take(SAMPLES_MIN as usize).chain(large));
        let has_finished = self.has_finished_all() || self.range_bugs.has(Mutant::FinishedTooEarly);
        Some(Size {
            epoch: self.epoch(),
            keys: self.machine.key_count() as u64,
            bytes: weights.values().sum::<u64>() + self.effects.outbox().bytes() as u64,
            middle: middle(self.layout(), &weights),
            largest,
            call_middle: middle(self.layout(), &calls).filter(|_| hot_key.is_none()),
            hot_key,
            splits_keys: self.removes_moved_keys() && !self.keys.has_shared_keys(),
            is_finished: has_finished && self.ownership().is_some_and(|it| it.span.is_none()),
            ..Size::default()
        })
    }

    /// Returns keys, each with the bytes for which it stands, and the largest of them and `others`.
    fn weights<'a>(
        &'a self,
        others: &mut dyn Iterator<Item = &'a str>,
    ) -> (SortedMap<&'a str, u64>, Option<(String, u64)>) {
        let stride =
            |count: usize, samples: u64| count.clamp(1, ITEMS_MAX).div_ceil(samples as usize);
        let (count, first) = (
            self.machine.key_count(),
            self.machine.keys_from("").next().map_or(0, |it| self.state_bytes(it)),
        );
        let sample = self
            .machine
            .keys_from("")
            .take(ITEMS_MAX)
            .step_by(stride(count, (SAMPLE_BYTES / first.max(1)).clamp(SAMPLES_MIN, SAMPLES_MAX)));
        let mut weights: SortedMap<_, _> = sample.map(|it| (it, self.state_bytes(it))).collect();
        let others = SortedMap::from_iter(others.map(|it| (it, ())))
            .into_keys()
            .filter(|it| !weights.contains_key(it));
        let seen = others.map(|it| (it, self.state_bytes(it))).chain(weights.clone());
        let largest = seen.max_by_key(|it| it.1).filter(|it| it.1 >= LARGE_BYTES);
        let single = largest.filter(|(key, bytes)| {
            weights.iter().all(|(it, other)| it == key || other * 16 < *bytes)
        });
        single.map(|(key, _)| weights.remove(key));
        let (samples, rest) =
            (weights.len() as u64, (count - usize::from(single.is_some())) as u64);
        weights.values_mut().for_each(|it| *it = *it * rest / samples);
        weights.extend(single);
        let timers = self.effects.timers();
        let sample = Vec::from_iter(
            timers.iter().take(ITEMS_MAX).step_by(stride(timers.len(), SAMPLES_MAX)),
        );
        for key in sample.iter().filter_map(|it| str::from_utf8(it.key()).ok()) {
            *weights.entry(key).or_default() += (timers.bytes() / sample.len()) as u64;
        }
        (weights, largest.map(|(key, bytes)| (key.to_owned(), bytes)))
    }

    fn state_bytes(&self, key: &str) -> u64 {
        let mut bytes = Vec::new();
        let write = || {
            self.machine
                .copy(Some(&Parts::of_key(Some(Key::new(key)))))
                .write_to(&mut bytes, Nils::Ignored)
        };
        std::panic::catch_unwind(std::panic::AssertUnwindSafe(write)).ok();
        bytes.len() as u64
    }
}

/// Returns a short position that has about half of the weight below it.
fn middle(layout: Layout, weights: &SortedMap<&str, u64>) -> Option<String> {
    let sorted: SortedMap<_, _> =
        weights.iter().map(|(key, it)| (layout.position(key.as_bytes()), *it)).collect();
    let (total, mut below) = (sorted.values().sum::<u64>(), 0);
    let ((lower, _), upper) =
        sorted.iter().zip(sorted.keys().skip(1)).min_by_key(|((_, weight), _)| {
            below += **weight;
            total.abs_diff(2 * below)
        })?;
    let shared = lower.chars().zip(upper.chars()).take_while(|(a, b)| a == b).count();
    Some(upper.chars().take(shared + 1).collect())
}
