//! Lists the keys of a group in pages, and merges the pages of several groups.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::effects::{EXAMINED_MAX, PAGE_LIMIT};

/// The maximum number of keys in a page.
pub const PAGE_KEYS_MAX: usize = PAGE_LIMIT.items;

/// Returns the first text that sorts after `text`.
pub fn successor(text: &str) -> String {
    format!("{text}\0")
}

/// Returns how many of `entries` begin within the first `bytes_max` bytes of a page. So the first
/// entry always counts, however large it is.
pub fn count_within(entries: &[(String, Bytes)], bytes_max: usize) -> usize {
    let (count, _bytes) = measure_within(entries, bytes_max);
    count
}

/// Returns what [`count_within`] does, and the bytes of those entries.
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
    /// The start of the rest, if there may be one.
    pub next: Option<String>,
}

/// Returns whether a page seems to have ended because its group has read much from the disk. The
/// group has not read the next key then, and names the successor of the last one.
#[doc(hidden)]
pub fn has_spent_read_budget(page: &KeyPage) -> bool {
    page.next.as_ref().is_some_and(|next| next.ends_with('\0'))
}

impl KeyRange {
    /// Returns the lowest key that the range can have.
    #[doc(hidden)]
    pub fn first(&self) -> &str {
        (&self.start).max(&self.prefix)
    }

    /// Returns whether a key from [`first`](Self::first) on is in the range.
    #[doc(hidden)]
    pub fn reaches(&self, key: &str) -> bool {
        key.starts_with(&self.prefix) && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Builds one page of a scan from the sorted `keys`, which begin at the range's first key.
    /// `answer` returns the value to list with a key, or `None` to leave the key out.
    ///
    /// Entries, bytes, examined keys and reads from the disk are all limited, so that a query stays
    /// short even if it skips most keys. If a limit ends the page, the scan goes on at `next`.
    pub(crate) fn page<E>(
        &self,
        keys: &mut dyn Iterator<Item = impl AsRef<str>>,
        answer: &dyn Fn(&str) -> Option<Result<Bytes, E>>,
        is_budget_spent: &dyn Fn() -> bool,
    ) -> Result<KeyPage, E> {
        let keys_max = self.limit.clamp(1, PAGE_KEYS_MAX);
        let mut page = KeyPage::default();
        let mut bytes = 0;
        for (examined, key) in keys.take_while(|key| self.reaches(key.as_ref())).enumerate() {
            let key = key.as_ref();
            if page.entries.len() >= keys_max || examined >= EXAMINED_MAX {
                page.next = Some(key.to_owned());
                break;
            }
            if let Some(answer) = answer(key).transpose()? {
                bytes += key.len() + answer.len();
                // The first entry may have any size, so that the scan always advances.
                if bytes > PAGE_LIMIT.bytes && !page.entries.is_empty() {
                    page.next = Some(key.to_owned());
                    break;
                }
                page.entries.push((key.to_owned(), answer));
            }
            if is_budget_spent() {
                page.next = Some(successor(key));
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
        // From this key on, some group may have keys that its page lacks.
        let first_unread = pages.iter().filter_map(|page| page.next.clone()).min();
        let mut sorted = BTreeMap::new();
        sorted.extend(pages.into_iter().flat_map(|page| page.entries));

        let is_covered = |key: &String| first_unread.as_ref().is_none_or(|unread| key < unread);
        let mut covered = sorted.into_iter().filter(|(key, _)| is_covered(key));
        let entries = covered.by_ref().take(limit).collect();
        let first_beyond_limit = covered.next().map(|(key, _)| key);
        Self { entries, next: first_beyond_limit.or(first_unread) }
    }
}
