//! Copies the rows of a span to another region, and removes them afterwards.
//!
//! The source reads each row once, and again only if it has changed. So a long log travels in many
//! pages, and a key that is written meanwhile sends only its new rows.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Logs,
    row::{self, Tag},
    table::{Feeds, Listing},
};
use crate::state::{
    items::{EXAMINED_MAX, PAGE_LIMIT},
    rows::Row,
    spans::{Layout, Span},
};

/// The part of a hand-over's page that concerns logs.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MovedRows {
    /// A row without a value was removed.
    rows: Vec<(Bytes, Option<Bytes>)>,
    /// In the last page: the span, and the feeds of the source.
    last: Option<(Span, Feeds)>,
}

impl Logs {
    /// Adds the next rows of a span to a page, and subtracts their length from `room`. `next_row`
    /// is empty at first. Returns whether the target then has all rows.
    pub(crate) fn read_rows(
        &mut self,
        is_moved: &dyn Fn(&[u8]) -> bool,
        next_row: &mut Vec<u8>,
        page: &mut MovedRows,
        room: &mut usize,
    ) -> bool {
        let mut touched = match self.touched.take() {
            Some(touched) if !next_row.is_empty() => touched,
            Some(_) | None => BTreeSet::new(),
        };
        // These come first, since they take memory while they wait.
        while *room > 0
            && let Some(row) = touched.pop_first()
        {
            if row < *next_row && is_moved(row::owner(&row)) {
                let value = self.get(&row);
                *room = room.saturating_sub(row.len() + value.as_ref().map_or(0, Bytes::len));
                page.rows.push((row.into(), value));
            }
        }
        let has_caught_up = touched.is_empty();
        self.touched = Some(touched);
        let (rows, has_reached_end) = self.select(is_moved, next_row, EXAMINED_MAX, room);
        page.rows.extend(rows.into_iter().map(|(row, value)| (row, Some(value))));
        has_caught_up && has_reached_end
    }

    /// Returns the rows of the wanted keys from `next_row` on, and whether it has reached the end. It
    /// looks at `limit` rows at most, and advances `next_row`.
    fn select(
        &self,
        is_wanted: &dyn Fn(&[u8]) -> bool,
        next_row: &mut Vec<u8>,
        limit: usize,
        room: &mut usize,
    ) -> (Vec<Row>, bool) {
        let end = row::shared().end;
        let mut selected = Vec::new();
        let mut rows = self.ascending(next_row.clone()..end.clone());
        for _ in 0..limit {
            let Some((row, value)) = rows.next() else {
                *next_row = end;
                return (selected, true);
            };
            if *room == 0 {
                *next_row = row.to_vec();
                break;
            }
            let key = row::owner(&row);
            *next_row = [&row[..], &[0]].concat();
            if is_wanted(key) {
                *room = room.saturating_sub(row.len() + value.len());
                selected.push((row, value));
            } else if Tag::of(&row) == Some(Tag::Item) {
                // One look passes a whole log.
                *next_row = row::after_items(key);
                rows = self.ascending(next_row.clone()..end.clone());
            }
        }
        (selected, false)
    }

    pub(crate) fn read_feeds(&self, span: &Span, page: &mut MovedRows) {
        page.last = self.has_feed().then(|| (span.clone(), self.head.feeds.clone()));
    }

    /// Stops noting the rows that change.
    pub(crate) fn end_copy(&mut self) {
        self.touched = None;
    }

    /// Stores a page at the target. No request reaches these rows before the group owns their keys.
    pub(crate) fn store_rows(&mut self, page: &MovedRows) {
        for (row, value) in page.rows.iter().filter(|(row, _)| Tag::of(row).is_some()) {
            self.set(row, value.as_deref());
        }
    }

    /// Takes over what the last page says about the feeds of the source.
    pub(crate) fn adopt_feeds(&mut self, page: MovedRows, is_split: bool) {
        let (span, source) = page.last.unwrap_or_default();
        let own = &mut self.head.feeds;
        if is_split {
            own.by_prefix.clone_from(&source.by_prefix);
        }
        // A feed stays complete only if both regions have listed all their keys.
        for prefix in Vec::from_iter(own.by_prefix.keys().chain(source.by_prefix.keys()).cloned()) {
            let is_complete =
                |feeds: &Feeds| feeds.by_prefix.get(&prefix) == Some(&Listing::Complete);
            if !is_complete(own) || !is_complete(&source) {
                own.by_prefix.insert(prefix.clone(), Listing::first(&prefix));
            }
        }
        if !source.by_prefix.is_empty() {
            for (part, dropped) in source.dropped.within(&span) {
                own.dropped.set(&part, *dropped);
            }
        }
    }

    /// Removes rows of the keys that are not kept, and looks at about `limit` rows for that. Returns
    /// false if it must be called again. [`Self::end_sweep`] must follow the last call.
    pub(crate) fn sweep(&mut self, layout: Layout, kept: Option<&Span>, limit: usize) -> bool {
        let is_foreign = |key: &[u8]| kept.is_none_or(|span| !layout.is_in(key, span));
        let mut next_row = self.head.feeds.swept.to_vec();
        while self.head.sums.bytes > 0 {
            let room = &mut { PAGE_LIMIT.bytes };
            let (rows, has_reached_end) = self.select(&is_foreign, &mut next_row, limit, room);
            for (row, value) in rows {
                self.remove(&row, &value);
            }
            self.head.feeds.swept = Bytes::copy_from_slice(&next_row);
            // Only a restore has no limit, and needs all at once.
            if has_reached_end || limit < usize::MAX {
                return has_reached_end;
            }
        }
        true
    }

    pub(crate) fn end_sweep(&mut self) {
        self.head.feeds.swept = Bytes::new();
    }
}
