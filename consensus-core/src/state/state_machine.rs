//! The interface of an application's state: a deterministic state machine, which is replicated.

use std::{collections::BTreeMap, io::Read, marker::PhantomData};

use bytes::Bytes;
use rand_chacha::{ChaCha12Rng, rand_core::SeedableRng};
/// The reason why an encoded state cannot be decoded as the requested type.
pub use rmp_serde::decode::Error as StateError;
use serde::{Serialize, de::DeserializeOwned};

use crate::state::mutant::Mutant;
use crate::{
    base::{
        bug_switch::Bugs,
        interface::Interface,
        msgpack::{read_stream, read_value},
        time::WallTime,
    },
    contract::{log::Index, process::GroupId, read::ReadLevel},
    state::{
        dot::{Dot, Writer},
        fields::{encoded_fields, unknown_fields},
        index::{Definition, IndexedStates, Values},
        items::{Collected, Options},
        parts::{Key, Parts},
        request::without_key,
        secret::Secret,
        versions::Versions,
    },
};

/// A deterministic state machine: the same commands in the same order give the same state and the
/// same replies.
///
/// `#[replicated]` generates this implementation. It can also be written by hand, with an enum of
/// commands and an enum of queries. The enums use serde's default (externally tagged) form, so the
/// name of a variant is the name of the command, in the log and over HTTP.
pub trait StateMachine: Clone + Default + Serialize + DeserializeOwned + Send + 'static {
    /// The commands, which change the state: an enum with a variant for each.
    type Command: Serialize + DeserializeOwned + Send + 'static;
    /// The reply to a command.
    type Reply: Serialize;
    /// The queries, which read the state: an enum with a variant for each.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// The answer to a query.
    type Answer: Serialize;

    /// The names and arguments of the commands and queries, for people and tools.
    const INTERFACE: Interface;

    /// The version of this state machine. A release that changes the effect of commands must raise
    /// it.
    ///
    /// All replicas of a group use the same version: [`Cx::version`]. It is raised when the
    /// programs of all members know the later one.
    const VERSION: u32 = 1;

    /// The version since which the encoding of the state has been the same.
    ///
    /// Do not raise it together with [`VERSION`](Self::VERSION), unless the encoding changes by
    /// more than new fields with defaults. [`restore`](Self::restore) must then read the previous
    /// encoding, too.
    const FORM: u32 = 1;

    /// The names of the state's fields as they are encoded; empty if they are unknown.
    ///
    /// A later version treats these fields as known in [`withhold`](Self::withhold).
    const FIELDS: &'static [&'static str] = &[];

    /// Applies a committed command.
    ///
    /// A command that panics is undone. So is one whose reply is the `Err` of a `Result`, or
    /// [refuses](Self::refuses).
    fn apply(&mut self, cx: &mut Cx, command: Self::Command) -> Self::Reply;

    /// Answers a query.
    fn answer(&self, query: Self::Query) -> Self::Answer;

    /// Returns the consistency level of the query with this name, unless its caller requests
    /// another one. The default is linearizable.
    fn read_level(query: &str) -> ReadLevel {
        let _ = query;
        ReadLevel::Linearizable
    }

    /// Returns whether a command may share an entry of the log with others; no command by default.
    ///
    /// That is faster with many callers. But these commands get the same [`Cx`], so return true
    /// only for a command that uses neither its index nor its random numbers. `#[replicated]`
    /// returns true for the commands without a plain `Cx`.
    fn may_batch(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// Returns whether a command has changed nothing whenever it returns an error; no command by
    /// default. Its errors then cost no copy of the state. `#[command(checks_first)]` sets it.
    fn checks_first(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// Returns how many keys the state itself stores at this time. Each was added by a command
    /// ([`brings_key`](Self::brings_key)). They count towards the limit of idempotency keys.
    #[doc(hidden)]
    fn keys_kept(&self, now: WallTime) -> usize {
        let _ = now;
        0
    }

    /// Returns whether a command adds a new key to the state.
    #[doc(hidden)]
    fn brings_key(&self, command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// Drops what the state remembers of work that has ended before a time.
    #[doc(hidden)]
    fn on_history_dropped(&mut self, before: WallTime, now: WallTime) {
        let _ = (before, now);
    }

    /// Prepares a restored state for a new cluster. The old one has used no number from `first` on.
    /// `versions` are those of the backup.
    #[doc(hidden)]
    fn on_new_cluster(&mut self, first: u64, versions: Versions) {
        let _ = (first, versions);
    }

    /// Notes in a message to this state what has brought the command that sends it.
    #[doc(hidden)]
    fn note_trigger(command: &mut Self::Command, trigger: u64) {
        let _ = (command, trigger);
    }

    /// Returns the first version that accepts the command with this name; 1 by default.
    fn since(command: &str) -> u32 {
        let _ = command;
        1
    }

    /// Returns the names of the fields that the default state is encoded with.
    #[doc(hidden)]
    fn default_fields() -> Vec<&'static str> {
        encoded_fields(&Self::default())
    }

    /// Returns the first version in which the state has the field with this name; 1 by default.
    ///
    /// It is used if no member can report which fields the state had in the group's version.
    fn field_since(field: &str) -> u32 {
        let _ = field;
        1
    }

    /// Returns the optional arguments of the command or query with this name. They are left out of
    /// the encoding while they have their defaults, so that programs that do not know them continue
    /// to work.
    fn optional_arguments(operation: &str) -> &'static [&'static str] {
        let _ = operation;
        &[]
    }

    /// Decodes a state that was encoded by a program with this [`FORM`](Self::FORM).
    ///
    /// If the encoding has changed in version 2, read the previous one like this:
    /// ```
    /// # use std::io::Read;
    /// # use consensus_core::{StateError, read_state};
    /// # #[derive(serde::Deserialize)] struct StockV1 { count: u32 }
    /// # #[derive(serde::Deserialize)] struct Stock { counts: Vec<u32> }
    /// # impl From<StockV1> for Stock {
    /// #     fn from(former: StockV1) -> Self { Self { counts: vec![former.count] } }
    /// # }
    /// # impl Stock {
    /// fn restore(form: u32, state: &mut impl Read) -> Result<Self, StateError> {
    ///     match form {
    ///         1 => read_state::<StockV1>(state).map(Self::from),
    ///         _ => read_state(state),
    ///     }
    /// }
    /// # }
    /// # let state = [0x81, 0xa5, b'c', b'o', b'u', b'n', b't', 3];
    /// # assert_eq!(Stock::restore(1, &mut &state[..]).unwrap().counts, [3]);
    /// ```
    ///
    /// # Errors
    /// [`StateError`] if the bytes are not such a state.
    fn restore(form: u32, state: &mut impl Read) -> Result<Self, StateError> {
        let _ = form;
        read_state(state)
    }

    /// Sets the fields that are not among the `known` ones to their defaults, since replicas at the
    /// group's present version do not have them.
    ///
    /// It is called after each command until the group uses [`VERSION`](Self::VERSION). A field
    /// that contains data which an earlier version stored under another name must stay unchanged.
    fn withhold(&mut self, known: &[String]) {
        let _ = known;
    }

    /// Calls [`withhold`](Self::withhold) after a command. Returns a field whose new value is
    /// discarded.
    #[doc(hidden)]
    fn withhold_writes(&mut self, known: &[String]) -> Option<&'static str> {
        let mut written = unknown_fields(self, known);
        self.withhold(known);
        let reset = unknown_fields(self, known);
        written.retain(|field| !reset.contains(field));
        if written.is_empty() {
            return None;
        }
        // A new state begins with its `Default`, which may differ from serde's default of a field.
        let initial = unknown_fields(&Self::default(), known);
        written.into_iter().find(|field| !initial.contains(field)).map(|(name, _)| name)
    }

    /// Returns the part of the state that a command may change or read; `None` if that may be all
    /// of it.
    ///
    /// If you return keys, commands and queries with different keys must be independent: their
    /// order must not affect the state, and none may read what another writes. Keys are optional.
    /// With them histories of the state machine are checked key by key, which is much faster.
    fn command_key(command: &Self::Command) -> Option<Key> {
        let _ = command;
        None
    }

    /// Returns the part of the state that a query reads; `None` if it may read all of it.
    fn query_key(query: &Self::Query) -> Option<Key> {
        let _ = query;
        None
    }

    /// Returns whether the command with this name can be part of a transaction; no command by
    /// default.
    ///
    /// A transaction tries its commands on a [copy](Self::copy_parts) of the state first, and locks
    /// the [parts](Self::command_key) that they use until it has ended. For these commands, the
    /// part of each command and query must not depend on the version of the program.
    fn is_transactional(command: &str) -> bool {
        let _ = command;
        false
    }

    /// Checks that a procedure can read all parts of the encoded replies of earlier calls.
    #[doc(hidden)]
    fn check_replies(procedure: &str, replies: &[u8]) -> Result<(), String> {
        let _ = (procedure, replies);
        Ok(())
    }

    /// Returns whether the command with this name may use the time of its [`Cx`]; every command by
    /// default. A transaction takes further steps to give such commands of several groups one time.
    fn reads_time(command: &str) -> bool {
        let _ = command;
        true
    }

    /// Returns whether a reply is a refusal. The command then changes nothing, and its transaction
    /// is aborted.
    fn refuses(reply: &Self::Reply) -> bool {
        let _ = reply;
        false
    }

    /// Whether this is a [`Keyed`](crate::Keyed): each operation begins with the key of a state.
    #[doc(hidden)]
    const IS_FAMILY: bool = false;

    /// Whether this is a state of the framework, whose commands run no code of the user.
    #[doc(hidden)]
    const IS_INTERNAL: bool = false;

    /// Whether this is a struct of tables, whose commands are procedures.
    #[doc(hidden)]
    const IS_PARTITION: bool = false;

    /// What the macros know about the effects of the commands.
    #[doc(hidden)]
    const EFFECTS: Options = Options::NONE;

    /// The commands that are marked `atomic`.
    #[doc(hidden)]
    const ATOMIC_COMMANDS: &'static [&'static str] = &[];

    /// The indexes of a family with states of this type.
    #[doc(hidden)]
    const INDEX_DEFINITIONS: &'static [Definition] = &[];

    /// Adds the values that this state has under `key` in the index with this name.
    #[doc(hidden)]
    fn add_index_values(&self, key: &str, index: &str, values: &mut Values) {
        values.add_place(key, index);
    }

    /// Returns the states of a family, if it has indexes.
    #[doc(hidden)]
    fn indexed_states(&self) -> Option<&dyn IndexedStates> {
        None
    }

    /// Deletes the state with this key, or the only state.
    #[doc(hidden)]
    fn delete_state(&mut self, key: &str) {
        let _ = key;
        *self = Self::default();
    }

    /// Removes the state that the last command has created in a family, if it is the default one.
    #[doc(hidden)]
    fn drop_default_state(&mut self) {}

    /// Returns the keys of a family from `first` on.
    #[doc(hidden)]
    fn state_keys(&self, first: &str) -> Box<dyn Iterator<Item = &str> + '_> {
        let _ = first;
        Box::new(std::iter::empty())
    }

    /// Returns the keys of a family below `end`, the highest first.
    #[doc(hidden)]
    fn state_keys_below(&self, end: Option<&str>) -> Box<dyn Iterator<Item = &str> + '_> {
        let _ = end;
        Box::new(std::iter::empty())
    }

    /// Moves the states of another family into this one.
    #[doc(hidden)]
    fn add_states(&mut self, other: &mut Self) {
        let _ = other;
    }

    /// Returns the number of states of a family.
    #[doc(hidden)]
    fn state_count(&self) -> usize {
        1
    }

    /// Returns whether a family has stored a state under this key.
    #[doc(hidden)]
    fn has_state(&self, key: &str) -> bool {
        let _ = key;
        false
    }

    /// Returns a copy of the state that has at least these parts.
    fn copy_parts(&self, parts: &Parts) -> Self {
        let _ = parts;
        self.clone()
    }
}

