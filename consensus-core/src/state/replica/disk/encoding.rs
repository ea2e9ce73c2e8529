//! Converts between the rows of states, decoded states, and snapshots.
//!
//! In a snapshot, a family is a MessagePack map from keys to states. A row has the same bytes as a
//! value of that map, so most rows are copied to and from snapshots unchanged.

use std::io::{self, Read, Write};

use super::{
    StoredStates, index_values,
    pieces::{Pieces, RowSize},
};
use crate::{
    base::msgpack::Nils,
    state::{
        any_state::Buffer,
        keyed::read_map_length,
        replica::AnyState,
        rows::{ReadFailure, key_text},
        state_machine::{StateError, read_state},
    },
};

/// The header of a map with one entry.
const ONE_ENTRY: u8 = 0x81;

impl StoredStates {
    /// Returns a family with the state in a row. After a failure, the family is empty.
    pub(super) fn decode_row(&self, key: &str, row: &[u8]) -> Box<dyn AnyState> {
        let (form, state) = split_row(row);
        let size = RowSize::of(row);
        let decoded = if size.pieces == 0 {
            self.state_type.decode(form, family_with(key, state).as_slice())
        } else {
            self.state_type.decode(form, self.read_pieces(key, size))
        };
        let reason = match decoded {
            Ok(family) => return family,
            Err(reason) => reason,
        };
        self.table.rows().fail(ReadFailure::OtherState { key: key.to_owned(), reason });
        (self.state_type.default)()
    }

    /// Encodes a family with one state, unless it would be read back changed.
    pub(super) fn encode(&self, key: &str, family: &dyn AnyState) -> Result<Pieces, String> {
        if !family.contains(key) {
            return Err(format!("the state of {key:?} cannot be read"));
        }
        let encoded = family.encode_checked(self.state_type.program.form(), self.new_pieces());
        encoded.map_err(|reason| format!("the state of {key:?} cannot be saved: {reason}"))
    }

    /// Writes the rows for the only state of an encoded family, in place of its `former` ones.
    pub(super) fn write_state(&mut self, key: &str, form: u32, encoded: Pieces, former: RowSize) {
        let row = if let Some(family) = encoded.as_whole() {
            self.remove_pieces(key, 0..former.pieces);
            [&form.to_le_bytes(), only_state(family)].concat()
        } else {
            let bytes = size_of_val(&form) + encoded.bytes() - family_start(key, 0).len();
            let pieces = self.write_pieces(key, encoded, former);
            RowSize { bytes, pieces }.to_row(form)
        };
        self.summary.newest_form = self.summary.newest_form.max(form);
        self.summary.sizes.set(key, (key.len() + RowSize::of(&row).bytes) as u64);
        self.table.insert(key.as_bytes(), row);
    }

    /// Returns the form of each row, and the encoding of a family that has only its state.
    pub(super) fn encoded_families(&self) -> impl Iterator<Item = (u32, Vec<u8>)> {
        self.table.iter_from(&[]).map(|(key, row)| {
            let key = key_text(&key);
            let (form, state) = split_row(&row);
            let size = RowSize::of(&row);
            if size.pieces == 0 {
                return (form, family_with(&key, state));
            }
            let mut family = Vec::new();
            let read = self.read_pieces(&key, size).read_to_end(&mut family);
            read.expect("a failed read only ends the pieces early");
            (form, family)
        })
    }

    /// Writes all states as a snapshot has them, in this form.
    pub(in crate::state::replica) fn export(
        &self,
        form: u32,
        mut out: &mut dyn Write,
    ) -> io::Result<()> {
        let count = u32::try_from(self.summary.count).map_err(io::Error::other)?;
        rmp::encode::write_map_len(&mut out, count)?;
        let mut written = 0;
        for (key, row) in self.table.iter_from(&[]) {
            let key = key_text(&key);
            let (row_form, state) = split_row(&row);
            let size = RowSize::of(&row);
            if row_form != form || self.newer_than_row(&key).is_some() {
                if form != self.state_type.program.form() {
                    return Err(io::Error::other(
                        "it has states of several earlier versions; finish the update",
                    ));
                }
                let converted = self.with_row(&key, &row, |family| self.encode(&key, family));
                copy_entry(converted.map_err(io::Error::other)?.reader(), out)?;
            } else if size.pieces > 0 {
                copy_entry(self.read_pieces(&key, size), out)?;
            } else {
                rmp::encode::write_str(&mut out, &key)?;
                out.write_all(state)?;
            }
            written += 1;
        }
        self.table.fail_if_none((written == self.summary.count).then_some(()));
        self.check_reads()
    }

