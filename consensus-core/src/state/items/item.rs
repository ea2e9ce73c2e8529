//! A timer, an event or a message. It is one allocation, with the same bytes as in a snapshot.
//!
//! ```text
//! kind u8 | revision u64 | time u64 | period u64 | lengths of key and name u32 | key | name | value
//! ```
//!
//! A message has its hops in place of the period. Release 0.1.4 ignores that field of a message.

use std::{borrow::Cow, fmt, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

use super::DEEP_HOPS;
use crate::{
    base::{codec::DecodeError, time::WallTime},
    state::request::{split_key, with_key, without_key},
};

// The offsets of the fields in the header, and its length.
const REVISION: usize = 1;
const TIME: usize = 9;
const PERIOD: usize = 17;
const KEY_LENGTH: usize = 25;
const NAME_LENGTH: usize = 29;
const HEADER: usize = 33;

/// What an item is, and what its name and value are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Kind {
    /// A timer. The value is its command, without the key.
    Timer,
    /// The end of the timer with this name. It is never stored.
    Cancel,
    /// An event.
    Event,
    /// The notice that a state was deleted.
    Deletion,
    /// A command for the group or family with this name.
    Message,
    /// A value for the sink with this name.
    SinkMessage,
    /// A message or a timer whose command has failed. The name is the encoded reply; empty after a
    /// panic.
    DeadLetter,
    /// An item for the log of the state.
    Append,
    /// A trim of that log. The value is the time before which items are dropped.
    Trim,
}

/// The kinds, by the byte that encodes them.
const KINDS: [Kind; 9] = [
    Kind::Timer,
    Kind::Cancel,
    Kind::Event,
    Kind::Deletion,
    Kind::Message,
    Kind::SinkMessage,
    Kind::DeadLetter,
    Kind::Append,
    Kind::Trim,
];

/// An effect of a command. Clones share the memory.
#[derive(Clone, PartialEq, Eq)]
pub struct Item(Arc<[u8]>);

impl Item {
    /// Creates an item without a revision or a period. It gets its revision when the group stores
    /// it. `key` is that of the state which made it, and `kind` says what `name` and `value` mean.
    pub fn new(kind: Kind, time: WallTime, key: &[u8], name: &[u8], value: &[u8]) -> Self {
        let length = |part: &[u8]| (part.len() as u32).to_le_bytes();
        let no_revision = [0; 8];
        let no_period = [0; 8];
        let parts: [&[u8]; 9] = [
            &[kind as u8],
            &no_revision,
            &time.0.to_le_bytes(),
            &no_period,
            &length(key),
            &length(name),
            key,
            name,
            value,
        ];
        Self(parts.concat().into())
    }

