//! Records the changes of a family by revision, and reads them.
//!
//! A state has one row, which moves to the end with each change. An item and a deletion have rows
//! that keep their revisions. So a reader that has passed a revision has missed nothing before it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    LogPlace, Logs,
    row::{self, Tag},
    table::Listing,
};
use crate::{
    base::time::WallTime,
    state::{
        items::{EXAMINED_MAX, PAGE_LIMIT},
        reply::Rejection,
        rows::{Row, key_text},
        spans::{Layout, Span},
    },
};

/// How far a consumer has read the changes of a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPlace {
    /// It has all changes up to this revision.
    pub after: u64,
    /// It needs nothing that was deleted or trimmed up to this revision, which is never below `after`.
    /// For a new consumer, this is the group's counter at its first page.
    pub known: u64,
}

/// A request for the next changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedQuery {
    /// Empty for a family. In a keyspace, the name of a table and a slash.
    pub prefix: String,
    /// `None` for a new consumer.
    pub place: Option<FeedPlace>,
    /// The query that each changed state answers.
    pub query: Bytes,
    /// The number of changes. A page has more only if they share a revision.
    pub limit: usize,
}

/// The answer to a [`FeedQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedAnswer {
    /// The next changes.
    Page(FeedPage),
    /// The group does not record these changes yet, or has not listed its earlier data.
    Unready,
    /// The feed lacks changes that the consumer needs.
    Lost,
    /// The query has failed for a state.
    Failed {
        /// Its key.
        key: String,
        /// Why.
        rejection: Rejection,
    },
}

/// Changes in the order of their revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPage {
    /// Tells the revisions from those of another cluster.
    pub origin: u32,
    /// The changes.
    pub entries: Vec<FeedEntry>,
    /// The place after them.
    pub place: FeedPlace,
    /// Whether the group has later changes.
    pub has_more: bool,
    /// Whether the consumer has changes that this replica lacks, as the pin of an earlier moment does.
    pub is_ahead: bool,
}

/// A change with its encoded value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedEntry {
    /// The stored key.
    pub key: String,
    /// The revision.
    pub revision: u64,
    /// What has happened.
    pub kind: ChangeKind,
    /// The answer of a state, or an item.
    pub value: Bytes,
}

/// What has happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeKind {
    /// A command has run on its state.
    State,
    /// An item was appended at this time.
    Item(WallTime),
    /// Its state was deleted.
    Deleted,
}

/// Recording.
impl Logs {
    #[inline]
    pub(crate) fn has_feed(&self) -> bool {
        !self.head.feeds.by_prefix.is_empty()
    }

    fn is_recorded(&self, key: &[u8]) -> bool {
        self.head.feeds.by_prefix.keys().any(|prefix| key.starts_with(prefix.as_bytes()))
    }

    /// Notes that a state may have changed. Its revision must follow those of its effects, so it is
    /// recorded later.
    pub(crate) fn note_change(&mut self, key: &str) {
        if self.is_recorded(key.as_bytes()) {
            self.unrecorded.insert(key.to_owned());
        }
    }

    /// Removes the next noted key, unless it must wait for a barrier.
    pub(crate) fn next_unrecorded(&mut self) -> Option<String> {
        if self.awaits_barrier { None } else { self.unrecorded.pop_first() }
    }

    /// Returns whether the feed has the state of a key.
    pub(crate) fn lists(&self, key: &[u8]) -> bool {
        self.get(&Tag::Latest.with(key)).is_some()
    }

    /// Moves a state to a revision, or takes it out of the feed.
    pub(crate) fn record_state(&mut self, key: &[u8], revision: Option<u64>) {
        let encoded = revision.map(u64::to_be_bytes);
        let latest = encoded.as_ref().map(|bytes| &bytes[..]);
        if let Some(former) = self.set(&Tag::Latest.with(key), latest) {
            self.remove(&Tag::Change.by_revision(row::split_number(&former).0, key), &[]);
        }
        if let Some(revision) = revision {
            self.add(&Tag::Change.by_revision(revision, key), &[]);
        }
    }

    pub(super) fn record_item(&mut self, key: &[u8], LogPlace { time, revision }: LogPlace) {
        if self.is_recorded(key) {
            self.add(&Tag::Change.by_revision(revision, key), &time.0.to_be_bytes());
        }
    }

    /// Keeps a swept item for the consumers that have not read it yet.
    pub(super) fn retire_item(&mut self, key: &[u8], place: LogPlace, value: &[u8]) {
        if self.has_feed()
            && self.set(&Tag::Change.by_revision(place.revision, key), None).is_some()
        {
            self.retire(key, place, value);
        }
    }

    pub(super) fn record_deletion(&mut self, key: &[u8], place: LogPlace) {
        if self.is_recorded(key) {
            self.record_state(key, None);
            self.retire(key, place, &[]);
        }
    }

    fn retire(&mut self, key: &[u8], LogPlace { time, revision }: LogPlace, value: &[u8]) {
        self.add(
            &Tag::Retired.by_revision(revision, key),
            &[&time.0.to_be_bytes(), value].concat(),
        );
    }

