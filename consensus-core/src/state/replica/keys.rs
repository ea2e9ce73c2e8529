//! Idempotency keys: a repeated request of a client without a session is applied only once.
//!
//! A key is valid for one command. It is kept with the reply for the group's key lifetime, by the
//! time in the log.
//!
//! If a client repeats the request later than that, it may be applied again; this is what
//! HTTP's Idempotency-Key promises. The total length of long replies is limited: beyond the limit
//! the oldest long replies are dropped, but their keys are kept.
//!
//! A caller's key is UTF-8. Keys with a narrower scope begin with a byte that UTF-8 does not use:
//! 0xfd for the framework's own notes, 0xfe for one state of a family, and 0xff for transactions.
//! After 0xfe comes the hash of the state's key. The layout `range` has 0xfc and that key instead.
//! In the key of a transaction that belongs to one state, 0xff follows that state, and 0xfb in
//! that of its refusal.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use smallvec::SmallVec;

use super::{
    Rejection, Reply,
    disk::key_rows::{KeyRows, KeySummary},
    key_log::Record,
    key_table::{FoundRecord, KeyTable},
};
use crate::{
    base::{
        codec::{DecodeError, put_bytes, put_u64, take_bytes, take_u8, take_u64, take_u128},
        time::WallTime,
    },
    state::{
        items::EXAMINED_MAX,
        reply::{put_reply, take_reply},
        request::{split_key, unquoted},
        rows::Rows,
        spans::{Layout, Span},
        transaction::KeyState,
    },
};

/// How long a key is kept by default, by the time in the log.
pub const KEY_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 255;

/// The maximum number of keys in a group with members of the first release, where a new key then
/// replaces the oldest one. It is also the default limit of eventual groups and groups of sagas.
pub const KEYS_MAX: usize = 1 << 20;

/// The maximum length of a short reply, which is kept as long as its key.
pub const SHORT_REPLY_BYTES: usize = 128;

/// The maximum total length of the longer replies that a group keeps for keys, and again for
/// sessions; beyond it, the oldest ones are dropped.
pub const LONG_REPLIES_BYTES_MAX: usize = 32 << 20;

/// The times in the table must not decrease, so a key that moves into it is *renewed*: it gets the
/// time of the youngest one. Its value then begins with this byte, and with the milliseconds by which
/// it is really older, as a u64. No reply has this tag.
const RENEWED: u8 = 0xff;

/// The rate of new keys is measured over this time.
const RATE_PERIOD: Duration = Duration::from_secs(60);

/// How full the table of idempotency keys is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyUsage {
    /// The number of keys that have not expired.
    pub kept: usize,
    /// The number of keys after one lifetime at the rate of the last minute.
    pub forecast: usize,
    /// The lifetime that the group uses.
    pub lifetime: Duration,
}

/// The keys of a group.
#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    /// Its keys are [`packed`]. A value is the tag of the reply, and then a short reply. A long one
    /// has the tag of [`Rejection::ReplyDropped`].
    log: KeyTable,
    /// The long replies that are still kept, by the numbers of their records, and their length.
    long_replies: BTreeMap<u64, Bytes>,
    long_bytes: usize,
}

impl Keys {
    /// Removes the keys from before `time`.
    pub(super) fn expire_before(&mut self, time: WallTime) {
        self.log.expire_before(self.log.first_from(time));
        while let Some(oldest) =
            self.long_replies.first_entry().filter(|entry| *entry.key() < self.log.start())
        {
            self.long_bytes -= oldest.remove().len();
        }
    }

    pub(super) fn remove_oldest(&mut self) {
        let Some((number, _)) = self.log.iter().next() else { return };
        self.log.expire_before(number + 1);
        self.take_long_reply(number);
    }

    fn take_long_reply(&mut self, number: u64) {
        self.long_bytes -= self.long_replies.remove(&number).map_or(0, |reply| reply.len());
    }

    /// Makes all keys younger by `milliseconds`.
    pub(super) fn extend_lifetime(&mut self, milliseconds: u64) {
        self.log.advance(milliseconds);
    }

