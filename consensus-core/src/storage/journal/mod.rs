//! The node's one write-ahead journal, for all groups and protocols, over a [`Disk`].
//!
//! [`append`](Journal::append) stages records. [`commit`](Journal::commit) makes all staged records
//! durable as one batch, with one write and one sync, whichever groups they belong to. The journal
//! never interprets or changes a record. It reads records only when it is [opened](Journal::open).
//! It frees disk space by whole segments: a segment is removed when all its records were
//! [released](Journal::release).
//!
//! # Layout
//!
//! The journal is a sequence of segments: files with consecutive numbers as names. The length of a
//! segment is fixed when it is created. A segment is a header followed by batches; space that was
//! never written reads as zeros. Integers are little-endian.
//!
//! ```text
//! segment    0  header
//!          512  batches, each at a multiple of 64
//!               zeros up to the segment's length
//!
//! header     0  "rjournal"
//!            8  version u32, zero u32
//!           16  journal u128
//!           32  number of the segment u64
//!           40  length of the segment u64
//!           48  number of its first batch u64, sum of the batch before that u64
//!           64  zeros
//!          504  sum u64 of 0..504, seeded with journal, segment number and offset 0
//!
//! batch      0  "rj-batch"
//!            8  number u64, sum of the batch before it u64
//!           24  length u32, from the header to the end of the last sum
//!           28  records u32
//!           32  blank sectors u32
//!           36  zeros
//!           56  sum u64 of 0..56, seeded with journal, segment number and the batch's offset
//!           64  records, zeros up to 8 bytes before a multiple of 64
//!               sum u64 of 64.., seeded with the sum at 56
//!
//! record     0  group u64, token u64
//!           16  length u32
//!           20  payload
//! ```
//!
//! A batch never spans two segments, and its header never spans two sectors. The checksums ("sums")
//! of a batch are valid only in its journal, at its offset, and after the batch that it was written
//! after. So a batch that was written to another place, or that an older write left behind, is not
//! valid. The last byte of a sum is never zero, not even with one bit flipped.
//!
//! # Torn or changed
//!
//! A batch that a crash cut short ("torn") was never confirmed, and recovery removes it. A batch
//! that changed after it was written may have been confirmed, and a quorum may rely on it: if the
//! node dropped it, the node would forget its vote or an entry, and committed commands could be
//! lost. In both cases the checksum does not match. These rules tell the two cases apart:
//!
//! * A batch is written only after the previous batch is durable, and a segment is created only
//!   after the previous segment is durable. So only the very last batch can be torn. If a batch
//!   does not match its sum and another header follows, the batch was changed.
//! * Space is zero before it is written. So a torn batch has a hole of zeros: either its end, where
//!   the last byte of its sum is zero, or a sector within it. The header counts the sectors that
//!   were already zero when the batch was sealed ("blank sectors"); a hole increases that number.
//! * If a header that was sealed for the offset of the next batch is found at a later offset, the
//!   disk wrote it to the wrong place: [`JournalError::Corrupt`].
//! * If the last batch does not match its sum and has no hole, it was changed:
//!   [`JournalError::Corrupt`].
//!
//! * A segment gets its name only after its length and its header are durable. If the last segment
//!   lacks either, it was shortened: [`JournalError::Shortened`].
//!
//! Two kinds of damage cannot be told from a torn batch: a sector of the very last batch that
//! turned to zeros, and a last segment that was removed. Peers detect the removed segment, because
//! they know how many batches the journal had ([`identity`](crate::identity)). A node that
//! remembers that its first segment was created can detect that all segments were removed.

mod batch;
mod config;
pub(crate) mod disk;
mod error;
mod memory;
mod recovery;
mod retention;
mod segment;
mod staging;
mod sum;

use std::fmt;

pub use config::{Builder, Config, ConfigError};
pub use disk::{Disk, DiskError, Operation};
pub use error::JournalError;
pub use memory::MemoryDisk;
pub use recovery::{Cut, Recovered};

use self::{
    batch::Link,
    recovery::{Tail, TornBatch},
    retention::Retention,
    segment::Header,
    staging::{Planned, Staging},
    sum::Place,
};
use crate::contract::process::{GroupId, Token};

/// The identity of a journal, which is the incarnation of its node. It prevents a journal from
/// accepting segments of another node, or of an earlier incarnation of the same node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JournalId(pub u128);

impl fmt::Display for JournalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for JournalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Statistics of a journal, for operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The number of segments.
    pub segments: usize,
    /// The number of batches made durable since the journal was opened.
    pub batches: u64,
    /// The number of bytes in these batches.
    pub bytes: u64,
    /// The number of records in these batches.
    pub records: u64,
}

