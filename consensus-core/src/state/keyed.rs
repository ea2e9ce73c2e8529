//! Many states of the same type in one group, each with a key: one account for each owner.

use std::{
    collections::BTreeMap,
    io::Read,
    ops::Bound,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use serde::{Deserialize, Serialize};

use crate::{
    base::{interface::Interface, msgpack::write_reply},
    contract::read::ReadLevel,
    state::{
        index::{Definition, IndexedStates, Indexes, LazyIndexes, Values, Visitor},
        items::Options,
        parts::{Key, Parts},
        state_machine::{Cx, StateError, StateMachine, read_state},
        undo,
        versions::Versions,
    },
};

/// The states of a group, by their keys. A key without a state has the default state.
///
/// Each command and query uses the state of one key, so a transaction locks only the keys that it
/// uses.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent, bound(serialize = "S: Serialize", deserialize = "S: Deserialize<'de>"))]
pub struct Keyed<S> {
    states: BTreeMap<String, S>,
    /// The key that the last command used. [`StateMachine::withhold`] concerns only its state.
    #[serde(skip)]
    last: Option<String>,
    /// Each change of `states` must update these.
    #[serde(skip)]
    indexes: LazyIndexes,
}

/// A command or query for the state of one key.
///
/// It is encoded as a list of two items, so the operation itself has the same encoding as without a
/// key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForKey<T>(
    /// The key.
    pub String,
    /// The command or query.
    pub T,
);

/// Compares the states. The key that was used last does not matter.
impl<S: PartialEq> PartialEq for Keyed<S> {
    fn eq(&self, other: &Self) -> bool {
        self.states == other.states
    }
}

impl<S: Eq> Eq for Keyed<S> {}

impl<S> Default for Keyed<S> {
    fn default() -> Self {
        Self::of_states(BTreeMap::new())
    }
}

impl<S> Keyed<S> {
    pub(super) fn of_states(states: BTreeMap<String, S>) -> Self {
        Self { states, last: None, indexes: LazyIndexes::default() }
    }

    /// Adds a state to a family whose indexes are never built.
    pub(super) fn insert(&mut self, key: String, state: S) {
        self.states.insert(key, state);
    }

    /// Returns the states by their keys.
    pub fn states(&self) -> &BTreeMap<String, S> {
        &self.states
    }
}

impl<S: StateMachine> StateMachine for Keyed<S> {
    type Command = ForKey<S::Command>;
    type Reply = S::Reply;
    type Query = ForKey<S::Query>;
    type Answer = S::Answer;