    /// Returns the number of keys.
    pub(super) fn len(&self) -> usize {
        self.log.len()
    }

    /// Returns about how much memory the keys take. A copy shares it.
    pub(super) fn bytes(&self) -> usize {
        self.log.bytes() + self.long_bytes
    }

    /// Returns the number of keys from `time` on.
    fn count_from(&self, time: WallTime) -> usize {
        self.len() - self.log.count_before(self.log.first_from(time))
    }

    pub(super) fn usage(&self, now: WallTime, lifetime: Duration) -> KeyUsage {
        let period = lifetime.min(RATE_PERIOD);
        let recent = self.count_from(now - period) as u128;
        let forecast = recent * lifetime.as_millis() / period.as_millis().max(1);
        KeyUsage {
            kept: self.count_from(now - lifetime),
            forecast: forecast.try_into().unwrap_or(usize::MAX),
            lifetime,
        }
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.log.find(&packed(key)).is_some()
    }

    /// Returns the digest and the reply of a known key.
    pub(super) fn get(&self, key: &[u8]) -> Option<(u128, Reply)> {
        let (number, record) = self.log.find(&packed(key))?;
        Some((record.digest, self.reply(number, &record).map(Bytes::copy_from_slice)))
    }

    fn reply<'a>(
        &'a self,
        number: u64,
        record: &'a FoundRecord<'_>,
    ) -> Result<&'a [u8], Rejection> {
        let (_, value) = split_renewal(&record.value);
        let (tag, short) = value.split_first().expect("a value begins with its tag");
        match Rejection::of_tag(*tag) {
            None => Ok(short),
            Some(rejection) => self.long_replies.get(&number).map(|long| &**long).ok_or(rejection),
        }
    }

    /// Returns the reply for a known key and a command with this digest; `None` for a new key.
    pub(super) fn find_reply(&self, key: &[u8], digest: u128) -> Option<Reply> {
        let (known, reply) = self.get(key)?;
        Some(if known == digest { reply } else { Err(Rejection::KeyReused) })
    }

    /// Returns whether a key is new, and there are `limit` keys from `time` on.
    pub(super) fn is_full_for(&self, key: &[u8], limit: usize, time: WallTime) -> bool {
        self.len() >= limit && !self.contains(key) && self.count_from(time) >= limit
    }

    /// Keeps the reply of a new key, and drops the oldest long replies beyond the limit.
    pub(super) fn remember(&mut self, key: &[u8], digest: u128, reply: Reply, now: WallTime) {
        self.insert(key, digest, reply, now, 0);
        self.drop_oldest_long_replies();
    }

    fn drop_oldest_long_replies(&mut self) {
        while self.long_bytes > LONG_REPLIES_BYTES_MAX
            && let Some(&oldest) = self.long_replies.keys().next()
        {
            self.take_long_reply(oldest);
        }
    }

    /// Removes a key.
    pub(super) fn forget(&mut self, key: &[u8]) {
        if let Some(number) = self.log.remove(&packed(key)) {
            self.take_long_reply(number);
        }
    }

    /// Keeps the reply of a new key as the first release does: at the limit, the oldest key is
    /// removed.
    pub(super) fn remember_in_first_release(
        &mut self,
        key: &[u8],
        digest: u128,
        reply: Reply,
        now: WallTime,
    ) {
        if self.len() >= KEYS_MAX {
            self.remove_oldest();
        }
        self.insert(key, digest, reply, now, 0);
    }

    fn insert(&mut self, key: &[u8], digest: u128, reply: Reply, at: WallTime, renewed_by: u64) {
        let mut push = |value: &[u8]| {
            let renewed = (renewed_by > 0)
                .then(|| concatenated(&[&[RENEWED], &renewed_by.to_le_bytes(), value]));
            let value = renewed.as_deref().unwrap_or(value);
            self.log.push(Record { at, key: &packed(key), digest, value })
        };
        match reply {
            Ok(long) if long.len() > SHORT_REPLY_BYTES => {
                self.long_bytes += long.len();
                self.long_replies.insert(push(&[Rejection::ReplyDropped.tag()]), long);
            }
            Ok(short) => _ = push(&concatenated(&[&[0], &short])),
            Err(rejection) => _ = push(&[rejection.tag()]),
        }
    }

    /// Replaces each key in quotes with the same key without quotes, unless that one exists too.
    pub(super) fn unquote(&mut self) {
        // Only a group of the first release has keys at this point, so they fit into memory.
        let mut old = Self::default();
        for (number, record) in self.log.iter() {
            let reply = self.reply(number, &record).map(Bytes::copy_from_slice);
            old.insert(&unpacked(&record.key), record.digest, reply, record.at, 0);
        }
        self.expire_before(WallTime(u64::MAX));
        for (number, record) in old.log.iter() {
            let key = unpacked(&record.key);
            let plain = unquoted(&key);
            let exists = self.contains(&plain)
                || old.log.find(&packed(&plain)).is_some_and(|(found, _)| found > number);
            let reply = old.reply(number, &record).map(Bytes::copy_from_slice);
            self.insert(if exists { &key } else { &plain }, record.digest, reply, record.at, 0);
        }
    }

    /// Returns a hash of the keys from `time` on under which a transaction is committed.
    pub(super) fn hash_committed(&self, time: WallTime) -> u64 {
        let mut sum = 0_u64;
        for (number, record) in self.log.iter_from(self.log.first_from(time)) {
            let key = unpacked(&record.key);
            if KeyState::is_committed_claim(after_state(&key), self.reply(number, &record).ok()) {
                sum = sum.wrapping_add(twox_hash::XxHash3_64::oneshot(&key));
            }
        }
        sum
    }

    /// Returns the length of what [`Self::write`] writes.
    pub(super) fn encoded_bytes(&self) -> usize {
        let length = |(number, record): (u64, FoundRecord<'_>)| {
            29 + unpacked_length(&record.key)
                + split_renewal(&record.value).0.len()
                + self.reply(number, &record).map_or(0, |reply| 4 + reply.len())
        };
        4 + self.log.iter().map(length).sum::<usize>()
    }

    /// Writes the number of keys, and then all keys, oldest first, for a snapshot.
    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&(self.len() as u32).to_le_bytes())?;
        let mut bytes = Vec::new();
        self.log.iter().try_for_each(|(number, record)| {
            bytes.clear();
            self.put_one(&mut bytes, number, &record);
            out.write_all(&bytes)
        })
    }

    fn put_one(&self, out: &mut Vec<u8>, number: u64, record: &FoundRecord<'_>) {
        put_u64(out, record.at.0);
        put_bytes(out, &unpacked(&record.key));
        out.extend_from_slice(&record.digest.to_le_bytes());
        out.extend_from_slice(split_renewal(&record.value).0);
        put_reply(out, &self.reply(number, record));
    }

    /// Encodes the keys of a span from the number `next` on. Also returns whether that were all.
    pub(super) fn encode_span(
        &self,
        layout: Layout,
        span: &Span,
        next: &mut u64,
        left: &mut usize,
    ) -> (Bytes, bool) {
        let mut out = Vec::new();
        let mut records = self.log.iter_from(*next);
        for (number, record) in records.by_ref().take(EXAMINED_MAX) {
            *next = number + 1;
            // A key without a scope counts for all states.
            if is_in_span(&unpacked(&record.key), layout, span).unwrap_or(true) {
                self.put_one(&mut out, number, &record);
            }
            if out.len() >= *left {
                break;
            }
        }
        *left = left.saturating_sub(out.len());
        (out.into(), records.next().is_none())
    }

    /// Removes the keys of states outside `span`. It looks at about `limit` keys from the time
    /// `from` on, and advances `from`. Returns whether it has seen the last key.
    ///
    /// The place is a time, because the numbers of records differ between replicas. So keys with the
    /// same time are looked at in one call, however many they are. A merge can make many such keys.
    pub(super) fn remove_outside(
        &mut self,
        layout: Layout,
        span: Option<&Span>,
        from: &mut WallTime,
        limit: usize,
    ) -> bool {
        let mut foreign = Vec::new();
        let mut has_seen_all = true;
        for (seen, (_, record)) in self.log.iter_from(self.log.first_from(*from)).enumerate() {
            let is_later = std::mem::replace(from, record.at) < record.at;
            if is_later && seen >= limit {
                has_seen_all = false;
                break;
            }
            let key = unpacked(&record.key);
            let is_own = match span {
                Some(span) => is_in_span(&key, layout, span),
                None => has_scope(&key).then_some(false),
            };
            if is_own == Some(false) {
                foreign.push(key);
            }
        }
        for key in &foreign {
            self.forget(key);
        }
        has_seen_all
    }

    /// Returns whether the oldest key counts for all states. Only earlier releases wrote such keys,
    /// and a split copies them into both regions.
    pub(super) fn has_shared_keys(&self) -> bool {
        self.log.iter().next().is_some_and(|(_, oldest)| !has_scope(&unpacked(&oldest.key)))
    }

    /// Adds what [`Self::encode_span`] has encoded. With `oldest_kept`, the keys keep their age, and
    /// those from before that time are left out.
    pub(super) fn add_moved(
        &mut self,
        mut input: Bytes,
        oldest_kept: Option<WallTime>,
    ) -> Result<(), DecodeError> {
        let mut latest = self.log.latest();
        while !input.is_empty() {
            let EncodedKey { at, key, digest, renewed_by, reply } = EncodedKey::take(&mut input)?;
            let stored_at = WallTime(at.0.saturating_sub(renewed_by));
            if oldest_kept.is_some_and(|oldest| stored_at < oldest) {
                continue;
            }
            // A span that returns finds the keys that it has left.
            if self.log.find(&packed(&key)).is_none_or(|(_, known)| true_time(&known) < stored_at)
                || self.get(&key) != Some((digest, reply.clone()))
            {
                latest = latest.max(stored_at);
                let renewed_by = if oldest_kept.is_some() { latest.0 - stored_at.0 } else { 0 };
                self.forget(&key);
                self.insert(&key, digest, reply, latest, renewed_by);
                self.drop_oldest_long_replies();
            }
        }
        Ok(())
    }

    /// Removes renewed keys that are really from before `time`. It looks at `limit` keys after the
    /// key `after`, or at the first ones if that is gone. Returns the key after which to go on, or
    /// `None` at the end.
    pub(super) fn remove_renewed(
        &mut self,
        time: WallTime,
        after: &[u8],
        limit: usize,
    ) -> Option<Bytes> {
        let first = self.log.find(&packed(after)).map_or(0, |(number, _)| number + 1);
        let mut last_kept = after.to_vec();
        let mut expired = Vec::new();
        let mut seen = 0;
        for (_, record) in self.log.iter_from(first).take(limit) {
            seen += 1;
            if true_time(&record) < time {
                expired.push(unpacked(&record.key));
            } else {
                last_kept = unpacked(&record.key);
            }
        }
        for key in &expired {
            self.forget(key);
        }
        (seen == limit).then(|| last_kept.into())
    }

    /// Reads one key that [`Self::write`] wrote, and adds it to `keys`. An error adds nothing.
    pub(super) fn take_one(keys: Option<&mut Self>, input: &mut Bytes) -> Result<(), DecodeError> {
        let EncodedKey { at, key, digest, renewed_by, reply } = EncodedKey::take(input)?;
        if let Some(keys) = keys {
            keys.insert(&key, digest, reply, at, renewed_by);
        }
        Ok(())
    }
}

