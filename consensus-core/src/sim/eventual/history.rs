//! The changes that a run has made to each key.

use std::collections::BTreeMap;

use super::model::Command;
use crate::state::dot::Dot;

/// The keys that callers use.
pub(super) const KEYS: [&str; 3] = ["a", "b", "c"];

/// A set of changes to one key, by their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Changes(Vec<u64>);

/// For each key, a set of its changes.
pub(super) type PerKey = [Changes; KEYS.len()];

impl Changes {
    pub(super) fn has(&self, number: usize) -> bool {
        self.0.get(number / 64).is_some_and(|word| word >> (number % 64) & 1 == 1)
    }

    pub(super) fn insert(&mut self, number: usize) {
        self.0.resize(self.0.len().max(number / 64 + 1), 0);
        if let Some(word) = self.0.get_mut(number / 64) {
            *word |= 1 << (number % 64);
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.0.resize(self.0.len().max(other.0.len()), 0);
        for (word, more) in self.0.iter_mut().zip(&other.0) {
            *word |= more;
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = usize> {
        (0..64 * self.0.len()).filter(|number| self.has(*number))
    }

    /// Returns a change that `other` lacks.
    pub(super) fn first_beyond(&self, other: &Self) -> Option<usize> {
        self.iter().find(|number| !other.has(*number))
    }
}

impl FromIterator<usize> for Changes {
    fn from_iter<I: IntoIterator<Item = usize>>(numbers: I) -> Self {
        let mut all = Self::default();
        for number in numbers {
            all.insert(number);
        }
        all
    }
}

/// A command or delete that has changed a key.
#[derive(Clone, Debug)]
pub(super) struct Change {
    /// The number of its call, and that of the first call with the same idempotency key.
    pub(super) call: usize,
    pub(super) first_call: usize,
    pub(super) dot: Dot,
    /// `None` for a delete, and for a command of a user's struct.
    pub(super) command: Option<Command>,
    /// The changes that its replica had seen.
    pub(super) past: Changes,
    /// The past of its session, for all keys.
    pub(super) causes: PerKey,
    /// Whether it ran on an old disk image. It may then have seen only a part of a sum.
    pub(super) is_on_image: bool,
    /// Whether its node was removed, as all members knew.
    pub(super) is_foreign: bool,
    /// Whether no member had it when its dot became stable.
    pub(super) is_lost: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct KeyHistory {
    pub(super) changes: Vec<Change>,
    /// The changes that were acknowledged and must stay, and those at `quorum` or `all`.
    pub(super) acknowledged: Changes,
    pub(super) at_quorum: Changes,
    /// The changes whose dots are stable.
    pub(super) settled: Changes,
    /// The stable changes of which some replica has dropped all traces.
    pub(super) unmarked: Changes,
    /// A hash of the state that each set of changes has given.
    pub(super) states: BTreeMap<Changes, u64>,
}
