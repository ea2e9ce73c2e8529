//! The encoding of a replica in a snapshot: the user's state, and the sessions, keys and time that
//! decide whether a command is executed.
//!
//! ```text
//! length u32 | tables: group, index, time, sessions, keys, versions, transactions
//! effects, from version 5 of the framework on, and the logs of states if there are any
//! state in named MessagePack
//! ```
//!
//! The versions are omitted while the group uses the first ones. Builds that support only the first
//! versions ignore the bytes after the keys. The transactions are there from version 2 of the
//! framework on. What claims have left and the quarantine follow them from version 9 on, and the
//! lifetime of keys from version 5 on. The pieces of an unfinished repair come next,
//! and then the offset of the index, if there is one. A region that
//! has had a hand-over adds its span.
//!
//! If the tables have 4 GiB or more, the u32 is 0, and their length follows as a u64.

use std::{
    io::{self, BufRead, Read, Write},
    time::Duration,
};

use bytes::Bytes;
use rmp_serde::decode::Error;

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    AnyState, Replica, StopReason, Versions,
    group_command::{put_fields, take_fields},
    keys::Keys,
    sessions::Sessions,
    side_tables::SideTables,
};
use crate::{
    base::{
        bug_switch::mutant,
        codec::{
            DecodeError, from_compact, put_all, put_bytes, put_u32, put_u64, take_all, take_bytes,
            take_u32, take_u64, to_compact,
        },
        msgpack::{EncodeError, Nils},
        time::WallTime,
    },
    contract::log::Index,
    state::{effects::Tables, restore_error::RestoreError, spans::Ownership},
};

/// Stands in place of the length of such tables. The tables are never empty, so no length is 0.
const LONG_LENGTH_FOLLOWS: u32 = 0;