/// A key in a snapshot, or in a page of a hand-over.
struct EncodedKey {
    at: WallTime,
    key: Bytes,
    digest: u128,
    renewed_by: u64,
    reply: Reply,
}

impl EncodedKey {
    fn take(input: &mut Bytes) -> Result<Self, DecodeError> {
        let at = WallTime(take_u64(input)?);
        let key = take_bytes(input)?;
        let digest = take_u128(input)?;
        let mut renewed_by = 0;
        if input.first() == Some(&RENEWED) {
            take_u8(input)?;
            renewed_by = take_u64(input)?;
        }
        Ok(Self { at, key, digest, renewed_by, reply: take_reply(input)? })
    }
}

/// Splits the value of a record into the note of its renewal, which may be empty, and its reply.
fn split_renewal(value: &[u8]) -> (&[u8], &[u8]) {
    value.split_at(if value.first() == Some(&RENEWED) { 1 + size_of::<u64>() } else { 0 })
}

/// Returns when a key was first stored, which may have been in another region.
fn true_time(record: &FoundRecord<'_>) -> WallTime {
    let (note, _) = split_renewal(&record.value);
    let renewed_by = note.last_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
    WallTime(record.at.0.saturating_sub(renewed_by))
}

/// What the head of a replica on disk has of its keys.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub(super) struct KeyHead {
    summary: KeySummary,
    long_replies: BTreeMap<u64, Bytes>,
}

