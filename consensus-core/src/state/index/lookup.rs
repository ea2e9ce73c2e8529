//! Reads a page of an index in one group, and merges the pages of several groups.

use std::{borrow::Cow, cmp::Ordering, collections::BTreeMap, ops::Bound};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    Indexes, Order, Values,
    tables::{Table, read_values},
    values::VALUE_END,
};
use crate::state::{
    items::{EXAMINED_MAX, PAGE_LIMIT},
    scan::{end_of_prefix, measure_within, successor},
    transaction_id::TransactionId,
};

/// A value followed by this character sorts just after all entries with that value.
const ABOVE_KEYS: char = '\u{1}';

/// A request for one page of an index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lookup {
    /// The name of the index.
    pub index: String,
    /// The version of the index in the caller's program.
    pub version: u32,
    /// The entries whose values the caller wants. It is the same for all pages.
    pub wanted: Interval,
    /// Limits `wanted` to the entries that this page may have.
    pub unread: Interval,
    /// The direction in which the index is read.
    pub order: Order,
    /// The beginning of all keys.
    pub key_prefix: String,
    /// The number of keys in a page. With `None`, they are only counted.
    pub limit: Option<usize>,
    /// The query that each state answers.
    pub query: Option<Bytes>,
    /// What the group has answered with [`LookupAnswer::Await`]; `None` in a first request.
    pub awaited: Option<Vec<TransactionId>>,
}

/// A group's answer to a [`Lookup`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LookupAnswer {
    /// The first of the requested entries.
    Page(EntryPage),
    /// These transactions are prepared, and may have been committed before the lookup began. The
    /// caller repeats its request with them, and that request waits until they have ended.
    Await(Vec<TransactionId>),
    /// The replica cannot give a correct answer.
    Refused(Refusal),
}

/// Why a replica refuses a lookup. The text continues a sentence that begins with the index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The replica's program has no index of this name and version.
    #[error(
        "is missing on a node, or has another version there; repeat the lookup when the caller and \
         all nodes run the same release"
    )]
    OtherRelease,
    /// The values of a state are not known.
    #[error(
        "cannot include the key {key:?}, because {reason}; change or delete that state, or correct \
         the method"
    )]
    Failed {
        /// The key of that state.
        key: String,
        /// What went wrong.
        reason: String,
    },
    /// The index method does not depend on the state alone, as seen for this key.
    #[error(
        "has returned different values for the same state of the key {0:?}; let its method read \
         nothing but the state"
    )]
    Unstable(String),
    /// The replica is on disk, and has not added all its states to the index yet.
    #[error("is still being built; repeat the lookup later, and see `status` for the progress")]
    Building,
}

impl Order {
    fn compare(self, first: &str, second: &str) -> Ordering {
        match self {
            Self::Ascending => first.cmp(second),
            Self::Descending => second.cmp(first),
        }
    }
}

/// The entries from `start` up to, but without, `end`. By default these are all entries, and each
/// method can only narrow them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interval {
    start: String,
    end: Option<String>,
}

impl Interval {
    /// Keeps the entries whose encoded values lie between two bounds.
    pub fn keep_values(&mut self, lower: Bound<&str>, upper: Bound<&str>) {
        match lower {
            Bound::Included(value) => self.raise_start(value),
            Bound::Excluded(value) => self.raise_start(&format!("{value}{ABOVE_KEYS}")),
            Bound::Unbounded => {}
        }
        match upper {
            Bound::Included(value) => self.lower_end(&format!("{value}{ABOVE_KEYS}")),
            Bound::Excluded(value) => self.lower_end(value),
            Bound::Unbounded => {}
        }
    }

    /// Keeps the entries whose encoded values begin with `prefix`.
    pub fn keep_prefix(&mut self, prefix: &str) {
        self.raise_start(prefix);
        if let Some(end) = end_of_prefix(prefix) {
            self.lower_end(&end);
        }
    }

    /// Keeps the entries that are read after `entry`.
    pub fn keep_after(&mut self, entry: &str, order: Order) {
        match order {
            Order::Ascending => self.raise_start(&successor(entry)),
            Order::Descending => self.lower_end(entry),
        }
    }

