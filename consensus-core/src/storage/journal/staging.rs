//! The staged records, in batches as they will be written.

use std::collections::VecDeque;

use super::batch;
use crate::contract::process::{GroupId, Token};

/// One buffer for all records that were appended but not committed, with the same layout as on the
/// disk.
///
/// A new batch starts only when the previous one is full or was already written once. Only the
/// first batch can go to the current segment; each later one starts a new segment.
#[derive(Debug)]
pub(super) struct Staging {
    bytes: Vec<u8>,
    batches: VecDeque<Planned>,
    records: Vec<(GroupId, Token)>,
    /// The maximum length of a batch, which fills a whole segment.
    batch_bytes_max: usize,
}

/// A batch that will be written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Planned {
    /// Whether it is the first batch of a segment that must be created.
    pub(super) starts_segment: bool,
    /// The number of its records.
    pub(super) records: u32,
    /// The length of its records.
    records_bytes: usize,
    /// The maximum length of the batch.
    room: usize,
    /// Whether no more records may be added. This is so after the first attempt to write the batch,
    /// because a full disk may have stored a part of it.
    is_finished: bool,
}

impl Staging {
    pub(super) fn new(batch_bytes_max: usize) -> Self {
        Self { bytes: Vec::new(), batches: VecDeque::new(), records: Vec::new(), batch_bytes_max }
    }

    /// Adds a record. `room` is the free space of the current segment, for the first batch.
    pub(super) fn push(&mut self, group: GroupId, token: Token, payload: &[u8], room: usize) {
        let record_bytes = batch::RECORD_BYTES + payload.len();
        assert!(batch::extent(record_bytes) <= self.batch_bytes_max, "a record fits a segment");

        let fits = |batch: &Planned| {
            !batch.is_finished && batch::extent(batch.records_bytes + record_bytes) <= batch.room
        };
        if !self.batches.back().is_some_and(fits) {
            self.finish_last();
            let starts_segment = !self.batches.is_empty() || batch::extent(record_bytes) > room;
            let room = if starts_segment { self.batch_bytes_max } else { room };
            let planned =
                Planned { starts_segment, records: 0, records_bytes: 0, room, is_finished: false };
            self.batches.push_back(planned);
            self.bytes.resize(self.bytes.len() + batch::HEADER_BYTES, 0);
        }
        if let Some(last) = self.batches.back_mut() {
            last.records += 1;
            last.records_bytes += record_bytes;
        }
        batch::put_record(&mut self.bytes, group, token, payload);
        self.records.push((group, token));
    }

    /// Returns the batch that is written next.
    pub(super) fn first(&self) -> Option<Planned> {
        self.batches.front().copied()
    }

    /// Returns the bytes of the batch that is written next, including the place of its sum. No more
    /// records are added to it: if it must be written again, the bytes must be the same.
    pub(super) fn first_extent(&mut self) -> &mut [u8] {
        if self.batches.len() == 1 {
            self.finish_last();
        }
        let length = self.first().map_or(0, |first| batch::extent(first.records_bytes));
        self.bytes.get_mut(..length).unwrap_or_default()
    }

    /// Removes the batch that was written; returns its records in order.
    pub(super) fn remove_first(&mut self) -> std::vec::Drain<'_, (GroupId, Token)> {
        let Some(first) = self.batches.pop_front() else {
            return self.records.drain(..0);
        };
        // Usually there is only one batch, and then no bytes are moved.
        self.bytes.drain(..batch::extent(first.records_bytes));
        self.records.drain(..first.records as usize)
    }

    /// Returns the number of staged records.
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns the number of staged bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Pads the last batch with zeros to its full length; no more records are added to it after
    /// that.
    fn finish_last(&mut self) {
        if let Some(last) = self.batches.back_mut().filter(|last| !last.is_finished) {
            last.is_finished = true;
            let padding =
                batch::extent(last.records_bytes) - batch::HEADER_BYTES - last.records_bytes;
            self.bytes.resize(self.bytes.len() + padding, 0);
        }
    }
}
