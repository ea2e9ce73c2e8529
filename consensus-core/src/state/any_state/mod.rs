//! A state machine behind a trait object.
//!
//! This file has the code that is compiled for each state machine: it decodes, applies, answers,
//! copies and encodes. The server, its hosts and the simulator use [`AnyReplica`], so they are
//! compiled once.

mod commands;
mod observer;
mod program;

use std::{
    any::Any,
    io::{BufRead, Read, Write},
    panic::{AssertUnwindSafe, catch_unwind},
};

use bytes::Bytes;
pub use commands::Commands;
pub(crate) use commands::Typed;
pub(crate) use observer::copy_for;
pub use observer::{Cause, Observed, Observer};
use program::read_quickly;
pub use program::{Program, read_wholly};

use crate::{
    base::{
        interface::Interface,
        msgpack::{EncodeError, Nils, compare, is_reordered, locate, read_value, write_state},
        time::WallTime,
    },
    contract::{process::GroupId, read::ReadLevel},
    state::{
        history::Description,
        index::IndexedStates,
        items::Options,
        keyspace::{Keyspace, KeyspaceType},
        parts::{Key, Parts},
        replica::{Replica, SHORT_REPLY_BYTES, StoredStates},
        reply::{Rejection, Reply, append_reply, encode_reply},
        request::Call,
        state_machine::{Cx, StateError, StateMachine, operation_name},
        undo,
        versions::Versions,
    },
};

/// A replica of any state machine.
pub type AnyReplica = Replica<dyn AnyState>;

/// The items of a [`StateMachine`] that need no state, as values.
#[derive(Clone, Copy, Debug)]
pub struct StateType {
    /// [`StateMachine::INTERFACE`].
    pub interface: Interface,
    /// The program that has this state machine.
    pub program: Program,
    /// [`StateMachine::optional_arguments`].
    pub optional_arguments: fn(&str) -> &'static [&'static str],
    /// [`StateMachine::read_level`].
    pub read_level: fn(&str) -> ReadLevel,
    /// [`StateMachine::is_transactional`].
    pub is_transactional: fn(&str) -> bool,
    /// [`StateMachine::reads_time`].
    pub reads_time: fn(&str) -> bool,
    /// [`StateMachine::check_replies`].
    pub(crate) check_replies: fn(&str, &[u8]) -> Result<(), String>,
    /// Returns whether a text is a key of the family; `None` if every text is.
    pub is_key: Option<fn(&str) -> bool>,
    /// What the host knows about the types of the program; `None` if they are not compared.
    pub description: Option<Description>,
    /// Returns whether the program can read entries. It does not depend on a group's state, so all
    /// replicas of a release agree (PBFT-P14).
    pub can_read: fn(&[Bytes]) -> bool,
    /// What the macros know about the effects of the commands.
    pub effects: Options,
    pub(crate) fields: &'static [&'static str],
    pub(crate) default_fields: fn() -> Vec<&'static str>,
    pub(crate) field_since: fn(&str) -> u32,
    pub(crate) key_of: fn(&Call) -> Option<Key>,
    /// Adds to an error the field of an encoded state that cannot be read.
    pub(crate) locate: fn(&mut dyn Read, StateError) -> StateError,
    pub(crate) default: fn() -> Box<dyn AnyState>,
    pub(crate) is_family: bool,
    /// [`StateMachine::IS_INTERNAL`].
    pub is_internal: bool,
    /// Whether this is a struct of tables, or a keyspace of them.
    pub is_partition: bool,
    /// The tables, if this is a keyspace. The functions that take the name of an operation then need
    /// [the type of its call](Self::of_call).
    pub keyspace: Option<&'static KeyspaceType>,
    pub(super) atomic_commands: &'static [&'static str],
    pub(super) since: fn(&str) -> u32,
    /// Creates the place for a single command, or for a batch of so many.
    pub(super) commands: fn(Option<usize>) -> Box<dyn Commands>,
}