    /// Keeps `entry`, and the entries that are read before it.
    pub fn keep_through(&mut self, entry: &str, order: Order) {
        match order {
            Order::Ascending => self.lower_end(&successor(entry)),
            Order::Descending => self.raise_start(entry),
        }
    }

    fn raise_start(&mut self, start: &str) {
        if start > self.start.as_str() {
            start.clone_into(&mut self.start);
        }
    }

    fn lower_end(&mut self, end: &str) {
        if self.end.as_deref().is_none_or(|present| end < present) {
            self.end = Some(end.to_owned());
        }
    }

    pub(super) fn contains(&self, entry: &str) -> bool {
        entry >= self.start.as_str() && self.end.as_deref().is_none_or(|end| entry < end)
    }

    fn is_single_value(&self) -> bool {
        self.end.as_deref().and_then(|end| end.strip_suffix(ABOVE_KEYS)) == Some(&self.start)
    }

    /// Returns the start and the end of the entries that are in both intervals.
    pub(super) fn intersection<'a>(&'a self, other: &'a Self) -> (&'a str, Option<&'a str>) {
        let start = self.start.as_str().max(&other.start);
        let end = self.end.iter().chain(&other.end).min();
        // A `BTreeSet` panics if a range ends before its start.
        let end = end.map(|end| end.as_str().max(start));
        (start, end)
    }
}

/// Returns the key that an entry ends with.
pub fn key_of_entry(entry: &str) -> &str {
    entry.split_once(VALUE_END).map_or("", |(_, key)| key)
}

/// Entries in the order of a lookup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryPage {
    /// The entries, each with its state's answer to the query.
    pub entries: Vec<(String, Bytes)>,
    /// The number of keys, if the lookup only counts them.
    pub count: u64,
    /// The entry after which the next page begins; `None` if there are no further entries.
    pub resume_after: Option<String>,
}

impl EntryPage {
    /// Merges the pages of several groups. The result ends at the earliest entry at which any
    /// group has stopped, since that group may have further entries before those of the others.
    pub fn merge(pages: Vec<Self>, order: Order) -> Self {
        let stops = pages.iter().filter_map(|page| page.resume_after.as_ref());
        let resume_after = stops.min_by(|first, second| order.compare(first, second)).cloned();
        let mut entries = Vec::from_iter(pages.into_iter().flat_map(|page| page.entries));
        if let Some(resume_after) = &resume_after {
            entries.retain(|(entry, _)| order.compare(entry, resume_after).is_le());
        }
        entries.sort_unstable_by(|(first, _), (second, _)| order.compare(first, second));
        Self { entries, count: 0, resume_after }
    }

    /// Keeps up to `limit` entries, and none that begins after `bytes_max`. Returns whether the page
    /// is full.
    pub fn truncate(&mut self, limit: usize, bytes_max: usize) -> bool {
        let (count, bytes) = measure_within(&self.entries, bytes_max);
        let length = count.min(limit);
        if length < self.entries.len() {
            self.entries.truncate(length);
            self.resume_after = self.entries.last().map(|(entry, _)| entry.clone());
            return true;
        }
        length == limit || bytes >= bytes_max
    }
}

/// Answers a lookup from the indexes and the states of one replica. `E` is the error of a query.
pub(crate) struct Reader<'a, E> {
    pub(crate) lookup: &'a Lookup,
    /// Returns whether the lookup covers a key, whatever its values are.
    pub(crate) is_covered: &'a dyn Fn(&str) -> bool,
    /// Takes a key and the name of an index, and adds the values of that state.
    pub(crate) add_values: &'a dyn Fn(&str, &str, &mut Values),
    /// Takes a key and a query, and returns the answer of that state.
    pub(crate) answer: &'a dyn Fn(&str, &Bytes) -> Result<Bytes, E>,
    /// Returns whether so much was read from the disk that the page should end.
    pub(crate) is_budget_spent: &'a dyn Fn() -> bool,
}

