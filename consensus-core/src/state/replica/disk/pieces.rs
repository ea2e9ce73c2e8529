//! Stores a large state in *pieces*, each of which is a row of its own.
//!
//! A file rounds a row up to a power of two, and writes all of it for any change. Pieces fill their
//! pages, and only those that differ are written. They are never joined in memory.
//!
//! ```text
//! row of a small state   form: u32 | the encoded state
//! row of a large state   form: u32 | 0xc1 | its length as one row: u64 | number of pieces: u32
//! key of a piece         SHA-256 of the state's key | the piece's number: u32, big-endian
//! ```
//!
//! Together, the pieces are the encoding of a family that has only this state. No MessagePack value
//! begins with `0xc1`. The hash keeps a long key from being repeated in each piece.

use std::{
    io::{self, BufRead, Read, Write},
    mem,
    ops::Range,
};

use bytes::{Buf, Bytes};

use super::StoredStates;
use crate::{
    base::hash::sha256,
    state::{
        any_state::Buffer,
        rows::{RowLimits, RowTable},
    },
};

const IN_PIECES: u8 = 0xc1;

/// What the row of a state says about its size.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RowSize {
    /// The length that the state has as one row.
    pub(super) bytes: usize,
    /// Zero if the row has the state itself.
    pub(super) pieces: u32,
}

impl RowSize {
    pub(super) fn of(row: &[u8]) -> Self {
        Self::of_large_state(row).unwrap_or(Self { bytes: row.len(), pieces: 0 })
    }

    fn of_large_state(row: &[u8]) -> Option<Self> {
        let [_, _, _, _, IN_PIECES, size @ ..] = row else { return None };
        let (bytes, pieces) = size.split_first_chunk()?;
        let pieces = u32::from_le_bytes(pieces.try_into().ok()?);
        Some(Self { bytes: u64::from_le_bytes(*bytes) as usize, pieces })
    }

    /// Returns the row of a large state.
    pub(super) fn to_row(self, form: u32) -> Vec<u8> {
        let mut row = form.to_le_bytes().to_vec();
        row.push(IN_PIECES);
        row.extend((self.bytes as u64).to_le_bytes());
        row.extend(self.pieces.to_le_bytes());
        row
    }
}

/// An encoding that is cut into pieces while it is written.
pub(super) struct Pieces {
    piece_bytes: usize,
    full: Vec<Vec<u8>>,
    last: Vec<u8>,
}

impl Pieces {
    pub(super) fn new(piece_bytes: usize) -> Self {
        /// Has room for most states of a family.
        const USUAL_BYTES: usize = 512;
        assert!(piece_bytes > 0, "a piece has room");
        Self { piece_bytes, full: Vec::new(), last: Vec::with_capacity(USUAL_BYTES) }
    }

    /// Returns the encoding, if it fits into one piece.
    pub(super) fn as_whole(&self) -> Option<&[u8]> {
        self.full.is_empty().then_some(&self.last)
    }

    pub(super) fn bytes(&self) -> usize {
        self.full.len() * self.piece_bytes + self.last.len()
    }

    #[cold]
    fn append_across_pieces(&mut self, mut bytes: &[u8]) {
        while let Some((fitting, rest)) = bytes.split_at_checked(self.room())
            && !rest.is_empty()
        {
            self.last.extend_from_slice(fitting);
            self.full.push(mem::replace(&mut self.last, Vec::with_capacity(self.piece_bytes)));
            bytes = rest;
        }
        self.last.extend_from_slice(bytes);
    }

    fn room(&self) -> usize {
        self.piece_bytes - self.last.len()
    }
}

impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if bytes.len() <= self.room() {
            self.last.extend_from_slice(bytes);
        } else {
            self.append_across_pieces(bytes);
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Buffer for Pieces {
    fn reader(&self) -> impl BufRead {
        PieceReader::new(self.full.iter().chain([&self.last]).map(Vec::as_slice))
    }
}

/// Reads pieces as one stream, and holds only one of them at a time.
struct PieceReader<I: Iterator> {
    unread: I::Item,
    later: I,
}

impl<I: Iterator<Item: Buf + Default>> PieceReader<I> {
    fn new(mut pieces: I) -> Self {
        Self { unread: pieces.next().unwrap_or_default(), later: pieces }
    }

    #[cold]
    fn read_across_pieces(&mut self, mut buffer: &mut [u8]) -> io::Result<()> {
        while !buffer.is_empty() {
            let count = self.read(buffer)?;
            if count == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            buffer = buffer.split_at_mut(count).1;
        }
        Ok(())
    }
}

impl<I: Iterator<Item: Buf + Default>> Read for PieceReader<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }

    fn read_exact(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        if buffer.len() > self.unread.remaining() {
            return self.read_across_pieces(buffer);
        }
        self.unread.chunk().read_exact(buffer)?;
        self.consume(buffer.len());
        Ok(())
    }
}

