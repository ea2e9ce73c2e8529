//! The map of rows, with running sums over them.
//!
//! In a snapshot it is a list of blocks with a length u32 each: the [`Feeds`], and then the key and
//! the value of each row.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read, Write},
    ops::Range,
    sync::Arc,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::row::{self, Tag};
use crate::{
    base::{
        codec::{DecodeError, from_compact, to_compact},
        time::WallTime,
    },
    state::{
        items::{BLOCK_HEADER, read_block, write_block},
        restore_error::RestoreError,
        row_map::RowMap,
        rows::{Order, Row, RowTable, Rows, TableId, key_text},
        spans::SpanMap,
    },
};

/// A sample stands for so many bytes of items.
const SAMPLE_BYTES: u64 = 256 << 10;

/// The logs of all states in a group, and its feed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Logs {
    rows: RowMap,
    pub(super) head: LogHead,
    /// The keys of the changed states that have no revision in the feed yet.
    pub(super) unrecorded: BTreeSet<String>,
    /// Whether these must wait for a barrier, because replicas differ in the order of their commands.
    pub(crate) awaits_barrier: bool,
    /// While a hand-over copies from this replica: the rows that it must read again.
    pub(super) touched: Option<BTreeSet<Vec<u8>>>,
}

/// What the head of a replica on disk has of its logs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogHead {
    pub(super) feeds: Feeds,
    pub(super) sums: Sums,
}

/// What replicas share besides the rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Feeds {
    /// The changes of keys with these prefixes are recorded: all of a family, or tables of a keyspace.
    pub(super) by_prefix: BTreeMap<String, Listing>,
    /// The feed may lack changes up to these revisions.
    pub(super) dropped: SpanMap<u64>,
    /// The row at which the sweep after a hand-over goes on.
    pub(super) swept: Bytes,
}

/// How far a new feed has listed the data that was there before it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Listing {
    /// It goes on at the row of this item.
    Items(Bytes),
    /// It goes on at the state with this key.
    States(String),
    Complete,
}

/// With these, limits are checked and replicas are compared without a pass over the rows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sums {
    /// The length of all rows in a snapshot.
    pub(super) bytes: u64,
    pub(super) retired_bytes: u64,
    pub(super) floors: u64,
    /// It covers only the keys of the rows. So it is the same for any encoding of the items.
    digest: u64,
    /// Before this time, the first retired row was not made. Replicas may differ in it.
    pub(super) retired_since: Option<WallTime>,
}

impl Logs {
    pub(crate) fn on_disk(rows: &Arc<dyn Rows>, head: LogHead) -> Self {
        Self { rows: RowMap::Disk(RowTable::new(rows, TableId::Logs)), head, ..Self::default() }
    }

    pub(crate) fn head(&self) -> LogHead {
        self.head.clone()
    }

    /// Returns a copy for readers. It takes no time per row.
    pub(crate) fn copy_for_reading(&self) -> Self {
        if self.is_unused() {
            return Self::default();
        }
        Self { rows: self.rows.clone(), head: self.head(), ..Self::default() }
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.head.sums.bytes == 0 && !self.has_feed() && self.head.feeds.swept.is_empty()
    }

    /// Returns the hash by which replicas compare their logs, unless they have none.
    pub(crate) fn digest(&self) -> Option<u64> {
        let hash =
            || XxHash3_64::oneshot_with_seed(self.head.sums.digest, &to_compact(&self.head.feeds));
        (!self.is_unused()).then(hash)
    }

    /// Returns a hash of all rows with their values, unless there are none.
    pub(crate) fn digest_of_contents(&self) -> Option<u64> {
        let hash =
            |(row, value): Row| XxHash3_64::oneshot_with_seed(XxHash3_64::oneshot(&row), &value);
        let hash_all = || self.ascending(row::shared()).map(hash).fold(0, u64::wrapping_add);
        (!self.is_unused()).then(hash_all)
    }

    pub(crate) fn resident_bytes(&self) -> usize {
        match self.rows {
            RowMap::Memory(_) => self.head.sums.bytes as usize,
            RowMap::Disk(_) => 0,
        }
    }

    /// Returns the length of the rows that do not expire.
    pub(crate) fn lasting_bytes(&self) -> u64 {
        self.head.sums.bytes - self.head.sums.retired_bytes
    }

    /// Returns some keys, each with the bytes of items for which it stands.
    pub(crate) fn weights(&self) -> impl Iterator<Item = (String, u64)> {
        let samples = self.ascending(Tag::Sample.all());
        samples.map(|(row, weight)| (key_text(row::owner(&row)), row::split_number(&weight).0))
    }

    pub(super) fn get(&self, row: &[u8]) -> Option<Bytes> {
        self.rows.get(row)
    }