impl StateType {
    /// Returns the type of `S`.
    pub const fn of<S: StateMachine>() -> &'static Self {
        &const {
            Self {
                interface: S::INTERFACE,
                program: Program::of::<S>(),
                optional_arguments: S::optional_arguments,
                read_level: S::read_level,
                is_transactional: S::is_transactional,
                reads_time: S::reads_time,
                check_replies: S::check_replies,
                is_key: None,
                description: None,
                can_read: can_read::<S>,
                effects: S::EFFECTS,
                fields: S::FIELDS,
                default_fields: S::default_fields,
                field_since: S::field_since,
                key_of: |call| match call {
                    Call::Command(bytes) => S::command_key(&decode_command::<S>(bytes)?),
                    Call::Query(bytes) => S::query_key(&read_value(bytes).ok()?),
                },
                locate: locate::<S>,
                default: || Box::new(S::default()),
                is_family: S::IS_FAMILY,
                is_internal: S::IS_INTERNAL,
                is_partition: S::IS_PARTITION,
                keyspace: None,
                atomic_commands: S::ATOMIC_COMMANDS,
                since: S::since,
                commands: |batch| Box::new(Typed::<S>::new(batch)),
            }
        }
    }

    /// Creates the replica of `group` before its first command.
    pub fn replica(&'static self, group: GroupId) -> Box<AnyReplica> {
        let mut replica = (self.default)().into_replica(Replica::without_state(self, group));
        replica.update_kept_fields();
        replica
    }

    /// Decodes a state that was saved in this form. A panic of the user's code becomes an error.
    pub(crate) fn decode(
        &self,
        form: u32,
        mut encoded: impl Read,
    ) -> Result<Box<dyn AnyState>, String> {
        let mut state = (self.default)();
        match catch_unwind(AssertUnwindSafe(|| state.read_from(form, &mut encoded))) {
            Ok(Ok(())) => Ok(state),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("reading it panics".to_owned()),
        }
    }

    /// Returns whether some command can be part of a transaction.
    pub(crate) fn has_transactions(&self) -> bool {
        self.interface.commands.iter().any(|command| (self.is_transactional)(command.name))
    }

    /// Returns whether an encoded command is a `#[command(atomic)]`.
    #[inline]
    pub(crate) fn is_atomic(&self, command: &[u8]) -> bool {
        self.of_call(command)
            .atomic_commands
            .iter()
            .any(|name| operation_name(command) == Some(name))
    }

    /// Returns the key of a call, unless decoding the call fails or panics.
    pub(crate) fn key_if_readable(&self, call: &Call) -> Option<Key> {
        catch_unwind(|| (self.key_of)(call)).ok().flatten()
    }

    /// Returns whether the commands are the user's. The framework's own need no undo, and have the
    /// same results in every build.
    pub const fn runs_user_code(&self) -> bool {
        !self.is_internal && !self.effects.is_workflow()
    }

    /// Does what [`Self::can_read`] does.
    pub fn check_entries(&'static self, entries: &[Bytes]) -> bool {
        let mut replica = self.replica(GroupId(0));
        replica.set_versions(Versions::known(self.program.version()));
        entries.iter().all(|entry| replica.check_entry(entry).is_ok())
    }
}

fn decode_command<S: StateMachine>(command: &[u8]) -> Option<S::Command> {
    read_quickly::<S>(command).or_else(|| read_value(command).ok())
}

fn can_read<S: StateMachine>(entries: &[Bytes]) -> bool {
    StateType::of::<S>().check_entries(entries)
}

