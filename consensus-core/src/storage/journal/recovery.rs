//! Recovery of a journal when it is opened: verifies it, refuses changed data, and removes a torn
//! batch.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    Config, Disk, DiskError, Journal, JournalError, JournalId, Stats,
    batch::{self, Found, Link},
    retention::Retention,
    segment::{self, Header},
    staging::Staging,
    sum::Place,
};
use crate::contract::process::{GroupId, Token};

/// The records of a journal when it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The records of each group, oldest first, with consecutive tokens. Each is a slice of its
    /// segment.
    pub records: BTreeMap<GroupId, Vec<(Token, Bytes)>>,
    /// The torn batch that was removed, if there was one.
    pub cut: Option<Cut>,
}

/// The removed end of the journal: a batch that was not whole, and so belonged to a commit that was
/// never confirmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The segment.
    pub file: String,
    /// The offset from which on the segment was filled with zeros.
    pub offset: u64,
}

/// The newest segment. The next batch is written to it if it has room.
#[derive(Clone, Debug)]
pub(super) struct Tail {
    pub(super) number: u64,
    pub(super) file: String,
    pub(super) length: usize,
    /// Where the next batch starts.
    pub(super) offset: usize,
}

impl Tail {
    /// Returns the maximum length of the next batch.
    pub(super) fn room(&self) -> usize {
        self.length - self.offset
    }
}

/// Verifies the whole journal on `disk`, removes a torn batch at its end, and returns the rest.
pub(super) fn recover<D: Disk>(
    mut disk: D,
    id: JournalId,
    config: Config,
) -> Result<(Journal<D>, Recovered), JournalError> {
    let (numbers, leftovers) = list(&mut disk)?;
    let mut reader = Reader::new(id);
    for number in &numbers {
        let bytes = disk.read(&segment::name(*number))?;
        reader.read(*number, bytes, Some(number) == numbers.last())?;
    }

    // The disk is changed only after everything is verified.
    for file in &leftovers {
        disk.remove(file)?;
    }
    let mut cut = None;
    let mut torn = None;
    if let Some(last) = &reader.last {
        rewrite_last_batch(&mut disk, last)?;
        if let Some(batch) = TornBatch::find(last) {
            cut = Some(batch.place.clone());
            match batch.clear(&mut disk) {
                // A file system that copies on write needs space even for this.
                Err(DiskError::Full) => torn = Some(batch),
                cleared => cleared?,
            }
        }
    }

    let journal = Journal {
        disk,
        id,
        staging: Staging::new(config.batch_bytes_max()),
        config,
        retention: reader.retention,
        tail: reader.last.map(Segment::into_tail),
        next_segment: numbers.last().map_or(1, |last| last.saturating_add(1)),
        link: reader.link,
        torn,
        stats: Stats::default(),
        failure: None,
    };
    Ok((journal, Recovered { records: reader.records, cut }))
}

/// Returns the numbers of the segments in order, and the files of segments that were never
/// finished.
fn list<D: Disk>(disk: &mut D) -> Result<(Vec<u64>, Vec<String>), JournalError> {
    let files = disk.list()?;
    let mut numbers: Vec<u64> = files.iter().filter_map(|file| segment::number(file)).collect();
    numbers.sort_unstable();
    for (number, next) in numbers.iter().zip(numbers.iter().skip(1)) {
        if *next != number + 1 {
            return Err(JournalError::Missing { file: segment::name(number + 1) });
        }
    }
    let leftovers = files.into_iter().filter(|file| segment::is_unfinished_name(file)).collect();
    Ok((numbers, leftovers))
}

/// A segment that was read.
struct Segment {
    number: u64,
    file: String,
    bytes: Bytes,
    /// The offset at which its last whole batch starts; the end of the header if it has no batch.
    last_batch: usize,
    /// The offset at which its last whole batch ends.
    end: usize,
}

impl Segment {
    fn into_tail(self) -> Tail {
        let length = self.bytes.len();
        Tail { number: self.number, file: self.file, length, offset: self.end }
    }

    fn corrupt(&self, reason: &'static str) -> JournalError {
        JournalError::Corrupt { file: self.file.clone(), offset: self.end as u64, reason }
    }
}

/// Reads segments in order.
struct Reader {
    journal: JournalId,
    records: BTreeMap<GroupId, Vec<(Token, Bytes)>>,
    retention: Retention,
    /// The previous segment.
    last: Option<Segment>,
    /// The expected link of the next batch.
    link: Link,
}

impl Reader {
    fn new(journal: JournalId) -> Self {
        Self {
            journal,
            records: BTreeMap::new(),
            retention: Retention::default(),
            last: None,
            link: Link::FIRST,
        }
    }

