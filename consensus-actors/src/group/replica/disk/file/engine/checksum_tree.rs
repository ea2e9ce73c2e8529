//! The checksums of all pages of a file, as a Merkle tree that is read only where it is needed.
//!
//! A *node* is a page with 512 entries. At level 1, these are the checksums of redb's pages. At the
//! levels above, they are *links*: a node's checksum, whose lowest bit instead says which of that
//! node's two places has it. A changed node goes to its other place, so the tree of the durable
//! header stays whole until the next header is durable.
//!
//! ```text
//! file        a page with the header, then the subtree of level 4
//! subtree n   two places for a node of level n, then up to 512 subtrees of level n - 1
//! subtree 0   a page of redb
//! ```

use std::{collections::BTreeMap, hash::RandomState, num::NonZeroUsize, sync::Arc};

use lru::LruCache;

use super::{
    RowError,
    checked_pages::{CHECKSUM_BYTES, PAGE_BYTES, checksum, full_or_unwritable},
};
use crate::{
    base::known_bugs::KnownBug, group::replica::disk::file::header::read_at,
    surroundings::disk::File,
};

const ENTRIES: usize = PAGE_BYTES / CHECKSUM_BYTES;

/// So many levels cover 256 TiB.
const LEVELS: u32 = 4;

const PLACES: u64 = 2;

/// The link to a node that was never written. All its entries are zero.
pub(super) const NO_NODE: u64 = 0;

/// So many unchanged nodes of a file stay in memory.
const CACHED_NODES: NonZeroUsize = NonZeroUsize::new(32).unwrap();

type Entries = Box<[[u8; CHECKSUM_BYTES]; ENTRIES]>;

/// A node, or at level 0 a page of redb. Lower levels sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Position {
    level: u32,
    number: u64,
}

impl Position {
    fn parent(self) -> Option<Self> {
        let number = self.number / ENTRIES as u64;
        (self.level < LEVELS).then_some(Self { level: self.level + 1, number })
    }

    fn place_in_parent(self) -> usize {
        (self.number % ENTRIES as u64) as usize
    }

    /// Returns how many pages of the file come before this subtree.
    fn pages_before(self) -> u64 {
        let Some(parent) = self.parent() else { return 1 };
        let subtree_pages = (0..self.level).fold(1, |below, _| PLACES + ENTRIES as u64 * below);
        parent.pages_before() + PLACES + self.place_in_parent() as u64 * subtree_pages
    }

    fn offset(self, place: u64) -> u64 {
        (self.pages_before() + place) * PAGE_BYTES as u64
    }

    fn link(self, entries: &Entries, place: u64) -> u64 {
        let checksum = checksum(self.pages_before(), entries.as_flattened());
        // A link to a node must differ from `NO_NODE`.
        (checksum / PLACES).max(1) * PLACES + place
    }
}

/// Returns where a page of redb is in the file.
pub(super) fn page_offset(number: u64) -> u64 {
    Position { level: 0, number }.offset(0)
}

struct ChangedNode {
    entries: Entries,
    /// Which entries were set since the last flush.
    is_set: Box<[bool; ENTRIES]>,
}

pub(super) struct ChecksumTree {
    file: Arc<dyn File>,
    root: u64,
    changed: BTreeMap<Position, ChangedNode>,
    cached: LruCache<Position, Entries, RandomState>,
}

impl ChecksumTree {
    pub(super) fn new(file: Arc<dyn File>, root: u64) -> Self {
        let cached = LruCache::with_hasher(CACHED_NODES, RandomState::new());
        Self { file, root, changed: BTreeMap::new(), cached }
    }

    /// Returns the link to the highest node, as of the last flush.
    pub(super) fn root(&self) -> u64 {
        self.root
    }

    pub(super) fn checksum_of(&mut self, number: u64) -> Result<u64, RowError> {
        self.entry_of(Position { level: 0, number })
    }

    /// Returns false if the page has already got this checksum since the last flush.
    pub(super) fn set_checksum(&mut self, number: u64, checksum: u64) -> Result<bool, RowError> {
        self.set_entry(Position { level: 0, number }, checksum)
    }

    /// Writes the changed nodes, and returns whether there were any. Before the next flush, a header
    /// with the new root must be durable.
    pub(super) fn flush(&mut self) -> Result<bool, RowError> {
        let has_changes = !self.changed.is_empty();
        while let Some((node, ChangedNode { entries, .. })) = self.changed.pop_first() {
            let mut place = self.entry_of(node)? % PLACES;
            // The durable copy must stay intact, so the new one takes the other place.
            if !KnownBug::ChecksumsOverwritten.is_back() {
                place = 1 - place;
            }
            let written = self.file.write_at(node.offset(place), entries.as_flattened());
            written.map_err(full_or_unwritable)?;
            self.set_entry(node, node.link(&entries, place))?;
            self.cached.put(node, entries);
        }
        Ok(has_changes)
    }

    fn entry_of(&mut self, child: Position) -> Result<u64, RowError> {
        let Some(node) = child.parent() else { return Ok(self.root) };
        let entry_in = |entries: &Entries| u64::from_le_bytes(entries[child.place_in_parent()]);
        let changed = self.changed.get(&node).map(|changed| &changed.entries);
        if let Some(entries) = changed.or_else(|| self.cached.get(&node)) {
            return Ok(entry_in(entries));
        }
        let entries = self.read(node)?;
        let entry = entry_in(&entries);
        self.cached.put(node, entries);
        Ok(entry)
    }

    fn set_entry(&mut self, child: Position, entry: u64) -> Result<bool, RowError> {
        let Some(node) = child.parent() else {
            self.root = entry;
            return Ok(true);
        };
        if !self.changed.contains_key(&node) {
            let entries = self.cached.pop(&node).map_or_else(|| self.read(node), Ok)?;
            self.changed.insert(node, ChangedNode { entries, is_set: Box::new([false; ENTRIES]) });
        }
        let ChangedNode { entries, is_set } = self.changed.get_mut(&node).expect("it was added");
        let place = child.place_in_parent();
        let is_repeat = is_set[place] && entries[place] == entry.to_le_bytes();
        is_set[place] = true;
        entries[place] = entry.to_le_bytes();
        Ok(!is_repeat)
    }

    fn read(&mut self, node: Position) -> Result<Entries, RowError> {
        let link = self.entry_of(node)?;
        let mut entries = Box::new([[0; CHECKSUM_BYTES]; ENTRIES]);
        if link == NO_NODE {
            return Ok(entries);
        }
        let place = link % PLACES;
        let offset = node.offset(place);
        read_at(&*self.file, offset, entries.as_flattened_mut())?;
        if node.link(&entries, place) != link && !KnownBug::ChecksumsUnchained.is_back() {
            return Err(RowError::Damaged(format!(
                "the checksums at byte {offset} are wrong or outdated"
            )));
        }
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: nodes and pages follow each other without gap or overlap, also beyond the first GiB.
    #[test]
    fn positions_are_consecutive() {
        let mut next_page = 1;
        for page in 0..300_000_u64 {
            for level in (0..=LEVELS).rev() {
                let pages_below = (ENTRIES as u64).pow(level);
                if page.is_multiple_of(pages_below) {
                    assert_eq!(
                        Position { level, number: page / pages_below }.pages_before(),
                        next_page
                    );
                    next_page += if level == 0 { 1 } else { PLACES };
                }
            }
        }
    }
}