    /// Adds the states of a family that was encoded in this form. Their keys must be new.
    ///
    /// The rows keep that form. During an update, the previous release can thus still read them.
    pub(super) fn import(&mut self, form: u32, mut input: &mut dyn Read) -> Result<(), StateError> {
        let mut family = (self.state_type.default)();
        for _ in 0..read_map_length(&mut input)? {
            let key: String = read_state(&mut input)?;
            // Only decoding a state shows where it ends, so its bytes are recorded on the way.
            let start = family_start(&key, 0);
            let mut recorder =
                Recorder { input: start.as_slice().chain(&mut input), bytes: self.new_pieces() };
            family.read_from(form, &mut recorder)?;
            let encoded = recorder.bytes;

            let is_current = form == self.state_type.program.form()
                && family.compare_to(&mut encoded.reader(), &Nils::noted()).is_ok();
            if !is_current {
                self.summary.unconverted_from = Some(String::new());
            }
            self.indexes.indexes.begin_change(&key, &|_, _| {});
            self.indexes.indexes.end_change(&key, &index_values(&key, &*family));
            self.write_state(&key, form, encoded, RowSize::default());
            self.summary.count += 1;
            self.check_reads().map_err(StateError::InvalidDataRead)?;
        }
        Ok(())
    }

    /// Does what `with_state` does, for a key whose row was read already.
    pub(super) fn with_row<T>(
        &self,
        key: &str,
        row: &[u8],
        read: impl FnOnce(&dyn AnyState) -> T,
    ) -> T {
        match self.newer_than_row(key) {
            Some(family) => read(family),
            None => read(&*self.decode_row(key, row)),
        }
    }

    pub(in crate::state::replica) fn check_reads(&self) -> io::Result<()> {
        self.table.rows().failure().map_or(Ok(()), |failure| Err(io::Error::other(failure)))
    }
}

/// Returns the form and the encoded state.
pub(super) fn split_row(row: &[u8]) -> (u32, &[u8]) {
    row.split_first_chunk().map_or((0, row), |(form, state)| (u32::from_le_bytes(*form), state))
}

/// Returns whether a row has this form, and the only state of an encoded family.
pub(super) fn is_same_row(row: &[u8], form: u32, encoded: &Pieces) -> bool {
    encoded.as_whole().is_some_and(|family| split_row(row) == (form, only_state(family)))
}

/// Returns the encoding of a family that has only this state.
fn family_with(key: &str, state: &[u8]) -> Vec<u8> {
    let mut family = family_start(key, state.len());
    family.extend_from_slice(state);
    family
}

/// Does the opposite of [`family_with`].
fn only_state(family: &[u8]) -> &[u8] {
    let entry = family.strip_prefix(&[ONE_ENTRY]).expect("the family has one key");
    let (_key, state) = rmp::decode::read_str_from_slice(entry).expect("keys are texts");
    state
}

/// Copies the key and the state of an encoded family that has no others.
fn copy_entry(mut family: impl Read, out: &mut dyn Write) -> io::Result<()> {
    let mut map_header = [0];
    family.read_exact(&mut map_header)?;
    io::copy(&mut family, out).map(drop)
}

/// Returns what precedes the state in a family with one key, with room for the state.
fn family_start(key: &str, state_bytes: usize) -> Vec<u8> {
    const HEADERS_BYTES_MAX: usize = 6;
    let mut start = Vec::with_capacity(HEADERS_BYTES_MAX + key.len() + state_bytes);
    start.push(ONE_ENTRY);
    rmp::encode::write_str(&mut start, key).expect("a text can be encoded");
    start
}

/// Keeps a copy of all that is read.
struct Recorder<R> {
    input: R,
    bytes: Pieces,
}

impl<R: Read> Read for Recorder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.bytes.write_all(buffer.get(..count).unwrap_or_default())?;
        Ok(count)
    }
}
