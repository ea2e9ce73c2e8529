//! The state of one key without its type, and how two such states are merged.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{counting, counting::CountItem};
use crate::{
    base::{
        clocks::HybridTime,
        codec::{DecodeError, from_compact, to_compact},
    },
    state::dot::{ClosedWriters, Context, Dot, Writer},
};

/// The place of an item: the names of fields, keys of maps and elements of sets that lead to it.
/// Each is one MessagePack value, so no segment is the beginning of another.
pub(super) type Path = Bytes;

/// The replicated state of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) context: Context,
    pub(super) items: BTreeMap<(Path, Dot), Item>,
}

/// What one change has stored at a path. An item never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Item {
    /// The element of a set, or the key of a map, that ends the path is present.
    #[serde(rename = "p")]
    Present,
    #[serde(rename = "v")]
    Value(Bytes),
    /// A value of which the latest among concurrent ones counts.
    #[serde(rename = "t")]
    Timed(HybridTime, Bytes),
    #[serde(rename = "c")]
    Count(CountItem),
}

impl Record {
    /// Returns whether the key has a state, and not only the marks of removals.
    pub(super) fn is_live(&self) -> bool {
        self.items.values().any(Item::is_live)
    }

    /// Returns whether this record has content that an earlier one lacks. Any change of an entry of
    /// a map marks its key as present again, which does not count.
    pub(super) fn adds_to(&self, earlier: &Self) -> bool {
        let earlier_marks = earlier.items.iter().filter(|(_, item)| **item == Item::Present);
        let present_paths = BTreeSet::from_iter(earlier_marks.map(|((path, _), _)| path));
        self.items.iter().any(|(place, item)| {
            let (path, _) = place;
            let is_marked_again = *item == Item::Present && present_paths.contains(path);
            item.is_live() && !is_marked_again && !earlier.items.contains_key(place)
        })
    }

    pub(super) fn encode(&self) -> Bytes {
        to_compact(self)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        from_compact(bytes, "record")
    }

    /// Returns the items at exactly this path.
    pub(super) fn at<'a>(&'a self, path: &[u8]) -> impl Iterator<Item = (Dot, &'a Item)> {
        let same = self.under(path).take_while(move |(found, ..)| found.len() == path.len());
        same.map(|(_, dot, item)| (dot, item))
    }

    /// Returns the items whose paths begin with `path`.
    pub(super) fn under<'a>(
        &'a self,
        path: &[u8],
    ) -> impl Iterator<Item = (&'a Path, Dot, &'a Item)> {
        let rest = self.items.range((Bytes::copy_from_slice(path), Dot::default())..);
        let rest = rest.map(|((found, dot), item)| (found, *dot, item));
        rest.take_while(move |(found, ..)| found.starts_with(path))
    }

    pub(super) fn insert(&mut self, path: Path, dot: Dot, item: Item) {
        self.context.add(dot);
        self.items.insert((path, dot), item);
    }

    /// Removes all that this record has under a path. `last` is the writer's last dot.
    pub(super) fn remove_under(&mut self, path: &[u8], last: &mut Dot) {
        let found = self.under(path).map(|(path, dot, item)| (path.clone(), dot, item.is_count()));
        for (path, dot, is_count) in found.collect::<Vec<_>>() {
            if is_count {
                counting::reset(self, &path, last);
            } else {
                self.items.remove(&(path, dot));
            }
        }
    }

    /// Merges another record into this one. Returns how many dots have different items in the two,
    /// which only damage or a reused writer can cause.
    pub(super) fn merge(&mut self, mut other: Self, closed: &ClosedWriters) -> u64 {
        let mut mismatches = 0;
        self.items.retain(|place, item| {
            let Some(theirs) = other.items.remove(place) else {
                return !other.context.covers(place.1, closed);
            };
            if theirs != *item {
                mismatches += 1;
                // Any fixed choice makes the replicas equal again.
                if to_compact(&theirs) > to_compact(item) {
                    *item = theirs;
                }
            }
            true
        });
        let new =
            other.items.into_iter().filter(|((_, dot), _)| !self.context.covers(*dot, closed));
        self.items.extend(new);
        self.context.merge(&other.context);
        mismatches
    }

    /// Returns the paths of all counters.
    pub(super) fn counters(&self) -> Vec<Path> {
        let counts = self.items.iter().filter(|(_, item)| item.is_count());
        let mut paths: Vec<Path> = counts.map(|((path, _), _)| path.clone()).collect();
        paths.dedup();
        paths
    }

    /// Returns the number of additions that are items of their own.
    pub(super) fn keyed_additions(&self) -> usize {
        let is_keyed = |item: &&Item| matches!(item, Item::Count(CountItem::Keyed { .. }));
        self.items.values().filter(is_keyed).count()
    }

    /// Returns about how many bytes the data of one writer, or of all, takes without marks.
    pub(super) fn live_bytes(&self, of: Option<Writer>) -> usize {
        let size = |((path, _), item): (&(Path, Dot), &Item)| match item {
            Item::Present => path.len() + 24,
            Item::Value(value) => path.len() + value.len() + 32,
            Item::Timed(_, value) => path.len() + value.len() + 48,
            Item::Count(_) => path.len() + 56,
        };
        let live = self.items.iter().filter(|(_, item)| item.is_live());
        live.filter(|((_, dot), _)| of.is_none_or(|of| of == dot.writer)).map(size).sum()
    }

    /// Returns the times of all values that have one.
    pub(super) fn times(&self) -> impl Iterator<Item = HybridTime> {
        self.items.values().filter_map(Item::timed).map(|(time, _)| time)
    }
}

impl Item {
    fn is_count(&self) -> bool {
        matches!(self, Self::Count(_))
    }

    /// Returns whether the item is data, and not the mark of a removal.
    pub(super) fn is_live(&self) -> bool {
        !matches!(self, Self::Count(CountItem::Reset(_) | CountItem::Repeat(_)))
    }

    pub(super) fn value(&self) -> Option<&Bytes> {
        if let Self::Value(value) = self { Some(value) } else { None }
    }

    pub(super) fn timed(&self) -> Option<(HybridTime, &Bytes)> {
        if let Self::Timed(time, value) = self { Some((*time, value)) } else { None }
    }
}
