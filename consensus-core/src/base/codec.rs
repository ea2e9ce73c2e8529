//! The positional encoding of records and messages: little-endian integers and length-prefixed
//! bytes.
//!
//! With it a payload is a slice of the frame or record that contains it, never a copy. Every length
//! is checked against the available bytes before memory is allocated. The journal's format version
//! and the transport's handshake identify the layout.

use std::time::Duration;

use bytes::{Buf, Bytes};

use crate::base::msgpack::read_value;

/// Something that can be written to a journal record or a frame.
pub trait Encode {
    /// Appends the encoding to `out`.
    fn encode(&self, out: &mut Vec<u8>);

    /// Returns the approximate size of the encoding in bytes, so that a buffer need not grow.
    fn size_hint(&self) -> usize {
        64
    }

    /// Returns the encoding in a buffer of its own.
    fn encoded(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.size_hint());
        self.encode(&mut bytes);
        bytes
    }
}

/// Something that can be read back from what [`Encode`] wrote.
pub trait Decode: Sized {
    /// Reads one value from the front of `input`, and leaves the rest.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a valid encoding. It never panics, whatever the bytes
    /// are.
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError>;

    /// Reads a value that must fill `input` to its end.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a valid encoding, or if some are left.
    fn decode_all(mut input: Bytes) -> Result<Self, DecodeError> {
        let value = Self::decode(&mut input)?;
        if input.is_empty() { Ok(value) } else { Err(DecodeError::Trailing) }
    }
}

/// The reason why bytes are not a valid encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The bytes end before the value does.
    #[error("the encoding ends too early")]
    Truncated,
    /// Bytes follow where the value must end.
    #[error("bytes follow the encoding")]
    Trailing,
    /// An unknown tag.
    #[error("unknown {what} (tag {tag})")]
    UnknownTag {
        /// The type that the tag selects.
        what: &'static str,
        /// The tag.
        tag: u8,
    },
    /// A value outside its range.
    #[error("invalid {0}")]
    Invalid(&'static str),
}

/// Appends `value` in eight bytes.
#[inline]
pub fn put_u64(out: &mut Vec<u8>, value: u64) {
    out.extend_from_slice(&value.to_le_bytes());
}

/// Appends `value` in four bytes.
#[inline]
pub fn put_u32(out: &mut Vec<u8>, value: u32) {
    out.extend_from_slice(&value.to_le_bytes());
}

/// Appends `value` in nanoseconds, in eight bytes. Longer durations are stored as the maximum,
/// about five centuries.
pub fn put_duration(out: &mut Vec<u8>, value: Duration) {
    put_u64(out, u64::try_from(value.as_nanos()).unwrap_or(u64::MAX));
}

/// Appends the length of `value` in four bytes, then `value`.
///
/// # Panics
/// If `value` is 4 GiB or longer; commands and frames are bounded far below.
#[inline]
pub fn put_bytes(out: &mut Vec<u8>, value: &[u8]) {
    assert!(u32::try_from(value.len()).is_ok(), "payloads are bounded below 4 GiB");
    put_u32(out, value.len() as u32);
    out.extend_from_slice(value);
}

/// Reads one byte.
///
/// # Errors
/// [`DecodeError::Truncated`].
#[inline]
pub fn take_u8(input: &mut Bytes) -> Result<u8, DecodeError> {
    input.try_get_u8().map_err(|_| DecodeError::Truncated)
}

/// Reads four bytes.
///
/// # Errors
/// [`DecodeError::Truncated`].
#[inline]
pub fn take_u32(input: &mut Bytes) -> Result<u32, DecodeError> {
    input.try_get_u32_le().map_err(|_| DecodeError::Truncated)
}

/// Reads eight bytes.
///
/// # Errors
/// [`DecodeError::Truncated`].
#[inline]
pub fn take_u64(input: &mut Bytes) -> Result<u64, DecodeError> {
    input.try_get_u64_le().map_err(|_| DecodeError::Truncated)
}

/// Reads sixteen bytes.
pub(crate) fn take_u128(input: &mut Bytes) -> Result<u128, DecodeError> {
    input.try_get_u128_le().map_err(|_| DecodeError::Truncated)
}