    const INTERFACE: Interface = S::INTERFACE;
    const VERSION: u32 = S::VERSION;
    const FORM: u32 = S::FORM;
    const FIELDS: &'static [&'static str] = S::FIELDS;
    const IS_FAMILY: bool = true;
    const EFFECTS: Options = S::EFFECTS;
    const INDEX_DEFINITIONS: &'static [Definition] = S::INDEX_DEFINITIONS;
    const IS_INTERNAL: bool = S::IS_INTERNAL;
    const IS_PARTITION: bool = S::IS_PARTITION;
    const ATOMIC_COMMANDS: &'static [&'static str] = S::ATOMIC_COMMANDS;

    fn delete_state(&mut self, key: &str) {
        let removed = self.states.remove(key);
        self.indexes.on_replaced(key, removed.as_ref(), None);
    }

    fn on_new_cluster(&mut self, first: u64, versions: Versions) {
        if const { S::EFFECTS.is_workflow() } {
            for (key, state) in &mut self.states {
                self.indexes
                    .change(key, state, false, |state| state.on_new_cluster(first, versions));
            }
        }
    }

    fn drop_default_state(&mut self) {
        let encode = |state: &S| {
            let mut bytes = Vec::new();
            write_reply(&mut bytes, state, true).ok().map(|()| bytes)
        };
        if let Some(key) = &self.last
            && let Some(bytes) = self.states.get(key).and_then(encode)
            && Some(bytes) == encode(&S::default())
        {
            let removed = self.states.remove(key);
            self.indexes.on_replaced(key, removed.as_ref(), None);
        }
    }

    fn state_keys(&self, first: &str) -> Box<dyn Iterator<Item = &str> + '_> {
        Box::new(
            self.states
                .range::<str, _>((Bound::Included(first), Bound::Unbounded))
                .map(|(key, _)| &**key),
        )
    }

    fn state_keys_below(&self, end: Option<&str>) -> Box<dyn Iterator<Item = &str> + '_> {
        let end = end.map_or(Bound::Unbounded, Bound::Excluded);
        Box::new(self.states.range::<str, _>((Bound::Unbounded, end)).rev().map(|(key, _)| &**key))
    }

    fn add_states(&mut self, other: &mut Self) {
        for (key, state) in std::mem::take(other).states {
            if const { has_indexes::<S>() } {
                self.indexes.on_replaced(&key, self.states.get(&key), Some(&state));
            }
            self.states.insert(key, state);
        }
    }

    fn indexed_states(&self) -> Option<&dyn IndexedStates> {
        if const { has_indexes::<S>() } { Some(self) } else { None }
    }

    fn state_count(&self) -> usize {
        self.states.len()
    }

    fn has_state(&self, key: &str) -> bool {
        self.states.contains_key(key)
    }

    fn apply(&mut self, cx: &mut Cx, ForKey(key, command): Self::Command) -> S::Reply {
        let last = self.last.get_or_insert_default();
        last.clone_from(&key);
        if !S::EFFECTS.commands.is_empty() {
            cx.collected.key.clone_from(&key);
        }
        let mut is_new = false;
        let state = self.states.entry(key).or_insert_with(|| {
            is_new = true;
            cx.collected.is_new_key = true;
            S::default()
        });
        self.indexes.change(last, state, is_new, |state| undo::apply(state, cx, command))
    }

    fn answer(&self, ForKey(key, query): Self::Query) -> S::Answer {
        match self.states.get(&key) {
            Some(state) => state.answer(query),
            None => S::default().answer(query),
        }
    }

    fn read_level(query: &str) -> ReadLevel {
        S::read_level(query)
    }

    fn may_batch(ForKey(_, command): &Self::Command) -> bool {
        S::may_batch(command)
    }

    fn since(command: &str) -> u32 {
        S::since(command)
    }

    fn field_since(field: &str) -> u32 {
        S::field_since(field)
    }

    fn default_fields() -> Vec<&'static str> {
        S::default_fields()
    }

    fn optional_arguments(operation: &str) -> &'static [&'static str] {
        S::optional_arguments(operation)
    }

    fn restore(form: u32, state: &mut impl Read) -> Result<Self, StateError> {
        let count = read_map_length(state)?;
        let entry = |_| Ok((read_state::<String>(state)?, S::restore(form, state)?));
        let states = (0..count).map(entry).collect::<Result<_, StateError>>()?;
        Ok(Self::of_states(states))
    }

    fn withhold(&mut self, known: &[String]) {
        match &self.last {
            Some(last) => {
                if let Some(state) = self.states.get_mut(last) {
                    self.indexes.change(last, state, false, |state| state.withhold(known));
                }
            }
            None => {
                for (key, state) in &mut self.states {
                    self.indexes.change(key, state, false, |state| state.withhold(known));
                }
            }
        }
    }

    fn withhold_writes(&mut self, known: &[String]) -> Option<&'static str> {
        let last = self.last.as_ref()?;
        let state = self.states.get_mut(last)?;
        self.indexes.change(last, state, false, |state| state.withhold_writes(known))
    }

    fn command_key(ForKey(key, _): &Self::Command) -> Option<Key> {
        Some(Key::of_text(key))
    }

    fn query_key(ForKey(key, _): &Self::Query) -> Option<Key> {
        Some(Key::of_text(key))
    }

    fn is_transactional(command: &str) -> bool {
        S::is_transactional(command)
    }

    fn check_replies(procedure: &str, replies: &[u8]) -> Result<(), String> {
        S::check_replies(procedure, replies)
    }

    fn reads_time(command: &str) -> bool {
        S::reads_time(command)
    }

    fn refuses(reply: &S::Reply) -> bool {
        S::refuses(reply)
    }

    fn copy_parts(&self, parts: &Parts) -> Self {
        let Parts::Keys(keys) = parts else { return self.clone() };
        let mut copy = Self::default();
        for key in keys {
            if let Some((key, state)) = self.states.get_key_value(key.as_str()) {
                copy.states.insert(key.clone(), state.clone());
            }
        }
        copy
    }
}

