//! The states of a keyspace in memory: a family for each table, and the indexes of all of them.

use std::{
    any::Any,
    io::{BufRead, Read, Write},
    sync::Arc,
};

use bytes::Bytes;

use super::{
    commands::{First, KeyspaceCommands},
    keys::split_table,
    kind::{KeyspaceType, TableType},
};
use crate::{
    base::{
        msgpack::{EncodeError, Nils},
        time::WallTime,
    },
    state::{
        any_state::{AnyReplica, AnyState, Commands, StateType},
        index::{Definition, IndexedStates, Indexes, LazyIndexes, Values, Visitor},
        keyed::{Keyed, read_map_length},
        parts::Parts,
        replica::Replica,
        reply::{Rejection, Reply},
        request::{HOLD, split_key},
        state_machine::{Cx, StateError, StateMachine, read_state},
        versions::Versions,
    },
};

/// The states of a keyspace, or of some of its keys.
pub struct Keyspace {
    state_type: &'static StateType,
    keyspace: &'static KeyspaceType,
    /// The states of each table. Most copies have one key, so a table is created at its first use.
    tables: Vec<Option<Box<dyn TableStates>>>,
    /// The key that the last command used, if there was one. Only its state can have new fields.
    last_key: Option<String>,
    /// Each change of a table must update these.
    indexes: LazyIndexes,
}

/// The states of one table, under their stored keys. A running procedure shares them for reading.
pub(super) trait TableStates: Any + Send {
    fn family(&self) -> &dyn AnyState;
    fn family_mut(&mut self) -> &mut dyn AnyState;
    fn copy(&self, parts: Option<&Parts>) -> Box<dyn TableStates>;
    fn visit_keys(&self, visit: &mut dyn FnMut(&str));
    /// Decodes the state of a key, and adds it.
    fn read_state(
        &mut self,
        key: String,
        form: u32,
        input: &mut dyn Read,
    ) -> Result<(), StateError>;
    fn add_index_values(&self, key: &str, index: &str, values: &mut Values);
}

pub(super) fn new_states<S: StateMachine + Sync>() -> Box<dyn TableStates> {
    Box::new(Arc::new(Keyed::<S>::default()))
}

impl<S: StateMachine + Sync> TableStates for Arc<Keyed<S>> {
    fn family(&self) -> &dyn AnyState {
        &**self
    }

    fn family_mut(&mut self) -> &mut dyn AnyState {
        Self::make_mut(self)
    }

    fn copy(&self, parts: Option<&Parts>) -> Box<dyn TableStates> {
        Box::new(Self::new(self.copy_parts(parts.unwrap_or(&Parts::All))))
    }

    fn visit_keys(&self, visit: &mut dyn FnMut(&str)) {
        self.states().keys().for_each(|key| visit(key));
    }

    fn read_state(
        &mut self,
        key: String,
        form: u32,
        mut input: &mut dyn Read,
    ) -> Result<(), StateError> {
        Self::make_mut(self).insert(key, S::restore(form, &mut input)?);
        Ok(())
    }

    fn add_index_values(&self, key: &str, index: &str, values: &mut Values) {
        if let Some(state) = self.states().get(key) {
            state.add_index_values(split_table(key).1, index, values);
        }
    }
}

impl Keyspace {
    pub(super) fn new(state_type: &'static StateType) -> Self {
        let keyspace = state_type.keyspace.expect("the type is that of a keyspace");
        let mut tables = Vec::new();
        tables.resize_with(keyspace.tables.len(), || None);
        Self { state_type, keyspace, tables, last_key: None, indexes: LazyIndexes::default() }
    }

    /// Returns the family of the table with this number, under its stored keys; `None` may stand for
    /// an empty one.
    pub fn table(&self, number: usize) -> Option<&dyn AnyState> {
        Some(self.tables.get(number)?.as_ref()?.family())
    }

    /// Returns the families of the tables that may have states.
    pub fn tables(&self) -> impl Iterator<Item = &dyn AnyState> {
        self.tables.iter().flatten().map(|states| states.family())
    }

    /// Visits all keys. Unlike `keys_from`, this allocates nothing.
    pub(crate) fn visit_keys(&self, mut visit: impl FnMut(&str)) {
        self.tables.iter().flatten().for_each(|states| states.visit_keys(&mut visit));
    }

    pub(super) fn typed_table<S: StateMachine>(&self, number: usize) -> Option<&Arc<Keyed<S>>> {
        let states: &dyn Any = self.tables.get(number)?.as_deref()?;
        Some(states.downcast_ref().expect("a table has one type"))
    }

    pub(super) fn set_table<S: StateMachine + Sync>(&mut self, number: usize, family: Keyed<S>) {
        *self.place_of(number) = Some(Box::new(Arc::new(family)));
    }

    fn place_of(&mut self, number: usize) -> &mut Option<Box<dyn TableStates>> {
        self.tables.get_mut(number).expect("each table has a place")
    }

    fn table_mut(&mut self, number: usize) -> &mut dyn TableStates {
        let new = self.keyspace.new_states.get(number).expect("each table has a type");
        &mut **self.place_of(number).get_or_insert_with(new)
    }