/// Decodes a state as a `T`: the state's type, or its type in an earlier version.
///
/// # Errors
/// [`StateError`] if the bytes are not such a state.
pub fn read_state<T: DeserializeOwned>(state: &mut impl Read) -> Result<T, StateError> {
    read_stream(state)
}

/// Returns the name of an operation in named MessagePack. It is the name of the enum's variant, at
/// the beginning.
///
/// `None` if the bytes are not a variant of an enum in serde's default form.
pub fn operation_name(encoded: &[u8]) -> Option<&str> {
    let encoded = without_key(encoded);
    // A variant without data is encoded as a string, one with data as a map with one entry.
    let text = encoded.strip_prefix(&[0x81]).unwrap_or(encoded);
    let (length, text) = match text.split_first()? {
        (mark @ 0xa0..=0xbf, text) => (usize::from(mark & 0x1f), text),
        (0xd9, text) => {
            let (length, text) = text.split_first()?;
            (usize::from(*length), text)
        }
        (_, _) => return None,
    };
    std::str::from_utf8(text.get(..length)?).ok()
}

/// The context of a command: the information that it may use besides the state and its arguments.
/// It is the same on every replica.
///
/// In an eventual group a command runs on one node only. Its time is that node's wall clock, and
/// its index is a random number.
///
/// A command that takes a `Cx<Self>` can also set timers, emit events, send messages and delete its
/// state. It has no index, so it can share an entry of the log with other commands.
#[derive(Debug)]
pub struct Cx<S = ()> {
    group: GroupId,
    index: Index,
    now: WallTime,
    version: u32,
    rng: Option<ChaCha12Rng>,
    /// The last dot that names a change of this command.
    pub(super) last_dot: Dot,
    is_eventual: bool,
    /// Whether the command has asked a mergeable field to remove what it has.
    has_removed: bool,
    pub(crate) collected: Collected,
    /// Whether this is a `Cx<Self>`.
    is_typed: bool,
    /// Whether the next command is marked `atomic`, and would be undone without the mark too.
    pub(super) is_undone_by_caller: bool,
    pub(crate) undo: Undo,
    pub(super) failure: Option<Failure>,
    pub(super) rerun: Option<Box<Rerun>>,
    pub(super) secret: Option<Secret>,
    /// For a procedure that ends a transaction: the list of the earlier calls' replies.
    pub(super) replies: Option<Bytes>,
    pub(super) bugs: Bugs<Mutant>,
    state: PhantomData<fn() -> S>,
}