    /// Ends all cursors, since their consumers may have changes that a restored cluster lacks.
    pub(crate) fn end_cursors(&mut self, first_revision: u64) {
        if self.has_feed() {
            self.head.feeds.dropped.set(&Span::default(), first_revision);
        }
    }
}

/// What a page of the feed needs of its replica.
pub(crate) struct FeedSource<'a> {
    pub(crate) layout: Layout,
    pub(crate) span: &'a Span,
    pub(crate) origin: u32,
    /// The group's last revision.
    pub(crate) counter: u64,
    /// Returns the answer of the state with a key.
    pub(crate) answer: &'a dyn Fn(&str) -> Result<Bytes, Rejection>,
    /// Returns whether so much was read from the disk that the page should end.
    pub(crate) is_budget_spent: &'a dyn Fn() -> bool,
}

/// Reading.
impl Logs {
    pub(crate) fn read_feed(&self, query: &FeedQuery, source: &FeedSource<'_>) -> FeedAnswer {
        let feeds = &self.head.feeds;
        if feeds.by_prefix.get(&query.prefix) != Some(&Listing::Complete) {
            return FeedAnswer::Unready;
        }
        let has_dropped_after =
            |known: u64| feeds.dropped.within(source.span).any(|(_, dropped)| *dropped > known);
        let FeedPlace { after, known } = match query.place {
            Some(place) if has_dropped_after(place.known) => return FeedAnswer::Lost,
            Some(place) => place,
            None => FeedPlace { after: 0, known: source.counter },
        };
        let limit = query.limit.clamp(1, PAGE_LIMIT.items);
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut passed = after;
        let mut has_more = false;
        for (examined, (row, value)) in self.changes_after(after, known).enumerate() {
            let (revision, key) = row::read_by_revision(&row);
            // The next page begins after a revision, so changes that share one stay together.
            let may_end = examined > 0 && revision > passed;
            let is_full = entries.len() >= limit || examined >= EXAMINED_MAX;
            has_more = may_end && (is_full || (source.is_budget_spent)());
            if has_more {
                break;
            }
            if key.starts_with(query.prefix.as_bytes()) && source.layout.is_in(key, source.span) {
                let entry = match self.entry_of(&row, value, known, source) {
                    Ok(entry) => entry,
                    // The consumer first gets the changes before it.
                    Err(_) if may_end && !entries.is_empty() => {
                        has_more = true;
                        break;
                    }
                    Err(rejection) => return FeedAnswer::Failed { key: key_text(key), rejection },
                };
                bytes += entry.as_ref().map_or(0, |entry| key.len() + entry.value.len());
                has_more = may_end && bytes > PAGE_LIMIT.bytes && !entries.is_empty();
                if has_more {
                    break;
                }
                entries.extend(entry);
            }
            passed = revision;
        }
        let is_ahead = after > source.counter;
        let after = if has_more { passed } else { source.counter };
        let place = FeedPlace { after, known: known.max(after) };
        FeedAnswer::Page(FeedPage { origin: source.origin, entries, place, has_more, is_ahead })
    }

    /// Merges the changes after one revision with the retired rows after another.
    fn changes_after(&self, after: u64, known: u64) -> impl Iterator<Item = Row> {
        let rows_after = |tag: Tag, revision: u64| {
            let first = tag.by_revision(revision.saturating_add(1), &[]);
            self.ascending(first..tag.all().end).peekable()
        };
        let mut live = rows_after(Tag::Change, after);
        let mut retired = rows_after(Tag::Retired, known);
        std::iter::from_fn(move || {
            let revision_of = |(row, _): &Row| row::read_by_revision(row).0;
            let next_retired = retired.peek().map_or(u64::MAX, revision_of);
            live.next_if(|row| revision_of(row) <= next_retired).or_else(|| retired.next())
        })
    }

    /// Returns `None` for a hidden item that a new consumer does not need.
    fn entry_of(
        &self,
        row: &[u8],
        stored: Bytes,
        known: u64,
        source: &FeedSource<'_>,
    ) -> Result<Option<FeedEntry>, Rejection> {
        let (revision, key) = row::read_by_revision(row);
        let (time, retired_item) = row::split_time(&stored);
        let place = LogPlace { time, revision };
        let is_retired = Tag::of(row) == Some(Tag::Retired);
        let (kind, value) = if is_retired && retired_item.is_empty() {
            (ChangeKind::Deleted, Bytes::new())
        } else if is_retired {
            (ChangeKind::Item(time), stored.slice_ref(retired_item))
        } else if stored.is_empty() {
            (ChangeKind::State, (source.answer)(&key_text(key))?)
        } else if revision <= known && place < self.floor(key) {
            return Ok(None);
        } else {
            // The item is missing only after a failed read, which voids the page.
            (ChangeKind::Item(time), self.get(&row::of_item(key, place)).unwrap_or_default())
        };
        Ok(Some(FeedEntry { key: key_text(key), revision, kind, value }))
    }
}
