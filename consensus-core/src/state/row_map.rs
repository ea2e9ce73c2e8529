//! A sorted map of byte strings, in memory or on disk. A clone takes no time per row.

use std::ops::Bound;

use bytes::Bytes;

use super::rows::{Order, Row, RowTable};

/// The first change after a clone copies so many rows.
const CHUNK_ROWS: usize = 64;

#[derive(Clone, Debug)]
pub(crate) enum RowMap {
    Memory(immutable_chunkmap::map::Map<Bytes, Bytes, CHUNK_ROWS>),
    Disk(RowTable),
}

impl Default for RowMap {
    fn default() -> Self {
        Self::Memory(Default::default())
    }
}

impl RowMap {
    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        match self {
            Self::Memory(map) => map.get(key).cloned(),
            Self::Disk(table) => table.get(key),
        }
    }

    pub(crate) fn insert(&mut self, key: &[u8], value: &[u8]) {
        match self {
            Self::Memory(map) => {
                map.insert_cow(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            }
            Self::Disk(table) => table.insert(key, value.to_vec()),
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        match self {
            Self::Memory(map) => drop(map.remove_cow(key)),
            Self::Disk(table) => table.remove(key),
        }
    }

    /// Returns the rows from `start` up to, but without, `end`.
    pub(crate) fn range(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
    ) -> Box<dyn Iterator<Item = Row> + '_> {
        let map = match self {
            _ if end.is_some_and(|end| end <= start) => return Box::new(std::iter::empty()),
            Self::Disk(table) => return Box::new(table.range(start, end, order)),
            Self::Memory(map) => map,
        };
        let start = Bound::Included(Bytes::copy_from_slice(start));
        let end = end.map(Bytes::copy_from_slice).map_or(Bound::Unbounded, Bound::Excluded);
        let rows = map.range::<Bytes, _>((start, end));
        let rows = rows.map(|(key, value)| (key.clone(), value.clone()));
        match order {
            Order::Ascending => Box::new(rows),
            Order::Descending => Box::new(rows.rev()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::sim::Random;

    // Goal: the map in memory behaves as a `BTreeMap` does, and a clone keeps its rows.
    // Method: random changes, and random ranges in both directions.
    #[test]
    fn map_and_its_clone_agree_with_a_model() {
        let mut random = Random::new(1, 1);
        let mut draw = |limit: u64| (random.below(limit) as u16).to_be_bytes();
        let mut present = (RowMap::default(), BTreeMap::new());
        let mut earlier = present.clone();
        for step in 0..6_000 {
            let (map, model) = &mut present;
            let key = draw(900);
            // The map first grows, and then shrinks.
            if draw(6_000) > (step as u16).to_be_bytes() {
                let value = draw(100);
                map.insert(&key, &value);
                model.insert(key, value);
            } else {
                map.remove(&key);
                model.remove(&key);
            }
            if step % 500 == 0 {
                earlier = present.clone();
            }
            let (map, model) = if step % 2 == 0 { &present } else { &earlier };
            let [start, end] = [draw(900), draw(900)];
            let expected = model.iter().filter(|(key, _)| (start..end).contains(*key));
            let expected =
                expected.map(|(key, value)| (key.to_vec().into(), value.to_vec().into()));
            assert!(map.range(&start, Some(&end), Order::Ascending).eq(expected.clone()));
            assert!(map.range(&start, Some(&end), Order::Descending).eq(expected.rev()));
        }
    }
}
