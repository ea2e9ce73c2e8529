//! The rows of logs and of the feed. Numbers are big-endian, so that rows sort by them.
//!
//! ```text
//! item      1 | key | 255 | time | revision   ->  the encoded item
//! floor     2 | key                           ->  time | revision of the first visible place
//! latest    3 | key                           ->  the revision of the state's change
//! change    4 | revision | key                ->  nothing for a state, the time for an item
//! retired   5 | revision | key                ->  time | the encoded item, or nothing for a deletion
//! sample    6 | key | 255 | time | revision   ->  nothing
//! ```
//!
//! A key is in UTF-8, which has no byte 255. After a merge, two keys may share a revision.

use std::ops::Range;

use super::LogPlace;
use crate::base::time::WallTime;

const KEY_END: u8 = 255;

/// The length of what follows the key of an item.
const PLACE_BYTES: usize = 1 + 2 * size_of::<u64>();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tag {
    Item = 1,
    Floor = 2,
    Latest = 3,
    Change = 4,
    Retired = 5,
    /// Stands for some bytes of a key's items. Each replica derives these rows for itself.
    Sample = 6,
}

impl Tag {
    /// Returns the kind of a row that replicas share.
    pub(super) fn of(row: &[u8]) -> Option<Self> {
        let shared = [Self::Item, Self::Floor, Self::Latest, Self::Change, Self::Retired];
        shared.into_iter().find(|tag| row.first() == Some(&(*tag as u8)))
    }

    pub(super) fn with(self, rest: &[u8]) -> Vec<u8> {
        [&[self as u8], rest].concat()
    }

    pub(super) fn by_revision(self, revision: u64, key: &[u8]) -> Vec<u8> {
        [&[self as u8][..], &revision.to_be_bytes(), key].concat()
    }

    pub(super) fn all(self) -> Range<Vec<u8>> {
        vec![self as u8]..vec![self as u8 + 1]
    }
}

/// Returns the range of the rows that replicas share.
pub(super) fn shared() -> Range<Vec<u8>> {
    Tag::Item.all().start..Tag::Retired.all().end
}

pub(super) fn of_item(key: &[u8], place: LogPlace) -> Vec<u8> {
    [&[Tag::Item as u8][..], key, &[KEY_END], &place.to_bytes()].concat()
}

/// Returns a row above all items of a key, and below those of the next one.
pub(super) fn after_items(key: &[u8]) -> Vec<u8> {
    [&of_item(key, LogPlace::END)[..], &[0]].concat()
}

/// Returns the key and the place in the row of an item or a sample.
pub(super) fn read_item(row: &[u8]) -> (&[u8], LogPlace) {
    let key_end = row.len().saturating_sub(PLACE_BYTES);
    let place = LogPlace::of_bytes(row.get(key_end + 1..).unwrap_or_default());
    (row.get(1..key_end).unwrap_or_default(), place)
}

/// Returns the revision and the key in a row of the feed.
pub(super) fn read_by_revision(row: &[u8]) -> (u64, &[u8]) {
    split_number(row.get(1..).unwrap_or_default())
}

/// Returns the key to which a row belongs.
pub(super) fn owner(row: &[u8]) -> &[u8] {
    match Tag::of(row) {
        Some(Tag::Item | Tag::Sample) | None => read_item(row).0,
        Some(Tag::Floor | Tag::Latest) => row.get(1..).unwrap_or_default(),
        Some(Tag::Change | Tag::Retired) => read_by_revision(row).1,
    }
}

pub(super) fn split_number(bytes: &[u8]) -> (u64, &[u8]) {
    bytes.split_first_chunk().map_or((0, &[]), |(number, rest)| (u64::from_be_bytes(*number), rest))
}

pub(super) fn split_time(bytes: &[u8]) -> (WallTime, &[u8]) {
    let (time, rest) = split_number(bytes);
    (WallTime(time), rest)
}

impl LogPlace {
    pub(super) const END: Self = Self { time: WallTime(u64::MAX), revision: u64::MAX };

    pub(super) fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.time.0) << 64 | u128::from(self.revision)).to_be_bytes()
    }

    pub(super) fn of_bytes(bytes: &[u8]) -> Self {
        let (time, rest) = split_time(bytes);
        Self { time, revision: split_number(rest).0 }
    }
}