/// Reads a duration in nanoseconds.
///
/// # Errors
/// [`DecodeError::Truncated`].
pub fn take_duration(input: &mut Bytes) -> Result<Duration, DecodeError> {
    take_u64(input).map(Duration::from_nanos)
}

/// Reads a flag: one byte, 0 or 1.
///
/// # Errors
/// [`DecodeError::Truncated`]; [`DecodeError::Invalid`] for any other byte.
pub fn take_bool(input: &mut Bytes) -> Result<bool, DecodeError> {
    match take_u8(input)? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DecodeError::Invalid("flag")),
    }
}

/// Reads length-prefixed bytes as a slice of `input`, without a copy.
///
/// # Errors
/// [`DecodeError::Truncated`] if the length is greater than the rest of `input`.
#[inline]
pub fn take_bytes(input: &mut Bytes) -> Result<Bytes, DecodeError> {
    let length = take_u32(input)? as usize;
    if input.len() < length {
        return Err(DecodeError::Truncated);
    }
    Ok(input.split_to(length))
}

/// Appends the number of items, then each item.
pub(crate) fn put_all<T>(
    out: &mut Vec<u8>,
    items: impl ExactSizeIterator<Item = T>,
    mut put: impl FnMut(&mut Vec<u8>, T),
) {
    put_u32(out, items.len() as u32);
    for item in items {
        put(out, item);
    }
}

/// Reads what [`put_all`] wrote, and calls `take` for each item.
pub(crate) fn take_all(
    input: &mut Bytes,
    mut take: impl FnMut(&mut Bytes) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    (0..take_u32(input)?).try_for_each(|_| take(input))
}

/// Appends the number of items, then each item.
pub(crate) fn put_list<T: Encode>(out: &mut Vec<u8>, items: &[T]) {
    put_all(out, items.iter(), |out, item| item.encode(out));
}

/// Reads what [`put_list`] wrote, with at most `limit` items.
pub(crate) fn take_list<T: Decode>(input: &mut Bytes, limit: usize) -> Result<Vec<T>, DecodeError> {
    let count = take_u32(input)? as usize;
    if count > limit {
        return Err(DecodeError::Invalid("number of items"));
    }
    // `collect` would reserve room for four items, but most lists have one.
    let mut items = Vec::with_capacity(count.min(1));
    for _ in 0..count {
        items.push(T::decode(input)?);
    }
    Ok(items)
}

/// Appends a value that may be absent.
pub(crate) fn put_option<T: Encode>(out: &mut Vec<u8>, value: Option<&T>) {
    out.push(u8::from(value.is_some()));
    if let Some(value) = value {
        value.encode(out);
    }
}

/// Reads what [`put_option`] wrote.
pub(crate) fn take_option<T: Decode>(input: &mut Bytes) -> Result<Option<T>, DecodeError> {
    if take_bool(input)? { T::decode(input).map(Some) } else { Ok(None) }
}

/// Encodes a value of plain data as MessagePack without field names.
pub(crate) fn to_compact(value: &(impl serde::Serialize + ?Sized)) -> Bytes {
    let mut bytes = Vec::with_capacity(256);
    rmp_serde::encode::write(&mut bytes, value).expect("plain data can be encoded");
    bytes.into_boxed_slice().into()
}

/// Reads what [`to_compact`] wrote. `what` names the value in the error.
pub(crate) fn from_compact<T: serde::de::DeserializeOwned>(
    bytes: &[u8],
    what: &'static str,
) -> Result<T, DecodeError> {
    read_value(bytes).map_err(|_| DecodeError::Invalid(what))
}

/// Implements [`Encode`] and [`Decode`] by [`to_compact`]. Decoding takes all of the input.
macro_rules! compact_codec {
    ($kind:ty, $what:literal) => {
        impl $crate::base::codec::Encode for $kind {
            fn encode(&self, out: &mut Vec<u8>) {
                rmp_serde::encode::write(out, self).expect("plain data can be encoded");
            }
        }

        impl $crate::base::codec::Decode for $kind {
            fn decode(input: &mut bytes::Bytes) -> Result<Self, $crate::base::codec::DecodeError> {
                $crate::base::codec::from_compact(&std::mem::take(input), $what)
            }
        }
    };
}
pub(crate) use compact_codec;