/// A write-ahead journal on the disk `D`.
///
/// ```
/// use consensus_core::{GroupId, Token, journal::{Config, Journal, JournalId, MemoryDisk}};
///
/// let group = GroupId::named("hits");
/// let (mut journal, _) = Journal::open(MemoryDisk::new(), JournalId(7), Config::default())?;
/// journal.append(group, Token(1), b"voted for n2")?;
/// journal.commit()?;
///
/// let mut disk = journal.into_disk();
/// disk.crash();
/// let (_, recovered) = Journal::open(disk, JournalId(7), Config::default())?;
/// assert_eq!(recovered.records[&group], [(Token(1), "voted for n2".into())]);
/// # Ok::<(), consensus_core::journal::JournalError>(())
/// ```
#[derive(Debug)]
pub struct Journal<D> {
    disk: D,
    id: JournalId,
    config: Config,
    staging: Staging,
    retention: Retention,
    /// The segment to which batches are written; `None` until the first commit of the journal.
    tail: Option<Tail>,
    next_segment: u64,
    link: Link,
    /// A torn batch that a full disk has kept from being cleared. That must happen before the next
    /// batch is written.
    torn: Option<TornBatch>,
    stats: Stats,
    /// The disk error after which the journal refuses all further writes.
    failure: Option<DiskError>,
}

impl<D: Disk> Journal<D> {
    /// Opens the journal `id` on `disk`, and returns its records.
    ///
    /// The whole journal is read and verified. A torn batch at its end is removed; nothing else is
    /// changed.
    ///
    /// # Errors
    /// [`JournalError`], when `disk` fails, or holds anything that this journal did not write.
    pub fn open(disk: D, id: JournalId, config: Config) -> Result<(Self, Recovered), JournalError> {
        recovery::recover(disk, id, config)
    }

    /// Stages a record, to become durable at the next [`commit`](Self::commit).
    ///
    /// The journal does not limit the number of staged records: the caller must stop appending
    /// after [`JournalError::Full`].
    ///
    /// # Errors
    /// [`JournalError::TooLarge`], or [`JournalError::Failed`] if the disk failed before; nothing
    /// is staged then.
    ///
    /// # Panics
    /// If `token` does not follow the last one of `group`: recovery would refuse such a journal.
    pub fn append(
        &mut self,
        group: GroupId,
        token: Token,
        payload: &[u8],
    ) -> Result<(), JournalError> {
        self.check()?;
        let limit = self.config.payload_bytes_max();
        if payload.len() > limit {
            return Err(JournalError::TooLarge { length: payload.len(), limit });
        }

        let expected = self.retention.expected(group);
        assert!(
            expected.is_none_or(|expected| token == expected),
            "the tokens of a group are consecutive"
        );

        let room = self.tail.as_ref().map_or(0, Tail::room);
        self.staging.push(group, token, payload, room);
        self.retention.append(group, token);
        Ok(())
    }

    /// Makes all staged records durable before it returns.
    ///
    /// This takes one write and one sync, and again one of each for every segment that must be
    /// created. With nothing staged it does nothing. Segments whose records were all released are
    /// removed.
    ///
    /// # Errors
    /// [`JournalError::Full`] when the disk has no room, usually for a new segment: all records
    /// stay staged, and a later commit makes them durable in the same order.
    /// [`JournalError::Failed`] when the disk failed: the staged records may or may not be durable,
    /// and the journal refuses all further calls.
    pub fn commit(&mut self) -> Result<(), JournalError> {
        self.check()?;
        while let Some(batch) = self.staging.first() {
            self.clear_torn_batch()?;
            if batch.starts_segment {
                self.begin_segment()?;
            }
            self.write(batch)?;
        }
        self.remove_released()
    }

    /// Releases the records of `group` before `before`: the journal may remove them.
    ///
    /// If the record `before` exists but is only staged, the release takes effect once that record
    /// is durable, because it may replace the older ones. Releases are not stored: records that are
    /// still on the disk are returned by the next [`open`](Self::open), and must be released again.
    ///
    /// # Errors
    /// [`JournalError::Failed`].
    pub fn release(&mut self, group: GroupId, before: Token) -> Result<(), JournalError> {
        self.check()?;
        self.retention.release(group, before);
        self.remove_released()
    }

    /// Returns the oldest complete segment and the groups that still need it, if there are more
    /// than `segments_max` complete segments. A group with few requests may prevent the removal of
    /// segments that all other groups have released.
    pub fn holders(&self, segments_max: usize) -> Option<(u64, Vec<GroupId>)> {
        if self.retention.closed() <= segments_max {
            return None;
        }
        self.retention.holders()
    }

