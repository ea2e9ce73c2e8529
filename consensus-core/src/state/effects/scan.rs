//! Lists the keys of a group in pages.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{EXAMINED_MAX, PAGE_LIMIT};

/// The maximum number of keys in a page.
pub const PAGE_KEYS_MAX: usize = PAGE_LIMIT.items;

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

impl KeyRange {
    #[doc(hidden)]
    pub fn first(&self) -> &str {
        (&self.start).max(&self.prefix)
    }

    /// Returns whether a key from [`first`](Self::first) on is in the range.
    #[doc(hidden)]
    pub fn reaches(&self, key: &str) -> bool {
        key.starts_with(&self.prefix) && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Fills a page with `keys`, which begin at [`first`](Self::first). `answer` returns `None` for
    /// a key without a state.
    pub(crate) fn page<E>(
        &self,
        keys: &mut dyn Iterator<Item = &str>,
        answer: &dyn Fn(&str) -> Option<Result<Bytes, E>>,
    ) -> Result<KeyPage, E> {
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for (examined, key) in keys.take_while(|key| self.reaches(key)).enumerate() {
            if entries.len() < self.limit.clamp(1, PAGE_KEYS_MAX) && examined < EXAMINED_MAX {
                let Some(answer) = answer(key).transpose()? else { continue };
                bytes += key.len() + answer.len();
                if bytes <= PAGE_LIMIT.bytes || entries.is_empty() {
                    entries.push((key.to_owned(), answer));
                    continue;
                }
            }
            return Ok(KeyPage { entries, next: Some(key.to_owned()) });
        }
        Ok(KeyPage { entries, next: None })
    }
}

impl KeyPage {
    /// Merges the pages of all groups of a family, as far as each of them reaches.
    pub fn merge(pages: Vec<Self>, limit: usize) -> Self {
        let next = pages.iter().filter_map(|page| page.next.clone()).min();
        let mut sorted = std::collections::BTreeMap::new();
        sorted.extend(pages.into_iter().flat_map(|page| page.entries));
        let mut covered =
            sorted.into_iter().filter(|(key, _)| next.as_ref().is_none_or(|next| key < next));
        Self {
            entries: covered.by_ref().take(limit).collect(),
            next: covered.next().map(|(key, _)| key).or(next),
        }
    }
}
