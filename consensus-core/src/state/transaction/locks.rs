//! The locks of prepared transactions, and when the parts of a state were changed last.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    panic::catch_unwind,
};

use crate::{
    contract::log::Index,
    state::{
        any_state::StateType,
        parts::{Key, Parts},
        request::Call,
        scan::KeyRange,
        transaction_id::TransactionId,
    },
};

impl Parts {
    /// Returns the parts that these calls use. A call that cannot be read, or that panics while it
    /// is read, uses the whole state.
    pub(crate) fn of_calls(state: &StateType, calls: &[Call]) -> Self {
        let keys = catch_unwind(|| {
            // `collect` would first sort the keys in a vector, and there is usually only one.
            let mut keys = BTreeSet::new();
            for call in calls {
                keys.insert((state.key_of)(call)?);
            }
            Some(keys)
        });
        keys.unwrap_or_default().map_or(Self::All, Self::Keys)
    }
}

/// The parts of a state that transactions have locked.
#[derive(Clone, Debug, Default)]
pub(crate) struct LockTable {
    pub(super) whole: Option<TransactionId>,
    pub(super) keys: BTreeMap<Key, TransactionId>,
}

impl LockTable {
    /// Returns whether nothing is locked.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.whole.is_none() && self.keys.is_empty()
    }

    /// Returns a transaction that has locked one of these parts.
    pub(crate) fn holder(&self, parts: &Parts) -> Option<TransactionId> {
        self.find_holder(parts, |_| true)
    }

    /// Returns such a transaction for which `is_wanted` is true.
    pub(super) fn find_holder(
        &self,
        parts: &Parts,
        is_wanted: impl Fn(&TransactionId) -> bool,
    ) -> Option<TransactionId> {
        let by_key = || match parts {
            Parts::All => self.keys.values().copied().find(&is_wanted),
            Parts::Keys(keys) => {
                keys.iter().filter_map(|key| self.keys.get(key).copied()).find(&is_wanted)
            }
        };
        self.whole.filter(&is_wanted).or_else(by_key)
    }

    /// Returns the first locked key from `first` on.
    pub(crate) fn first_from<'a>(&'a self, first: &'a str) -> Option<&'a str> {
        self.whole
            .map(|_| first)
            .or_else(|| Some(self.keys.range(Key::new(first)..).next()?.0.as_str()))
    }

    /// Returns the highest key below `end` that has a lock of its own.
    pub(crate) fn last_below(&self, end: Option<&str>) -> Option<&str> {
        let last = match end {
            Some(end) => self.keys.range(..Key::new(end)).next_back(),
            None => self.keys.last_key_value(),
        };
        last.map(|(key, _)| key.as_str())
    }

    /// Returns the locked keys in a range.
    pub(crate) fn keys_within(&self, range: &KeyRange) -> impl Iterator<Item = &Key> {
        let from_start =
            self.keys.range::<str, _>((Bound::Included(range.first()), Bound::Unbounded));
        from_start.map(|(key, _)| key).take_while(|key| range.reaches(key.as_str()))
    }

    pub(crate) fn is_locked_by_other(&self, key: &Key, own: Option<TransactionId>) -> bool {
        let holder = self.whole.or_else(|| self.keys.get(key).copied());
        holder.is_some() && holder != own
    }

    pub(crate) fn is_wholly_locked(&self) -> bool {
        self.whole.is_some()
    }

    pub(crate) fn has_where(&self, is_wanted: &dyn Fn(&str) -> bool) -> bool {
        self.whole.is_some() || self.keys.keys().any(|key| is_wanted(key.as_str()))
    }

    /// Locks parts that are free.
    pub(crate) fn lock(&mut self, id: TransactionId, parts: &Parts) {
        match parts {
            Parts::All => self.whole = Some(id),
            Parts::Keys(keys) => self.keys.extend(keys.iter().map(|key| (key.clone(), id))),
        }
    }

    /// Unlocks the parts that a transaction has locked.
    pub(crate) fn unlock(&mut self, id: TransactionId, parts: &Parts) {
        match parts {
            Parts::All => self.whole = self.whole.filter(|holder| *holder != id),
            Parts::Keys(keys) => {
                for key in keys {
                    if self.keys.get(key) == Some(&id) {
                        self.keys.remove(key);
                    }
                }
            }
        }
    }
}

