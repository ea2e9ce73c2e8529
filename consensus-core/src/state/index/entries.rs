//! The sorted entries of one index, in memory or on disk.

use std::{borrow::Cow, collections::BTreeSet, ops::Bound};

use crate::state::rows::{Order, RowTable, key_text};

#[derive(Clone, Debug)]
pub(super) enum Entries {
    Memory(BTreeSet<Box<str>>),
    /// Each entry is the key of a row with an empty value.
    Disk(RowTable),
}

impl Entries {
    /// Adds an entry. Returns false if it was there already.
    pub(super) fn insert(&mut self, entry: Box<str>) -> bool {
        match self {
            Self::Memory(set) => set.insert(entry),
            Self::Disk(table) => {
                let is_new = table.get(entry.as_bytes()).is_none();
                table.insert(entry.as_bytes(), Vec::new());
                is_new
            }
        }
    }

    /// Removes an entry. Returns false if it was not there.
    pub(super) fn remove(&mut self, entry: &str) -> bool {
        match self {
            Self::Memory(set) => set.remove(entry),
            Self::Disk(table) => {
                let was_stored = table.get(entry.as_bytes()).is_some();
                table.remove(entry.as_bytes());
                was_stored
            }
        }
    }

    /// Returns the entries from `start` up to, but without, `end`.
    pub(super) fn range(
        &self,
        start: &str,
        end: Option<&str>,
        order: Order,
    ) -> Box<dyn Iterator<Item = Cow<'_, str>> + '_> {
        match self {
            Self::Memory(set) => {
                let bounds =
                    (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
                let entries = set.range::<str, _>(bounds).map(|entry| Cow::Borrowed(&**entry));
                match order {
                    Order::Ascending => Box::new(entries),
                    Order::Descending => Box::new(entries.rev()),
                }
            }
            Self::Disk(table) => {
                let rows = table.range(start.as_bytes(), end.map(str::as_bytes), order);
                Box::new(rows.map(|(entry, _)| key_text(&entry).into()))
            }
        }
    }

    pub(super) fn to_set(&self) -> BTreeSet<Cow<'_, str>> {
        self.range("", None, Order::Ascending).collect()
    }
}