/// What happens to the state if a command fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Undo {
    /// It stays as the command has left it.
    Never,
    /// It is copied before the command, and replaced by the copy.
    FromCopy,
    /// The same, and the promise of `checks_first` is tested.
    Verified,
    /// The replica rebuilds it.
    ByReplica,
}

/// The errors of the parts of a command that have failed, by their order in it.
pub type FailedParts = BTreeMap<usize, String>;

/// What a command needs to run again without such parts. `undo/rerun.rs` explains that.
#[derive(Debug, Default)]
pub(crate) struct Rerun {
    pub(super) failed_parts: FailedParts,
    /// Whether the present run has added a part.
    pub(super) is_requested: bool,
}

/// Where a command has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// Before it has changed anything, as `checks_first` promises.
    BeforeChanges,
    /// Possibly in the middle of its changes.
    Anywhere,
}

impl<S> Cx<S> {
    /// Returns the context with the group's version set to `version`.
    #[must_use]
    #[inline]
    pub fn with_version(mut self, version: u32) -> Self {
        self.version = version;
        self
    }

    /// Returns the group's version at this command: 1, or the [`StateMachine::VERSION`] to which it
    /// was last raised.
    ///
    /// Use it if the effect of a command changes between two releases. Then all replicas change to
    /// the new effect at the same entry of the log.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Returns the wall-clock time of the command. It is recorded in the log, so it is equal on all
    /// replicas, and it never decreases.
    ///
    /// It is the latest time that the clocks of a majority of the voters had reached when the
    /// leader accepted the command, or up to a second earlier. So with three or more voters, a
    /// single wrong clock does not change it. A state can store [`time`](Self::time).
    #[expect(clippy::disallowed_types, reason = "it is made of what the log says, not read")]
    pub fn now(&self) -> std::time::SystemTime {
        self.now.into()
    }