/// Keys on disk.
impl Keys {
    pub(super) fn on_disk(
        rows: &Arc<dyn Rows>,
        KeyHead { summary, long_replies }: KeyHead,
    ) -> Self {
        Self {
            log: KeyTable::Disk(Box::new(KeyRows::new(rows, summary))),
            long_bytes: long_replies.values().map(Bytes::len).sum(),
            long_replies,
        }
    }

    pub(super) fn head(&self) -> KeyHead {
        let KeyTable::Disk(rows) = &self.log else { return KeyHead::default() };
        KeyHead { summary: rows.summary.clone(), long_replies: self.long_replies.clone() }
    }

    /// Returns the numbers of the expired keys that still have rows.
    pub(super) fn expired_rows(&self) -> Range<u64> {
        let KeyTable::Disk(rows) = &self.log else { return 0..0 };
        rows.expired()
    }

    /// Deletes the rows of up to `limit` expired keys. Returns false if there were none.
    pub(super) fn delete_expired(&mut self, limit: usize) -> bool {
        let KeyTable::Disk(rows) = &mut self.log else { return false };
        rows.delete_expired(limit as u64)
    }
}

/// Returns whether a key belongs to one state or to one transaction.
fn has_scope(key: &[u8]) -> bool {
    matches!(key.first(), Some(0xfc | 0xfe | 0xff))
}

