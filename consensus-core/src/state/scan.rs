//! Lists the keys of a group in pages, and merges the pages of several groups.

use std::{collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::state::{
    items::{EXAMINED_MAX, PAGE_LIMIT},
    rows::Order,
};

/// The maximum number of keys in a page.
pub const PAGE_KEYS_MAX: usize = PAGE_LIMIT.items;

/// Returns the first text that sorts after `text`.
pub fn successor(text: &str) -> String {
    format!("{text}\0")
}

/// Returns a lower bound as the [start](KeyRange::start) of a range.
pub fn start_at(bound: Bound<&str>) -> String {
    match bound {
        Bound::Included(first) => first.to_owned(),
        Bound::Excluded(key) => successor(key),
        Bound::Unbounded => String::new(),
    }
}

/// Returns an upper bound as the [end](KeyRange::end) of a range.
pub fn end_at(bound: Bound<&str>) -> Option<String> {
    match bound {
        Bound::Included(last) => Some(successor(last)),
        Bound::Excluded(end) => Some(end.to_owned()),
        Bound::Unbounded => None,
    }
}

/// Returns the first text that sorts after all texts with this prefix, if there is one.
pub(super) fn end_of_prefix(prefix: &str) -> Option<String> {
    let mut end = prefix.trim_end_matches(char::MAX).to_owned();
    let last = end.pop()?;
    end.extend((last..=char::MAX).nth(1));
    Some(end)
}

/// Returns the [`KeyPage::next`] of a page that ends just before `key`.
pub fn next_at(key: &str, order: Order) -> String {
    match order {
        Order::Ascending => key.to_owned(),
        Order::Descending => successor(key),
    }
}

/// Returns the [`KeyPage::next`] of a page that ends with `key`.
pub fn next_after(key: &str, order: Order) -> String {
    match order {
        Order::Ascending => successor(key),
        Order::Descending => key.to_owned(),
    }
}

/// Returns how many of `entries` begin within the first `bytes_max` bytes of a page, and their
/// bytes. So the first entry always counts, however large it is.
pub(crate) fn measure_within(entries: &[(String, Bytes)], bytes_max: usize) -> (usize, usize) {
    let mut bytes = 0;
    for (count, (key, answer)) in entries.iter().enumerate() {
        if bytes >= bytes_max {
            return (count, bytes);
        }
        bytes += key.len() + answer.len();
    }
    (entries.len(), bytes)
}

/// Which keys a scan lists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    /// The first key.
    pub start: String,
    /// The first key after the range.
    pub end: Option<String>,
    /// The beginning of all keys.
    pub prefix: String,
    /// The number of keys in a page.
    pub limit: usize,
    /// The query that each state answers.
    pub query: Option<Bytes>,
}

/// Keys in order, each with the answer to the query.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPage {
    /// All keys of the range that come before `next`.
    pub entries: Vec<(String, Bytes)>,
    /// The start of the rest, if there may be one. In descending order, it is the rest's end.
    pub next: Option<String>,
}

/// Returns whether a page seems to have ended because its group has read much from the disk. The
/// group has not read the next key then, and so ends the page with [`next_after`].
pub fn has_spent_read_budget(page: &KeyPage, order: Order) -> bool {
    let Some(next) = &page.next else { return false };
    match order {
        Order::Ascending => next.ends_with('\0'),
        Order::Descending => page.entries.last().is_some_and(|(last, _)| last == next),
    }
}

impl KeyRange {
    /// Returns the lowest key that the range can have.
    pub fn first(&self) -> &str {
        (&self.start).max(&self.prefix)
    }

