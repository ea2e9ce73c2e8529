//! The records of idempotency keys, in memory or on disk. [`KeyLog`] describes each method.

use std::borrow::Cow;

use super::{
    disk::key_rows::KeyRows,
    key_log::{KeyLog, Record},
};
use crate::base::time::WallTime;

#[derive(Clone, Debug)]
pub(super) enum KeyTable {
    Memory(KeyLog),
    Disk(Box<KeyRows>),
}

/// A [`Record`] that is borrowed from memory, or was read from the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FoundRecord<'a> {
    pub(super) at: WallTime,
    pub(super) key: Cow<'a, [u8]>,
    pub(super) digest: u128,
    pub(super) value: Cow<'a, [u8]>,
}

/// Records with their numbers, oldest first.
type Records<'a> = Box<dyn Iterator<Item = (u64, FoundRecord<'a>)> + 'a>;

impl Default for KeyTable {
    fn default() -> Self {
        Self::Memory(KeyLog::default())
    }
}

impl KeyTable {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Memory(log) => log.len(),
            Self::Disk(rows) => rows.summary.len,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Memory(log) => log.bytes(),
            Self::Disk(_) => 0,
        }
    }

    pub(super) fn start(&self) -> u64 {
        match self {
            Self::Memory(log) => log.start(),
            Self::Disk(rows) => rows.summary.numbers.start,
        }
    }

    pub(super) fn advance(&mut self, milliseconds: u64) {
        match self {
            Self::Memory(log) => log.advance(milliseconds),
            Self::Disk(rows) => rows.advance(milliseconds),
        }
    }

    pub(super) fn iter(&self) -> Records<'_> {
        self.iter_from(0)
    }

    pub(super) fn iter_from(&self, number: u64) -> Records<'_> {
        match self {
            Self::Memory(log) => Box::new(log.iter_from(number).map(borrowed)),
            Self::Disk(rows) => Box::new(rows.iter_from(number)),
        }
    }

    pub(super) fn latest(&self) -> WallTime {
        match self {
            Self::Memory(log) => log.latest(),
            Self::Disk(rows) => rows.latest(),
        }
    }

    pub(super) fn find(&self, key: &[u8]) -> Option<(u64, FoundRecord<'_>)> {
        match self {
            Self::Memory(log) => log.find(key).map(borrowed),
            Self::Disk(rows) => rows.find(key),
        }
    }

    pub(super) fn push(&mut self, record: Record<'_>) -> u64 {
        match self {
            Self::Memory(log) => log.push(record),
            Self::Disk(rows) => rows.push(record),
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<u64> {
        match self {
            Self::Memory(log) => log.remove(key),
            Self::Disk(rows) => rows.remove(key),
        }
    }

    pub(super) fn first_from(&self, time: WallTime) -> u64 {
        match self {
            Self::Memory(log) => log.first_from(time),
            Self::Disk(rows) => rows.first_from(time),
        }
    }

    pub(super) fn count_before(&self, number: u64) -> usize {
        match self {
            Self::Memory(log) => log.count_before(number),
            Self::Disk(rows) => rows.count_before(number),
        }
    }

    pub(super) fn expire_before(&mut self, number: u64) {
        match self {
            Self::Memory(log) => log.expire_before(number),
            Self::Disk(rows) => rows.expire_before(number),
        }
    }
}

fn borrowed((number, record): (u64, Record<'_>)) -> (u64, FoundRecord<'_>) {
    let Record { at, key, digest, value } = record;
    (number, FoundRecord { at, key: key.into(), digest, value: value.into() })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        sim::Random,
        state::rows::{Order, Rows, tests::MemoryRows},
    };

    // Goal: keys on disk behave as those in memory, and leave no rows once they have expired.
    // Method: the same random operations on both, with tiny segments.
    #[test]
    fn disk_equals_memory() {
        for seed in 0..20 {
            let mut random = Random::new(seed, 0);
            let rows: Arc<dyn Rows> = Arc::new(MemoryRows::default());
            let mut disk = KeyRows::new(&rows, Default::default());
            let mut memory = KeyTable::default();
            let mut now = 1_000;
            for digest in 0..1_000 {
                now += random.below(2);
                let key = random.below(150).to_string().into_bytes();
                assert_eq!(disk.find(&key), memory.find(&key));
                match random.below(30) {
                    0 => {
                        let time = WallTime(now + 10 - random.below(150));
                        let on_disk = disk.first_from(time);
                        let in_memory = memory.first_from(time);
                        assert_eq!(disk.count_before(on_disk), memory.count_before(in_memory));
                        disk.expire_before(on_disk);
                        memory.expire_before(in_memory);
                        assert!(disk.iter_from(0).eq(memory.iter()));
                    }
                    1 => {
                        disk.advance(7);
                        memory.advance(7);
                        now += 7;
                    }
                    2 => drop(disk.delete_expired(random.below(30))),
                    _ if memory.find(&key).is_some() => {
                        assert_eq!(disk.remove(&key), memory.remove(&key))
                    }
                    _ => {
                        let record =
                            Record { at: WallTime(now), key: &key, digest, value: b"reply" };
                        assert_eq!(disk.push(record), memory.push(record));
                    }
                }
                assert_eq!((disk.summary.len, disk.latest()), (memory.len(), memory.latest()));
            }
            disk.expire_before(disk.first_from(WallTime(now + 1)));
            while disk.delete_expired(10) {}
            assert_eq!(rows.page(&[]..&[u8::MAX], Order::Ascending, 1), []);
        }
    }
}