/// Returns what follows the state in a key that belongs to one, and any other key unchanged.
fn after_state(key: &[u8]) -> &[u8] {
    let in_range = key.strip_prefix(&[0xfc]).and_then(split_key).map(|(_, rest)| rest);
    in_range.or_else(|| without_scope(key)).unwrap_or(key)
}

/// Returns whether a key belongs to a span; `None` if it has no scope.
fn is_in_span(key: &[u8], layout: Layout, span: &Span) -> Option<bool> {
    Some(match key.split_first()? {
        (0xfc, rest) => split_key(rest).is_some_and(|(state, _)| layout.is_in(state, span)),
        (0xfe, rest) => rest
            .first_chunk()
            .is_some_and(|hash| span.contains(&Layout::of_hash(u64::from_le_bytes(*hash)))),
        (0xff, claimed) => layout.is_in(claimed, span),
        _ => return None,
    })
}

/// The usual key. Each `x` is a hexadecimal digit in lower case.
const UUID: &[u8; 36] = b"xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";

/// Bytes that need no allocation if they are as short as a usual key or reply.
type ShortBytes = SmallVec<u8, 128>;

pub(super) fn concatenated(parts: &[&[u8]]) -> ShortBytes {
    let mut bytes = ShortBytes::new();
    for part in parts {
        bytes.extend_from_slice_copy(part);
    }
    bytes
}

