//! Opens a replica on disk, and saves its *head*: all of the replica that has no rows of its own,
//! such as sessions, transactions, events and messages.
//!
//! ```text
//! head   a snapshot up to its states, without idempotency keys, timers and logs | `Summaries`
//! ```

use std::{borrow::Cow, io, mem, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{StoredStates, Summary};
use crate::{
    base::codec::{from_compact, to_compact},
    contract::process::GroupId,
    state::{
        effects::{TimerHead, Timers},
        index::IndexHead,
        logs::{LogHead, Logs},
        replica::{
            AnyReplica, AnyState, Program, Replica, RestoreError, StateType,
            keys::{KeyHead, Keys},
            size_sample::SizeSample,
        },
        rows::{ReadFailure, RowLimits, RowTable, Rows, TableId},
    },
};

/// What the head has of the data in rows.
#[derive(Serialize, Deserialize)]
struct Summaries {
    states: Summary,
    indexes: IndexHead,
    keys: KeyHead,
    timers: TimerHead,
    /// Release 0.1.4 could not read it.
    #[serde(default, skip_serializing_if = "crate::state::fields::is_default")]
    logs: LogHead,
}

impl StateType {
    /// Creates the replica of a family before its first command, in empty rows.
    pub fn replica_on_disk(&'static self, group: GroupId, rows: &Arc<dyn Rows>) -> Box<AnyReplica> {
        let states = Summary {
            count: 0,
            sizes: SizeSample::of_no_states(),
            newest_form: 1,
            version: self.program.version(),
            unconverted_from: None,
        };
        let summaries = Summaries {
            states,
            indexes: IndexHead::default(),
            keys: KeyHead::default(),
            timers: TimerHead::default(),
            logs: LogHead::default(),
        };
        self.replica(group).with_rows(rows, summaries)
    }

    /// Opens the replica whose head was [saved](Replica::save_head) in these rows.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn open_rows(
        &'static self,
        group: GroupId,
        rows: &Arc<dyn Rows>,
    ) -> Result<Box<AnyReplica>, RestoreError> {
        let replica = self.replica(group).read_head(rows)?;
        // A program with an unfitting type usually fails here, and not at some later command.
        if let Some(states) = replica.machine.as_stored() {
            let oldest = states.summary.unconverted_from.as_deref().unwrap_or_default();
            if let Some(key) = states.stored_keys(oldest).next() {
                states.load(&key);
            }
            states.check_reads()?;
        }
        Ok(replica)
    }

    /// Opens rows whose states have an unknown type, for which this one stands in. The replica can
    /// only be inspected, and written with [`Replica::save_without_states`].
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn open_foreign_rows(
        &'static self,
        group: GroupId,
        rows: &Arc<dyn Rows>,
    ) -> Result<Box<AnyReplica>, RestoreError> {
        let mut replica = self.replica(group);
        replica.program = Program::former(u32::MAX, &[]);
        replica.read_head(rows)
    }
}

impl AnyReplica {
    /// Returns the size of the states that a replica on disk has deleted since its last checkpoint.
    pub fn deleted_bytes(&self) -> usize {
        self.stored_states().map_or(0, |states| states.deleted_bytes)
    }

    fn read_head(&mut self, rows: &Arc<dyn Rows>) -> Result<Box<Self>, RestoreError> {
        let pieces = RowTable::new(rows, TableId::Head).iter_from(&[]).map(|(_, piece)| piece);
        let head = Vec::from_iter(pieces).concat();
        let mut unread = head.as_slice();
        self.load_tables(&mut unread, true)?;
        Ok(self.with_rows(rows, from_compact(unread, "head")?))
    }