/// The methods of a [`StateMachine`] on encoded values. Every state machine implements it.
///
/// A panic of a command or a query is returned as [`Rejection::Panicked`]. With `is_checked`, a
/// reply is refused if it would decode to another value.
pub trait AnyState: Any + Send {
    /// Returns the type.
    fn state_type(&self) -> &'static StateType;
    /// Returns the state as a trait object, also if its own type is not sized.
    fn erased(&mut self) -> &mut dyn AnyState;
    /// Removes and applies the first command, and appends its reply to `out`.
    fn apply_first(
        &mut self,
        commands: &mut dyn Commands,
        cx: &mut Cx,
        is_checked: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), Rejection>;
    /// Applies a command. Returns its reply, and whether that refuses a transaction.
    fn apply_encoded(
        &mut self,
        command: &[u8],
        cx: &mut Cx,
        is_checked: bool,
    ) -> Result<(Bytes, bool), Rejection>;
    /// Answers a query, unless `is_locked` is true for the part that it reads.
    fn answer_encoded(&self, query: &[u8], is_locked: Option<&dyn Fn(&Parts) -> bool>) -> Reply;
    /// [`StateMachine::withhold`].
    fn keep_fields(&mut self, kept: &[String]);
    /// Does what [`Self::keep_fields`] does, after a command. Returns a field whose new value is
    /// discarded.
    fn discard_writes(&mut self, kept: &[String]) -> Option<&'static str>;
    /// Ends a command, after [`keep_fields`](Self::keep_fields): removes its state if it has deleted
    /// that, or has left a new key in the default state and without a log.
    fn end_command(&mut self, cx: &mut Cx);

    /// Returns the keys of a family in memory from `first` on.
    fn keys_from(&self, first: &str) -> Box<dyn Iterator<Item = &str> + '_>;

    /// Returns the keys of a family in memory below `end`, the highest first.
    fn keys_below(&self, end: Option<&str>) -> Box<dyn Iterator<Item = &str> + '_> {
        let _ = end;
        Box::new(std::iter::empty())
    }

    /// Returns the states of a family, if it has indexes.
    fn as_indexed(&self) -> Option<&dyn IndexedStates> {
        None
    }

    /// Returns the states of a keyspace, if they are in memory.
    fn as_keyspace(&self) -> Option<&Keyspace> {
        None
    }

    /// Returns the states of a family, if they are on disk.
    fn as_stored(&self) -> Option<&StoredStates> {
        None
    }

    /// Does what [`Self::as_stored`] does, for changes.
    fn as_stored_mut(&mut self) -> Option<&mut StoredStates> {
        None
    }

    /// Removes the state of a key.
    fn remove_state(&mut self, key: &str);

    /// Moves the states of another family into this one.
    fn take_states(&mut self, other: &mut dyn AnyState);

    /// Returns the number of keys of a family.
    fn key_count(&self) -> usize;

    /// Returns how many idempotency keys the state itself stores.
    fn own_keys(&self, now: WallTime) -> usize;
    /// Returns whether the first command adds such a key.
    fn gets_key(&self, commands: &dyn Commands) -> bool;
    /// Returns whether a family has stored a state under this key.
    fn contains(&self, key: &str) -> bool;
    /// Prepares the state for a new cluster, whose log begins after this index.
    fn enter_cluster(&mut self, first: u64, versions: Versions);
    /// Drops what the state remembers of work that has ended before a time.
    fn drop_history(&mut self, _before: WallTime, _now: WallTime) {}
    /// Copies the state, or at least these parts of it.
    fn copy(&self, parts: Option<&Parts>) -> Box<dyn AnyState>;
    /// Swaps two states of one type.
    fn exchange(&mut self, other: &mut dyn AnyState);
    /// Puts the state into a replica.
    fn into_replica(self: Box<Self>, replica: Replica<()>) -> Box<AnyReplica>;
    /// Encodes the state.
    fn write_to(&self, out: &mut dyn Write, nils: Nils) -> Result<Nils, EncodeError>;
    /// Replaces the state by one that was encoded in this form.
    fn read_from(&mut self, form: u32, input: &mut dyn Read) -> Result<(), StateError>;
    /// Checks that the state has this encoding.
    fn compare_to(&self, saved: &mut dyn BufRead, nils: &Nils) -> Result<(), EncodeError>;
    /// Returns whether the state has this encoding, apart from the order of items.
    fn is_reordering_of(&self, saved: &mut dyn Read, nils: &Nils) -> bool;
}

const SAME_TYPE: &str = "a group has one type of state";

