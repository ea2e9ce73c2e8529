//! The storage of idempotency keys: records in the order of their age, and an index by hash.
//!
//! Both consist of blocks that copies share. So a copy for a snapshot costs one pointer for hundreds
//! of keys. A record takes about 38 bytes beyond its key and its value.

use std::{
    collections::{BTreeMap, VecDeque},
    hash::{DefaultHasher, Hasher},
    ops::Range,
    sync::Arc,
};

use crate::base::time::WallTime;

/// The number of records in a segment.
const SEGMENT: u64 = if cfg!(test) { 8 } else { 1_024 };

/// A page of the index grows in steps of this many entries, and is split after 16 of them.
const PAGE_STEP: usize = if cfg!(test) { 2 } else { 32 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record<'a> {
    pub(super) at: WallTime,
    pub(super) key: &'a [u8],
    pub(super) digest: u128,
    /// At most 255 bytes.
    pub(super) value: &'a [u8],
}

impl<'a> Record<'a> {
    /// Reads a stored record, and adds `offset` to its time.
    #[inline]
    pub(super) fn decode(bytes: &'a [u8], offset: u64) -> Option<Self> {
        let (at, rest) = bytes.split_first_chunk()?;
        let (digest, rest) = rest.split_first_chunk()?;
        let (length, rest) = rest.split_first()?;
        let (value, key) = rest.split_at_checked(usize::from(*length))?;
        let at = WallTime(u64::from_le_bytes(*at).wrapping_add(offset));
        Some(Self { at, key, digest: u128::from_le_bytes(*digest), value })
    }
}

/// Records are numbered in the order in which they were added. Their times never decrease.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyLog {
    /// The first one has the start of `numbers`.
    segments: VecDeque<Arc<Segment>>,
    numbers: Range<u64>,
    len: usize,
    /// Sorted pages, by the lowest hash that each may have. Entries of expired records stay until
    /// their page needs the room. The hash has no influence on any result.
    index: BTreeMap<u32, Arc<Vec<IndexEntry>>>,
    /// What is added to the stored times.
    offset: u64,
}

/// Each record is: time u64, digest u128, length u8, value, key. A removed record is empty.
#[derive(Clone, Debug, Default)]
struct Segment {
    bytes: Vec<u8>,
    ends: Vec<u32>,
    /// The number of records that have neither expired nor been removed.
    len: usize,
}

#[derive(Clone, Copy, Debug)]
struct IndexEntry {
    hash: u32,
    /// The low bits of the record's number.
    number: u32,
}

impl IndexEntry {
    /// Returns the record's number, unless the record has expired.
    fn number_in(self, numbers: &Range<u64>) -> Option<u64> {
        let distance = self.number.wrapping_sub(numbers.start as u32);
        Some(numbers.start + u64::from(distance)).filter(|number| *number < numbers.end)
    }
}

impl Segment {
    fn range(&self, number: u64) -> Option<Range<usize>> {
        let (end, earlier) = self.ends.get(..=(number % SEGMENT) as usize)?.split_last()?;
        Some(earlier.last().map_or(0, |start| *start as usize)..*end as usize)
    }
}

impl KeyLog {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns about how much memory the records and the index take.
    pub(super) fn bytes(&self) -> usize {
        self.segments.iter().map(|segment| segment.bytes.len() + 12 * segment.ends.len()).sum()
    }

    /// Returns the number below which all records have expired.
    pub(super) fn start(&self) -> u64 {
        self.numbers.start
    }

    /// Makes all records younger.
    pub(super) fn advance(&mut self, milliseconds: u64) {
        self.offset = self.offset.wrapping_add(milliseconds);
    }

    /// Returns the records from a number on.
    pub(super) fn iter_from(&self, number: u64) -> impl Iterator<Item = (u64, Record<'_>)> {
        self.records(number.max(self.numbers.start)..self.numbers.end)
    }

    /// Returns the time of the last record.
    pub(super) fn latest(&self) -> WallTime {
        self.numbers
            .clone()
            .rev()
            .find_map(|number| Some(self.record(number)?.at))
            .unwrap_or_default()
    }

    fn records(&self, numbers: Range<u64>) -> impl Iterator<Item = (u64, Record<'_>)> {
        numbers.filter_map(|number| Some((number, self.record(number)?)))
    }

    fn segment_of(&self, number: u64) -> usize {
        (number / SEGMENT - self.numbers.start / SEGMENT) as usize
    }

    fn record(&self, number: u64) -> Option<Record<'_>> {
        let segment = self.segments.get(self.segment_of(number))?;
        Record::decode(segment.bytes.get(segment.range(number)?)?, self.offset)
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<(u64, Record<'_>)> {
        let hash = hash(key);
        let (_, page) = self.index.range(..=hash).next_back()?;
        let from = page.get(page.partition_point(|entry| entry.hash < hash)..)?;
        from.iter().take_while(|entry| entry.hash == hash).find_map(|entry| {
            let number = entry.number_in(&self.numbers)?;
            Some((number, self.record(number).filter(|record| record.key == key)?))
        })
    }

    /// Adds the record of a new key, and returns its number.
    pub(super) fn push(&mut self, Record { at, key, digest, value }: Record<'_>) -> u64 {
        let number = self.numbers.end;
        if number.is_multiple_of(SEGMENT) {
            self.segments.push_back(Arc::default());
        }
        let segment = Arc::make_mut(self.segments.back_mut().expect("a segment has begun"));
        let length = u8::try_from(value.len()).expect("long replies are kept elsewhere");
        let at = at.0.wrapping_sub(self.offset).to_le_bytes();
        for part in [&at[..], &digest.to_le_bytes(), &[length], value, key] {
            segment.bytes.extend_from_slice(part);
        }
        segment.ends.push(segment.bytes.len() as u32);
        segment.len += 1;
        if segment.ends.len() as u64 == SEGMENT {
            // Shrinking in place would leave a gap that no other segment fits into.
            segment.bytes = segment.bytes.clone();
        }
        self.numbers.end = number + 1;
        self.len += 1;
        self.add_to_index(IndexEntry { hash: hash(key), number: number as u32 });
        number
    }