    fn with_rows(&self, rows: &Arc<dyn Rows>, summaries: Summaries) -> Box<Self> {
        let Summaries { states, indexes, keys, timers, logs } = summaries;
        let states = StoredStates::open(self.state_type, rows, states, indexes);
        let mut replica = Box::new(states).into_replica(self.copy_without_state());
        replica.is_on_disk = true;
        replica.tables.keys = Keys::on_disk(rows, keys);
        replica.tables.effects.timers = Timers::on_disk(rows, timers);
        replica.tables.logs = Logs::on_disk(rows, logs);
        replica.update_use_of_pieces();
        replica.update_kept_fields();
        replica
    }
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns whether states, idempotency keys, timers, logs and indexes are in rows.
    #[inline]
    pub fn is_on_disk(&self) -> bool {
        self.is_on_disk
    }

    /// Returns why a read of a row has failed. Nothing that the replica has done since is valid.
    #[inline]
    pub fn read_failure(&self) -> Option<ReadFailure> {
        self.stored_states()?.table.rows().failure()
    }

    /// Brings the rows up to date, so that [`StateType::open_rows`] would give an equal replica.
    /// Returns the length of the head.
    ///
    /// # Errors
    /// If a state cannot be encoded, or a read has failed. The rows must not become a checkpoint.
    pub fn save_head(&mut self) -> io::Result<usize> {
        let states = self.machine.as_stored_mut().ok_or(io::ErrorKind::Unsupported)?;
        states.store_all().map_err(io::Error::other)?;
        states.deleted_bytes = 0;
        let table = RowTable::new(states.table.rows(), TableId::Head);
        let summaries = Summaries {
            states: states.summary.clone(),
            indexes: states.indexes.head(),
            keys: self.tables.keys.head(),
            timers: self.tables.effects.timers.head(),
            logs: self.tables.logs.head(),
        };

        // These have rows of their own, so they are set aside while the rest is written.
        let keys = mem::take(&mut self.tables.keys);
        let timers = mem::take(&mut self.tables.effects.timers);
        let logs = mem::take(&mut self.tables.logs);
        let mut head = Vec::new();
        let written = self.write_up_to_state(&mut head);
        self.tables.keys = keys;
        self.tables.effects.timers = timers;
        self.tables.logs = logs;
        written?;
        head.extend_from_slice(&to_compact(&summaries));

        let mut pieces = 0_u32;
        for piece in head.chunks(RowLimits::USUAL.piece_bytes) {
            table.insert(&pieces.to_be_bytes(), piece.to_vec());
            pieces += 1;
        }
        for (number_in_longer_head, _) in table.iter_from(&pieces.to_be_bytes()) {
            table.remove(&number_in_longer_head);
        }
        self.read_failure().map_or(Ok(head.len()), |failure| Err(io::Error::other(failure)))
    }

    /// Follows a change of the versions. The head has them, so a release that knows no pieces
    /// refuses every checkpoint that has any.
    pub(in crate::state::replica) fn update_use_of_pieces(&mut self) {
        if let Some(states) = self.machine.as_stored_mut() {
            states.writes_pieces = self.versions.stores_pieces();
        }
    }

    /// Returns about how much memory the states take whose rows are outdated.
    pub fn decoded_bytes(&self) -> usize {
        self.stored_states().map_or(0, StoredStates::decoded_bytes)
    }

    /// Frees that memory, as far as the states can be encoded.
    pub fn encode_states(&mut self) {
        if let Some(states) = self.machine.as_stored_mut() {
            states.store_all().ok();
        }
    }

    /// Does a step of the background work, with about `limit` rows. Returns false if there is none.
    pub fn upkeep(&mut self, limit: usize) -> bool {
        let is_raised = self.versions.program >= self.program.version();
        let is_checking = self.is_checking_upcast();
        let Some(states) = self.machine.as_stored_mut() else { return false };
        let has_deleted_keys = self.tables.keys.delete_expired(limit);
        let has_advanced = (is_checking && states.check_further(limit))
            || states.build_indexes_further(limit)
            || states.indexes.delete_obsolete(limit)
            || (is_raised && states.convert_further(limit))
            || states.sample_further();
        has_deleted_keys || has_advanced
    }

    /// Returns whether the program has an `upcast` that the group does not use yet, and that was not
    /// tried on all states. A replica in memory tries that when it starts.
    pub fn is_checking_upcast(&self) -> bool {
        !self.is_saveable()
            && self.stored_states().is_some_and(|states| states.unchecked_from.is_some())
    }