/// The reason why a replica cannot be saved.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SaveError {
    /// The snapshot cannot be written.
    #[error("the snapshot cannot be written: {0}")]
    Unwritable(#[from] io::Error),
    /// The state cannot be encoded, or contains a value that decodes to another one.
    #[error("the state cannot be encoded: {0}")]
    Unencodable(#[from] rmp_serde::encode::Error),
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Writes everything that determines the replica's future replies.
    ///
    /// # Errors
    /// [`SaveError`], also for `Some(None)` in the state, because most types decode it as `None`.
    /// [`Draft::save`](crate::snapshot::Draft::save) checks whether they do.
    pub fn save(&self, out: &mut impl Write) -> Result<(), SaveError> {
        self.write(out, Nils::Refused).map(drop)
    }

    /// Writes the replica as [`save`](Self::save) does; returns `nils` as updated by the encoder.
    pub(crate) fn write(&self, out: &mut dyn Write, nils: Nils) -> Result<Nils, SaveError> {
        self.write_up_to_state(out)?;
        let nils = if let Some(states) = self.stored_states() {
            states.export(self.saved_form(), out)?;
            nils
        } else {
            self.machine
                .write_to(out, nils)
                .map_err(|error| SaveError::Unencodable(error.into()))?
        };
        out.flush()?;
        Ok(nils)
    }

    pub(super) fn write_up_to_state(&self, out: &mut dyn Write) -> io::Result<()> {
        // The format interleaves the tables, so they are named here. A new one needs its section.
        let SideTables { keys, logs, effects, transactions, quarantine: _ } = &self.tables;
        self.write_tables(keys, out)?;
        if self.versions.has_effects() {
            effects.write(&transactions.counters(), logs, out)?;
        }
        Ok(())
    }

    /// Returns whether a snapshot of the replica has at most this many bytes.
    pub fn fits_in(&self, bytes: usize) -> bool {
        self.write(&mut vec![0; bytes].as_mut_slice(), Nils::Ignored).is_ok()
    }

    /// Writes the tables, preceded by their length. The keys may be too many for a buffer.
    fn write_tables(&self, keys: &Keys, out: &mut dyn Write) -> io::Result<()> {
        let [head, tail] = self.tables_around_keys();
        let length = head.len() + keys.encoded_bytes() + tail.len();
        write_length_of_tables(length as u64, out)?;
        out.write_all(&head)?;
        keys.write(out)?;
        out.write_all(&tail)
    }

    fn tables_around_keys(&self) -> [Vec<u8>; 2] {
        let mut tables = Vec::new();
        let mut tail = Vec::new();
        put_u64(&mut tables, self.group.0);
        put_u64(&mut tables, self.applied.0);
        put_u64(&mut tables, self.now.0);
        let sessions = &self.sessions;
        mutant! { let sessions = wrong::sessions_not_saved(self.bugs, sessions) }
        sessions.put(&mut tables);
        self.put_versions(&mut tail);
        [tables, tail]
    }

    /// Reads a snapshot into a replica that has applied nothing.
    ///
    /// # Errors
    /// [`RestoreError`]. The replica must then be dropped.
    pub fn load(&mut self, input: &mut dyn Read) -> Result<(), RestoreError> {
        self.load_with(input, true)
    }

    /// Reads a snapshot. A replica that only checks it needs neither keys nor effects.
    pub(crate) fn load_with(
        &mut self,
        input: &mut dyn Read,
        keeps_keys: bool,
    ) -> Result<(), RestoreError> {
        let form = self.load_tables(input, keeps_keys)?;
        self.update_use_of_pieces();
        self.machine.read_from(form, input).map_err(|error| match error {
            // If the input ends within the state, the type of the state differs. All other read
            // errors come from the disk.
            Error::InvalidMarkerRead(error) | Error::InvalidDataRead(error)
                if error.kind() != io::ErrorKind::UnexpectedEof =>
            {
                RestoreError::Unreadable(error)
            }
            error => RestoreError::OtherState(error),
        })?;
        self.update_kept_fields();
        Ok(())
    }

    /// Reads the span in a snapshot of this group, whatever the type of its state.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn read_ownership(
        &mut self,
        input: &mut dyn Read,
    ) -> Result<Option<Ownership>, RestoreError> {
        self.program = super::Program::former(u32::MAX, &[]);
        self.load_tables(input, false).map(|_| self.ownership().cloned())
    }

    /// Makes this the first state of a new cluster, whose log begins after `index`. The old cluster
    /// must not have reached that index. Sessions end, and idempotency keys stay.
    pub fn begin_new_cluster(&mut self, index: Index) {
        self.applied = index;
        self.index_offset = 0;
        self.sessions = Sessions::default();
        self.passed_over.clear();
        self.history.authority = Default::default();
        self.history.unconfirmed = Default::default();
        // A copy of a cluster must not draw the numbers of the original. But a prepared branch
        // must get those of its trial.
        if self.tables.transactions.prepared_at().next().is_none() {
            self.history.secret = None;
        }
        self.forget_spares();
        self.machine.enter_cluster(index.0, self.versions);
        for table in self.tables.each_mut() {
            table.begin_new_cluster(index, self.versions);
        }
    }

    /// Reads everything before the state; returns the version in which the encoding of the state
    /// last changed.
    pub(super) fn load_tables(
        &mut self,
        input: &mut dyn Read,
        keeps_keys: bool,
    ) -> Result<u32, RestoreError> {
        let form = self.load_up_to_effects(input, keeps_keys)?;
        if self.versions.has_effects() {
            let SideTables { logs, effects, transactions, .. } = &mut self.tables;
            transactions.set_counters(effects.read(input, logs, keeps_keys)?);
        }
        Ok(form)
    }

    pub(super) fn load_up_to_effects(
        &mut self,
        input: &mut dyn Read,
        keeps_keys: bool,
    ) -> Result<u32, RestoreError> {
        let mut tables = TableReader::new(input)?;
        if tables.take(&mut take_u64)? != self.group.0 {
            return Err(RestoreError::OtherGroup);
        }
        self.applied = Index(tables.take(&mut take_u64)?);
        self.now = WallTime(tables.take(&mut take_u64)?);
        tables.take(&mut |input| self.sessions.take(input))?;
        for _ in 0..tables.take(&mut take_u32)? {
            tables.take(&mut |input| {
                Keys::take_one(keeps_keys.then_some(&mut self.tables.keys), input)
            })?;
        }
        tables.read_more(u64::MAX)?;
        let form = self.take_versions(&mut tables.buffer)?;
        self.check_versions(self.versions).map_err(RestoreError::OtherVersion)?;
        if form > self.program.version() {
            let needed = form;
            let known = self.program.version();
            return Err(RestoreError::OtherVersion(StopReason::OlderProgram { needed, known }));
        }
        self.check_schema().map_err(RestoreError::OtherVersion)?;
        Ok(form)
    }

    /// Adds to `error` the field of the saved state that cannot be read, if it can be found.
    pub(crate) fn locate_error(&self, input: &mut dyn Read, error: Error) -> RestoreError {
        let state = self.state_type;
        match state.replica(self.group).load_tables(input, false) {
            Ok(form) if form == state.program.form() => (state.locate)(input, error).into(),
            Ok(_) | Err(_) => error.into(),
        }
    }

    /// Checks that this replica, which was restored from `saved`, equals it. `nils` were noted when
    /// it was saved.
    ///
    /// # Errors
    /// [`EncodeError`] with the first field that differs.
    pub(crate) fn compare(&self, saved: &mut dyn BufRead, nils: &Nils) -> Result<(), EncodeError> {
        if !self.has_tables(saved).map_err(|error| EncodeError::unreadable(&error))? {
            return Err(EncodeError::unreadable(&"the sessions or transactions differ"));
        }
        self.machine.compare_to(saved, nils)
    }

    /// Reads the tables of a snapshot. Returns whether those around the keys are this replica's.
    fn has_tables(&self, saved: &mut dyn Read) -> io::Result<bool> {
        let [head, tail] = self.tables_around_keys();
        let mut input = TableReader::new(saved)?.input;
        let mut former = Vec::new();
        (&mut input).take(head.len() as u64).read_to_end(&mut former)?;
        let keys = input.limit().saturating_sub(tail.len() as u64);
        io::copy(&mut (&mut input).take(keys), &mut io::sink())?;
        input.read_to_end(&mut former)?;
        if self.versions.has_effects() {
            io::copy(&mut Tables::section(saved)?, &mut io::sink())?;
        }
        Ok(former == [head, tail].concat())
    }

    /// Returns whether the state equals the `saved` one, apart from the order of items in unordered
    /// collections.
    pub(crate) fn is_reordered(&self, saved: &mut dyn Read, nils: &Nils) -> bool {
        self.has_tables(saved).is_ok() && self.machine.is_reordering_of(saved, nils)
    }

    /// Appends the versions of the group, unless they are the first ones.
    fn put_versions(&self, out: &mut Vec<u8>) {
        let Self { versions, fields, passed_over, .. } = self;
        if *versions == Versions::FIRST && passed_over.is_empty() && self.saved_form() == 1 {
            return;
        }
        put_u32(out, versions.framework);
        put_u32(out, versions.program);
        put_u32(out, self.saved_form());
        put_fields(out, fields);
        put_all(out, passed_over.iter(), |out, index| put_u64(out, index.0));
        if versions.has_transactions() {
            self.tables.transactions.put(*versions, out);
        }
        if versions.has_claims() {
            put_bytes(out, &to_compact(&self.history));
        }
        if versions.has_quarantine() {
            put_bytes(out, &to_compact(&self.tables.quarantine));
        }
        if versions.has_key_settings() {
            put_u64(out, self.key_lifetime.as_millis() as u64);
            self.put_repair(out);
            self.put_index_offset(out);
            if let Some(region) = &self.region {
                out.extend_from_slice(&to_compact(region));
            }
        }
    }

    /// Reads what [`Self::put_versions`] wrote; returns the version in which the encoding of the
    /// state last changed.
    fn take_versions(&mut self, input: &mut Bytes) -> Result<u32, DecodeError> {
        if input.is_empty() {
            return Ok(1);
        }
        self.versions = Versions { framework: take_u32(input)?, program: take_u32(input)? };
        let form = take_u32(input)?;
        self.fields = take_fields(input)?;
        take_all(input, |input| {
            self.passed_over.insert(Index(take_u64(input)?));
            Ok(())
        })?;
        if self.versions.has_transactions() && !input.is_empty() {
            self.tables.transactions.take(
                input,
                self.state_type,
                self.group,
                self.applied,
                self.versions,
            )?;
        }
        if self.versions.has_claims() {
            self.history = from_compact(&take_bytes(input)?, "history")?;
        }
        if self.versions.has_quarantine() {
            self.tables.quarantine = from_compact(&take_bytes(input)?, "quarantine")?;
        }
        if self.versions.has_key_settings() && !input.is_empty() {
            self.key_lifetime = Duration::from_millis(take_u64(input)?);
            self.take_repair(input)?;
            self.take_index_offset(input)?;
            self.region = (!input.is_empty()).then(|| from_compact(input, "span")).transpose()?;
        }
        Ok(form)
    }
}

