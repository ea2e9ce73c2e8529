//! The calls in flight, by their consecutive ids.
//!
//! Calls mostly end in the order in which they began, so they are kept in a queue. A batch then
//! reads adjacent memory. A call that many later ones have overtaken moves to a map.

use std::collections::{BTreeMap, VecDeque};

use super::CallId;

/// The queue may have this many gaps, and one more for each call.
const GAPS_MAX: usize = 64;

#[derive(Clone, Debug)]
pub(super) struct CallTable<V> {
    /// The id of the first element of `recent`.
    first: u64,
    recent: VecDeque<Option<V>>,
    overtaken: BTreeMap<CallId, V>,
    len: usize,
}

impl<V> CallTable<V> {
    pub(super) fn new() -> Self {
        Self { first: 1, recent: VecDeque::new(), overtaken: BTreeMap::new(), len: 0 }
    }

    /// Adds a call under the next id.
    #[inline]
    pub(super) fn push(&mut self, call: V) -> CallId {
        while self.recent.len() > 2 * self.len + GAPS_MAX {
            if let Some(oldest) = self.recent.pop_front().flatten() {
                self.overtaken.insert(CallId(self.first), oldest);
            }
            self.first += 1;
        }
        self.recent.push_back(Some(call));
        self.len += 1;
        CallId(self.first + self.recent.len() as u64 - 1)
    }

    fn position(&self, CallId(id): CallId) -> Option<usize> {
        usize::try_from(id.checked_sub(self.first)?).ok()
    }

    #[inline]
    pub(super) fn get(&self, id: CallId) -> Option<&V> {
        match self.position(id) {
            Some(position) => self.recent.get(position)?.as_ref(),
            None => self.overtaken.get(&id),
        }
    }

    #[inline]
    pub(super) fn get_mut(&mut self, id: CallId) -> Option<&mut V> {
        match self.position(id) {
            Some(position) => self.recent.get_mut(position)?.as_mut(),
            None => self.overtaken.get_mut(&id),
        }
    }

    /// Drops a call in place.
    #[inline]
    pub(super) fn remove(&mut self, id: CallId) {
        match self.position(id).and_then(|position| self.recent.get_mut(position)) {
            Some(call) => {
                self.len -= usize::from(call.is_some());
                *call = None;
            }
            None => self.len -= usize::from(self.overtaken.remove(&id).is_some()),
        }
        while let Some(None) = self.recent.front() {
            self.recent.pop_front();
            self.first += 1;
        }
    }

    pub(super) fn contains(&self, id: CallId) -> bool {
        self.get(id).is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns all calls, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (CallId, &V)> {
        let recent = (self.first..).zip(&self.recent);
        let recent = recent.filter_map(|(id, call)| Some((CallId(id), call.as_ref()?)));
        self.overtaken.iter().map(|(id, call)| (*id, call)).chain(recent)
    }

    pub(super) fn keys_where(&self, is_one: impl Fn(&V) -> bool) -> Vec<CallId> {
        self.iter().filter(|(_, call)| is_one(call)).map(|(id, _)| id).collect()
    }

    /// Removes all calls, oldest first. Their ids are not used again.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = V> {
        let first = self.first + self.recent.len() as u64;
        let all = std::mem::replace(self, Self { first, ..Self::new() });
        all.overtaken.into_values().chain(all.recent.into_iter().flatten())
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::{
        ChaCha8Rng,
        rand_core::{Rng, SeedableRng},
    };

    use super::*;

    // Compares the table with a map. Most calls end at once, and a few stay for long.
    #[test]
    fn table_equals_a_map_and_stays_small() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut table = CallTable::new();
        let mut map = BTreeMap::new();
        let mut has_overtaken = false;
        for number in 1..20_000 {
            assert_eq!(table.push(number), CallId(number));
            map.insert(CallId(number), number);
            assert!(table.recent.len() <= 2 * map.len() + GAPS_MAX);
            let newest = (random.next_u64() % 100 > 0).then_some(number);
            for id in newest.into_iter().chain([random.next_u64() % (number + 9)]).map(CallId) {
                assert_eq!(table.get_mut(id).copied(), map.remove(&id));
                table.remove(id);
            }
            assert!(table.iter().eq(map.iter().map(|(id, call)| (*id, call))));
            assert_eq!(table.len(), map.len());
            has_overtaken |= !table.overtaken.is_empty();
        }
        assert!(has_overtaken);
        assert!(table.drain().eq(map.into_values()));
        assert_eq!(table.push(0), CallId(20_000));
    }
}
