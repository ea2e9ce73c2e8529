//! The sorted map of byte strings in which a family on disk keeps its data.
//!
//! The host implements [`Rows`], with a cache and a file behind it. A replica divides the map into
//! tables by the first byte of each key.
//!
//! # Failed reads
//!
//! Reads return no errors, because a command cannot be stopped halfway. A read that fails finds
//! nothing, and sets [`Rows::failure`] for good. The caller must check that after each read. The
//! server does so after each entry and query, and then drops the whole replica.

use std::{fmt, ops::Range, panic::RefUnwindSafe, sync::Arc};

use bytes::Bytes;

/// Keys that begin with this byte belong to the host.
pub const HOST_TABLE: u8 = 0;

/// Most ranges end after a few rows, so the first page is short. Later ones grow up to the maximum.
const FIRST_PAGE_ROWS: usize = 4;
const PAGE_ROWS_MAX: usize = 256;

/// The key and the value of a row.
pub type Row = (Bytes, Bytes);

/// The rows of one replica. Reads may wait for the disk. The host decides when changes are written.
pub trait Rows: fmt::Debug + Send + Sync + RefUnwindSafe {
    /// Returns the value of a row.
    fn get(&self, key: &[u8]) -> Option<Bytes>;

    /// Returns the value of a row, without adding it to a cache.
    fn peek(&self, key: &[u8]) -> Option<Bytes> {
        self.get(key)
    }

    /// Sets the value of a row. `None` deletes the row.
    fn set(&self, key: Vec<u8>, value: Option<Bytes>);

    /// Returns the first rows of a range in this order: at most `count`, and at least one if the
    /// range has any.
    fn page(&self, keys: Range<&[u8]>, order: Order, count: usize) -> Vec<Row>;

    /// Returns a copy that later changes do not affect. It takes no time per row.
    fn fork(&self) -> Arc<dyn Rows>;

    /// Sets the failure, unless there is one already.
    fn fail(&self, failure: ReadFailure);

    /// Returns why a read has failed, if any has.
    fn failure(&self) -> Option<ReadFailure>;

    /// Returns the bytes of all rows that reads have returned so far.
    fn bytes_read(&self) -> u64 {
        0
    }

    /// Returns the limits for large states.
    fn limits(&self) -> RowLimits {
        RowLimits::USUAL
    }
}

/// How a replica treats large states. No result depends on this, so replicas may differ in it.
#[derive(Clone, Copy, Debug)]
pub struct RowLimits {
    /// A longer state is stored in pieces of this length.
    pub piece_bytes: usize,
    /// The pieces of a longer state are not cached, since they would displace too many other rows.
    pub cached_state_bytes: usize,
    /// Changed states are encoded once they take more memory than this, even within an entry.
    pub decoded_bytes: usize,
}

impl RowLimits {
    /// The limits without a budget for memory. Each piece nearly fills 64 KiB of a file.
    pub const USUAL: Self =
        Self { piece_bytes: 63 << 10, cached_state_bytes: usize::MAX, decoded_bytes: usize::MAX };
}

/// The direction in which sorted data is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Order {
    /// The lowest value comes first.
    #[default]
    Ascending,
    /// The highest value comes first.
    Descending,
}

/// The reason why the results of reads must not be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadFailure {
    /// The file cannot be read.
    #[error("{0}")]
    File(String),
    /// A state is intact, but does not fit the type that this program has.
    #[error(
        "the state of {key:?} on disk has another type than this program has: {reason}; add \
         `#[serde(default)]` to a new field, or add or correct an `upcast`"
    )]
    OtherState {
        /// The key of the state.
        key: String,
        /// What does not fit.
        reason: String,
    },
}

/// The tables of a replica. The numbers are stored in files.
#[derive(Clone, Copy, Debug)]
pub(crate) enum TableId {
    Head = 1,
    States = 2,
    KeysByNumber = 3,
    KeysByName = 4,
    TimersByTime = 5,
    TimersByName = 6,
    IndexEntries = 7,
    Pieces = 8,
    Logs = 9,
}

/// The rows whose keys have one prefix. Its methods take and return keys without that prefix.
///
/// A clone is a [fork](Rows::fork), so a copy of a replica does not change with the original.
#[derive(Debug)]
pub(crate) struct RowTable {
    rows: Arc<dyn Rows>,
    prefix: Vec<u8>,
}

impl Clone for RowTable {
    fn clone(&self) -> Self {
        Self { rows: self.rows.fork(), prefix: self.prefix.clone() }
    }
}

impl RowTable {
    pub(crate) fn new(rows: &Arc<dyn Rows>, id: TableId) -> Self {
        Self { rows: Arc::clone(rows), prefix: vec![id as u8] }
    }

    /// Returns a numbered part of this table as a table of its own.
    pub(crate) fn part(&self, number: u32) -> Self {
        Self { rows: Arc::clone(&self.rows), prefix: self.full_key(&number.to_be_bytes()) }
    }

    /// Returns the same table. Unlike a clone, it sees later changes.
    pub(crate) fn share(&self) -> Self {
        Self { rows: Arc::clone(&self.rows), prefix: self.prefix.clone() }
    }

    pub(crate) fn rows(&self) -> &Arc<dyn Rows> {
        &self.rows
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.rows.get(&self.full_key(key))
    }

    pub(crate) fn peek(&self, key: &[u8]) -> Option<Bytes> {
        self.rows.peek(&self.full_key(key))
    }