/// The number of indexes that a [`ChangeTable`] keeps. Keys with the same hash share one. Then a
/// transaction may be repeated without need.
const SLOTS: usize = 1 << 14;

/// At which index each part of a state was changed last.
#[derive(Clone, Debug, Default)]
pub(crate) struct ChangeTable {
    /// The last change of which the part is unknown, or which changed the whole state.
    whole: Index,
    /// The last change of any part.
    pub(super) last: Index,
    slots: Vec<Index>,
}

impl ChangeTable {
    /// Starts with a state that may have changed up to `index`.
    pub(crate) fn new(index: Index) -> Self {
        Self { whole: index, last: index, slots: Vec::new() }
    }

    /// Notes a change of these parts.
    #[inline]
    pub(crate) fn note(&mut self, parts: &Parts, index: Index) {
        self.last = index;
        let Parts::Keys(keys) = parts else {
            self.whole = index;
            return;
        };
        for key in keys {
            self.note_key(key.as_str(), index);
        }
    }

    /// Notes a change of one part.
    #[inline]
    pub(crate) fn note_key(&mut self, key: &str, index: Index) {
        self.last = index;
        if self.slots.is_empty() {
            self.slots = vec![Index::ZERO; SLOTS];
        }
        if let Some(slot) = self.slots.get_mut(slot(key)) {
            *slot = index;
        }
    }

    /// Returns whether these parts have certainly not changed after `since`.
    pub(crate) fn is_unchanged(&self, parts: &Parts, since: Index) -> bool {
        let changed = match parts {
            Parts::All => self.last,
            Parts::Keys(keys) => {
                let slots = keys.iter().filter_map(|key| self.slots.get(slot(key.as_str())));
                slots.copied().max().unwrap_or_default().max(self.whole)
            }
        };
        changed <= since
    }
}

fn slot(key: &str) -> usize {
    twox_hash::XxHash3_64::oneshot(key.as_bytes()) as usize % SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys<const N: usize>(names: [&str; N]) -> Parts {
        Parts::Keys(names.into_iter().map(Key::new).collect())
    }

    // Goal: two transactions cannot lock the same part, and the whole state includes each part.
    #[test]
    fn a_part_has_one_holder() {
        let first = TransactionId(1);
        let second = TransactionId(2);
        let mut locks = LockTable::default();
        locks.lock(first, &keys(["a", "b"]));
        assert_eq!(locks.holder(&keys(["b", "c"])), Some(first));
        assert_eq!(locks.holder(&keys(["c"])), None);
        assert_eq!(locks.holder(&Parts::All), Some(first));
        locks.lock(second, &keys(["c"]));
        locks.unlock(first, &keys(["a", "b", "c"]));
        assert_eq!(locks.holder(&Parts::All), Some(second), "another holder keeps its lock");
        locks.unlock(second, &keys(["c"]));
        assert!(locks.is_empty());
        locks.lock(first, &Parts::All);
        assert_eq!(locks.holder(&keys(["a"])), Some(first));
        locks.unlock(second, &Parts::All);
        assert!(!locks.is_empty());
        locks.unlock(first, &Parts::All);
        assert!(locks.is_empty());
    }

    // Goal: a part counts as unchanged only if that is certain.
    #[test]
    fn changes_are_found() {
        let mut changes = ChangeTable::new(Index(10));
        assert!(!changes.is_unchanged(&keys(["a"]), Index(9)), "nothing is known before that");
        changes.note(&keys(["a"]), Index(11));
        assert!(changes.is_unchanged(&keys(["b"]), Index(10)));
        assert!(!changes.is_unchanged(&keys(["a", "b"]), Index(10)));
        assert!(changes.is_unchanged(&keys(["a", "b"]), Index(11)));
        assert!(!changes.is_unchanged(&Parts::All, Index(10)));
        changes.note(&Parts::All, Index(12));
        assert!(!changes.is_unchanged(&keys(["b"]), Index(11)));
    }
}