    /// Reads the next segment. Only the last segment may end with a torn batch.
    ///
    /// A segment gets its name after its length and its header are durable. So a segment that lacks
    /// either was shortened.
    fn read(&mut self, number: u64, bytes: Bytes, is_last: bool) -> Result<(), JournalError> {
        let file = segment::name(number);
        let corrupt = |offset: usize, reason| {
            Err(JournalError::Corrupt { file: file.clone(), offset: offset as u64, reason })
        };
        let Some(header) = Header::read(&bytes, &file, number, self.journal)? else {
            if !is_last {
                return corrupt(0, "its header is missing, and other segments follow");
            }
            return Err(JournalError::Shortened { file });
        };
        if bytes.len() < header.length {
            if !is_last {
                return corrupt(bytes.len(), "its end is missing, and other segments follow");
            }
            return Err(JournalError::Shortened { file });
        }
        if let Some(previous) = self.last.take() {
            if header.first != self.link {
                return Err(previous.corrupt("batches that came after this one are missing"));
            }
            self.retention.close(previous.number);
        }

        self.link = header.first;
        let end = segment::HEADER_BYTES;
        let mut segment = Segment { number, file, bytes, last_batch: end, end };
        self.read_batches(&mut segment, is_last)?;
        self.last = Some(segment);
        Ok(())
    }

    fn read_batches(&mut self, segment: &mut Segment, is_last: bool) -> Result<(), JournalError> {
        let mut place =
            Place { journal: self.journal, segment: segment.number, offset: segment.end };
        loop {
            match batch::examine(&segment.bytes, place) {
                Found::Batch { link, count, records, sum, end } => {
                    if link != self.link {
                        return Err(segment.corrupt("a batch does not follow the previous one"));
                    }
                    self.read_records(segment, records, count)?;
                    self.link = link.after(sum);
                    segment.last_batch = segment.end;
                    segment.end = end;
                    place.offset = end;
                }
                Found::Changed(reason) => return Err(segment.corrupt(reason)),
                Found::Torn { end } => {
                    let beyond = segment.bytes.get(end..).unwrap_or_default();
                    if !is_last || !segment::without_trailing_zeros(beyond).is_empty() {
                        return Err(segment.corrupt("a batch has gaps, and others follow"));
                    }
                    return Ok(());
                }
                Found::Nothing => break,
            }
        }

        // A batch that was sealed for this place but is found elsewhere was written, and may have
        // been confirmed.
        if batch::is_misdirected(&segment.bytes, place) {
            return Err(segment.corrupt("the batch that belongs here was written elsewhere"));
        }
        // A batch is written only after the previous one is durable. So a later batch proves that
        // there was one here.
        place.offset += batch::HEADER_BYTES;
        if batch::has_header(&segment.bytes, place) {
            return Err(segment.corrupt("a batch is missing, and others follow"));
        }
        Ok(())
    }

    fn read_records(
        &mut self,
        segment: &Segment,
        mut records: Bytes,
        count: u32,
    ) -> Result<(), JournalError> {
        for _ in 0..count {
            let Ok((group, token, payload)) = batch::take_record(&mut records) else {
                return Err(segment.corrupt("its records reach beyond the end of their batch"));
            };
            if let Some(expected) = self.retention.expected(group)
                && token != expected
            {
                return Err(not_consecutive(segment, group, expected, token));
            }
            self.retention.append(group, token);
            self.retention.persist(group, token);
            self.records.entry(group).or_default().push((token, payload));
        }
        Ok(())
    }
}

fn not_consecutive(
    segment: &Segment,
    group: GroupId,
    expected: Token,
    found: Token,
) -> JournalError {
    let file = segment.file.clone();
    if found > expected {
        JournalError::Gap { file, group, expected, found }
    } else {
        JournalError::Repeated { file, group, expected, found }
    }
}

/// Makes the last whole batch durable. It may not be durable if the node was stopped between write
/// and sync.
///
/// The batch may have been read from the operating system's cache, and after a failed sync the
/// cache may never be written to the disk. So the batch is written again. This cannot tear it,
/// because the same bytes are written. Earlier batches were synced.
fn rewrite_last_batch<D: Disk>(disk: &mut D, segment: &Segment) -> Result<(), DiskError> {
    let batch = segment.bytes.get(segment.last_batch..segment.end).unwrap_or_default();
    if batch.is_empty() {
        return Ok(());
    }
    disk.write(&segment.file, segment.last_batch as u64, batch)?;
    disk.sync(&segment.file)
}

/// The bytes after the last whole batch. They must become zeros before another batch is written, or
/// a later recovery could take their rest for damage.
#[derive(Debug)]
pub(super) struct TornBatch {
    place: Cut,
    length: usize,
    /// Whether the last byte of its header was written.
    has_header_end: bool,
}

impl TornBatch {
    fn find(segment: &Segment) -> Option<Self> {
        let (_, beyond) = segment.bytes.split_at(segment.end);
        let length = segment::without_trailing_zeros(beyond).len();
        let has_header_end = beyond.get(batch::HEADER_BYTES - 1).is_some_and(|byte| *byte != 0);
        let place = Cut { file: segment.file.clone(), offset: segment.end as u64 };
        (length > 0).then_some(Self { place, length, has_header_end })
    }

    /// Writes the zeros. After a crash during this, the next recovery finds the rest.
    pub(super) fn clear<D: Disk>(&self, disk: &mut D) -> Result<(), DiskError> {
        let Cut { file, offset } = &self.place;
        // The end of a header is cleared first. Without that end the batch counts as torn, even if a
        // crash leaves all its other bytes.
        if self.has_header_end {
            disk.write(file, offset + batch::HEADER_BYTES as u64 - 1, &[0])?;
            disk.sync(file)?;
        }
        disk.write(file, *offset, &vec![0; self.length])?;
        disk.sync(file)
    }
}