    fn add_to_index(&mut self, entry: IndexEntry) {
        let Some((_, page)) = self.index.range_mut(..=entry.hash).next_back() else {
            self.index.insert(0, Arc::new(vec![entry]));
            return;
        };
        let page = Arc::make_mut(page);
        if page.len() == page.capacity() {
            page.retain(|indexed| indexed.number_in(&self.numbers).is_some());
            page.reserve_exact(PAGE_STEP - page.len() % PAGE_STEP);
        }
        page.insert(page.partition_point(|indexed| indexed.hash < entry.hash), entry);
        if page.len() >= 16 * PAGE_STEP
            && let Some(&IndexEntry { hash, .. }) = page.get(page.len() / 2)
        {
            // Equal hashes stay in one page.
            let upper = page.split_off(page.partition_point(|indexed| indexed.hash < hash));
            page.shrink_to_fit();
            self.index.insert(hash, Arc::new(upper));
        }
    }

    /// Removes the record of a key, and returns its number.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<u64> {
        let (number, _) = self.find(key)?;
        let place = self.segment_of(number);
        let segment = Arc::make_mut(self.segments.get_mut(place)?);
        let length = segment.bytes.drain(segment.range(number)?).len() as u32;
        for end in segment.ends.iter_mut().skip((number % SEGMENT) as usize) {
            *end -= length;
        }
        segment.len -= 1;
        self.len -= 1;
        let (_, page) = self.index.range_mut(..=hash(key)).next_back()?;
        Arc::make_mut(page).retain(|entry| entry.number != number as u32);
        Some(number)
    }

    /// Returns the number of the first record from `time` on, or else the next number.
    pub(super) fn first_from(&self, time: WallTime) -> u64 {
        let Range { mut start, mut end } = self.numbers;
        // Usually, no record is older.
        let mut middle = start;
        while start < end {
            match self.records(middle..end).next() {
                Some((number, record)) if record.at < time => start = number + 1,
                Some(_) | None => end = middle,
            }
            middle = start.midpoint(end);
        }
        self.records(start..self.numbers.end).next().map_or(self.numbers.end, |(number, _)| number)
    }

    /// Returns how many records have a lower number.
    pub(super) fn count_before(&self, number: u64) -> usize {
        let whole: usize =
            self.segments.iter().take(self.segment_of(number)).map(|segment| segment.len).sum();
        whole + self.records(self.numbers.start.max(number - number % SEGMENT)..number).count()
    }

    /// Removes the records with a lower number. It visits the records of one segment at most.
    pub(super) fn expire_before(&mut self, number: u64) {
        let expired = self.count_before(number);
        let segments = self.segment_of(number);
        let whole: usize = self.segments.drain(..segments).map(|segment| segment.len).sum();
        if expired > whole
            && let Some(first) = self.segments.front_mut()
        {
            Arc::make_mut(first).len -= expired - whole;
        }
        self.numbers.start = number;
        self.len -= expired;
        if self.len == 0 {
            self.index.clear();
        }
    }
}

/// SipHash with a fixed key: a caller finds keys with equal hashes only by trying.
fn hash(key: &[u8]) -> u32 {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    hasher.finish() as u32 & if cfg!(test) { 0x3f } else { u32::MAX }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::Random;

    // Goal: the log behaves as a plain list does, and a copy does not change with it.
    // Method: random operations, with tiny blocks, many equal hashes, and numbers beyond 2^32.
    #[test]
    fn log_equals_a_list() {
        let keys: Vec<_> = (0..300).map(|number: u32| number.to_string().into_bytes()).collect();
        for seed in 0..50 {
            let mut random = Random::new(seed, 0);
            let mut now = 1_000;
            let first = (1 << 32) - 64 * seed;
            let mut log = KeyLog { numbers: first..first, ..KeyLog::default() };
            let mut list = Vec::<Record<'_>>::new();
            let mut copy = (log.clone(), list.clone());
            for step in 0..2_000 {
                now += random.below(2);
                let key = &keys[random.below(300) as usize];
                let known = list.iter().position(|record| record.key == key);
                assert_eq!(log.find(key).map(|(_, record)| record), known.map(|at| list[at]));
                match (random.below(40), known) {
                    (0, _) => {
                        let time = WallTime(now + 20 - random.below(400));
                        let number = log.first_from(time);
                        let old = list.partition_point(|record| record.at < time);
                        assert_eq!(log.count_before(number), old);
                        log.expire_before(number);
                        list.drain(..old);
                    }
                    (1, _) => {
                        log.advance(7);
                        for record in &mut list {
                            record.at.0 += 7;
                        }
                        now += 7;
                    }
                    (2, _) => {
                        assert!(copy.0.iter_from(0).map(|(_, record)| record).eq(copy.1));
                        copy = (log.clone(), list.clone());
                    }
                    (_, Some(at)) => assert!(log.remove(list.remove(at).key).is_some()),
                    (length, None) => {
                        list.push(Record {
                            at: WallTime(now),
                            key,
                            digest: step,
                            value: &[9; 40][3..length as usize],
                        });
                        log.push(list[list.len() - 1]);
                    }
                }
                assert_eq!(log.len(), list.len());
            }
        }
    }
}