impl<E> Reader<'_, E> {
    /// Returns the page that the lookup asks for, unless the index is missing or may be wrong.
    pub(crate) fn read(&self, indexes: &Indexes) -> Result<LookupAnswer, E> {
        let table = indexes.find(&self.lookup.index, self.lookup.version);
        let Some(table) = table.filter(|table| !table.definition.is_total) else {
            return Ok(LookupAnswer::Refused(Refusal::OtherRelease));
        };
        if let Some(refusal) = self.refusal_by(table) {
            return Ok(LookupAnswer::Refused(refusal));
        }
        let Lookup { wanted, unread, order, .. } = self.lookup;
        let (start, end) = wanted.intersection(unread);
        let may_repeat_keys = table.definition.is_multi_valued && !wanted.is_single_value();
        let page = self.page(&mut table.entries.range(start, end, *order), may_repeat_keys)?;
        Ok(LookupAnswer::Page(page))
    }

    /// Returns why an index may lack entries that the lookup asks for, or have wrong ones.
    fn refusal_by(&self, table: &Table) -> Option<Refusal> {
        if table.unbuilt_from.is_some() {
            return Some(Refusal::Building);
        }
        table.refusal(self.is_covered)
    }

    /// Lists or counts the first of `entries`. Listed keys, bytes and examined keys are limited, so
    /// the group's other callers need not wait long.
    fn page(
        &self,
        entries: &mut dyn Iterator<Item = Cow<'_, str>>,
        may_repeat_keys: bool,
    ) -> Result<EntryPage, E> {
        let keys_max = self.lookup.limit.map(|limit| limit.clamp(1, PAGE_LIMIT.items));
        let mut page = EntryPage::default();
        let mut bytes = 0;
        let mut first_values = BTreeMap::<String, String>::new();
        let mut current = None;
        // The caller may be authorized for one prefix only, and `resume_after` must not reveal other
        // keys. So a page never ends at such a key, however many of them it must pass.
        let entries =
            entries.filter(|entry| key_of_entry(entry).starts_with(&self.lookup.key_prefix));
        let mut examined = 0;
        for entry in entries {
            let previous = current.take();
            let entry: &Cow<'_, str> = current.insert(entry);
            let is_new_key = !first_values.contains_key(key_of_entry(entry));
            let has_worked_enough = examined >= EXAMINED_MAX
                || (examined > 0 && is_new_key && (self.is_budget_spent)());
            if keys_max == Some(page.entries.len()) || has_worked_enough {
                page.resume_after = previous.map(Cow::into_owned);
                break;
            }
            let key = key_of_entry(entry);
            // Further entries of a key are not counted. Passing them costs less than reading all of
            // its values again for another page.
            if is_new_key {
                examined += 1;
            }
            if !(self.is_covered)(key) {
                continue;
            }
            // A key with several wanted values is listed once, at the first of them.
            if may_repeat_keys {
                let first_value =
                    first_values.entry(key.to_owned()).or_insert_with(|| self.first_value(key));
                if !entry.starts_with(first_value.as_str()) {
                    continue;
                }
            }
            if keys_max.is_none() {
                page.count += 1;
                continue;
            }
            let answer = match &self.lookup.query {
                Some(query) => (self.answer)(key, query)?,
                None => Bytes::new(),
            };
            bytes += entry.len() + answer.len();
            // The first entry may have any size, so that the lookup always advances.
            if bytes > PAGE_LIMIT.bytes && !page.entries.is_empty() {
                page.resume_after = previous.map(Cow::into_owned);
                break;
            }
            page.entries.push((entry.to_string(), answer));
        }
        Ok(page)
    }

    /// Returns the wanted value of a state that the lookup reaches first, on this or an earlier page.
    fn first_value(&self, key: &str) -> String {
        let Lookup { index, wanted, order, .. } = self.lookup;
        let mut values = Values::default();
        read_values(index, &|index, values| (self.add_values)(key, index, values), &mut values);
        let wanted_values = values.sorted().into_iter().filter(|value| wanted.contains(value));
        let first = wanted_values.min_by(|first, second| order.compare(first, second));
        first.unwrap_or_default().to_owned()
    }
}
