//! The records of idempotency keys, in memory or on disk. [`KeyLog`] describes each method.

use std::borrow::Cow;

use super::{
    key_log::{KeyLog, Record},
    key_rows::KeyRows,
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
