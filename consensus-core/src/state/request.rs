//! The bytes of a request: whether it is the framework's, and the keys that come with it.

use std::borrow::Cow;

use bytes::Bytes;

use crate::base::codec::{Decode, DecodeError, Encode, put_bytes, take_bytes, take_u8, to_compact};

/// The first byte of an encoded [`GroupCommand`].
pub(crate) const MARK: u8 = 0xc1;

/// The maximum length of the key of a new state. With each byte escaped, it still fits into a URL.
pub const STATE_KEY_BYTES_MAX: usize = 16 << 10;

/// A query that every table of a keyspace answers with the same bytes. It only locks its key.
pub(crate) const HOLD: &[u8] = &[0xc0];

/// Encodes a [`ForKey`] whose operation is encoded already.
pub(crate) fn with_key(key: &str, operation: &[u8]) -> Vec<u8> {
    [&[0x92][..], &to_compact(key), operation].concat()
}

/// Returns an operation without the key that [`ForKey`] adds. Other bytes are returned unchanged.
pub fn without_key(encoded: &[u8]) -> &[u8] {
    split_key(encoded).map_or(encoded, |(_, operation)| operation)
}

/// Returns the key and the operation of an encoded [`ForKey`].
#[inline]
pub(crate) fn split_key(encoded: &[u8]) -> Option<(&[u8], &[u8])> {
    let (marker, rest) = encoded.strip_prefix(&[0x92])?.split_first()?;
    let (length, rest) = match marker {
        0xa0..=0xbf => (usize::from(marker & 0x1f), rest),
        0xd9 => rest.split_first().map(|(length, rest)| (usize::from(*length), rest))?,
        0xda => {
            let (length, rest) = rest.split_first_chunk()?;
            (usize::from(u16::from_be_bytes(*length)), rest)
        }
        0xdb => {
            let (length, rest) = rest.split_first_chunk()?;
            (u32::from_be_bytes(*length) as usize, rest)
        }
        _ => return None,
    };
    rest.split_at_checked(length)
}

/// Returns the content of a key that is written as a quoted string of an HTTP header (RFC 9651,
/// section 3.3.3), and any other key unchanged.
pub(crate) fn unquoted(key: &[u8]) -> Cow<'_, [u8]> {
    let [b'"', quoted @ .., b'"'] = key else { return Cow::Borrowed(key) };
    let mut plain = Vec::with_capacity(quoted.len());
    let mut rest = quoted.iter();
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

/// An operation of a transaction on a group's state, in named MessagePack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// A command. If its reply is a refusal, the transaction is aborted.
    Command(Bytes),
    /// A query.
    Query(Bytes),
}

impl Call {
    /// Returns a call that only locks a stored key of a keyspace.
    pub fn hold(key: &str) -> Self {
        Self::Query(with_key(key, HOLD).into())
    }
}

impl Encode for Call {
    fn encode(&self, out: &mut Vec<u8>) {
        let (tag, bytes) = match self {
            Self::Command(bytes) => (1, bytes),
            Self::Query(bytes) => (2, bytes),
        };
        out.push(tag);
        put_bytes(out, bytes);
    }
}

impl Decode for Call {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            1 => take_bytes(input).map(Self::Command),
            2 => take_bytes(input).map(Self::Query),
            tag => Err(DecodeError::UnknownTag { what: "call of a transaction", tag }),
        }
    }
}