    fn number_of(&self, key: &str) -> Option<usize> {
        self.keyspace.number_of(split_table(key).0)
    }

    /// Returns the key of an encoded call, and the number of its table.
    fn target_of<'a>(&self, call: &'a [u8]) -> Option<(&'a str, usize)> {
        let key = str::from_utf8(split_key(call)?.0).ok()?;
        Some((key, self.number_of(key)?))
    }

    /// Changes the state of one key, and updates the indexes. `change` must not panic.
    fn change<R>(
        &mut self,
        key: &str,
        table: usize,
        change: impl FnOnce(&mut dyn AnyState) -> R,
    ) -> R {
        let Some(mut indexes) = self.indexes.0.take() else {
            return change(self.table_mut(table).family_mut());
        };
        indexes.begin_change(key, &|index, values| self.add_values(key, index, values));
        let result = change(self.table_mut(table).family_mut());
        indexes.end_change(key, &|index, values| self.add_values(key, index, values));
        self.indexes.0 = indexes.into();
        result
    }

    /// Runs a command on the family of its table.
    fn run_command<R>(
        &mut self,
        key: &str,
        table: usize,
        cx: &mut Cx,
        run: impl FnOnce(&mut dyn AnyState, &mut Cx) -> R,
    ) -> R {
        key.clone_into(self.last_key.get_or_insert_default());
        cx.collected.is_in_keyspace = true;
        self.change(key, table, |family| run(family, cx))
    }

    /// Changes the state that the last command has used, if there was one.
    fn change_last<R>(
        &mut self,
        change: impl FnOnce(&TableType, &mut dyn AnyState) -> R,
    ) -> Option<R> {
        let key = self.last_key.take()?;
        let number = self.number_of(&key)?;
        let table = self.keyspace.tables.get(number)?;
        let result = self.change(&key, number, |family| change(table, family));
        self.last_key = Some(key);
        Some(result)
    }
}

/// Returns those of a keyspace's qualified fields that belong to a table, under their plain names.
/// `None` if the table keeps all its fields.
pub(super) fn kept_in(table: &TableType, kept: &[String]) -> Option<Vec<String>> {
    let plain =
        |field: &String| Some(field.strip_prefix(table.name)?.strip_prefix('.')?.to_owned());
    let kept = Vec::from_iter(kept.iter().filter_map(plain));
    (kept.len() < table.state.fields.len()).then_some(kept)
}

