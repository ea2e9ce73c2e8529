//! The states of a family on disk.
//!
//! Each state is a row: its [form](crate::StateMachine::FORM) as a u32, and then its encoding. A
//! command decodes the row into a family with that one key, runs there as it does in memory, and
//! encodes the result. So nothing here is compiled again for each type of state.
//!
//! * This file runs commands and queries.
//! * `encoding.rs` converts between rows, states and snapshots.
//! * `pieces.rs` stores a large state in several rows.
//! * `reader.rs` reads the rows of a keyspace for its procedures.
//! * `upkeep.rs` has the passes over all states that run in the background.
//! * `head.rs` stores the rest of a replica, and has the methods that hosts call.
//! * `prediction.rs` names the rows that a call will read.

mod encoding;
pub(crate) mod head;
mod invariants;
pub(super) mod key_rows;
mod pieces;
pub(crate) mod prediction;
mod reader;
pub(crate) mod upkeep;

use std::{
    collections::BTreeMap,
    io::{BufRead, Read, Write},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use self::pieces::RowSize;
use super::{
    AnyReplica, AnyState, Commands, Rejection, Replica, Reply, StateType,
    inspection::Length,
    size_sample::SizeSample,
    undo::{Step, Steps},
};
use crate::{
    base::{
        msgpack::{EncodeError, Nils},
        time::WallTime,
    },
    state::{
        index::{Definition, IndexHead, IndexedStates, Indexes, StoredIndexes, Values, Visitor},
        parts::Key,
        request::split_key,
        rows::{Order, RowLimits, RowTable, Rows, TableId, key_text},
        state_machine::{Cx, StateError},
        transaction::{Call, Parts},
        versions::Versions,
    },
};

/// A state stays decoded for one command per so many bytes of its row. So a command to a large
/// state pays for the encoding of only this much, on average.
const BYTES_PER_COMMAND: usize = 1 << 10;

/// A guess of how many times larger a decoded state is than its row.
const DECODED_SIZE_FACTOR: usize = 4;

/// The states of a family, in rows.
#[derive(Clone)]
pub struct StoredStates {
    state_type: &'static StateType,
    table: RowTable,
    pieces: RowTable,
    /// Whether large states are written in pieces. They can be read in any case.
    writes_pieces: bool,
    limits: RowLimits,
    summary: Summary,
    indexes: StoredIndexes,
    /// The state that the present command changes, until [`Self::end_change`].
    changing: Option<(String, Decoded)>,
    /// The states that are newer than their rows. Each has a row, so the rows list all keys.
    unencoded: BTreeMap<String, Decoded>,
    /// The length of their rows.
    unencoded_bytes: usize,
    /// Whether the replica undoes failed commands with the steps of these states.
    records_steps: bool,
    /// The length of the rows that were deleted since the head was saved.
    deleted_bytes: usize,
    /// The first key whose row has an earlier encoding that this process has not tried to read. It
    /// is not stored, since the next process may have another `upcast`.
    unchecked_from: Option<String>,
}

/// What the head of a replica has of its states.
#[derive(Clone, Serialize, Deserialize)]
struct Summary {
    count: usize,
    sizes: SizeSample,
    /// The highest form that any row has had.
    newest_form: u32,
    /// The version of the program that has last opened the rows.
    version: u32,
    /// The first key whose row may still have the encoding of another version.
    unconverted_from: Option<String>,
}

/// The decoded state of one key.
struct Decoded {
    /// A family with only this key. It is empty if the key has no state.
    family: Box<dyn AnyState>,
    /// The size of the key's row; `None` if it has none.
    row: Option<RowSize>,
    /// The number of commands since the state was decoded.
    changes: usize,
    /// These commands, as far as they can be run again on the row.
    steps: Steps,
}

impl Decoded {
    fn new(family: Box<dyn AnyState>, row: Option<&[u8]>) -> Self {
        Self { family, row: row.map(RowSize::of), changes: 0, steps: Steps::default() }
    }

    fn row_bytes(&self) -> usize {
        self.row.map_or(0, |row| row.bytes)
    }

    /// Returns whether the state's encoding would be more than twice as long as its row.
    fn has_outgrown_row(&self) -> bool {
        let mut length = Length(0);
        // An error ends the count early. It is reported when the state is encoded.
        catch_unwind(AssertUnwindSafe(|| self.family.write_to(&mut length, Nils::Ignored))).ok();
        length.0 > 2 * self.row_bytes()
    }
}

impl Clone for Decoded {
    fn clone(&self) -> Self {
        Self { family: self.family.copy(None), steps: Steps::default(), ..*self }
    }
}

impl StoredStates {
    fn open(
        state_type: &'static StateType,
        rows: &Arc<dyn Rows>,
        mut summary: Summary,
        index_head: IndexHead,
    ) -> Self {
        let program = state_type.program;
        let empty_indexes = (state_type.default)().as_indexed().map(IndexedStates::build_indexes);
        let mut indexes = StoredIndexes::open(
            rows,
            empty_indexes.unwrap_or_default(),
            program.form(),
            index_head,
        );
        if summary.count == 0 {
            indexes.finish_building();
        } else if summary.version != program.version() {
            summary.unconverted_from = Some(String::new());
        }
        summary.version = program.version();
        Self {
            state_type,
            table: RowTable::new(rows, TableId::States),
            pieces: RowTable::new(rows, TableId::Pieces),
            writes_pieces: false,
            limits: rows.limits(),
            unchecked_from: summary.unconverted_from.clone(),
            summary,
            indexes,
            changing: None,
            unencoded: BTreeMap::new(),
            unencoded_bytes: 0,
            records_steps: false,
            deleted_bytes: 0,
        }
    }

    /// Returns the keys from `first` on.
    fn stored_keys(&self, first: &str) -> impl Iterator<Item = String> + use<> {
        self.table.iter_from(first.as_bytes()).map(|(key, _)| key_text(&key))
    }

    fn stored_keys_below(&self, end: Option<&str>) -> impl Iterator<Item = String> + use<> {
        let rows = self.table.range(&[], end.map(str::as_bytes), Order::Descending);
        rows.map(|(key, _)| key_text(&key))
    }

    /// Returns the state of a key if its row is outdated.
    fn newer_than_row(&self, key: &str) -> Option<&dyn AnyState> {
        match &self.changing {
            Some((changing_key, state)) if changing_key == key => Some(&*state.family),
            Some(_) | None => self.unencoded.get(key).map(|state| &*state.family),
        }
    }

    fn load(&self, key: &str) -> Decoded {
        let row = self.table.get(key.as_bytes());
        let family = match &row {
            Some(row) => self.decode_row(key, row),
            None => (self.state_type.default)(),
        };
        Decoded::new(family, row.as_deref())
    }

    /// Does what `load` does for a state that is about to be replaced. Decoding is much of the cost
    /// of a write, and only indexes need the former state.
    fn load_for_replacing(&self, key: &str) -> Decoded {
        let is_indexed = match self.state_type.keyspace {
            Some(keyspace) => keyspace.is_indexed(key),
            None => self.as_indexed().is_some(),
        };
        if is_indexed {
            return self.load(key);
        }
        Decoded::new((self.state_type.default)(), self.table.get(key.as_bytes()).as_deref())
    }

    /// Calls `read` with a family that has the present state of a key.
    fn with_state<T>(&self, key: &str, read: impl FnOnce(&dyn AnyState) -> T) -> T {
        match self.newer_than_row(key) {
            Some(family) => read(family),
            None => read(&*self.load(key).family),
        }
    }

    /// Returns a family with the state of a key, for a command to change.
    fn begin_change(&mut self, key: String) -> &mut dyn AnyState {
        self.begin_change_with(key, Self::load)
    }

    fn begin_change_with(
        &mut self,
        key: String,
        load: fn(&Self, &str) -> Decoded,
    ) -> &mut dyn AnyState {
        self.end_change();
        let state = self.take_unencoded(&key).unwrap_or_else(|| {
            // The host frees memory only between entries, and one entry may change many states.
            if self.decoded_bytes() > self.limits.decoded_bytes {
                self.store_all().ok();
            }
            load(self, &key)
        });
        self.indexes.indexes.begin_change(&key, &index_values(&key, &*state.family));
        let (_, state) = self.changing.insert((key, state));
        &mut *state.family
    }

    /// Updates the row and the indexes of the state that the last command has changed.
    pub(super) fn end_change(&mut self) {
        let Some((key, mut state)) = self.changing.take() else { return };
        self.indexes.indexes.end_change(&key, &index_values(&key, &*state.family));
        if !state.family.contains(&key) {
            if let Some(row) = state.row {
                self.deleted_bytes += row.bytes;
                self.table.remove(key.as_bytes());
                self.remove_pieces(&key, 0..row.pieces);
                self.summary.sizes.set(&key, 0);
                self.summary.count -= 1;
            }
            return;
        }
        self.summary.count += usize::from(state.row.is_none());
        // Without all its steps, the state would have to be copied for each command.
        let lacks_steps = state.changes > state.steps.count() && self.records_steps;
        state.changes += 1;
        // The steps must not take more memory than the state, since only that is counted.
        let pending_bytes = state.steps.bytes().max(state.changes * BYTES_PER_COMMAND);
        // Procedures read rows, so these must never be outdated.
        let is_due = self.state_type.keyspace.is_some() || pending_bytes >= state.row_bytes();
        if lacks_steps || is_due || self.is_undercounted(&state) {
            // The next checkpoint reports an error, unless a command repairs the state before.
            self.store(key, state).ok();
        } else {
            self.keep_unencoded(key, state);
        }
    }

    /// Returns whether a state takes far more memory than its row suggests, because commands have
    /// generated data. Measuring is a pass over the state, so it is done only after the first
    /// command, and for a large state also after the second, the fourth and so on.
    fn is_undercounted(&self, state: &Decoded) -> bool {
        let is_large = state.row_bytes() > self.limits.piece_bytes;
        let is_measured = state.changes == 1 || (is_large && state.changes.is_power_of_two());
        is_measured && state.has_outgrown_row()
    }

    /// Returns about how much memory the states take whose rows are outdated.
    fn decoded_bytes(&self) -> usize {
        DECODED_SIZE_FACTOR * self.unencoded_bytes
    }

    /// Returns whether the state of a key follows from its row and its steps.
    pub(super) fn can_rebuild(&self, key: &str) -> bool {
        // A row of no bytes only lists the key.
        let follows_from_row =
            |state: &Decoded| state.changes == state.steps.count() && state.row_bytes() > 0;
        self.changing.is_none() && self.unencoded.get(key).is_none_or(follows_from_row)
    }

    /// Records the command that has just changed the state of a key, unless the row has it.
    pub(super) fn add_step(&mut self, key: &str, step: Step<'_>) {
        self.records_steps = true;
        if let Some(state) = self.unencoded.get_mut(key) {
            state.steps.push(step);
        }
    }

    /// Takes back what the present command has changed.
    pub(super) fn rebuild_changing(&mut self) {
        let Some((key, damaged)) = self.changing.take() else { return };
        let mut state =
            Decoded { steps: damaged.steps, changes: damaged.changes, ..self.load(&key) };
        state.steps.apply_to(&mut *state.family);
        self.indexes.indexes.end_change(&key, &index_values(&key, &*state.family));
        if state.changes > 0 {
            self.keep_unencoded(key, state);
        }
    }

    pub(super) fn forget_steps(&mut self) {
        for state in self.unencoded.values_mut() {
            state.steps = Steps::default();
        }
    }

    /// Writes the row of a state. If the state cannot be encoded, it stays in memory.
    fn store(&mut self, key: String, mut state: Decoded) -> Result<(), String> {
        match self.encode(&key, &*state.family) {
            Ok(encoded) => {
                let form = self.state_type.program.form();
                self.write_state(&key, form, encoded, state.row.unwrap_or_default());
                Ok(())
            }
            Err(reason) => {
                if state.row.is_none() {
                    // This row only lists the key. No checkpoint succeeds until it is replaced.
                    self.table.insert(key.as_bytes(), Vec::new());
                    state.row = Some(RowSize::default());
                }
                self.keep_unencoded(key, state);
                Err(reason)
            }
        }
    }

    /// Writes the rows of all changed states. Returns the first error.
    pub(super) fn store_all(&mut self) -> Result<(), String> {
        self.end_change();
        self.unencoded_bytes = 0;
        let mut result = Ok(());
        for (key, state) in std::mem::take(&mut self.unencoded) {
            let stored = self.store(key, state);
            result = result.and(stored);
        }
        result
    }

    fn keep_unencoded(&mut self, key: String, state: Decoded) {
        self.unencoded_bytes += state.row_bytes();
        self.unencoded.insert(key, state);
    }

    fn take_unencoded(&mut self, key: &str) -> Option<Decoded> {
        let state = self.unencoded.remove(key)?;
        self.unencoded_bytes -= state.row_bytes();
        Some(state)
    }

    /// Returns the key of an encoded call. `None` means that the call cannot be decoded.
    fn key_of(&self, operation: &[u8], kind: fn(Bytes) -> Call) -> Option<String> {
        if let Some((key, _)) = split_key(operation) {
            return str::from_utf8(key).ok().map(str::to_owned);
        }
        // The decoder also accepts encodings that our clients do not write. Replicas in memory
        // run such a call, so this one must, too.
        let key = self.state_type.key_if_readable(&kind(Bytes::copy_from_slice(operation)))?;
        Some(key.into_text())
    }

    /// Calls `apply` with the family on which a command for this key runs.
    fn apply_to<T>(
        &mut self,
        key: Option<String>,
        apply: impl FnOnce(&mut dyn AnyState) -> T,
    ) -> T {
        match key {
            Some(key) => apply(self.begin_change(key)),
            // An empty family refuses the command in the same way as any other.
            None => apply(&mut *(self.state_type.default)()),
        }
    }
}

/// Returns the function through which indexes read the values of a state.
fn index_values(key: &str, family: &dyn AnyState) -> impl Fn(&str, &mut Values) {
    move |index, values| {
        if let Some(states) = family.as_indexed() {
            states.add_values(key, index, values);
        }
    }
}

impl AnyState for StoredStates {
    fn state_type(&self) -> &'static StateType {
        self.state_type
    }

    fn erased(&mut self) -> &mut dyn AnyState {
        self
    }

    fn apply_first(
        &mut self,
        commands: &mut dyn Commands,
        cx: &mut Cx,
        is_checked: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), Rejection> {
        let key = match commands.first_parts(true) {
            Some(Parts::Keys(mut keys)) => keys.pop_first().map(Key::into_text),
            Some(Parts::All) | None => None,
        };
        self.apply_to(key, |family| family.apply_first(commands, cx, is_checked, out))
    }

    fn apply_encoded(
        &mut self,
        command: &[u8],
        cx: &mut Cx,
        is_checked: bool,
    ) -> Result<(Bytes, bool), Rejection> {
        let key = self.key_of(command, Call::Command);
        self.apply_to(key, |family| family.apply_encoded(command, cx, is_checked))
    }

    fn answer_encoded(&self, query: &[u8], is_locked: Option<&dyn Fn(&Parts) -> bool>) -> Reply {
        match self.key_of(query, Call::Query) {
            Some(key) => self.with_state(&key, |family| family.answer_encoded(query, is_locked)),
            None => (self.state_type.default)().answer_encoded(query, is_locked),
        }
    }

    fn keep_fields(&mut self, kept: &[String]) {
        // In all other states, the withheld fields have their defaults already.
        if let Some((_, state)) = &mut self.changing {
            state.family.keep_fields(kept);
        }
    }

    fn discard_writes(&mut self, kept: &[String]) -> Option<&'static str> {
        let (_, state) = self.changing.as_mut()?;
        state.family.discard_writes(kept)
    }

    fn end_command(&mut self, cx: &mut Cx) {
        // A caller's request to delete a state runs no command before this.
        if cx.collected.deletes && self.changing.is_none() {
            self.begin_change(cx.collected.key.clone());
        }
        if let Some((_, state)) = &mut self.changing {
            state.family.end_command(cx);
        }
        self.end_change();
    }

    /// Keys on disk cannot be borrowed. `Replica::state_keys` lists them.
    fn keys_from(&self, _: &str) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(std::iter::empty())
    }

    fn as_indexed(&self) -> Option<&dyn IndexedStates> {
        if self.indexes.indexes.is_empty() { None } else { Some(self) }
    }

    fn as_stored(&self) -> Option<&Self> {
        Some(self)
    }

    fn as_stored_mut(&mut self) -> Option<&mut Self> {
        Some(self)
    }

    fn remove_state(&mut self, key: &str) {
        self.begin_change(key.to_owned()).remove_state(key);
        self.end_change();
    }

    fn take_states(&mut self, other: &mut dyn AnyState) {
        for key in Vec::from_iter(other.keys_from("").map(Key::new)) {
            let mut state = other.copy(Some(&Parts::of_key(Some(key.clone()))));
            other.remove_state(key.as_str());
            let family = self.begin_change_with(key.into_text(), Self::load_for_replacing);
            family.take_states(&mut *state);
        }
        self.end_change();
    }

    fn key_count(&self) -> usize {
        self.summary.count
    }

    // Only groups of sagas store idempotency keys in their state.
    fn own_keys(&self, _: WallTime) -> usize {
        0
    }

    fn gets_key(&self, _: &dyn Commands) -> bool {
        false
    }

    fn enter_cluster(&mut self, first: u64, versions: Versions) {
        /// The keys are listed in portions, since all of them may not fit into the memory.
        const KEYS_AT_ONCE: usize = 1_024;
        let mut next_key = self.state_type.effects.is_workflow().then(String::new);
        while let Some(first_key) = next_key {
            let mut keys = Vec::from_iter(self.stored_keys(&first_key).take(KEYS_AT_ONCE + 1));
            next_key = if keys.len() > KEYS_AT_ONCE { keys.pop() } else { None };
            for key in keys {
                self.begin_change(key).enter_cluster(first, versions);
            }
            self.end_change();
        }
    }

    fn contains(&self, key: &str) -> bool {
        match self.newer_than_row(key) {
            Some(family) => family.contains(key),
            None => self.table.get(key.as_bytes()).is_some(),
        }
    }

    /// A copy of some keys is in memory. A copy of all keys shares the file.
    fn copy(&self, parts: Option<&Parts>) -> Box<dyn AnyState> {
        let Some(Parts::Keys(keys)) = parts else { return Box::new(self.clone()) };
        let mut copy = (self.state_type.default)();
        for key in keys {
            let mut family = match self.newer_than_row(key.as_str()) {
                Some(family) => family.copy(None),
                None => self.load(key.as_str()).family,
            };
            copy.take_states(&mut *family);
        }
        copy
    }

    fn exchange(&mut self, other: &mut dyn AnyState) {
        std::mem::swap(self, other.as_stored_mut().expect("states on disk are copied, not lent"));
    }

    fn into_replica(self: Box<Self>, replica: Replica<()>) -> Box<AnyReplica> {
        Box::new(replica.with_state(*self))
    }

    fn write_to(&self, out: &mut dyn Write, nils: Nils) -> Result<Nils, EncodeError> {
        let written = self.export(self.state_type.program.form(), out);
        written.map(|()| nils).map_err(|error| EncodeError::unreadable(&error))
    }

    fn read_from(&mut self, form: u32, input: &mut dyn Read) -> Result<(), StateError> {
        self.import(form, input)
    }

    fn compare_to(&self, _: &mut dyn BufRead, _: &Nils) -> Result<(), EncodeError> {
        Err(EncodeError::unreadable(&"states on disk are compared row by row"))
    }

    fn is_reordering_of(&self, _: &mut dyn Read, _: &Nils) -> bool {
        false
    }
}

impl IndexedStates for StoredStates {
    fn indexes(&self) -> &Indexes {
        &self.indexes.indexes
    }

    fn definitions(&self) -> Vec<Definition> {
        self.indexes().definitions()
    }

    fn for_each_state(&self, visit: Visitor<'_>) {
        for key in self.stored_keys("") {
            self.with_state(&key, |family| visit(&key, &index_values(&key, family)));
        }
    }

    fn add_values(&self, key: &str, index: &str, values: &mut Values) {
        self.with_state(key, |family| index_values(key, family)(index, values));
    }
}