    /// Returns the names of the indexes that are being built.
    pub fn unbuilt_indexes(&self) -> Vec<&'static str> {
        self.stored_states().map(|states| states.indexes.unbuilt()).unwrap_or_default()
    }

    /// Returns whether an index is being built whose lookups the previous release could answer.
    pub fn is_replacing_index(&self) -> bool {
        self.stored_states().is_some_and(|states| states.indexes.is_replacing_index())
    }

    /// Returns whether some rows may still have the encoding of another version of the program.
    pub fn has_unconverted_states(&self) -> bool {
        self.stored_states().is_some_and(|states| states.summary.unconverted_from.is_some())
    }

    /// Writes a snapshot of the replica as if its family had no states.
    ///
    /// # Errors
    /// Those of `out`. The caller must check [`Self::read_failure`].
    pub fn save_without_states(&self, mut out: &mut dyn io::Write) -> io::Result<()> {
        self.write_up_to_state(out)?;
        rmp::encode::write_map_len(&mut out, 0)?;
        Ok(())
    }

    /// Returns each row of a state as its form, and an encoded family with only that state. The
    /// caller must check [`Self::read_failure`] afterwards.
    pub fn encoded_states(&self) -> impl Iterator<Item = (u32, Vec<u8>)> {
        self.stored_states().into_iter().flat_map(StoredStates::encoded_families)
    }

    /// Adds one of [`Self::encoded_states`] to a replica in memory or on disk.
    ///
    /// # Errors
    /// [`RestoreError::OtherState`].
    pub fn add_encoded_state(&mut self, form: u32, mut family: &[u8]) -> Result<(), RestoreError> {
        if let Some(states) = self.machine.as_stored_mut() {
            return Ok(states.import(form, &mut family)?);
        }
        let mut decoded = (self.state_type.default)();
        decoded.read_from(form, &mut family)?;
        self.machine.take_states(&mut *decoded);
        Ok(())
    }

    /// Returns a test of whether a query that begins now has read so many rows that it should end.
    /// The group's other callers wait meanwhile, even if its answer is short.
    pub(in crate::state::replica) fn read_budget(&self) -> impl Fn() -> bool {
        const BYTES_MAX: u64 = 2 << 20;
        let rows = self.stored_states().map(|states| states.table.rows());
        let read_before = rows.map_or(0, |rows| rows.bytes_read());
        move || rows.is_some_and(|rows| rows.bytes_read() - read_before >= BYTES_MAX)
    }

    #[inline]
    pub(in crate::state::replica) fn stored_states(&self) -> Option<&StoredStates> {
        if self.is_on_disk { self.machine.as_stored() } else { None }
    }

    /// Returns the keys of a family from `first` on, in memory or on disk.
    pub(crate) fn state_keys(&self, first: &str) -> Box<dyn Iterator<Item = Cow<'_, str>> + '_> {
        match self.stored_states() {
            Some(states) => Box::new(states.stored_keys(first).map(Cow::Owned)),
            None => Box::new(self.machine.keys_from(first).map(Cow::Borrowed)),
        }
    }

    /// Returns the keys of a family below `end`, the highest first.
    pub(crate) fn state_keys_below(
        &self,
        end: Option<&str>,
    ) -> Box<dyn Iterator<Item = Cow<'_, str>> + '_> {
        match self.stored_states() {
            Some(states) => Box::new(states.stored_keys_below(end).map(Cow::Owned)),
            None => Box::new(self.machine.keys_below(end).map(Cow::Borrowed)),
        }
    }

    /// Returns the form in which the states are saved. Rows that the previous release has written
    /// keep their form while the group uses that release's version, so that it can read them.
    pub(in crate::state::replica) fn saved_form(&self) -> u32 {
        match self.stored_states() {
            Some(states) if !self.is_saveable() && states.unencoded.is_empty() => {
                states.summary.newest_form
            }
            Some(_) | None => self.program.form(),
        }
    }
}