    /// Returns the same time as [`now`](Self::now), as a value that a state can store.
    pub fn time(&self) -> WallTime {
        self.now
    }

    /// Returns a random generator that gives the same numbers on every replica.
    ///
    /// Its seed is derived from the command's position and a secret of the group. So only those who
    /// can read the data directory or a backup can predict the numbers.
    pub fn rng(&mut self) -> &mut ChaCha12Rng {
        let group = self.group.0;
        let mut index = u128::from(self.index.0);
        if self.is_typed && self.rng.is_none() && self.collected.counter.is_some() {
            index = u128::from(self.next_number()) << 64;
        }
        self.rng.get_or_insert_with(|| {
            let mut seed = [0_u8; 32];
            let (low, high) = seed.split_at_mut(16);
            low.copy_from_slice(&u128::from(group).to_le_bytes());
            high.copy_from_slice(&index.to_le_bytes());
            ChaCha12Rng::from_seed(self.secret.map_or(seed, |secret| secret.hide(self.index, seed)))
        })
    }

    /// Runs a command that takes a `Cx<Self>`. Its effects end up in this context, also if it panics.
    #[doc(hidden)]
    pub fn typed<T, R>(&mut self, command: impl FnOnce(&mut Cx<T>) -> R) -> R {
        struct Guard<'a, T>(Cx<T>, &'a mut Collected);