    /// Decodes an item, and checks its kind and its lengths.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, DecodeError> {
        let item = Self(bytes.into());
        let is_known = bytes.first().is_some_and(|kind| usize::from(*kind) < KINDS.len());
        if is_known && item.name_end() <= bytes.len() {
            Ok(item)
        } else {
            Err(DecodeError::Invalid("item"))
        }
    }

    /// Returns the item with this revision.
    #[must_use]
    pub fn with_revision(self, revision: u64) -> Self {
        self.with_field(REVISION, revision)
    }

    pub(crate) fn with_time(self, time: WallTime) -> Self {
        self.with_field(TIME, time.0)
    }

    pub(crate) fn with_period(self, milliseconds: u64) -> Self {
        self.with_field(PERIOD, milliseconds)
    }

    pub(crate) fn with_hops(self, hops: u64) -> Self {
        self.with_field(PERIOD, hops)
    }

    /// Returns a message with its receiver replaced.
    pub(crate) fn with_receiver(&self, key: &str) -> Self {
        let head = self.0.get(..self.name_end()).unwrap_or_default();
        Self([head, &with_key(key, without_key(self.value()))].concat().into())
    }

    /// Overwrites the number at an offset in the header.
    fn with_field(mut self, offset: usize, number: u64) -> Self {
        let place =
            Arc::make_mut(&mut self.0).get_mut(offset..offset + 8).expect("an item has a header");
        place.copy_from_slice(&number.to_le_bytes());
        self
    }

    /// Returns the kind.
    pub fn kind(&self) -> Kind {
        let [kind] = self.field(0);
        *KINDS.get(usize::from(kind)).expect("the kind was checked")
    }

    /// Returns the number that the group's counter had when the item was stored.
    #[inline]
    pub fn revision(&self) -> u64 {
        u64::from_le_bytes(self.field(REVISION))
    }

    /// Returns when a timer is due, and when any other item was made.
    #[inline]
    pub fn time(&self) -> WallTime {
        WallTime(u64::from_le_bytes(self.field(TIME)))
    }

    /// Returns the period of a repeating timer, in milliseconds.
    pub fn period(&self) -> Option<u64> {
        let period = u64::from_le_bytes(self.field(PERIOD));
        (period > 0).then_some(period)
    }

    /// Returns how far a message is from the call or the timer that has caused it; 0 for other
    /// kinds.
    #[inline]
    pub fn hops(&self) -> u64 {
        let is_message = matches!(self.kind(), Kind::Message | Kind::SinkMessage);
        if is_message { u64::from_le_bytes(self.field(PERIOD)) } else { 0 }
    }

    /// Returns whether it is a message with so many hops that it may be a part of a storm.
    pub(crate) fn is_deep(&self) -> bool {
        self.hops() >= DEEP_HOPS
    }

    /// Returns whether it is a message that the command of a deep message has sent.
    pub(crate) fn is_offspring(&self) -> bool {
        self.hops() > DEEP_HOPS
    }

    /// Returns the key of the state that a message or a dead letter is for; empty outside of
    /// families.
    pub fn receiver(&self) -> &[u8] {
        split_key(self.value()).unwrap_or_default().0
    }

    /// Returns the key of the state whose command has made the item; empty outside of families.
    #[inline]
    pub fn key(&self) -> &[u8] {
        self.0.get(HEADER..self.key_end()).unwrap_or_default()
    }

    /// Returns the key as text.
    pub fn key_text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.key())
    }

    /// Returns the name.
    #[inline]
    pub fn name(&self) -> &[u8] {
        self.0.get(self.key_end()..self.name_end()).unwrap_or_default()
    }

    /// Returns the name as text.
    pub fn name_text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.name())
    }

    /// Returns the value, in named MessagePack.
    #[inline]
    pub fn value(&self) -> &[u8] {
        self.0.get(self.name_end()..).unwrap_or_default()
    }

    /// Returns the bytes that count towards a [`Limit`](super::Limit).
    pub fn size(&self) -> usize {
        self.key().len() + self.value().len()
    }

    /// Returns the encoding.
    pub fn encoded(&self) -> &[u8] {
        &self.0
    }

    /// Hashes the numbers and the key. Two releases may encode one value in different ways.
    pub(crate) fn digest(&self) -> u64 {
        let seed = self.revision() ^ self.time().0.rotate_left(32) ^ self.period().unwrap_or(0);
        twox_hash::XxHash3_64::oneshot_with_seed(seed, self.key())
    }

    /// Returns the bytes at an offset, or zeros if the item is too short.
    #[inline]
    fn field<const LENGTH: usize>(&self, offset: usize) -> [u8; LENGTH] {
        self.0.get(offset..).and_then(<[u8]>::first_chunk).copied().unwrap_or([0; LENGTH])
    }

    #[inline]
    fn key_end(&self) -> usize {
        HEADER.saturating_add(u32::from_le_bytes(self.field(KEY_LENGTH)) as usize)
    }

    #[inline]
    fn name_end(&self) -> usize {
        self.key_end().saturating_add(u32::from_le_bytes(self.field(NAME_LENGTH)) as usize)
    }
}

impl fmt::Debug for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?} {} {:?} of {:?} at {}",
            self.kind(),
            self.revision(),
            self.name_text(),
            self.key_text(),
            self.time().0
        )
    }
}

impl Serialize for Item {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Item {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::read(&Bytes::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}