/// Returns a key as it is kept in memory. If it ends with a UUID, that takes 16 bytes. A last byte
/// says how many bytes this has saved.
fn packed(key: &[u8]) -> ShortBytes {
    let parse = |text: &[u8; 36]| {
        UUID.iter().zip(text).try_fold(0_u128, |all, pair| match pair {
            (b'-', b'-') => Some(all),
            (b'x', digit @ b'0'..=b'9') => Some(all << 4 | u128::from(digit - b'0')),
            (b'x', digit @ b'a'..=b'f') => Some(all << 4 | u128::from(digit - b'a' + 10)),
            _ => None,
        })
    };
    match key.split_last_chunk().and_then(|(prefix, text)| Some((prefix, parse(text)?))) {
        Some((prefix, uuid)) => concatenated(&[prefix, &uuid.to_le_bytes(), &[20]]),
        None => concatenated(&[key, &[0]]),
    }
}

fn unpacked_length(packed: &[u8]) -> usize {
    packed.split_last().map_or(0, |(saved, rest)| rest.len() + usize::from(*saved))
}

fn unpacked(packed: &[u8]) -> Vec<u8> {
    let (saved, rest) = packed.split_last().expect("a packed key has its last byte");
    let (prefix, uuid) = match rest.split_last_chunk() {
        Some(parts) if *saved > 0 => parts,
        Some(_) | None => return rest.to_vec(),
    };
    let mut key = [prefix, UUID].concat();
    let mut uuid = u128::from_le_bytes(*uuid);
    for place in key.iter_mut().skip(prefix.len()).filter(|byte| **byte == b'x') {
        uuid = uuid.rotate_left(4);
        *place = match uuid as u8 & 0xf {
            digit @ ..10 => b'0' + digit,
            digit => b'a' + digit - 10,
        };
    }
    key
}

/// Returns the name under which an idempotency key is stored for one state of a family.
pub(crate) fn scoped_to_state(state: &[u8], key: &[u8]) -> Vec<u8> {
    [&[0xfe], &twox_hash::XxHash3_64::oneshot(state).to_le_bytes()[..], key].concat()
}

