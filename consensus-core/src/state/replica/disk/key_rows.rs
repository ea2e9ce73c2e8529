//! The storage of idempotency keys on disk. It behaves as `key_log.rs` does in memory.
//!
//! ```text
//! by number   number u64 (big-endian) -> time u64 | digest u128 | length u8 | value | key
//! by name     key -> number u64 (big-endian)
//! ```
//!
//! Millions of keys can expire at one entry. So expiry only raises the number of the first valid
//! record, and the rows before it are deleted later, in the background.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    base::time::WallTime,
    state::{
        replica::{key_log::Record, key_table::FoundRecord},
        rows::{Order, RowTable, Rows, TableId},
    },
};

/// The number of records that one [`Segment`] describes.
const SEGMENT: u64 = if cfg!(test) { 8 } else { 1_024 };

#[derive(Clone, Debug)]
pub(in crate::state::replica) struct KeyRows {
    by_number: RowTable,
    by_name: RowTable,
    pub(in crate::state::replica) summary: KeySummary,
}

/// What lets keys be counted and expired without reading all of them. It is stored in the head.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::state::replica) struct KeySummary {
    /// The numbers of the records that have not expired. Some of them were removed.
    pub(in crate::state::replica) numbers: Range<u64>,
    pub(in crate::state::replica) len: usize,
    /// The rows of all records before this number are deleted.
    deleted_before: u64,
    /// No record is older than this.
    oldest: WallTime,
    /// The first one has the start of `numbers`.
    segments: VecDeque<Segment>,
    /// What is added to the times in the rows.
    offset: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Segment {
    /// The number of records that have neither expired nor been removed.
    len: usize,
    /// No record in this segment or an earlier one is younger than this.
    youngest: WallTime,
}

impl KeyRows {
    pub(in crate::state::replica) fn new(rows: &Arc<dyn Rows>, summary: KeySummary) -> Self {
        Self {
            by_number: RowTable::new(rows, TableId::KeysByNumber),
            by_name: RowTable::new(rows, TableId::KeysByName),
            summary,
        }
    }

    pub(in crate::state::replica) fn advance(&mut self, milliseconds: u64) {
        let summary = &mut self.summary;
        summary.offset = summary.offset.wrapping_add(milliseconds);
        summary.oldest.0 += milliseconds;
        for segment in &mut summary.segments {
            segment.youngest.0 += milliseconds;
        }
    }

    pub(in crate::state::replica) fn iter_from(
        &self,
        number: u64,
    ) -> impl Iterator<Item = (u64, FoundRecord<'_>)> {
        let Range { start, end } = self.summary.numbers;
        self.records(number.max(start)..end, Order::Ascending)
    }

    pub(in crate::state::replica) fn latest(&self) -> WallTime {
        let last = self.records(self.summary.numbers.clone(), Order::Descending).next();
        last.map(|(_, record)| record.at).unwrap_or_default()
    }

    pub(in crate::state::replica) fn find(&self, key: &[u8]) -> Option<(u64, FoundRecord<'_>)> {
        let number = self.valid_number_of(key)?;
        let row = self.by_number.get(&number.to_be_bytes());
        let record = self.by_number.fail_if_none(row.and_then(|row| self.decode(&row)))?;
        Some((number, record))
    }

    pub(in crate::state::replica) fn push(
        &mut self,
        Record { at, key, digest, value }: Record<'_>,
    ) -> u64 {
        let summary = &mut self.summary;
        let number = summary.numbers.end;
        let length = u8::try_from(value.len()).expect("long replies are kept elsewhere");
        let time = at.0.wrapping_sub(summary.offset).to_le_bytes();
        let row = [&time[..], &digest.to_le_bytes(), &[length], value, key].concat();
        self.by_number.insert(&number.to_be_bytes(), row);
        self.by_name.insert(key, number.to_be_bytes().to_vec());

        let youngest = summary.segments.back().map_or(at, |last| last.youngest.max(at));
        if number.is_multiple_of(SEGMENT) {
            summary.segments.push_back(Segment { len: 0, youngest });
        }
        let segment = summary.segments.back_mut().expect("a segment has begun");
        segment.len += 1;
        segment.youngest = youngest;
        summary.oldest = if summary.len == 0 { at } else { summary.oldest.min(at) };
        summary.numbers.end += 1;
        summary.len += 1;
        number
    }