    pub(crate) fn insert(&self, key: &[u8], value: Vec<u8>) {
        // The host counts a row by its length, so the row must have no spare capacity.
        self.rows.set(self.full_key(key), Some(value.into_boxed_slice().into()));
    }

    pub(crate) fn remove(&self, key: &[u8]) {
        self.rows.set(self.full_key(key), None);
    }

    /// Returns the rows from the key `first` on.
    pub(crate) fn iter_from(&self, first: &[u8]) -> RowRange {
        self.range(first, None, Order::Ascending)
    }

    /// Returns the rows from `start` up to, but without, `end`.
    pub(crate) fn range(&self, start: &[u8], end: Option<&[u8]>, order: Order) -> RowRange {
        let end = end.map_or_else(|| self.first_key_after_table(), |end| self.full_key(end));
        RowRange {
            rows: Arc::clone(&self.rows),
            prefix_bytes: self.prefix.len(),
            unread: self.full_key(start)..end,
            order,
            page: Vec::new().into_iter(),
            page_rows: FIRST_PAGE_ROWS,
        }
    }

    /// Passes on what was decoded from a row. If that is nothing, the file counts as damaged.
    pub(crate) fn fail_if_none<T>(&self, decoded: Option<T>) -> Option<T> {
        if decoded.is_none() {
            let reason = format!("a row in table {:?} is missing or invalid", self.prefix);
            self.rows.fail(ReadFailure::File(reason));
        }
        decoded
    }

    fn full_key(&self, key: &[u8]) -> Vec<u8> {
        [&self.prefix, key].concat()
    }

    fn first_key_after_table(&self) -> Vec<u8> {
        let mut key = self.prefix.clone();
        while key.pop_if(|last| *last == u8::MAX).is_some() {}
        *key.last_mut().expect("no table has the number 255") += 1;
        key
    }
}

/// Reads a range of a table, a page at a time. Rows that it has returned may be changed meanwhile.
pub(crate) struct RowRange {
    rows: Arc<dyn Rows>,
    prefix_bytes: usize,
    unread: Range<Vec<u8>>,
    order: Order,
    page: std::vec::IntoIter<Row>,
    page_rows: usize,
}

impl RowRange {
    fn read_page(&mut self) {
        let Range { start, end } = &mut self.unread;
        let page = self.rows.page(start.as_slice()..end.as_slice(), self.order, self.page_rows);
        match (page.last(), self.order) {
            (Some((last, _)), Order::Ascending) => *start = [last.as_ref(), &[0]].concat(),
            (Some((last, _)), Order::Descending) => *end = last.to_vec(),
            (None, _) => end.clear(),
        }
        self.page = page.into_iter();
        self.page_rows = PAGE_ROWS_MAX.min(4 * self.page_rows);
    }
}

impl Iterator for RowRange {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        if self.page.len() == 0 && !self.unread.is_empty() {
            self.read_page();
        }
        let (mut key, value) = self.page.next()?;
        bytes::Buf::advance(&mut key, self.prefix_bytes);
        Some((key, value))
    }
}

/// Returns the key of a row in a table whose keys are texts.
pub(crate) fn key_text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

#[cfg(test)]
#[allow(clippy::disallowed_types, reason = "the lock stands in for the host")]
pub(crate) mod tests {
    use std::{collections::BTreeMap, sync::Mutex};

    use super::*;

    /// Rows without a file.
    #[derive(Debug, Default)]
    pub(crate) struct MemoryRows(Mutex<BTreeMap<Bytes, Bytes>>);

    impl Rows for MemoryRows {
        fn get(&self, key: &[u8]) -> Option<Bytes> {
            self.0.lock().unwrap().get(key).cloned()
        }

        fn set(&self, key: Vec<u8>, value: Option<Bytes>) {
            let mut rows = self.0.lock().unwrap();
            match value {
                Some(value) => rows.insert(key.into(), value),
                None => rows.remove(&*key),
            };
        }

        fn page(&self, keys: Range<&[u8]>, order: Order, count: usize) -> Vec<Row> {
            let rows = self.0.lock().unwrap();
            let range =
                rows.range(Bytes::copy_from_slice(keys.start)..Bytes::copy_from_slice(keys.end));
            let range = range.map(|(key, value)| (key.clone(), value.clone()));
            match order {
                Order::Ascending => range.take(count).collect(),
                Order::Descending => range.rev().take(count).collect(),
            }
        }

        fn fork(&self) -> Arc<dyn Rows> {
            Arc::new(Self(Mutex::new(self.0.lock().unwrap().clone())))
        }

        fn fail(&self, failure: ReadFailure) {
            panic!("{failure}");
        }

        fn failure(&self) -> Option<ReadFailure> {
            None
        }
    }

    // Goal: a range has the rows of its own part, over several pages and in both directions.
    #[test]
    fn range_stays_within_its_table() {
        let rows: Arc<dyn Rows> = Arc::new(MemoryRows::default());
        let table = RowTable::new(&rows, TableId::IndexEntries);
        for part in [254, 255, 256] {
            (0..=u8::MAX).for_each(|key| table.part(part).insert(&[key], Vec::new()));
        }
        let keys = |order| table.part(255).range(&[], None, order).map(|(key, _)| key[0]);
        assert!(keys(Order::Ascending).eq(0..=u8::MAX));
        assert!(keys(Order::Descending).eq((0..=u8::MAX).rev()));
    }
}