    pub(super) fn range(
        &self,
        rows: Range<Vec<u8>>,
        order: Order,
    ) -> Box<dyn Iterator<Item = Row> + '_> {
        self.rows.range(&rows.start, Some(&rows.end), order)
    }

    pub(super) fn ascending(&self, rows: Range<Vec<u8>>) -> Box<dyn Iterator<Item = Row> + '_> {
        self.range(rows, Order::Ascending)
    }

    /// Adds a row that does not exist. That reads nothing from the disk.
    pub(super) fn add(&mut self, row: &[u8], value: &[u8]) {
        self.rows.insert(row, value);
        if let Some((sample, weight)) = sample_of(row, value) {
            self.rows.insert(&sample, &weight.to_be_bytes());
        }
        if Tag::of(row) == Some(Tag::Retired) {
            let (time, _) = row::split_time(value);
            let since = self.head.sums.retired_since.get_or_insert(time);
            *since = time.min(*since);
        }
        self.count(row, value, 1);
    }

    /// Removes a row that has this value.
    pub(super) fn remove(&mut self, row: &[u8], value: &[u8]) {
        self.rows.remove(row);
        self.discount(row, value);
    }

    /// Replaces or removes a row that may exist. Returns its former value.
    pub(super) fn set(&mut self, row: &[u8], value: Option<&[u8]>) -> Option<Bytes> {
        let former = self.get(row);
        match (&former, value) {
            (Some(former), None) => self.remove(row, former),
            // The row itself is overwritten below, which is quicker than removing it.
            (Some(former), Some(_)) => self.discount(row, former),
            (None, _) => {}
        }
        if let Some(value) = value {
            self.add(row, value);
        }
        former
    }

    /// Takes a row out of the samples and the sums.
    fn discount(&mut self, row: &[u8], value: &[u8]) {
        if let Some((sample, _)) = sample_of(row, value) {
            self.rows.remove(&sample);
        }
        self.count(row, value, -1);
    }

    fn count(&mut self, row: &[u8], value: &[u8], sign: i64) {
        let Sums { bytes, retired_bytes, floors, digest, .. } = &mut self.head.sums;
        // A failed read of the disk may hide a row. The replica is then dropped.
        let change = |sum: &mut u64, by: usize| *sum = sum.saturating_add_signed(sign * by as i64);
        let length = 2 * BLOCK_HEADER + row.len() + value.len();
        change(bytes, length);
        match Tag::of(row) {
            Some(Tag::Retired) => change(retired_bytes, length),
            Some(Tag::Floor) => change(floors, 1),
            Some(Tag::Item | Tag::Latest | Tag::Change | Tag::Sample) | None => {}
        }
        *digest ^= XxHash3_64::oneshot(row);
        if let Some(touched) = &mut self.touched {
            touched.insert(row.to_vec());
        }
    }
}

/// Draws an item as a sample, with a chance in proportion to its length. Returns the sample's row,
/// and the bytes for which it stands.
fn sample_of(row: &[u8], value: &[u8]) -> Option<(Vec<u8>, u64)> {
    let rest = row.strip_prefix(&[Tag::Item as u8])?;
    let length = (row.len() + value.len()) as u64;
    let is_drawn = XxHash3_64::oneshot(rest) % SAMPLE_BYTES < length;
    is_drawn.then(|| (Tag::Sample.with(rest), length.max(SAMPLE_BYTES)))
}

/// Snapshots.
impl Logs {
    /// Returns the number of bytes that [`Self::write`] writes.
    pub(crate) fn encoded_bytes(&self) -> usize {
        if self.is_unused() {
            return 0;
        }
        2 * BLOCK_HEADER + to_compact(&self.head.feeds).len() + self.head.sums.bytes as usize
    }

    /// Writes nothing if there are no logs. Otherwise an empty block comes first, to tell them from
    /// the effects before.
    pub(crate) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.is_unused() {
            return Ok(());
        }
        write_block(out, &[])?;
        write_block(out, &to_compact(&self.head.feeds))?;
        for (row, value) in self.ascending(row::shared()) {
            write_block(out, &row)?;
            write_block(out, &value)?;
        }
        Ok(())
    }

    /// Reads what follows that empty block. Without `keeps_rows`, the rows are only checked.
    pub(crate) fn read(
        &mut self,
        input: &mut io::Take<&mut dyn Read>,
        keeps_rows: bool,
    ) -> Result<(), RestoreError> {
        let mut row = Vec::new();
        let mut value = Vec::new();
        self.head.feeds = from_compact(read_block(input, &mut value)?, "feeds")?;
        while input.limit() > 0 {
            Tag::of(read_block(input, &mut row)?).ok_or(DecodeError::Invalid("row of a log"))?;
            read_block(input, &mut value)?;
            if keeps_rows {
                self.add(&row, &value);
            }
        }
        Ok(())
    }
}
