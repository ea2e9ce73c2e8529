//! Idempotency keys: a repeated request of a client without a session is applied only once.
//!
//! A key is valid for one command. It is kept for a day, by the time in the log, together with the
//! reply. If a client repeats the request later than that, it may be applied again; this is what
//! HTTP's Idempotency-Key promises. The total length of long replies is limited: beyond the limit
//! the oldest long replies are dropped, but their keys are kept.
//!
//! A caller's key is UTF-8. Keys with a narrower scope begin with a byte that UTF-8 does not use:
//! 0xfd for the framework's own notes, 0xfe for one state of a family, and 0xff for transactions.

use std::{
    borrow::Cow,
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;

use super::{
    Rejection, Reply,
    mutant::Mutant,
    saved::{put_reply, take_reply},
};
use crate::base::{
    bug_switch::Bugs,
    codec::{DecodeError, put_all, put_bytes, put_u64, take_all, take_bytes, take_u64, take_u128},
    time::WallTime,
};

/// The framework version from which on a key counts for one state of a family, and the key of a
/// transaction chooses its home.
pub const SCOPED_KEYS_FROM: u32 = 4;

/// How long a key is kept, by the time in the log.
pub const KEY_LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 255;

/// The default maximum number of keys in a group; the leader's settings may change it. When it is
/// reached, commands with new keys are refused. In a group with members of the first release, the
/// oldest key is removed instead.
pub const KEYS_MAX: usize = 1 << 20;

/// The maximum length of a short reply, which is kept as long as its key.
pub const SHORT_REPLY_BYTES: usize = 128;

/// The maximum total length of the longer replies that a group keeps; beyond it, the oldest ones
/// are dropped.
pub const LONG_REPLIES_BYTES_MAX: usize = 32 << 20;

/// The keys of a group.
#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    table: BTreeMap<Bytes, (u128, Reply)>,
    /// The keys with their times, oldest first. New keys are appended, since time in the log never
    /// goes back.
    by_age: VecDeque<(WallTime, Bytes)>,
    /// The total length of the long replies.
    long_bytes: usize,
    /// The number of keys, from the oldest on, whose long replies were dropped.
    dropped_replies: usize,
    pub(super) bugs: Bugs<Mutant>,
}

impl Keys {
    /// Removes the keys that are older than a day.
    pub(super) fn expire(&mut self, now: WallTime) {
        while self.by_age.front().is_some_and(|(at, _)| now.since(*at) > KEY_LIFETIME) {
            self.remove_oldest();
        }
    }

    fn remove_oldest(&mut self) {
        let Some((_, key)) = self.by_age.pop_front() else { return };
        self.dropped_replies = self.dropped_replies.saturating_sub(1);
        let known = self.table.remove(&key);
        self.long_bytes -= known.map_or(0, |(_, reply)| long_bytes(&reply));
    }

    /// Makes all keys younger by `milliseconds`.
    pub(super) fn extend_lifetime(&mut self, milliseconds: u64) {
        let ages = self.by_age.iter_mut();
        ages.for_each(|(at, _)| at.0 = at.0.saturating_add(milliseconds));
    }

    /// Returns the number of keys.
    pub(super) fn len(&self) -> usize {
        self.by_age.len()
    }

    /// Returns the digest and the reply of a known key.
    pub(super) fn get(&self, key: &[u8]) -> Option<&(u128, Reply)> {
        self.table.get(key)
    }

    /// Returns the reply for a known key and a command with this digest; `None` for a new key.
    pub(super) fn find_reply(&self, key: &[u8], digest: u128) -> Option<Reply> {
        let (known, reply) = self.table.get(key)?;
        let same = *known == digest || self.bugs.has(Mutant::KeyAnswersAnotherBody);
        Some(if same { reply.clone() } else { Err(Rejection::KeyReused) })
    }

    /// Returns whether a key is new and there is no room for it: at least `limit` other keys will
    /// not have expired by `now`.
    pub(super) fn is_full_for(&self, key: &[u8], limit: usize, now: WallTime) -> bool {
        if self.by_age.len() < limit || self.table.contains_key(key) {
            return false;
        }
        let expired = self.by_age.partition_point(|(at, _)| now.since(*at) > KEY_LIFETIME);
        self.by_age.len() - expired >= limit
    }

    /// Keeps the reply of a new key, and drops the oldest long replies beyond the limit.
    pub(super) fn remember(&mut self, key: &[u8], digest: u128, reply: Reply, now: WallTime) {
        self.insert(key, digest, reply, now);
        while self.long_bytes > LONG_REPLIES_BYTES_MAX {
            let Some((_, oldest)) = self.by_age.get(self.dropped_replies) else { return };
            if self.bugs.has(Mutant::KeyGoesWithReply) {
                self.remove_oldest();
                continue;
            }
            self.dropped_replies += 1;
            let Some((_, reply)) = self.table.get_mut(oldest) else { continue };
            let bytes = long_bytes(reply);
            if bytes > 0 {
                self.long_bytes -= bytes;
                *reply = Err(Rejection::ReplyDropped);
            }
        }
    }