    /// Returns whether a key from [`first`](Self::first) on is in the range.
    pub fn reaches(&self, key: &str) -> bool {
        key.starts_with(&self.prefix) && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Returns the lowest key above the range, if there is one. It is never below the first key.
    pub(crate) fn upper_end(&self) -> Option<String> {
        let end = self.end.clone().into_iter().chain(end_of_prefix(&self.prefix)).min()?;
        Some(end.max(self.first().to_owned()))
    }

    /// Narrows the range to the keys that a scan lists before it reaches `next`.
    pub fn keep_until(&mut self, next: String, order: Order) {
        match order {
            Order::Ascending => self.keep_from(next, Order::Descending),
            Order::Descending => self.keep_from(next, Order::Ascending),
        }
    }

    /// Narrows the range to the keys that a scan lists from `next` on.
    pub fn keep_from(&mut self, next: String, order: Order) {
        match order {
            Order::Ascending if next > self.start => self.start = next,
            Order::Descending if self.end.as_ref().is_none_or(|end| next < *end) => {
                self.end = Some(next);
            }
            Order::Ascending | Order::Descending => {}
        }
    }

    /// Builds one page of a scan from `keys`, which are in this order and begin within the range.
    /// `answer` returns the value to list with a key, or `None` to leave the key out.
    ///
    /// Entries, bytes, examined keys and reads from the disk are all limited, so that a query stays
    /// short even if it skips most keys. If a limit ends the page, the scan goes on at `next`.
    pub(crate) fn page<E>(
        &self,
        order: Order,
        keys: &mut dyn Iterator<Item = impl AsRef<str>>,
        answer: &dyn Fn(&str) -> Option<Result<Bytes, E>>,
        is_budget_spent: &dyn Fn() -> bool,
    ) -> Result<KeyPage, E> {
        let keys_max = self.limit.clamp(1, PAGE_KEYS_MAX);
        let mut page = KeyPage::default();
        let mut bytes = 0;
        let is_in_range = |key: &str| key >= self.first() && self.reaches(key);
        for (examined, key) in keys.take_while(|key| is_in_range(key.as_ref())).enumerate() {
            let key = key.as_ref();
            if page.entries.len() >= keys_max || examined >= EXAMINED_MAX {
                page.next = Some(next_at(key, order));
                break;
            }
            if let Some(answer) = answer(key).transpose()? {
                bytes += key.len() + answer.len();
                // The first entry may have any size, so that the scan always advances.
                if bytes > PAGE_LIMIT.bytes && !page.entries.is_empty() {
                    page.next = Some(next_at(key, order));
                    break;
                }
                page.entries.push((key.to_owned(), answer));
            }
            if is_budget_spent() {
                page.next = Some(next_after(key, order));
                break;
            }
        }
        Ok(page)
    }
}

impl KeyPage {
    /// Merges the pages that several groups gave for one scan into a sorted page of at most `limit`
    /// keys. It ends where the first group stopped reading, so that the scan skips no key. Entries
    /// beyond the end are dropped, and are read again from the returned `next`.
    pub fn merge(pages: Vec<Self>, limit: usize) -> Self {
        Self::merge_in(Order::Ascending, pages, limit)
    }

    /// Drops the entries that begin after so many bytes. The scan goes on at the first of them. The
    /// page's first entry always stays, however large it is.
    pub fn cut_to_size(&mut self, bytes_max: usize, order: Order) {
        let (length, _) = measure_within(&self.entries, bytes_max);
        if let Some((first_dropped, _)) = self.entries.drain(length..).next() {
            self.next = Some(next_at(&first_dropped, order));
        }
    }

    /// Does what [`merge`](Self::merge) does, for a scan in this order.
    pub fn merge_in(order: Order, pages: Vec<Self>, limit: usize) -> Self {
        // From here on, some group may have keys that its page lacks.
        let stops = pages.iter().filter_map(|page| page.next.clone());
        let first_stop = if order == Order::Ascending { stops.min() } else { stops.max() };
        let mut sorted = BTreeMap::new();
        sorted.extend(pages.into_iter().flat_map(|page| page.entries));
        let mut entries = Vec::from_iter(sorted);
        if order == Order::Descending {
            entries.reverse();
        }
        if let Some(stop) = &first_stop {
            entries.retain(|(key, _)| match order {
                Order::Ascending => key < stop,
                Order::Descending => key >= stop,
            });
        }
        let first_beyond_limit = entries.get(limit).map(|(key, _)| next_at(key, order));
        entries.truncate(limit);
        Self { entries, next: first_beyond_limit.or(first_stop) }
    }
}