/// Returns the caller's key in a result of [`scoped_to_state`]; `None` for another key.
pub(crate) fn without_scope(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(&[0xfe])?.get(size_of::<u64>()..)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a key returns the first reply for the same command, refuses another command, and can be
    // used again after a day.
    #[test]
    fn key_is_valid_for_one_command_for_a_day() {
        let key = Bytes::from_static(b"k");
        let morning = WallTime(1_000);
        let mut keys = Keys::default();
        assert_eq!(keys.find_reply(&key, 1), None);
        keys.remember(&key, 1, Ok(Bytes::from_static(b"r")), morning);
        keys.expire_before(morning - KEY_LIFETIME);
        assert_eq!(keys.find_reply(&key, 1), Some(Ok(Bytes::from_static(b"r"))));
        assert_eq!(keys.find_reply(&key, 2), Some(Err(Rejection::KeyReused)));
        keys.expire_before(
            WallTime(morning.0 + KEY_LIFETIME.as_millis() as u64 + 1) - KEY_LIFETIME,
        );
        assert_eq!(keys.find_reply(&key, 2), None);
    }

    // Goal: a key in quotes, as in HTTP headers, equals the same key without quotes. A key that is
    // not a valid quoted string stays unchanged.
    #[test]
    fn quotes_of_a_key_are_removed() {
        for (written, key) in [
            (r#""abc""#, "abc"),
            ("abc", "abc"),
            (r#""a\"b\\""#, r#"a"b\"#),
            (r#""""#, r#""""#),
            (r#"""#, r#"""#),
            (r#""a"b""#, r#""a"b""#),
            (r#""a\b""#, r#""a\b""#),
            (r#""a\""#, r#""a\""#),
        ] {
            assert_eq!(&*unquoted(written.as_bytes()), key.as_bytes(), "{written}");
        }
        let mut keys = Keys::default();
        for (digest, key) in [(1, r#""a""#), (2, r#""b""#), (3, "b")] {
            keys.remember(key.as_bytes(), digest, Ok(Bytes::from_static(b"r")), WallTime(1));
        }
        keys.unquote();
        for (digest, key) in [(1, "a"), (2, r#""b""#), (3, "b")] {
            assert!(matches!(keys.find_reply(key.as_bytes(), digest), Some(Ok(_))), "{key}");
        }
        keys.expire_before(WallTime(2 + KEY_LIFETIME.as_millis() as u64) - KEY_LIFETIME);
        assert!(keys.len() == 0, "{keys:?}");
    }

    // Goal: packing loses nothing of a UUID, of a key that nearly is one, or of a part of one.
    #[test]
    fn packed_key_is_unpacked_unchanged() {
        let key = b"x-0123abcd-4567-89ef-0000-ffffffffff10";
        assert_eq!(packed(key).len(), 19);
        for (place, byte) in
            (0..key.len()).flat_map(|place| (0..=255).map(move |byte| (place, byte)))
        {
            let mut changed = key.to_vec();
            changed[place] = byte;
            for key in [&changed[..], &changed[place..], &changed[..place]] {
                assert_eq!(
                    (&*unpacked(&packed(key)), unpacked_length(&packed(key))),
                    (key, key.len())
                );
            }
        }
    }

    // Goal: keys that a merge has renewed are removed at their real age, also after a snapshot and a
    // second merge. Method: portions of two keys, and long and short replies.
    #[test]
    fn moved_keys_keep_their_age() {
        let name = |time: u64| scoped_to_state(b"state", &time.to_le_bytes());
        let reply = |time: u64| Ok(Bytes::from(vec![7; time as usize * 40]));
        let merge = |source: &Keys, youngest: u64| {
            let mut target = Keys::default();
            target.remember(&name(youngest), 1, reply(youngest), WallTime(youngest));
            let (page, _) = source.encode_span(Layout::Hash, &Span::default(), &mut 0, &mut 99_999);
            target.add_moved(page, Some(WallTime(2))).unwrap();
            target
        };
        let mut source = Keys::default();
        (1..=7).for_each(|time| source.remember(&name(time), 1, reply(time), WallTime(time)));
        let merged = merge(&merge(&source, 10), 20);
        let mut snapshot = Vec::new();
        merged.write(&mut snapshot).unwrap();
        assert_eq!(snapshot.len(), merged.encoded_bytes());
        let mut input = Bytes::from(snapshot).slice(4..);
        let mut keys = Keys::default();
        while !input.is_empty() {
            Keys::take_one(Some(&mut keys), &mut input).unwrap();
        }
        assert!(!keys.contains(&name(1)) && keys.contains(&name(2)));

        let mut after = Some(Bytes::new());
        while let Some(key) = after {
            after = keys.remove_renewed(WallTime(6), &key, 2);
        }
        assert_eq!(keys.len(), 4);
        for time in [6, 7, 10, 20] {
            assert_eq!(keys.get(&name(time)), Some((1, reply(time))));
        }
    }

    // Goal: at the limit, a new key is refused and a known one is not. There is room again when
    // keys have expired, even if nothing was applied since.
    #[test]
    fn new_key_is_refused_at_the_limit() {
        let mut keys = Keys::default();
        let day = KEY_LIFETIME.as_millis() as u64;
        for (at, key) in [(1, b"a"), (2, b"b")] {
            keys.remember(key, 1, Err(Rejection::Panicked), WallTime(at));
        }
        assert!(keys.is_full_for(b"c", 2, WallTime(2) - KEY_LIFETIME));
        assert!(!keys.is_full_for(b"c", 3, WallTime(2) - KEY_LIFETIME));
        assert!(!keys.is_full_for(b"b", 2, WallTime(2) - KEY_LIFETIME));
        assert!(keys.is_full_for(b"c", 2, WallTime(1 + day) - KEY_LIFETIME));
        assert!(!keys.is_full_for(b"c", 2, WallTime(2 + day) - KEY_LIFETIME));
    }
}