        impl<T> Drop for Guard<'_, T> {
            fn drop(&mut self) {
                std::mem::swap(&mut self.0.collected, self.1);
            }
        }
        command(&mut Guard(self.take_typed(), &mut self.collected).0)
    }

    /// Does what [`Self::typed`] does, for another state that a procedure changes.
    pub(crate) fn for_state<T, R>(&mut self, key: &str, change: impl FnOnce(&mut Cx<T>) -> R) -> R {
        let own_key = std::mem::replace(&mut self.collected.key, key.to_owned());
        let result = self.typed(change);
        self.collected.key = own_key;
        result
    }

    pub(crate) fn take_typed<T>(&mut self) -> Cx<T> {
        let Self { group, index, now, version, last_dot, is_eventual, has_removed, .. } = *self;
        let collected = Collected { is_used: true, ..std::mem::take(&mut self.collected) };
        Cx {
            group,
            index,
            now,
            version,
            last_dot,
            is_eventual,
            has_removed,
            collected,
            rng: None,
            is_typed: true,
            is_undone_by_caller: false,
            undo: Undo::Never,
            failure: None,
            rerun: None,
            secret: self.secret,
            replies: None,
            bugs: self.bugs,
            state: PhantomData,
        }
    }

    /// Raises the group's counter. Before the group has one, the index stands in for it.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.collected.counter = self.collected.counter.map(|counter| counter + 1);
        self.collected.counter.unwrap_or(self.index.0)
    }
}

impl Cx {
    /// Creates the context of the command at `index` of `group`, which was created at `now`.
    #[inline]
    pub fn new(group: GroupId, index: Index, now: WallTime) -> Self {
        let last_dot = Dot { writer: Writer(index.0), number: 0 };
        Self {
            group,
            index,
            now,
            version: 1,
            rng: None,
            last_dot,
            is_eventual: false,
            has_removed: false,
            collected: Collected::default(),
            is_typed: false,
            is_undone_by_caller: false,
            undo: Undo::Never,
            failure: None,
            rerun: None,
            secret: None,
            replies: None,
            bugs: Bugs::default(),
            state: PhantomData,
        }
    }

    /// Sets the group's counter; `None` before the group has effects.
    #[inline]
    pub(crate) fn with_counter(mut self, counter: Option<u64>) -> Self {
        self.collected.counter = counter;
        self
    }

    /// Returns the replies of the earlier calls in a procedure's transaction.
    #[doc(hidden)]
    pub fn replies<T: DeserializeOwned>(&self) -> Vec<T> {
        let read = |replies| read_value(replies).expect("`check_replies` has accepted them");
        self.replies.as_deref().map(read).unwrap_or_default()
    }

    /// Returns the context for a command of an eventual group, whose writer has used `last_dot`.
    pub(crate) fn of_writer(self, last_dot: Dot) -> Self {
        Self { last_dot, is_eventual: true, ..self }
    }

    /// Returns whether mergeable fields must note their changes.
    pub(crate) fn is_eventual(&self) -> bool {
        self.is_eventual
    }

    /// Notes a removal from a mergeable field. Returns [`Self::is_eventual`].
    pub(crate) fn note_removal(&mut self) -> bool {
        self.has_removed = true;
        self.is_eventual
    }

    pub(crate) fn has_removed(&self) -> bool {
        self.has_removed
    }

    pub(crate) fn next_dot(&mut self) -> Dot {
        self.last_dot.advance()
    }

    pub(crate) fn last_dot(&self) -> Dot {
        self.last_dot
    }

    /// Returns a number that is unique within the group, and grows with the command's position in
    /// the log. It may jump ahead, for example after a restore.
    pub fn index(&self) -> u64 {
        self.index.0
    }
}
