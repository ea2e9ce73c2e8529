//! A sorted map of byte strings, in memory or on disk. A clone takes no time per row.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Included, Unbounded},
    sync::Arc,
};

use bytes::Bytes;
use smallvec::SmallVec;

use super::rows::{Order, Row, RowTable};

/// The first change of a chunk after a clone copies up to so many rows.
const CHUNK_ROWS_MAX: usize = 256;

/// Most keys lie within their node of the tree, so a comparison follows no pointer.
type Key = SmallVec<u8, 40>;

type Chunk = BTreeMap<Key, Bytes>;

#[derive(Clone, Debug)]
pub(crate) enum RowMap {
    Memory(Chunks),
    Disk(RowTable),
}

impl Default for RowMap {
    fn default() -> Self {
        Self::Memory(Chunks::default())
    }
}

impl RowMap {
    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        match self {
            Self::Memory(chunks) => chunks.get(key).cloned(),
            Self::Disk(table) => table.get(key),
        }
    }

    /// Adds or replaces a row. That reads nothing from the disk.
    pub(crate) fn insert(&mut self, key: &[u8], value: &[u8]) {
        match self {
            Self::Memory(chunks) => chunks.insert(key, value),
            Self::Disk(table) => table.insert(key, value.to_vec()),
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        match self {
            Self::Memory(chunks) => chunks.remove(key),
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
        match (self, order) {
            _ if end.is_some_and(|end| end <= start) => Box::new(std::iter::empty()),
            (Self::Disk(table), _) => Box::new(table.range(start, end, order)),
            (Self::Memory(chunks), Order::Ascending) => Box::new(chunks.range(start, end)),
            (Self::Memory(chunks), Order::Descending) => Box::new(chunks.range(start, end).rev()),
        }
    }
}

/// Rows in chunks, which clones share until they change them. Each chunk is stored under the lowest
/// key that it may have. That of the first one is empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct Chunks(Arc<BTreeMap<Key, Arc<Chunk>>>);

impl Chunks {
    /// Returns the chunk to which a key belongs, unless the map was never written.
    fn find(&self, key: &[u8]) -> Option<(&Key, &Arc<Chunk>)> {
        self.0.range::<[u8], _>((Unbounded, Included(key))).next_back()
    }

    fn find_mut(&mut self, key: &[u8]) -> (&Key, &mut Chunk) {
        let chunks = Arc::make_mut(&mut self.0);
        if chunks.is_empty() {
            chunks.insert(Key::new(), Arc::default());
        }
        let found = chunks.range_mut::<[u8], _>((Unbounded, Included(key))).next_back();
        let (lowest, chunk) = found.expect("the first chunk has the empty key");
        (lowest, Arc::make_mut(chunk))
    }

    fn get(&self, key: &[u8]) -> Option<&Bytes> {
        self.find(key)?.1.get(key)
    }

    fn insert(&mut self, key: &[u8], value: &[u8]) {
        let (_, chunk) = self.find_mut(key);
        chunk.insert(Key::from(key), Bytes::copy_from_slice(value));
        if chunk.len() > CHUNK_ROWS_MAX {
            let middle = chunk.keys().nth(CHUNK_ROWS_MAX / 2).expect("the chunk is full").clone();
            let upper_half = chunk.split_off(&middle);
            Arc::make_mut(&mut self.0).insert(middle, Arc::new(upper_half));
        }
    }

    fn remove(&mut self, key: &[u8]) {
        let (lowest, chunk) = self.find_mut(key);
        chunk.remove(key);
        if chunk.is_empty() && !lowest.is_empty() {
            let lowest = lowest.clone();
            Arc::make_mut(&mut self.0).remove(&lowest);
        }
    }

    fn range(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = Row> + use<'_> {
        let first_chunk = self.find(start).map_or(start, |(lowest, _)| lowest);
        let end = end.map(Key::from).map_or(Unbounded, Excluded);
        let chunks = self.0.range((Included(Key::from(first_chunk)), end.clone()));
        let bounds = (Included(Key::from(start)), end);
        let rows = chunks.flat_map(move |(_, chunk)| chunk.range(bounds.clone()));
        rows.map(|(key, value)| (Bytes::copy_from_slice(key), value.clone()))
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
        for step in 0..8_000 {
            let (map, model) = &mut present;
            let key = draw(2_000);
            // The map first grows, and then shrinks.
            if draw(8_000) > (step as u16).to_be_bytes() {
                let value = draw(100);
                map.insert(&key, &value);
                model.insert(key, value);
            } else {
                // Neighbours go together, so that chunks become empty.
                let count = if step > 6_000 { 8 } else { 1 };
                let keys = model.range(key..).take(count).map(|(key, _)| *key);
                for key in Vec::from_iter(keys.chain([key])) {
                    map.remove(&key);
                    model.remove(&key);
                }
            }
            if step % 500 == 0 {
                earlier = present.clone();
            }
            let (map, model) = if step % 2 == 0 { &present } else { &earlier };
            let [start, end] = [draw(2_000), draw(2_000)];
            assert_eq!(map.get(&start).as_deref(), model.get(&start).map(|value| &value[..]));
            let expected = model.iter().filter(|(key, _)| (start..end).contains(*key));
            let expected =
                expected.map(|(key, value)| (key.to_vec().into(), value.to_vec().into()));
            assert!(map.range(&start, Some(&end), Order::Ascending).eq(expected.clone()));
            assert!(map.range(&start, Some(&end), Order::Descending).eq(expected.rev()));
        }
    }
}
