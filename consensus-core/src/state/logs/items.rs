//! Appends to the log of a state, trims it, and reads it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Logs,
    row::{self, Tag},
};
use crate::{
    base::{codec::from_compact, time::WallTime},
    state::{
        items::{EXAMINED_MAX, Item, PAGE_LIMIT},
        rows::Order,
    },
};

/// A trim or a deletion itself sweeps so many items. Most need no later entry then.
const SWEPT_AT_ONCE: usize = 64;

/// A place in the log of a state. Both numbers rise for each key, also across splits and restores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPlace {
    /// The time of the command.
    pub time: WallTime,
    /// The revision of the item.
    pub revision: u64,
}

/// A request for a page of a state's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogQuery {
    /// The stored key.
    pub key: String,
    /// The first place.
    pub start: LogPlace,
    /// The first place after the range, if it has an end.
    pub end: Option<LogPlace>,
    /// Items with higher revisions are left out.
    pub until: Option<u64>,
    /// The direction in which the log is read.
    pub order: Order,
    /// The number of items in a page.
    pub limit: usize,
}

/// The answer to a [`LogQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPage {
    /// Tells the revisions from those of another cluster.
    pub origin: u32,
    /// The encoded items.
    pub items: Vec<(LogPlace, Bytes)>,
    /// The place after which the next page begins; `None` if there are no further items.
    pub resume_after: Option<LogPlace>,
}

impl LogPlace {
    fn of(item: &Item) -> Self {
        Self { time: item.time(), revision: item.revision() }
    }

    /// Returns the first place at a time.
    pub fn at(time: WallTime) -> Self {
        Self { time, revision: 0 }
    }
}

impl LogQuery {
    /// Keeps the items that are read after a place.
    pub fn keep_after(&mut self, place: LogPlace) {
        match self.order {
            Order::Ascending => {
                let next = LogPlace { revision: place.revision.saturating_add(1), ..place };
                self.start = self.start.max(next);
            }
            Order::Descending => self.end = self.end.into_iter().chain([place]).min(),
        }
    }
}

impl Logs {
    pub(crate) fn append(&mut self, item: &Item) {
        let place = LogPlace::of(item);
        self.add(&row::of_item(item.key(), place), item.value());
        self.record_item(item.key(), place);
    }

    /// Hides the items from before the time in `trim`. Those that are appended later stay.
    pub(crate) fn trim(&mut self, trim: &Item) {
        let before = from_compact(trim.value(), "time").unwrap_or_default();
        self.raise_floor(trim.key(), LogPlace::at(before).min(LogPlace::of(trim)));
    }

    /// Hides all items of a deleted state, and tells the feed.
    pub(crate) fn delete(&mut self, deletion: &Item) {
        if !self.is_unused() {
            self.delete_at(deletion.key(), LogPlace::of(deletion));
        }
    }

    pub(crate) fn delete_at(&mut self, key: &[u8], place: LogPlace) {
        self.raise_floor(key, place);
        self.record_deletion(key, place);
    }

    /// Returns the place below which the items of a key are hidden.
    pub(super) fn floor(&self, key: &[u8]) -> LogPlace {
        if self.head.sums.floors == 0 {
            return LogPlace::default();
        }
        LogPlace::of_bytes(&self.get(&Tag::Floor.with(key)).unwrap_or_default())
    }

    fn raise_floor(&mut self, key: &[u8], to: LogPlace) {
        self.sweep_below(key, to.max(self.floor(key)), SWEPT_AT_ONCE);
    }

    /// Removes up to `limit` items below a floor, and stores the floor if some are left. Returns how
    /// many it has removed.
    pub(super) fn sweep_below(&mut self, key: &[u8], floor: LogPlace, limit: usize) -> usize {
        let mut hidden =
            self.ascending(row::of_item(key, LogPlace::default())..row::of_item(key, floor));
        let mut swept = Vec::new();
        let mut bytes = 0;
        while swept.len() < limit
            && bytes < PAGE_LIMIT.bytes
            && let Some((row, value)) = hidden.next()
        {
            bytes += value.len();
            swept.push((row, value));
        }
        let are_some_left = hidden.next().is_some();
        drop(hidden);
        for (row, value) in &swept {
            self.remove(row, value);
            self.retire_item(key, row::read_item(row).1, value);
        }
        if are_some_left || self.head.sums.floors > 0 {
            self.set(&Tag::Floor.with(key), are_some_left.then_some(&floor.to_bytes()));
        }
        swept.len()
    }

    pub(crate) fn read_log(&self, query: &LogQuery) -> LogPage {
        let key = query.key.as_bytes();
        let start = row::of_item(key, query.start.max(self.floor(key)));
        let end = row::of_item(key, query.end.unwrap_or(LogPlace::END));
        let limit = query.limit.clamp(1, PAGE_LIMIT.items);
        let mut page = LogPage::default();
        let mut bytes = 0;
        let mut previous = None;
        for (examined, (row, value)) in self.range(start..end, query.order).enumerate() {
            let (_, place) = row::read_item(&row);
            let is_too_new = query.until.is_some_and(|until| place.revision > until);
            if is_too_new && query.order == Order::Ascending {
                break;
            }
            bytes += value.len();
            // The first item may have any size, so that the reader always advances.
            let is_full = page.items.len() == limit || bytes > PAGE_LIMIT.bytes;
            if examined == EXAMINED_MAX || (is_full && examined > 0) {
                page.resume_after = previous;
                break;
            }
            previous = Some(place);
            if !is_too_new {
                page.items.push((place, value));
            }
        }
        page
    }
}