fn write_length_of_tables(length: u64, out: &mut dyn Write) -> io::Result<()> {
    if let Ok(short_length) = u32::try_from(length) {
        return out.write_all(&short_length.to_le_bytes());
    }
    out.write_all(&LONG_LENGTH_FOLLOWS.to_le_bytes())?;
    out.write_all(&length.to_le_bytes())
}

fn read_length_of_tables(input: &mut dyn Read) -> io::Result<u64> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes)?;
    let short_length = u32::from_le_bytes(bytes);
    if short_length != LONG_LENGTH_FOLLOWS {
        return Ok(short_length.into());
    }
    let mut bytes = [0; 8];
    input.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

/// Skips the tables at the beginning of a snapshot. Returns the position after them.
pub(crate) fn skip_tables(input: &mut dyn Read) -> io::Result<u64> {
    // Its limit counts down, which gives the position for both forms of the length.
    let mut counted = input.take(u64::MAX);
    let mut tables = TableReader::new(&mut counted)?.input;
    io::copy(&mut tables, &mut io::sink())?;
    if tables.limit() > 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(u64::MAX - counted.limit())
}

/// Reads the tables before the state, a part at a time.
struct TableReader<'a> {
    input: io::Take<&'a mut dyn Read>,
    buffer: Bytes,
}