impl<I: Iterator<Item: Buf + Default>> BufRead for PieceReader<I> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if !self.unread.has_remaining() {
            self.unread = self.later.next().unwrap_or_default();
        }
        Ok(self.unread.chunk())
    }

    fn consume(&mut self, count: usize) {
        self.unread.advance(count);
    }
}

impl StoredStates {
    /// Returns an empty encoding. It is not cut while a release without pieces may open the rows.
    pub(super) fn new_pieces(&self) -> Pieces {
        Pieces::new(if self.writes_pieces { self.limits.piece_bytes } else { usize::MAX })
    }

    /// Returns the encoded family that the pieces of a key have. A missing piece is a failed read.
    pub(super) fn read_pieces(&self, key: &str, size: RowSize) -> impl BufRead {
        read_pieces(&self.pieces, self.limits, key, size)
    }

    /// Replaces the pieces of a key, but writes only those that differ. Returns their number.
    pub(super) fn write_pieces(&self, key: &str, pieces: Pieces, former: RowSize) -> u32 {
        let hash = hash_of(key);
        let mut former_pieces = stored_pieces(&self.pieces, self.limits, key, former);
        let mut count = 0;
        for piece in pieces.full.into_iter().chain([pieces.last]) {
            let is_unchanged = former_pieces.next().is_some_and(|former| former == piece);
            if !is_unchanged {
                self.pieces.insert(&piece_key(&hash, count), piece);
            }
            count += 1;
        }
        self.remove_pieces(key, count..former.pieces);
        count
    }

    pub(super) fn remove_pieces(&self, key: &str, numbers: Range<u32>) {
        // Most states have no pieces, and must not pay for the hash.
        if numbers.is_empty() {
            return;
        }
        let hash = hash_of(key);
        for number in numbers {
            self.pieces.remove(&piece_key(&hash, number));
        }
    }
}

/// Does what [`StoredStates::read_pieces`] does, with the table of pieces.
pub(super) fn read_pieces(
    table: &RowTable,
    limits: RowLimits,
    key: &str,
    size: RowSize,
) -> impl BufRead {
    PieceReader::new(stored_pieces(table, limits, key, size))
}

fn stored_pieces(
    table: &RowTable,
    limits: RowLimits,
    key: &str,
    size: RowSize,
) -> impl Iterator<Item = Bytes> {
    let hash = hash_of(key);
    let is_cached = size.bytes <= limits.cached_state_bytes;
    (0..size.pieces).map_while(move |number| {
        let key = piece_key(&hash, number);
        let piece = if is_cached { table.get(&key) } else { table.peek(&key) };
        table.fail_if_none(piece)
    })
}

fn hash_of(key: &str) -> [u8; 32] {
    sha256("pieces", &[key.as_bytes()])
}

fn piece_key(hash: &[u8], number: u32) -> Vec<u8> {
    [hash, &number.to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: bytes come back as they were written, wherever a write or a read crosses into a piece.
    #[test]
    fn pieces_keep_their_bytes() {
        for length in 0..20 {
            let bytes = Vec::from_iter(0..length);
            for step in 1..12 {
                let mut pieces = Pieces::new(4);
                bytes.chunks(step).for_each(|part| pieces.write_all(part).unwrap());
                assert_eq!(pieces.bytes(), bytes.len());
                assert_eq!(pieces.as_whole().is_some(), length <= 4);

                let mut reader = pieces.reader();
                let mut read = vec![0; bytes.len()];
                read.chunks_mut(step).for_each(|part| reader.read_exact(part).unwrap());
                assert_eq!(read, bytes);
                assert!(reader.read_exact(&mut [0]).is_err());
            }
        }
    }
}
