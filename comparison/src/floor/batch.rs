//! Batches of puts in MessagePack, with code that knows only this command, and their frames.
//!
//! ```text
//! frame   length u32, CRC-32 u32, number of committed batches u64, the batch
//! ```

use std::{
    collections::BTreeMap,
    io::{self, Read},
};

/// The bytes before the key and before the value: `{"put": {"key": .., "value": ..}}`.
const BEFORE_KEY: &[u8] = b"\x81\xa3put\x82\xa3key";
const BEFORE_VALUE: &[u8] = b"\xa5value";

/// The markers of texts: one with its length in five bits, and one before a byte with the length.
const SHORT_TEXT: u8 = 0xa0;
const TEXT: u8 = 0xd9;

/// The replicated state.
pub(super) type Map = BTreeMap<String, String>;

/// Appends a put. The key must have less than 32 bytes, and the value 32 to 255.
pub(super) fn push_put(batch: &mut Vec<u8>, key: &str, value: &str) {
    batch.extend_from_slice(BEFORE_KEY);
    batch.push(SHORT_TEXT | key.len() as u8);
    batch.extend_from_slice(key.as_bytes());
    batch.extend_from_slice(BEFORE_VALUE);
    batch.extend_from_slice(&[TEXT, value.len() as u8]);
    batch.extend_from_slice(value.as_bytes());
}

/// Applies all puts of a batch.
///
/// # Panics
/// If [`push_put`] has not written them.
pub(super) fn apply(map: &mut Map, mut batch: &[u8]) {
    while !batch.is_empty() {
        let (key, value) = take_put(&mut batch).expect("the batch is well formed");
        map.insert(key, value);
    }
}

fn take_put(batch: &mut &[u8]) -> Option<(String, String)> {
    let (marker, rest) = batch.strip_prefix(BEFORE_KEY)?.split_first()?;
    let (key, rest) = rest.split_at_checked(usize::from(marker ^ SHORT_TEXT))?;
    let (length, rest) = rest.strip_prefix(BEFORE_VALUE)?.strip_prefix(&[TEXT])?.split_first()?;
    let (value, rest) = rest.split_at_checked(usize::from(*length))?;
    *batch = rest;
    Some((str::from_utf8(key).ok()?.to_owned(), str::from_utf8(value).ok()?.to_owned()))
}

/// Replaces the content of `frame` with a batch and the number of committed batches.
pub(super) fn write_frame(frame: &mut Vec<u8>, batch: &[u8], committed: u64) {
    frame.clear();
    frame.extend_from_slice(&(batch.len() as u32).to_le_bytes());
    frame.extend_from_slice(&crc32fast::hash(batch).to_le_bytes());
    frame.extend_from_slice(&committed.to_le_bytes());
    frame.extend_from_slice(batch);
}

/// Reads what [`write_frame`] wrote.
///
/// # Errors
/// If the connection is lost, or the checksum is wrong.
pub(super) fn read_frame(stream: &mut impl Read) -> io::Result<(Vec<u8>, u64)> {
    let (mut length, mut checksum, mut committed) = ([0; 4], [0; 4], [0; 8]);
    for field in [&mut length[..], &mut checksum, &mut committed] {
        stream.read_exact(field)?;
    }
    let length = u32::from_le_bytes(length);
    let mut batch = Vec::with_capacity(length as usize);
    stream.take(length.into()).read_to_end(&mut batch)?;
    if crc32fast::hash(&batch).to_le_bytes() != checksum {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok((batch, u64::from_le_bytes(committed)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        load::{VALUE_BYTES, key},
        put::Command,
    };

    /// Goal: the floor sends the bytes that this project sends, and applies all puts in them.
    #[test]
    fn puts_are_named_message_pack() {
        let (mut batch, mut expected, value) = (Vec::new(), Vec::new(), "v".repeat(VALUE_BYTES));
        for key in [key(1), key(2)] {
            push_put(&mut batch, &key, &value);
            let command = Command::Put { key, value: value.clone() };
            rmp_serde::encode::write_named(&mut expected, &command).unwrap();
        }
        assert_eq!(batch, expected);

        let (mut frame, mut map) = (Vec::new(), Map::new());
        write_frame(&mut frame, &batch, 7);
        assert_eq!(read_frame(&mut &frame[..]).unwrap(), (batch.clone(), 7));
        apply(&mut map, &batch);
        assert_eq!(map, Map::from([(key(1), value.clone()), (key(2), value)]));
    }
}