    /// Removes a key.
    pub(super) fn forget(&mut self, key: &[u8]) {
        let Some((_, reply)) = self.table.remove(key) else { return };
        self.long_bytes -= long_bytes(&reply);
        // It is one of the latest keys.
        if let Some(place) = self.by_age.iter().rposition(|(_, known)| known == key) {
            self.by_age.remove(place);
            self.dropped_replies -= usize::from(place < self.dropped_replies);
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
        if self.table.len() >= KEYS_MAX {
            self.remove_oldest();
        }
        self.insert(key, digest, reply, now);
    }

    fn insert(&mut self, key: &[u8], digest: u128, reply: Reply, now: WallTime) {
        // The key is copied, so that it does not keep the whole log record in memory.
        let key = Bytes::copy_from_slice(key);
        self.long_bytes += long_bytes(&reply);
        self.by_age.push_back((now, key.clone()));
        self.table.insert(key, (digest, reply));
    }

    /// Replaces each key in quotes with the same key without quotes, unless that one exists too.
    pub(super) fn unquote(&mut self) {
        for (_, key) in &mut self.by_age {
            let Cow::Owned(plain) = unquoted(key) else { continue };
            let plain = Bytes::from(plain);
            if !self.table.contains_key(&plain)
                && let Some(known) = self.table.remove(key)
            {
                self.table.insert(plain.clone(), known);
                *key = plain;
            }
        }
    }

    /// Appends all keys, oldest first, for a snapshot.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        let known = |(at, key)| Some((at, key, self.table.get(key)?));
        let keys: Vec<_> =
            self.by_age.iter().map(|(at, key)| (at, key)).filter_map(known).collect();
        put_all(out, keys.into_iter(), |out, (at, key, (digest, reply))| {
            put_u64(out, at.0);
            put_bytes(out, key);
            out.extend_from_slice(&digest.to_le_bytes());
            put_reply(out, reply);
        });
    }

    /// Reads what [`Self::put`] wrote.
    pub(super) fn take(&mut self, input: &mut Bytes) -> Result<(), DecodeError> {
        take_all(input, |input| {
            let (at, key) = (WallTime(take_u64(input)?), take_bytes(input)?);
            self.insert(&key, take_u128(input)?, take_reply(input)?, at);
            Ok(())
        })
    }
}

/// Returns the length of a long reply, and 0 for a short one.
fn long_bytes(reply: &Reply) -> usize {
    let bytes = reply.as_ref().map_or(0, Bytes::len);
    if bytes > SHORT_REPLY_BYTES { bytes } else { 0 }
}

/// Returns the name under which an idempotency key is stored for one state of a family.
pub(crate) fn scoped_to_state(state: &[u8], key: &[u8]) -> Vec<u8> {
    [&[0xfe], &twox_hash::XxHash3_64::oneshot(state).to_le_bytes()[..], key].concat()
}

/// Returns the caller's key in a result of [`scoped_to_state`]; `None` for another key.
pub(crate) fn without_scope(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(&[0xfe])?.get(size_of::<u64>()..)
}

/// Returns the content of a key that is written as a quoted string of an HTTP header (RFC 9651,
/// section 3.3.3), and any other key unchanged.
pub(crate) fn unquoted(key: &[u8]) -> Cow<'_, [u8]> {
    let [b'"', quoted @ .., b'"'] = key else { return Cow::Borrowed(key) };
    let (mut plain, mut rest) = (Vec::with_capacity(quoted.len()), quoted.iter());
    while let Some(byte) = rest.next() {
        plain.push(match byte {
            b'"' => return Cow::Borrowed(key),
            b'\\' => match rest.next() {
                Some(escaped @ (b'"' | b'\\')) => *escaped,
                Some(_) | None => return Cow::Borrowed(key),
            },
            other => *other,
        });
    }
    if plain.is_empty() { Cow::Borrowed(key) } else { Cow::Owned(plain) }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a key returns the first reply for the same command, refuses another command, and can be
    // used again after a day.
    #[test]
    fn key_is_valid_for_one_command_for_a_day() {
        let (key, morning) = (Bytes::from_static(b"k"), WallTime(1_000));
        let mut keys = Keys::default();
        assert_eq!(keys.find_reply(&key, 1), None);
        keys.remember(&key, 1, Ok(Bytes::from_static(b"r")), morning);
        keys.expire(morning);
        assert_eq!(keys.find_reply(&key, 1), Some(Ok(Bytes::from_static(b"r"))));
        assert_eq!(keys.find_reply(&key, 2), Some(Err(Rejection::KeyReused)));
        keys.expire(WallTime(morning.0 + KEY_LIFETIME.as_millis() as u64 + 1));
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
        keys.expire(WallTime(2 + KEY_LIFETIME.as_millis() as u64));
        assert!(keys.table.is_empty(), "{:?}", keys.table);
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
        assert!(keys.is_full_for(b"c", 2, WallTime(2)));
        assert!(!keys.is_full_for(b"c", 3, WallTime(2)));
        assert!(!keys.is_full_for(b"b", 2, WallTime(2)));
        assert!(keys.is_full_for(b"c", 2, WallTime(1 + day)));
        assert!(!keys.is_full_for(b"c", 2, WallTime(2 + day)));
    }
}