    /// Returns the number of staged records.
    pub fn staged(&self) -> usize {
        self.staging.len()
    }

    /// Returns the number of staged bytes.
    pub fn staged_bytes(&self) -> usize {
        self.staging.bytes()
    }

    /// Returns the number of durable batches since the journal was first created, including those
    /// from before this [`open`](Self::open).
    ///
    /// The number never decreases on one disk. A disk with a lower number than before is an older
    /// copy.
    pub fn durable_batches(&self) -> u64 {
        self.link.number - 1
    }

    /// Returns statistics for operators.
    pub fn stats(&self) -> Stats {
        let segments = self.retention.closed() + usize::from(self.tail.is_some());
        Stats { segments, ..self.stats }
    }

    /// Returns the disk. A caller that changes the journal's files through it damages the journal.
    pub fn disk_mut(&mut self) -> &mut D {
        &mut self.disk
    }

    /// Closes the journal and returns its disk. Staged records are lost.
    pub fn into_disk(self) -> D {
        self.disk
    }

    /// Commits the staged records, and has all later ones go to a new segment. Returns its number.
    pub fn seal(&mut self) -> Result<u64, JournalError> {
        self.commit()?;
        self.clear_torn_batch()?;
        if self.tail.as_ref().is_some_and(|tail| tail.offset > segment::HEADER_BYTES) {
            self.begin_segment()?;
            self.remove_released()?;
        }
        Ok(self.tail.as_ref().map_or(self.next_segment, |tail| tail.number))
    }

    fn clear_torn_batch(&mut self) -> Result<(), JournalError> {
        if let Some(torn) = &self.torn {
            torn.clear(&mut self.disk).map_err(|error| self.on_disk_error(error))?;
            self.torn = None;
        }
        Ok(())
    }

    /// Creates the next segment; the current one is then complete.
    fn begin_segment(&mut self) -> Result<(), JournalError> {
        let number = self.next_segment;
        let length = self.config.segment_bytes();
        let header = Header { journal: self.id, number, length, first: self.link };
        let installed = segment::install(&mut self.disk, number, length, &header.encode());
        installed.map_err(|error| self.on_disk_error(error))?;

        let file = segment::name(number);
        let tail = Tail { number, file, length, offset: segment::HEADER_BYTES };
        if let Some(previous) = self.tail.replace(tail) {
            self.retention.close(previous.number);
        }
        self.next_segment += 1;
        Ok(())
    }

    /// Writes the first staged batch, which is `batch`, to the current segment.
    fn write(&mut self, batch: Planned) -> Result<(), JournalError> {
        // The first batch of a journal starts a segment, which is created before.
        let tail = self.tail.as_mut().expect("a segment exists before a batch is written");
        let extent = self.staging.first_extent();
        assert!(extent.len() <= tail.room(), "a staged batch fits into its segment");

        let place = Place { journal: self.id, segment: tail.number, offset: tail.offset };
        let sum = batch::seal(extent, place, self.link, batch.records);
        let bytes = extent.len();
        let written = self.disk.write_last(&tail.file, tail.offset as u64, extent);
        if let Err(error) = written.and_then(|()| self.disk.sync(&tail.file)) {
            // On copy-on-write file systems, even preallocated space can run out. The next commit
            // writes the same bytes again, so that the batch on the disk is always whole or torn.
            return Err(self.on_disk_error(error));
        }

        tail.offset += bytes;
        self.link = self.link.after(sum);
        self.stats.batches += 1;
        self.stats.bytes += bytes as u64;
        self.stats.records += u64::from(batch.records);
        for (group, token) in self.staging.remove_first() {
            self.retention.persist(group, token);
        }
        Ok(())
    }

    fn remove_released(&mut self) -> Result<(), JournalError> {
        // A new segment always starts as zeros, so that no old batch is found where a new one is
        // expected.
        while let Some(number) = self.retention.pop_released() {
            self.disk.remove(&segment::name(number)).map_err(|error| self.fail(error))?;
        }
        Ok(())
    }

    /// Returns the disk error if the disk has failed.
    fn check(&self) -> Result<(), JournalError> {
        self.failure.clone().map_or(Ok(()), |failure| Err(JournalError::Failed(failure)))
    }

    /// Records `error` as final, unless the disk was only full: then the operation can be repeated.
    fn on_disk_error(&mut self, error: DiskError) -> JournalError {
        match error {
            DiskError::Full => JournalError::Full,
            DiskError::Failed { .. } => self.fail(error),
        }
    }

    /// Records that the disk failed: the journal writes nothing after that.
    fn fail(&mut self, error: DiskError) -> JournalError {
        self.failure = Some(error.clone());
        JournalError::Failed(error)
    }
}

#[cfg(test)]
mod tests;