impl dyn AnyState {
    /// Returns the state as its own type.
    ///
    /// # Panics
    /// If it has another type.
    pub fn typed<S: StateMachine>(&self) -> &S {
        (self as &dyn Any).downcast_ref().expect(SAME_TYPE)
    }

    /// Takes a state from `source`: in a family the state of `key`, and otherwise the only one. That
    /// leaves the former state in `source`, unless this is a family.
    pub fn replace_state(&mut self, key: &str, source: &mut dyn AnyState) {
        if self.state_type().is_family {
            self.remove_state(key);
            self.take_states(source);
        } else {
            self.exchange(source);
        }
    }

    /// Returns whether this is a family.
    pub fn is_family(&self) -> bool {
        self.state_type().is_family
    }

    /// Frees the state, and reads one that this program has written.
    ///
    /// # Errors
    /// The input is no such state.
    pub fn reload(&mut self, input: &mut dyn Read) -> Result<(), StateError> {
        self.exchange(&mut *(self.state_type().default)());
        self.read_from(self.state_type().program.form(), input)
    }

    /// Copies the state of `key`, or the only state.
    pub fn copy_state(&self, key: &str) -> Box<dyn AnyState> {
        self.copy(self.state_type().is_family.then(|| Parts::of_state(key)).as_ref())
    }

    /// Encodes the state, and checks that the bytes decode to an equal one. So a state that would
    /// not survive its encoding is noticed while it still exists. `form` is that of the program.
    pub(super) fn encode_checked<B: Buffer>(&self, form: u32, mut bytes: B) -> Result<B, String> {
        let encode = || {
            // `nils` records each `Some` that is written as nil, and could come back as `None`.
            let nils =
                self.write_to(&mut bytes, Nils::noted()).map_err(|error| error.to_string())?;
            let mut decoded = (self.state_type().default)();
            decoded.read_from(form, &mut bytes.reader()).map_err(|error| error.to_string())?;
            // A different order alone is no fault, since a hash table may reorder its entries.
            let compared = decoded.compare_to(&mut bytes.reader(), &nils);
            match compared {
                Err(error) if !decoded.is_reordering_of(&mut bytes.reader(), &nils) => {
                    Err(error.to_string())
                }
                Ok(()) | Err(_) => Ok(bytes),
            }
        };
        catch_unwind(AssertUnwindSafe(encode)).unwrap_or_else(|_| Err("it panics".to_owned()))
    }
}

/// Takes an encoding, and lets it be read again.
pub(super) trait Buffer: Write {
    fn reader(&self) -> impl BufRead;
}

impl Buffer for Vec<u8> {
    fn reader(&self) -> impl BufRead {
        self.as_slice()
    }
}

