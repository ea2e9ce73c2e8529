//! A sorted list of items in shared chunks. A copy takes no time per item, so that a snapshot of
//! millions of timers does not pause the group.

use std::{collections::VecDeque, sync::Arc};

use super::Item;

const CHUNK_ITEMS: usize = 256;

/// Returns whether an item comes before the wanted place.
type IsBefore<'a> = &'a dyn Fn(&Item) -> bool;

/// Items in the order that the owner of the list keeps.
#[derive(Clone, Debug, Default)]
pub struct ItemList {
    /// No chunk is empty.
    chunks: VecDeque<Arc<VecDeque<Item>>>,
    pub(crate) totals: Totals,
}

/// Running sums over some items. With them, limits are checked and replicas are compared without a
/// pass over the items.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub(crate) struct Totals {
    pub(crate) count: usize,
    /// The sum of the [sizes](Item::size).
    pub(crate) bytes: usize,
    /// The length in a snapshot, where each item follows its length of 4 bytes.
    pub(crate) encoded_bytes: usize,
    pub(crate) digest: u64,
}

impl Totals {
    pub(crate) fn add(&mut self, item: &Item) {
        self.count += 1;
        self.bytes += item.size();
        self.encoded_bytes += 4 + item.encoded().len();
        self.digest ^= item.digest();
    }

    pub(crate) fn subtract(&mut self, item: &Item) {
        self.count -= 1;
        self.bytes -= item.size();
        self.encoded_bytes -= 4 + item.encoded().len();
        self.digest ^= item.digest();
    }
}

impl ItemList {
    /// Returns the number of items.
    pub fn len(&self) -> usize {
        self.totals.count
    }

    /// Returns whether there is no item.
    pub fn is_empty(&self) -> bool {
        self.totals.count == 0
    }

    /// Returns the sum of the [sizes](Item::size).
    pub fn bytes(&self) -> usize {
        self.totals.bytes
    }

    /// Returns the first item.
    pub fn first(&self) -> Option<&Item> {
        self.chunks.front()?.front()
    }

    /// Returns all items.
    pub fn iter(&self) -> impl Iterator<Item = &Item> {
        self.seek(&|_| false)
    }

    /// Returns the items after a revision, in a list that is sorted by revision.
    pub fn after(&self, revision: u64) -> impl Iterator<Item = &Item> {
        self.seek(&|item| item.revision() <= revision)
    }

    /// Returns an item of a list that is sorted by revision.
    pub(crate) fn find(&self, revision: u64) -> Option<&Item> {
        let previous = revision.checked_sub(1)?;
        self.after(previous).next().filter(|item| item.revision() == revision)
    }

    /// Returns the items from the first one on for which `is_before` is false. This is a binary
    /// search, so `is_before` must agree with the order of the list.
    pub(crate) fn seek<'a>(
        &'a self,
        is_before: IsBefore<'_>,
    ) -> impl Iterator<Item = &'a Item> + use<'a> {
        let (first_chunk, mut skipped) = self.place(is_before);
        self.chunks.range(first_chunk..).flat_map(move |items| {
            // Only the first chunk has items to skip.
            let start = std::mem::take(&mut skipped);
            items.range(start..)
        })
    }

    /// Finds the first item for which `is_before` is false. Returns the index of its chunk, and its
    /// index in that chunk. Without such an item, the chunk is the one past the end.
    fn place(&self, is_before: IsBefore<'_>) -> (usize, usize) {
        let chunk = self.chunks.partition_point(|items| items.back().is_some_and(is_before));
        let at = self.chunks.get(chunk).map_or(0, |items| items.partition_point(is_before));
        (chunk, at)
    }

    pub(crate) fn push(&mut self, item: Item) {
        self.totals.add(&item);
        match self.chunks.back_mut().filter(|items| items.len() < CHUNK_ITEMS) {
            Some(items) => Arc::make_mut(items).push_back(item),
            None => self.chunks.push_back(Arc::new([item].into())),
        }
    }

    /// Inserts an item after those for which `is_before` is true. A chunk that overflows is halved.
    /// Chunks must stay small, because one that is shared with a snapshot is copied when it
    /// changes.
    pub(crate) fn insert(&mut self, item: &Item, is_before: IsBefore<'_>) {
        let (chunk, at) = self.place(is_before);
        let Some(items) = self.chunks.get_mut(chunk).map(Arc::make_mut) else {
            self.push(item.clone());
            return;
        };
        items.insert(at, item.clone());
        if items.len() > CHUNK_ITEMS {
            let rest = items.split_off(CHUNK_ITEMS / 2);
            items.shrink_to_fit();
            self.chunks.insert(chunk + 1, Arc::new(rest));
        }
        self.totals.add(item);
    }

    /// Removes and returns the first item for which `is_before` is false, if `is_wanted` accepts
    /// it. The second test is needed because the search for an absent item ends at its successor.
    pub(crate) fn remove(
        &mut self,
        is_before: IsBefore<'_>,
        is_wanted: &dyn Fn(&Item) -> bool,
    ) -> Option<Item> {
        let (chunk, at) = self.place(is_before);
        let found = self.chunks.get(chunk)?.get(at)?;
        if is_wanted(found) { self.remove_at(chunk, at) } else { None }
    }

    /// Removes an item from a list that is sorted by revision.
    pub(crate) fn remove_revision(&mut self, revision: u64) -> Option<Item> {
        self.remove(&|item| item.revision() < revision, &|item| item.revision() == revision)
    }

    pub(crate) fn pop_first(&mut self) -> Option<Item> {
        self.remove_at(0, 0)
    }

    /// Removes and returns the item at index `at` of a chunk; `None` if there is none.
    fn remove_at(&mut self, chunk: usize, at: usize) -> Option<Item> {
        // A chunk that is shared with a snapshot is copied first.
        let items = Arc::make_mut(self.chunks.get_mut(chunk)?);
        let item = items.remove(at)?;
        if items.is_empty() {
            self.chunks.remove(chunk);
        } else if items.len() < items.capacity() / 8 {
            items.shrink_to_fit();
        }
        self.totals.subtract(&item);
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::base::time::WallTime;
    use crate::state::items::Kind;

    // Goal: under random changes the list equals a set, and an earlier copy stays as it was.
    #[test]
    fn list_equals_a_set() {
        let mut list = ItemList::default();
        let mut set = BTreeSet::new();
        let mut copies = Vec::new();
        for step in 0..20_000_u64 {
            let revision = twox_hash::XxHash3_64::oneshot(&step.to_le_bytes()) % 3_000;
            assert_eq!(list.remove_revision(revision).is_some(), set.remove(&revision));
            if step % 3 > 0 && step < 10_000 {
                let item =
                    Item::new(Kind::Event, WallTime(0), b"k", b"", b"v").with_revision(revision);
                list.insert(&item, &|other| other.revision() < revision);
                set.insert(revision);
            }
            if step % 500 == 0 {
                copies.push((list.clone(), set.clone()));
            }
        }
        for (list, set) in copies {
            assert!(list.after(700).map(Item::revision).eq(set.range(701..).copied()));
            assert_eq!((list.len(), list.bytes()), (set.len(), 2 * set.len()));
        }
    }
}