    pub(in crate::state::replica) fn remove(&mut self, key: &[u8]) -> Option<u64> {
        let number = self.valid_number_of(key)?;
        self.by_name.remove(key);
        self.by_number.remove(&number.to_be_bytes());
        let place = self.segment_of(number);
        self.summary.segments.get_mut(place)?.len -= 1;
        self.summary.len -= 1;
        Some(number)
    }

    pub(in crate::state::replica) fn first_from(&self, time: WallTime) -> u64 {
        let KeySummary { numbers, oldest, segments, .. } = &self.summary;
        if *oldest >= time {
            return numbers.start;
        }
        let older_segments = segments.partition_point(|segment| segment.youngest < time) as u64;
        let first_candidate = (numbers.start / SEGMENT + older_segments) * SEGMENT;
        let found = self.iter_from(first_candidate).find(|(_, record)| record.at >= time);
        found.map_or(numbers.end, |(number, _)| number)
    }

    pub(in crate::state::replica) fn count_before(&self, number: u64) -> usize {
        let whole_segments = self.summary.segments.iter().take(self.segment_of(number));
        let in_whole_segments: usize = whole_segments.map(|segment| segment.len).sum();
        let segment_start = self.summary.numbers.start.max(number - number % SEGMENT);
        in_whole_segments + self.records(segment_start..number, Order::Ascending).count()
    }

    pub(in crate::state::replica) fn expire_before(&mut self, number: u64) {
        if number == self.summary.numbers.start {
            return;
        }
        let expired = self.count_before(number);
        let whole_segments = self.segment_of(number);
        let oldest = self.iter_from(number).next().map(|(_, record)| record.at);
        let summary = &mut self.summary;
        let in_whole_segments: usize =
            summary.segments.drain(..whole_segments).map(|segment| segment.len).sum();
        if let Some(first) = summary.segments.front_mut() {
            first.len -= expired - in_whole_segments;
        }
        summary.numbers.start = number;
        summary.len -= expired;
        summary.oldest = oldest.unwrap_or_default();
    }

    /// Returns the numbers of the expired records that still have rows.
    pub(in crate::state::replica) fn expired(&self) -> Range<u64> {
        self.summary.deleted_before..self.summary.numbers.start
    }

    /// Deletes the rows of up to `limit` expired records. Returns false if there were none.
    pub(in crate::state::replica) fn delete_expired(&mut self, limit: u64) -> bool {
        let start = self.summary.deleted_before;
        let end = self.summary.numbers.start.min(start + limit);
        for (number, record) in self.records(start..end, Order::Ascending) {
            self.by_number.remove(&number.to_be_bytes());
            // A caller may have used the key again since it has expired.
            if self.number_of(&record.key) == Some(number) {
                self.by_name.remove(&record.key);
            }
        }
        self.summary.deleted_before = end;
        end > start
    }

    fn number_of(&self, key: &[u8]) -> Option<u64> {
        let row = self.by_name.get(key)?;
        self.by_name.fail_if_none(decode_number(&row))
    }

    fn valid_number_of(&self, key: &[u8]) -> Option<u64> {
        self.number_of(key).filter(|number| self.summary.numbers.contains(number))
    }

    fn segment_of(&self, number: u64) -> usize {
        (number / SEGMENT - self.summary.numbers.start / SEGMENT) as usize
    }

    fn records(
        &self,
        Range { start, end }: Range<u64>,
        order: Order,
    ) -> impl Iterator<Item = (u64, FoundRecord<'_>)> {
        let rows = self.by_number.range(&start.to_be_bytes(), Some(&end.to_be_bytes()), order);
        rows.map_while(|(number, row)| {
            self.by_number.fail_if_none(decode_number(&number).zip(self.decode(&row)))
        })
    }

    fn decode(&self, row: &[u8]) -> Option<FoundRecord<'_>> {
        let Record { at, key, digest, value } = Record::decode(row, self.summary.offset)?;
        Some(FoundRecord { at, key: key.to_vec().into(), digest, value: value.to_vec().into() })
    }
}

fn decode_number(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}