impl AnyState for Keyspace {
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
        let first = KeyspaceCommands::take_first(commands);
        let First { table, key, commands } = first.ok_or(Rejection::Panicked)?;
        assert!(table < self.tables.len(), "the replica runs procedures itself");
        self.run_command(key.as_str(), table, cx, |family, cx| {
            family.apply_first(commands, cx, is_checked, out)
        })
    }

    fn apply_encoded(
        &mut self,
        command: &[u8],
        cx: &mut Cx,
        is_checked: bool,
    ) -> Result<(Bytes, bool), Rejection> {
        let (key, table) = self.target_of(command).ok_or(Rejection::Malformed)?;
        self.run_command(key, table, cx, |family, cx| family.apply_encoded(command, cx, is_checked))
    }

    fn answer_encoded(&self, query: &[u8], is_locked: Option<&dyn Fn(&Parts) -> bool>) -> Reply {
        let (_, table) = self.target_of(query).ok_or(Rejection::Malformed)?;
        if split_key(query).is_some_and(|(_, operation)| operation == HOLD) {
            return Ok(Bytes::from_static(HOLD));
        }
        match self.table(table) {
            Some(family) => family.answer_encoded(query, is_locked),
            None => Self::new(self.state_type)
                .table_mut(table)
                .family()
                .answer_encoded(query, is_locked),
        }
    }

    fn keep_fields(&mut self, kept: &[String]) {
        let withhold = |table: &TableType, family: &mut dyn AnyState| {
            if let Some(kept) = kept_in(table, kept) {
                family.keep_fields(&kept);
            }
        };
        if self.change_last(withhold).is_some() {
            return;
        }
        for (table, states) in self.keyspace.tables.iter().zip(&mut self.tables) {
            if let Some(states) = states {
                withhold(table, states.family_mut());
            }
        }
        self.indexes = LazyIndexes::default();
    }

    fn discard_writes(&mut self, kept: &[String]) -> Option<&'static str> {
        self.change_last(|table, family| family.discard_writes(&kept_in(table, kept)?))?
    }

    fn end_command(&mut self, cx: &mut Cx) {
        // A caller's request to delete a state runs no command before this.
        if cx.collected.deletes {
            self.last_key = Some(cx.collected.key.clone());
        }
        self.change_last(|_, family| family.end_command(cx));
    }

    fn keys_from(&self, first: &str) -> Box<dyn Iterator<Item = &str> + '_> {
        let tables = self.tables.iter().flatten();
        let lists = Vec::from_iter(tables.map(|states| states.family().keys_from(first)));
        Box::new(lists.into_iter().flatten())
    }

    fn keys_below(&self, end: Option<&str>) -> Box<dyn Iterator<Item = &str> + '_> {
        let tables = self.tables.iter().flatten().rev();
        let lists = Vec::from_iter(tables.map(|states| states.family().keys_below(end)));
        Box::new(lists.into_iter().flatten())
    }

    fn as_indexed(&self) -> Option<&dyn IndexedStates> {
        if self.keyspace.indexes.is_empty() { None } else { Some(self) }
    }

    fn as_keyspace(&self) -> Option<&Self> {
        Some(self)
    }

    fn remove_state(&mut self, key: &str) {
        if let Some(table) = self.number_of(key) {
            self.change(key, table, |family| family.remove_state(key));
        }
    }

    fn take_states(&mut self, other: &mut dyn AnyState) {
        let other: &mut Self = (other as &mut dyn Any).downcast_mut().expect("both are in memory");
        if let Some(mut indexes) = self.indexes.0.take() {
            other.visit_keys(|key| {
                indexes.begin_change(key, &|index, values| self.add_values(key, index, values));
                indexes.end_change(key, &|index, values| other.add_values(key, index, values));
            });
            self.indexes.0 = indexes.into();
        }
        for (own, taken) in self.tables.iter_mut().zip(&mut other.tables) {
            match (own, taken.take()) {
                (Some(own), Some(mut taken)) => own.family_mut().take_states(taken.family_mut()),
                (own @ None, taken) => *own = taken,
                (Some(_), None) => {}
            }
        }
        other.indexes = LazyIndexes::default();
    }

    fn key_count(&self) -> usize {
        self.tables.iter().flatten().map(|states| states.family().key_count()).sum()
    }

    // Only groups of sagas store idempotency keys in their state.
    fn own_keys(&self, _: WallTime) -> usize {
        0
    }

    fn gets_key(&self, _: &dyn Commands) -> bool {
        false
    }

    fn contains(&self, key: &str) -> bool {
        let family = self.number_of(key).and_then(|number| self.table(number));
        family.is_some_and(|family| family.contains(key))
    }

    // Only the runs of a workflow change in a new cluster, and they are no table.
    fn enter_cluster(&mut self, _: u64, _: Versions) {}

    fn copy(&self, parts: Option<&Parts>) -> Box<dyn AnyState> {
        let is_wanted = |table: &TableType| match parts {
            Some(Parts::Keys(keys)) => {
                keys.iter().any(|key| split_table(key.as_str()).0 == table.name)
            }
            Some(Parts::All) | None => true,
        };
        let copy_table = |(table, states): (&TableType, &Option<Box<dyn TableStates>>)| {
            Some(states.as_ref().filter(|_| is_wanted(table))?.copy(parts))
        };
        let tables = self.keyspace.tables.iter().zip(&self.tables).map(copy_table).collect();
        let last_key = self.last_key.clone().filter(|_| parts.is_none());
        Box::new(Self { tables, last_key, indexes: LazyIndexes::default(), ..*self })
    }

    fn exchange(&mut self, other: &mut dyn AnyState) {
        std::mem::swap(self, (other as &mut dyn Any).downcast_mut().expect("both are in memory"));
    }

    fn into_replica(self: Box<Self>, replica: Replica<()>) -> Box<AnyReplica> {
        Box::new(replica.with_state(*self))
    }

    fn write_to(&self, out: &mut dyn Write, nils: Nils) -> Result<Nils, EncodeError> {
        (self.keyspace.encoding.write)(self, out, nils)
    }

    fn read_from(&mut self, form: u32, mut input: &mut dyn Read) -> Result<(), StateError> {
        let mut read = Self::new(self.state_type);
        for _ in 0..read_map_length(&mut input)? {
            let key: String = read_state(&mut input)?;
            let Some(table) = read.number_of(&key) else {
                let (table, _) = split_table(&key);
                return Err(StateError::Syntax(format!("the keyspace has no table `{table}`")));
            };
            read.table_mut(table).read_state(key, form, input)?;
        }
        *self = read;
        Ok(())
    }

    fn compare_to(&self, saved: &mut dyn BufRead, nils: &Nils) -> Result<(), EncodeError> {
        (self.keyspace.encoding.compare)(self, saved, nils)
    }

    fn is_reordering_of(&self, saved: &mut dyn Read, nils: &Nils) -> bool {
        (self.keyspace.encoding.is_reordering)(self, saved, nils)
    }
}

impl IndexedStates for Keyspace {
    fn indexes(&self) -> &Indexes {
        self.indexes.0.get_or_init(|| self.build_indexes())
    }

    fn definitions(&self) -> Vec<Definition> {
        self.keyspace.indexes.clone()
    }

    fn for_each_state(&self, visit: Visitor<'_>) {
        for key in self.keys_from("") {
            visit(key, &|index, values| self.add_values(key, index, values));
        }
    }

    fn add_values(&self, key: &str, index: &str, values: &mut Values) {
        let (table, _) = split_table(key);
        if let Some((of_table, index)) = index.split_once('.')
            && of_table == table
            && let Some(Some(states)) = self.number_of(key).and_then(|at| self.tables.get(at))
        {
            states.add_index_values(key, index, values);
        }
    }
}