impl<'a> TableReader<'a> {
    fn new(input: &'a mut dyn Read) -> io::Result<Self> {
        let length = read_length_of_tables(input)?;
        Ok(Self { input: input.take(length), buffer: Bytes::new() })
    }

    /// Decodes the next value. After an error, `take` is repeated with more bytes.
    fn take<T>(
        &mut self,
        take: &mut dyn FnMut(&mut Bytes) -> Result<T, DecodeError>,
    ) -> Result<T, RestoreError> {
        loop {
            let mut rest = self.buffer.clone();
            match take(&mut rest) {
                Ok(value) => {
                    self.buffer = rest;
                    return Ok(value);
                }
                Err(error) if self.read_more(self.buffer.len().max(64 << 10) as u64)? == 0 => {
                    return Err(error.into());
                }
                Err(_) => {}
            }
        }
    }

    fn read_more(&mut self, bytes: u64) -> io::Result<usize> {
        // The buffer grows while it is read, so that a damaged length causes no huge allocation.
        let mut buffer = self.buffer.to_vec();
        let read = (&mut self.input).take(bytes).read_to_end(&mut buffer)?;
        self.buffer = buffer.into();
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: tables of any length can be saved.
    // Method: write and read the lengths around 4 GiB.
    #[test]
    fn tables_may_exceed_four_gibibytes() {
        let encode = |length| {
            let mut bytes = Vec::new();
            write_length_of_tables(length, &mut bytes).map(|()| bytes)
        };
        let longest_short = u64::from(u32::MAX);
        for length in [32, longest_short, longest_short + 1, 256 << 30] {
            let bytes = encode(length).unwrap();
            let mut unread = bytes.as_slice();
            assert_eq!(TableReader::new(&mut unread).unwrap().input.limit(), length);
            assert!(unread.is_empty());
        }
        assert_eq!(encode(longest_short).unwrap(), [0xff; 4]);
    }

    // Goal: the check of a large snapshot finds the state after both forms of the length.
    #[test]
    fn tables_are_skipped_in_both_forms() {
        let short_form = [&6_u32.to_le_bytes()[..], b"tables", b"state"].concat();
        let long_form = [&[0; 4][..], &6_u64.to_le_bytes(), b"tables", b"state"].concat();
        for snapshot in [short_form, long_form] {
            let position = skip_tables(&mut snapshot.as_slice()).unwrap() as usize;
            assert_eq!(&snapshot[position..], b"state");
            assert!(skip_tables(&mut &snapshot[..position - 1]).is_err());
        }
    }
}
