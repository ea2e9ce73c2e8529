//! The work that takes several entries. The leader proposes them until nothing is left.
//!
//! None of it runs during a hand-over, in which a group has only some rows of some keys.

use std::time::Duration;

use bytes::Bytes;

use super::{
    LogPlace, Logs,
    row::{self, Tag},
    table::Listing,
};
use crate::{
    base::time::WallTime,
    state::{
        items::PAGE_LIMIT,
        rows::Row,
        scan::successor,
        spans::{Layout, Span},
    },
};

/// One entry looks at so many rows of each kind. Callers wait for so long.
const ROWS_AT_ONCE: usize = 1_024;

/// Swept items and deletions stay in the feed up to this age, and up to these bytes in a group.
const RETIRED_AGE_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);
const RETIRED_BYTES_MAX: u64 = 64 << 20;

/// An entry frees a little more, so that not each deletion needs one.
const RETIRED_BYTES_KEPT: u64 = RETIRED_BYTES_MAX - (1 << 20);

/// Returns so many keys of states, from this key on.
pub(crate) type KeysFrom<'a> = &'a dyn Fn(&str, usize) -> Vec<String>;

impl Logs {
    /// Returns whether the changes of a table are recorded, or with the empty name those of a family.
    pub(crate) fn records(&self, table: &str) -> bool {
        self.head.feeds.by_prefix.keys().any(|prefix| prefix.trim_end_matches('/') == table)
    }

    /// Returns from when on [`Self::tidy`] has something to do.
    #[inline]
    pub(crate) fn untidy_from(&self) -> Option<WallTime> {
        let sums = &self.head.sums;
        let is_listing =
            self.head.feeds.by_prefix.values().any(|listing| *listing != Listing::Complete);
        if is_listing || sums.floors > 0 || sums.retired_bytes > RETIRED_BYTES_MAX {
            return Some(WallTime::default());
        }
        sums.retired_since.map(|since| since + RETIRED_AGE_MAX)
    }

    /// Begins to record the changes of the keys with a prefix. `counter` is the last revision.
    pub(crate) fn begin_feed(&mut self, prefix: String, counter: u64) {
        if !self.has_feed() {
            // An earlier cursor can only be from a cluster whose backup this one has restored.
            self.head.feeds.dropped.set(&Span::default(), counter);
        }
        let first = Listing::first(&prefix);
        self.head.feeds.by_prefix.entry(prefix).or_insert(first);
    }

    /// Does a portion of each kind of work. States that it lists in the feed are only
    /// [noted](Self::note_change).
    pub(crate) fn tidy(&mut self, now: WallTime, layout: Layout, keys_from: KeysFrom<'_>) {
        self.sweep_hidden();
        self.drop_old_retired(now, layout);
        let unlisted =
            self.head.feeds.by_prefix.iter().find(|(_, listing)| **listing != Listing::Complete);
        if let Some((prefix, listing)) = unlisted {
            let prefix = prefix.clone();
            let next = match listing.clone() {
                Listing::Items(first) => self.list_items(&prefix, &first),
                Listing::States(first) => {
                    self.list_states(&prefix, keys_from(&first, ROWS_AT_ONCE))
                }
                Listing::Complete => Listing::Complete,
            };
            self.head.feeds.by_prefix.insert(prefix, next);
        }
    }

    fn sweep_hidden(&mut self) {
        let mut room = ROWS_AT_ONCE;
        for (row, floor) in self.portion(Tag::Floor.all()) {
            // An item may have a megabyte, so a key that is not finished ends the entry.
            let floors = self.head.sums.floors;
            let swept = self.sweep_below(row::owner(&row), LogPlace::of_bytes(&floor), room);
            room -= swept;
            if room == 0 || self.head.sums.floors == floors {
                return;
            }
        }
    }

    fn drop_old_retired(&mut self, now: WallTime, layout: Layout) {
        for (row, value) in self.portion(Tag::Retired.all()) {
            let is_young = row::split_time(&value).0 + RETIRED_AGE_MAX > now;
            if is_young && self.head.sums.retired_bytes <= RETIRED_BYTES_KEPT {
                break;
            }
            self.drop_retired(&row, &value, layout);
        }
        let first = self.ascending(Tag::Retired.all()).next();
        self.head.sums.retired_since = first.map(|(_, value)| row::split_time(&value).0);
    }

    fn drop_retired(&mut self, row: &[u8], value: &[u8], layout: Layout) {
        self.remove(row, value);
        // After a merge, the revisions of one part say nothing about the cursors of another.
        let (revision, key) = row::read_by_revision(row);
        let dropped = &mut self.head.feeds.dropped;
        if revision > *dropped.of_key(layout, key) {
            dropped.set(&dropped.span_of(layout, key), revision);
        }
    }

    fn list_items(&mut self, prefix: &str, first: &[u8]) -> Listing {
        let mut next = Listing::States(prefix.to_owned());
        for (row, _) in self.portion(first.to_vec()..Tag::Item.all().end) {
            let (key, LogPlace { time, revision }) = row::read_item(&row);
            if !key.starts_with(prefix.as_bytes()) {
                return Listing::States(prefix.to_owned());
            }
            self.set(&Tag::Change.by_revision(revision, key), Some(&time.0.to_be_bytes()));
            next = Listing::Items([&row[..], &[0]].concat().into());
        }
        next
    }

    fn list_states(&mut self, prefix: &str, keys: Vec<String>) -> Listing {
        let next =
            keys.last().filter(|last| keys.len() == ROWS_AT_ONCE && last.starts_with(prefix));
        let next = next.map_or(Listing::Complete, |last| Listing::States(successor(last)));
        for key in keys {
            if key.starts_with(prefix) && !self.lists(key.as_bytes()) {
                self.unrecorded.insert(key);
            }
        }
        next
    }

    /// Does a portion of an erasure, which begins with no bytes as `from`. It removes all hidden and
    /// retired items, and the deletions from before `oldest_kept`. Returns where it goes on, if it does.
    pub(crate) fn erase(
        &mut self,
        from: Bytes,
        oldest_kept: Option<WallTime>,
        layout: Layout,
    ) -> Option<Bytes> {
        if from.is_empty() && self.head.sums.floors > 0 {
            self.sweep_hidden();
            return Some(from);
        }
        let all = Tag::Retired.all();
        let rows = self.portion(all.start.max(from.to_vec())..all.end);
        for (row, value) in &rows {
            let (time, item) = row::split_time(value);
            if !item.is_empty() || oldest_kept.is_some_and(|oldest_kept| time < oldest_kept) {
                self.drop_retired(row, value, layout);
            }
        }
        rows.last().map(|(row, _)| [&row[..], &[0]].concat().into())
    }

    /// Returns the first rows of a range, as many as one entry may read.
    pub(super) fn portion(&self, range: std::ops::Range<Vec<u8>>) -> Vec<Row> {
        let mut bytes = 0;
        let fits = |(_, value): &Row| {
            let has_room = bytes < PAGE_LIMIT.bytes;
            bytes += value.len();
            has_room
        };
        self.ascending(range).take(ROWS_AT_ONCE).take_while(fits).collect()
    }
}

impl Listing {
    pub(super) fn first(prefix: &str) -> Self {
        Self::Items(Tag::Item.with(prefix.as_bytes()).into())
    }
}
