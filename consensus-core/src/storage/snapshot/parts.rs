//! Checks that an encoded state can be read back, without the memory for all of it.
//!
//! A *part* is the encoding of a smaller state of the same type. Its large lists and maps have
//! only their first entry, and the entries in one range of the bytes. Long texts outside that range
//! are shortened. Each value is in some part, and each part is decoded and compared.

use std::{
    io::{self, Read},
    ops::Range,
};

use bytes::Bytes;

/// The length of the range that one part covers.
const RANGE_BYTES: u64 = 1 << 20;

/// A value of up to this length is never divided.
const SMALL_BYTES: u64 = 16 << 10;

/// The length of a shortened text. Hex and Base64 stay valid.
const PREFIX_BYTES: u64 = 16;

/// A map with up to this many names may be a struct, and so keeps all its entries.
const FIELDS_MAX: u64 = 128;

/// A list with up to this many items may be a tuple or an array, and so keeps all of them.
const TUPLE_MAX: u64 = 32;

/// Reads a range of the encoding.
pub(super) type Source<'a> = dyn FnMut(Range<u64>) -> io::Result<Bytes> + 'a;

/// Where an encoded value is, and how it can be divided.
pub(super) struct Outline {
    kind: Kind,
    bytes: Range<u64>,
    /// The position after the header.
    content: u64,
    /// The entries of a large list or map.
    runs: Vec<Run>,
    keeps_entries: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    List,
    Map,
    Text,
    Binary,
    Other,
}

/// Small entries that follow each other, or one entry with a large value.
struct Run {
    bytes: Range<u64>,
    entries: u64,
    large: Option<Outline>,
}

impl Outline {
    /// Reads one value from `input`, which is at the position `start`.
    pub(super) fn read(input: &mut dyn Read, start: u64) -> io::Result<Self> {
        let (kind, header_bytes, length) = read_header(input)?;
        let content = start + header_bytes;
        let keeps_entries = length <= if kind == Kind::Map { FIELDS_MAX } else { TUPLE_MAX };
        let mut outline =
            Self { kind, bytes: start..content, content, runs: Vec::new(), keeps_entries };
        match kind {
            Kind::List | Kind::Map => (0..length).try_for_each(|_| outline.read_entry(input))?,
            Kind::Text | Kind::Binary | Kind::Other => {
                outline.bytes.end += skip(input, length)?;
            }
        }
        Ok(outline)
    }

    fn read_entry(&mut self, input: &mut dyn Read) -> io::Result<()> {
        let start = self.bytes.end;
        if self.kind == Kind::Map {
            let key = Self::read(input, start)?;
            self.keeps_entries &= key.kind == Kind::Text;
            self.bytes.end = key.bytes.end;
        }
        let value = Self::read(input, self.bytes.end)?;
        self.bytes.end = value.bytes.end;
        let large = if is_small(&value.bytes) { None } else { Some(value) };
        match self.runs.as_mut_slice() {
            // The first entry is in every part, so it stays alone.
            [_, .., last] if large.is_none() && is_small(&last.bytes) => {
                last.bytes.end = self.bytes.end;
                last.entries += 1;
            }
            _ => self.runs.push(Run { bytes: start..self.bytes.end, entries: 1, large }),
        }
        Ok(())
    }

    /// Returns the range of each part.
    pub(super) fn ranges(&self) -> impl Iterator<Item = Range<u64>> {
        self.bytes.clone().step_by(RANGE_BYTES as usize).map(|start| start..start + RANGE_BYTES)
    }

    /// Appends the part for a range.
    pub(super) fn put_part(
        &self,
        range: &Range<u64>,
        source: &mut Source<'_>,
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        match self.kind {
            Kind::List | Kind::Map => return self.put_entries(range, source, out),
            Kind::Text | Kind::Binary if !range.contains(&self.bytes.start) => {
                let mut prefix = source(self.content..self.content + PREFIX_BYTES)?;
                if self.kind == Kind::Text {
                    prefix.truncate(
                        prefix.utf8_chunks().next().map_or(0, |chunk| chunk.valid().len()),
                    );
                    out.push(0xa0 | prefix.len() as u8);
                } else {
                    out.extend([0xc4, prefix.len() as u8]);
                }
                out.extend_from_slice(&prefix);
            }
            Kind::Text | Kind::Binary | Kind::Other => {
                out.extend_from_slice(&source(self.bytes.clone())?);
            }
        }
        Ok(())
    }

    fn put_entries(
        &self,
        range: &Range<u64>,
        source: &mut Source<'_>,
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        let kept = self.runs.iter().filter(|Run { bytes, .. }| {
            self.keeps_entries
                || bytes.start == self.content
                || bytes.start < range.end && range.start < bytes.end
        });
        let count = kept.clone().map(|run| run.entries).sum::<u64>() as u32;
        if self.kind == Kind::Map {
            rmp::encode::write_map_len(out, count)?;
        } else {
            rmp::encode::write_array_len(out, count)?;
        }
        for Run { bytes, large, .. } in kept {
            let end = large.as_ref().map_or(bytes.end, |value| value.bytes.start);
            out.extend_from_slice(&source(bytes.start..end)?);
            large.iter().try_for_each(|value| value.put_part(range, source, out))?;
        }
        Ok(())
    }
}

fn is_small(bytes: &Range<u64>) -> bool {
    bytes.end - bytes.start <= SMALL_BYTES
}

/// Skips `length` bytes, and returns their number.
fn skip(input: &mut dyn Read, length: u64) -> io::Result<u64> {
    // `io::copy` clears a large buffer each time, and most values are short.
    match [0; 64].get_mut(..length as usize) {
        Some(short) => input.read_exact(short).map(|()| length),
        None => io::copy(&mut input.take(length), &mut io::sink()),
    }
}

/// Returns the kind of a value, the length of its header, and the number of its entries or bytes.
fn read_header(input: &mut dyn Read) -> io::Result<(Kind, u64, u64)> {
    let mut next = || {
        let mut byte = [0];
        input.read_exact(&mut byte).map(|()| u8::from_be_bytes(byte))
    };
    let marker = next()?;
    let (kind, length_bytes, fixed): (_, u64, u8) = match marker {
        0x00..=0x7f | 0xc0..=0xc3 | 0xe0..=0xff => (Kind::Other, 0, 0),
        0x80..=0x8f => (Kind::Map, 0, marker & 0x0f),
        0x90..=0x9f => (Kind::List, 0, marker & 0x0f),
        0xa0..=0xbf => (Kind::Text, 0, marker & 0x1f),
        0xc4..=0xc6 => (Kind::Binary, 1 << (marker - 0xc4), 0),
        // An extension has a type byte before its data.
        0xc7..=0xc9 => (Kind::Other, 1 << (marker - 0xc7), 1),
        0xca..=0xd3 => (Kind::Other, 0, 1 << (marker & 3)),
        0xd4..=0xd8 => (Kind::Other, 0, 1 + (1 << (marker - 0xd4))),
        0xd9..=0xdb => (Kind::Text, 1 << (marker - 0xd9), 0),
        0xdc..=0xdd => (Kind::List, 2 << (marker - 0xdc), 0),
        0xde..=0xdf => (Kind::Map, 2 << (marker - 0xde), 0),
    };
    let mut length = 0;
    for _ in 0..length_bytes {
        length = length << 8 | u64::from(next()?);
    }
    Ok((kind, 1 + length_bytes, length + u64::from(fixed)))
}