#[diagnostic::do_not_recommend]
impl<S: StateMachine> AnyState for S {
    fn state_type(&self) -> &'static StateType {
        StateType::of::<S>()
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
        let commands: &mut Typed<S> = (commands as &mut dyn Any).downcast_mut().expect(SAME_TYPE);
        let command = commands.pop().ok_or(Rejection::Panicked)?;
        catch_panic(|| append_reply(out, &apply_or_undo(self, cx, command), is_checked))
    }

    fn apply_encoded(
        &mut self,
        command: &[u8],
        cx: &mut Cx,
        is_checked: bool,
    ) -> Result<(Bytes, bool), Rejection> {
        catch_panic(|| {
            let command = decode_command::<S>(command).ok_or(Rejection::Malformed)?;
            let reply = apply_or_undo(self, cx, command);
            let scratch = &mut Vec::with_capacity(SHORT_REPLY_BYTES);
            Ok((encode_reply(scratch, &reply, is_checked)?, S::refuses(&reply)))
        })
    }

    fn answer_encoded(&self, query: &[u8], is_locked: Option<&dyn Fn(&Parts) -> bool>) -> Reply {
        catch_panic(|| {
            let query = read_value(query).map_err(|_| Rejection::Malformed)?;
            if is_locked.is_some_and(|is_locked| is_locked(&Parts::of_key(S::query_key(&query)))) {
                return Err(Rejection::Locked);
            }
            encode_reply(&mut Vec::new(), &self.answer(query), true)
        })
    }

    fn keep_fields(&mut self, kept: &[String]) {
        self.withhold(kept);
    }

    fn discard_writes(&mut self, kept: &[String]) -> Option<&'static str> {
        self.withhold_writes(kept)
    }

    fn end_command(&mut self, cx: &mut Cx) {
        let is_new_key = std::mem::take(&mut cx.collected.is_new_key);
        if cx.collected.take_deletion(cx.time()) {
            self.delete_state(&cx.collected.key);
        } else if is_new_key && cx.collected.counter.is_some() && !cx.collected.has_appended() {
            // A state that cannot be encoded stays.
            catch_unwind(AssertUnwindSafe(|| self.drop_default_state())).ok();
        }
    }

    fn keys_from(&self, first: &str) -> Box<dyn Iterator<Item = &str> + '_> {
        self.state_keys(first)
    }

    fn keys_below(&self, end: Option<&str>) -> Box<dyn Iterator<Item = &str> + '_> {
        self.state_keys_below(end)
    }

    fn as_indexed(&self) -> Option<&dyn IndexedStates> {
        self.indexed_states()
    }

    fn remove_state(&mut self, key: &str) {
        self.delete_state(key);
    }

    fn take_states(&mut self, other: &mut dyn AnyState) {
        self.add_states((other as &mut dyn Any).downcast_mut().expect(SAME_TYPE));
    }

    fn key_count(&self) -> usize {
        self.state_count()
    }

    fn own_keys(&self, now: WallTime) -> usize {
        self.keys_kept(now)
    }

    fn gets_key(&self, commands: &dyn Commands) -> bool {
        let commands: &Typed<S> = (commands as &dyn Any).downcast_ref().expect(SAME_TYPE);
        commands.first().is_some_and(|command| self.brings_key(command))
    }

    fn contains(&self, key: &str) -> bool {
        self.has_state(key)
    }

    fn enter_cluster(&mut self, first: u64, versions: Versions) {
        self.on_new_cluster(first, versions);
    }

    fn drop_history(&mut self, before: WallTime, now: WallTime) {
        self.on_history_dropped(before, now);
    }

    fn copy(&self, parts: Option<&Parts>) -> Box<dyn AnyState> {
        Box::new(parts.map_or_else(|| self.clone(), |parts| self.copy_parts(parts)))
    }

    fn exchange(&mut self, other: &mut dyn AnyState) {
        std::mem::swap(self, (other as &mut dyn Any).downcast_mut().expect(SAME_TYPE));
    }

    fn into_replica(self: Box<Self>, replica: Replica<()>) -> Box<AnyReplica> {
        Box::new(replica.with_state(*self))
    }

    fn write_to(&self, out: &mut dyn Write, nils: Nils) -> Result<Nils, EncodeError> {
        write_state(out, self, nils)
    }

    fn read_from(&mut self, form: u32, mut input: &mut dyn Read) -> Result<(), StateError> {
        S::restore(form, &mut input).map(|state| *self = state)
    }

    fn compare_to(&self, mut saved: &mut dyn BufRead, nils: &Nils) -> Result<(), EncodeError> {
        compare(self, &mut saved, nils)
    }

    fn is_reordering_of(&self, saved: &mut dyn Read, nils: &Nils) -> bool {
        is_reordered(self, saved, nils)
    }
}

#[inline]
fn apply_or_undo<S: StateMachine>(state: &mut S, cx: &mut Cx, command: S::Command) -> S::Reply {
    // A family undoes the command on the state of its key.
    if const { S::IS_FAMILY } { state.apply(cx, command) } else { undo::apply(state, cx, command) }
}

/// After a panic the state is the same on every replica, so it is sound to continue with it.
#[inline]
fn catch_panic<T>(run: impl FnOnce() -> Result<T, Rejection>) -> Result<T, Rejection> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or(Err(Rejection::Panicked))
}
