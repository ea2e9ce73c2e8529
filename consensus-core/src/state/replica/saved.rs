//! The encoding of a replica in a snapshot: the user's state, and the sessions, keys and time that
//! decide whether a command is executed.
//!
//! ```text
//! length u32 | tables: group, index, time, sessions, keys, versions, transactions
//! state in named MessagePack
//! ```
//!
//! The versions are omitted while the group uses the first ones. Builds that support only the first
//! versions ignore the bytes after the keys. The transactions are there from version 2 of the
//! framework on.

use std::io::{self, BufRead, Read, Write};

use bytes::Bytes;
use rmp_serde::decode::Error;

use super::{
    AnyState, Rejection, Replica, Reply, StopReason, TRANSACTIONS_FROM, Versions,
    group_command::{put_fields, take_fields},
    mutant::Mutant,
    sessions::Sessions,
};
use crate::{
    base::{
        codec::{
            DecodeError, put_all, put_bytes, put_u32, put_u64, take_all, take_bytes, take_u8,
            take_u32, take_u64,
        },
        msgpack::{EncodeError, Nils},
        time::WallTime,
    },
    contract::log::Index,
};

/// The reason why a replica cannot be restored from a snapshot.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The snapshot cannot be read, or its chunks do not match their checksums.
    #[error("the snapshot cannot be read: {0}")]
    Unreadable(#[from] io::Error),
    /// The tables before the state are invalid.
    #[error("the snapshot is invalid: {0}")]
    Malformed(#[from] DecodeError),
    /// The snapshot belongs to another group.
    #[error("the snapshot belongs to another group")]
    OtherGroup,
    /// The state does not match this state machine: its type has changed.
    #[error(
        "the state was saved with another type than this program has: {0}; add `#[serde(default)]` \
         to a new field, or convert the former struct: `#[replica(version = 2, upcast = ..)]`"
    )]
    OtherState(#[from] Error),
    /// The group of the snapshot uses later versions than this program supports.
    #[error(transparent)]
    OtherVersion(StopReason),
}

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
        out.write_all(&self.tables()?)?;
        let nils = self.machine.write_to(out, nils);
        let nils = nils.map_err(|error| SaveError::Unencodable(error.into()))?;
        out.flush()?;
        Ok(nils)
    }

    /// Returns whether a snapshot of the replica has at most this many bytes.
    #[doc(hidden)]
    pub fn fits_in(&self, bytes: usize) -> bool {
        self.write(&mut vec![0; bytes].as_mut_slice(), Nils::Ignored).is_ok()
    }

    /// Returns the tables before the state, preceded by their length.
    fn tables(&self) -> io::Result<Vec<u8>> {
        let mut tables = vec![0; LENGTH_BYTES];
        put_u64(&mut tables, self.group.0);
        put_u64(&mut tables, self.applied.0);
        put_u64(&mut tables, self.now.0);
        if !self.bugs.has(Mutant::SessionsNotSaved) {
            self.sessions.put(&mut tables);
        } else {
            put_u32(&mut tables, 0);
        }
        if !self.bugs.has(Mutant::KeysNotSaved) {
            self.keys.put(&mut tables);
        } else {
            put_u32(&mut tables, 0);
        }
        self.put_versions(&mut tables);
        let length = u32::try_from(tables.len() - LENGTH_BYTES)
            .map_err(|_| io::Error::other("sessions and keys take more than 4 GiB"))?;
        if let Some(place) = tables.first_chunk_mut() {
            *place = length.to_le_bytes();
        }
        Ok(tables)
    }

    /// Reads a snapshot into a replica that has applied nothing.
    ///
    /// # Errors
    /// [`RestoreError`]. The replica must then be dropped.
    pub fn load(&mut self, input: &mut dyn Read) -> Result<(), RestoreError> {
        let form = self.load_tables(input)?;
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

    /// Makes this the first state of a new cluster, whose log begins after `index`. The old cluster
    /// must not have reached that index. Sessions end, and idempotency keys stay.
    pub fn begin_new_cluster(&mut self, index: Index) {
        self.applied = index;
        self.sessions = Sessions::default();
        self.passed_over.clear();
        self.machine.enter_cluster(index.0);
    }

    /// Reads everything before the state; returns the version in which the encoding of the state
    /// last changed.
    fn load_tables(&mut self, input: &mut dyn Read) -> Result<u32, RestoreError> {
        let mut tables = Bytes::from(read_tables(input)?);
        let tables = &mut tables;
        if take_u64(tables)? != self.group.0 {
            return Err(RestoreError::OtherGroup);
        }

        self.applied = Index(take_u64(tables)?);
        self.now = WallTime(take_u64(tables)?);
        self.sessions.take(tables)?;
        self.keys.take(tables)?;
        let form = self.take_versions(tables)?;
        self.check_versions(self.versions).map_err(RestoreError::OtherVersion)?;
        if form > self.program.version() {
            let (needed, known) = (form, self.program.version());
            return Err(RestoreError::OtherVersion(StopReason::OlderProgram { needed, known }));
        }
        Ok(form)
    }

    /// Adds to `error` the field of the saved state that cannot be read, if it can be found.
    pub(crate) fn locate_error(&self, input: &mut dyn Read, error: Error) -> RestoreError {
        let state = self.state_type;
        match state.replica(self.group).load_tables(input) {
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
        let former = read_tables(saved).map_err(|error| EncodeError::unreadable(&error))?;
        let present = self.tables().map_err(|error| EncodeError::unreadable(&error))?;
        if present.get(LENGTH_BYTES..) != Some(&former) {
            return Err(EncodeError::unreadable(&"the sessions or keys differ"));
        }
        self.machine.compare_to(saved, nils)
    }

    /// Returns whether the state equals the `saved` one, apart from the order of items in unordered
    /// collections.
    pub(crate) fn is_reordered(&self, saved: &mut dyn Read, nils: &Nils) -> bool {
        read_tables(saved).is_ok() && self.machine.is_reordering_of(saved, nils)
    }

    /// Appends the versions of the group, unless they are the first ones.
    fn put_versions(&self, out: &mut Vec<u8>) {
        let Self { versions, fields, passed_over, .. } = self;
        if *versions == Versions::FIRST && passed_over.is_empty() && self.program.form() == 1 {
            return;
        }
        put_u32(out, versions.framework);
        put_u32(out, versions.program);
        put_u32(out, self.program.form());
        put_fields(out, fields);
        put_all(out, passed_over.iter(), |out, index| put_u64(out, index.0));
        if versions.framework >= TRANSACTIONS_FROM {
            self.transactions.put(out);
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
        if self.versions.framework >= TRANSACTIONS_FROM && !input.is_empty() {
            self.transactions.take(input, self.state_type, self.group, self.applied)?;
        }
        Ok(form)
    }
}

/// The number of bytes that encode the length of the tables.
const LENGTH_BYTES: usize = 4;

/// Reads the tables before the state, without their length.
fn read_tables(input: &mut dyn Read) -> io::Result<Vec<u8>> {
    let mut length = [0; LENGTH_BYTES];
    input.read_exact(&mut length)?;
    // The buffer grows while it is read, so that a damaged length does not cause a huge allocation.
    let mut tables = Vec::new();
    input.take(u64::from(u32::from_le_bytes(length))).read_to_end(&mut tables)?;
    Ok(tables)
}

/// Appends a kept reply.
#[inline]
pub(crate) fn put_reply(out: &mut Vec<u8>, reply: &Reply) {
    match reply {
        Ok(bytes) => {
            out.push(0);
            put_bytes(out, bytes);
        }
        Err(rejection) => out.push(match rejection {
            Rejection::Panicked => 1,
            Rejection::ReplyTooLarge => 2,
            Rejection::Malformed => 3,
            Rejection::UnknownSession => 4,
            Rejection::AlreadyAnswered => 5,
            Rejection::SessionWindow => 6,
            Rejection::RequestReused => 7,
            Rejection::KeyReused => 8,
            Rejection::ReplyDropped => 9,
            Rejection::Locked => 10,
        }),
    }
}

/// Reads what [`put_reply`] wrote.
pub(crate) fn take_reply(input: &mut Bytes) -> Result<Reply, DecodeError> {
    Ok(Err(match take_u8(input)? {
        // The reply is copied, so that it does not keep all the tables in memory.
        0 => return Ok(Ok(Bytes::copy_from_slice(&take_bytes(input)?))),
        1 => Rejection::Panicked,
        2 => Rejection::ReplyTooLarge,
        3 => Rejection::Malformed,
        4 => Rejection::UnknownSession,
        5 => Rejection::AlreadyAnswered,
        6 => Rejection::SessionWindow,
        7 => Rejection::RequestReused,
        8 => Rejection::KeyReused,
        9 => Rejection::ReplyDropped,
        10 => Rejection::Locked,
        tag => return Err(DecodeError::UnknownTag { what: "reply", tag }),
    }))
}