impl<S: StateMachine> IndexedStates for Keyed<S> {
    fn indexes(&self) -> &Indexes {
        self.indexes.0.get_or_init(|| self.build_indexes())
    }

    fn definitions(&self) -> Vec<Definition> {
        S::INDEX_DEFINITIONS.to_vec()
    }

    fn for_each_state(&self, visit: Visitor<'_>) {
        for (key, state) in &self.states {
            visit(key, &values_of(key, Some(state)));
        }
    }

    fn add_values(&self, key: &str, index: &str, values: &mut Values) {
        values_of(key, self.states.get(key))(index, values);
    }
}

/// Callers test this in a `const` block, so that a family without indexes compiles no code for them.
const fn has_indexes<S: StateMachine>() -> bool {
    !S::INDEX_DEFINITIONS.is_empty()
}

/// Returns the function through which indexes read the values of a state.
fn values_of<S: StateMachine>(key: &str, state: Option<&S>) -> impl Fn(&str, &mut Values) {
    move |index, values| {
        if let Some(state) = state {
            state.add_index_values(key, index, values);
        }
    }
}

impl LazyIndexes {
    /// Updates the indexes when the state of a key is added, replaced or removed as a whole.
    fn on_replaced<S: StateMachine>(&mut self, key: &str, old: Option<&S>, new: Option<&S>) {
        if const { has_indexes::<S>() }
            && let Some(indexes) = self.0.get_mut()
        {
            indexes.begin_change(key, &values_of(key, old));
            indexes.end_change(key, &values_of(key, new));
        }
    }

    /// Changes a state in place, and updates the indexes. A state that `is_new` has no entries yet.
    #[inline(always)]
    fn change<S: StateMachine, R>(
        &mut self,
        key: &str,
        state: &mut S,
        is_new: bool,
        change: impl FnOnce(&mut S) -> R,
    ) -> R {
        if const { has_indexes::<S>() }
            && let Some(indexes) = self.0.get_mut()
        {
            indexes.begin_change(key, &values_of(key, (!is_new).then_some(&*state)));
            // After a panic, the indexes must agree with whatever the state then is.
            let result = catch_unwind(AssertUnwindSafe(|| change(state)));
            indexes.end_change(key, &values_of(key, Some(&*state)));
            return result.unwrap_or_else(|panic| resume_unwind(panic));
        }
        change(state)
    }
}

/// Reads the number of entries of a map in MessagePack.
///
/// # Errors
/// [`StateError`] if no map begins here.
pub fn read_map_length(input: &mut impl Read) -> Result<u32, StateError> {
    fn read<const LENGTH: usize>(input: &mut impl Read) -> Result<[u8; LENGTH], StateError> {
        let mut bytes = [0; LENGTH];
        input.read_exact(&mut bytes).map_err(StateError::InvalidDataRead)?;
        Ok(bytes)
    }
    match read::<1>(input)? {
        [marker @ 0x80..=0x8f] => Ok(u32::from(marker & 0x0f)),
        [0xde] => read::<2>(input).map(|bytes| u32::from(u16::from_be_bytes(bytes))),
        [0xdf] => read::<4>(input).map(u32::from_be_bytes),
        [marker] => Err(StateError::Syntax(format!("a map was expected, not marker {marker:#x}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{request::without_key, state_machine::operation_name};

    // Goal: the name of an operation is found behind a key of any length.
    #[test]
    fn operations_are_named_behind_their_keys() {
        #[derive(Serialize)]
        enum Operation {
            Add { by: u64 },
        }
        for length in [0, 1, 31, 32, 255, 256, 65_535, 65_536] {
            let operation = ForKey("k".repeat(length), Operation::Add { by: 3 });
            let encoded = rmp_serde::to_vec_named(&operation).expect("it is encoded");
            assert_eq!(operation_name(&encoded), Some("Add"), "{length}");
        }
        assert_eq!(without_key(&[0x92, 0xa5, b'a']), [0x92, 0xa5, b'a']);
    }
}
