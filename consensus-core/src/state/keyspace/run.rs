//! Runs a procedure or a query on a partition. It changes no state: it returns the keys that were
//! used, and the changes for the replica to take over.
#![expect(
    clippy::disallowed_types,
    reason = "the tables of one call share a value and must be `Send`; no thread waits for the lock"
)]

use std::{
    any::Any,
    collections::BTreeSet,
    io::Read,
    mem,
    panic::{AssertUnwindSafe, RefUnwindSafe, catch_unwind, resume_unwind},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::{
    base::{Base, Pinned},
    commands::KeyspaceCommands,
    keys::split_table,
    kind::{KeyspaceType, TableType, TableVisitor, Tables},
    states::{Keyspace, kept_in},
    table::Table,
};
use crate::{
    base::msgpack::read_value,
    state::{
        any_state::{Commands, StateType, Typed},
        items::Kind,
        keyed::{ForKey, Keyed},
        parts::Key,
        reply::{Rejection, Reply, append_reply, encode_reply},
        rows::Order,
        scan::KeyRange,
        state_machine::{Cx, Failure, StateError, StateMachine},
        undo,
    },
};

/// The maximum number of keys that one procedure, or one query of a partition, reads or changes.
/// Other calls to the group wait while it runs.
pub const PROCEDURE_KEYS_MAX: usize = 16_384;

/// Where the states of a keyspace are.
pub(crate) enum Source<'a> {
    Memory(&'a Keyspace),
    /// The rows, and the states that are newer than their rows because they cannot be encoded.
    Disk(Arc<dyn StoredRows>, Option<&'a Keyspace>),
    /// The states of a moment: the `saved` ones for these keys, and the present ones for all others.
    Pin {
        present: &'a Keyspace,
        saved: &'a Keyspace,
        saved_keys: &'a Arc<BTreeSet<Key>>,
    },
}

/// Decodes a state that was encoded in the given form.
pub(crate) type ReadState<'a> = &'a mut dyn FnMut(u32, &mut dyn Read) -> Result<(), StateError>;

/// The states of a keyspace on disk. A failed read finds nothing, and stops the replica.
pub(crate) trait StoredRows: Send + Sync + RefUnwindSafe {
    /// Calls `read` if the key has a state.
    fn read(&self, key: &str, read: ReadState<'_>);
    fn contains(&self, key: &str) -> bool;
    /// Returns the keys from `start` up to, but without, `end`.
    fn keys(&self, start: &str, end: &str, order: Order) -> Box<dyn Iterator<Item = String>>;
}

/// What the result of a call depends on.
#[derive(Default)]
pub(crate) struct Usage {
    /// A key may be here several times.
    pub(crate) keys: Vec<Key>,
    /// The ranges whose keys were listed.
    pub(crate) ranges: Vec<KeyRange>,
}

impl Usage {
    fn has_too_many_keys(&mut self) -> bool {
        if self.keys.len() > PROCEDURE_KEYS_MAX {
            self.keys.sort_unstable();
            self.keys.dedup();
        }
        self.keys.len() > PROCEDURE_KEYS_MAX
    }
}

/// The usage that all tables of one call add to. A copy of a table adds to it too.
#[derive(Default)]
pub(super) struct Scope(Mutex<Usage>);

impl Scope {
    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the call if it has used far too many keys. The exact count is checked after its end.
    pub(super) fn use_key(&self, key: &str) {
        let mut usage = self.usage();
        usage.keys.push(Key::of_text(key));
        // The margin keeps a call near the limit from sorting its keys at each use.
        if usage.keys.len() > 2 * PROCEDURE_KEYS_MAX && usage.has_too_many_keys() {
            drop(usage);
            resume_unwind(Box::new(()));
        }
    }

    pub(super) fn use_range(&self, range: KeyRange) {
        self.usage().ranges.push(range);
    }
}

/// What a procedure has changed.
pub(crate) struct Changes {
    pub(crate) written: Keyspace,
    /// These are removed before `written` is added.
    pub(crate) deleted: Vec<String>,
    /// A new field or table to which the procedure has written in vain, during an update.
    pub(crate) discarded_field: Option<&'static str>,
}

/// One call to a partition.
pub(crate) struct Run {
    state_type: &'static StateType,
    partition: Box<dyn AnyPartition>,
    scope: Arc<Scope>,
}

impl Run {
    /// Prepares a call to the partition with a stored key, such as `/3`.
    pub(crate) fn begin(state_type: &'static StateType, key: &str, source: Source<'_>) -> Self {
        let keyspace = state_type.keyspace.expect("the type is that of a keyspace");
        let mut partition = (keyspace.new_partition)();
        let scope = Arc::<Scope>::default();
        partition.open(Opener {
            tables: keyspace.tables.iter(),
            number: 0,
            key,
            source,
            scope: &scope,
        });
        Self { state_type, partition, scope }
    }

    /// Removes and runs the first of `commands`, and appends its reply to `out`. If it fails,
    /// `cx.failure` is set.
    pub(crate) fn call(
        &mut self,
        commands: &mut dyn Commands,
        cx: &mut Cx,
        out: &mut Vec<u8>,
    ) -> Result<(), Rejection> {
        let first = KeyspaceCommands::take_first(commands).ok_or(Rejection::Undone)?;
        cx.collected.is_in_keyspace = true;
        let call = AssertUnwindSafe(|| self.partition.call(first.commands, cx, out));
        let result = catch_unwind(call).unwrap_or(Err(Rejection::Panicked));
        if self.scope.usage().has_too_many_keys() {
            cx.fail(Failure::Anywhere);
            return Err(Rejection::TooManyKeys);
        }
        if cx.failure.is_some() { result.or(Err(Rejection::Undone)) } else { result }
    }

    /// Answers a query.
    pub(crate) fn answer(&self, query: &[u8]) -> Reply {
        let answer = catch_unwind(AssertUnwindSafe(|| self.partition.answer(query)));
        if self.scope.usage().has_too_many_keys() {
            return Err(Rejection::TooManyKeys);
        }
        answer.unwrap_or(Err(Rejection::Panicked))
    }

    /// Removes what the call has used.
    pub(crate) fn take_usage(&self) -> Usage {
        mem::take(&mut self.scope.usage())
    }

    /// Ends a procedure that has succeeded, and adds its deletions to the effects in `cx`. `kept` are
    /// the fields that keep their values, unless all do.
    pub(crate) fn into_changes(
        mut self,
        cx: &mut Cx,
        kept: Option<&[String]>,
    ) -> Result<Changes, Rejection> {
        let keyspace = self.state_type.keyspace.expect("the type is that of a keyspace");
        let written = Keyspace::new(self.state_type);
        let changes = Changes { written, deleted: Vec::new(), discarded_field: None };
        let mut closer =
            Closer { keyspace, number: 0, scope: &self.scope, cx, kept, changes, mistake: None };
        // Resetting a field runs the user's code.
        catch_unwind(AssertUnwindSafe(|| self.partition.close(&mut closer)))
            .or(Err(Rejection::Undone))?;
        if let Some(mistake) = closer.mistake {
            tracing::error!("a procedure is undone, because {mistake}");
            return Err(Rejection::Undone);
        }
        Ok(closer.changes)
    }
}

/// The user's struct of tables, of any type.
pub(super) trait AnyPartition {
    fn open(&mut self, opener: Opener<'_>);
    fn call(
        &mut self,
        commands: &mut dyn Commands,
        cx: &mut Cx,
        out: &mut Vec<u8>,
    ) -> Result<(), Rejection>;
    fn answer(&self, query: &[u8]) -> Reply;
    fn close(&mut self, closer: &mut Closer<'_>);
}

impl<P: Tables> AnyPartition for P {
    fn open(&mut self, mut opener: Opener<'_>) {
        self.visit_tables(&mut opener);
    }

    fn call(
        &mut self,
        commands: &mut dyn Commands,
        cx: &mut Cx,
        out: &mut Vec<u8>,
    ) -> Result<(), Rejection> {
        let commands = (commands as &mut dyn Any).downcast_mut::<Typed<Keyed<P>>>();
        let ForKey(key, command) = commands.and_then(Typed::pop).expect("a procedure was decoded");
        cx.collected.key = key;
        append_reply(out, &undo::apply(self, cx, command), true)
    }

    fn answer(&self, query: &[u8]) -> Reply {
        let ForKey(_, query) = read_value(query).map_err(|_| Rejection::Malformed)?;
        encode_reply(&mut Vec::new(), &StateMachine::answer(self, query), true)
    }

    fn close(&mut self, closer: &mut Closer<'_>) {
        self.visit_tables(closer);
    }
}

/// Connects each table with the states of a partition.
pub(super) struct Opener<'a> {
    tables: std::slice::Iter<'a, TableType>,
    number: usize,
    /// The partition's stored key, which begins with a slash.
    key: &'a str,
    source: Source<'a>,
    scope: &'a Arc<Scope>,
}

impl TableVisitor for Opener<'_> {
    fn visit<S: StateMachine + Sync>(&mut self, table: &mut Table<S>) {
        let TableType { name, .. } = self.tables.next().expect("each table has a type");
        table.prefix = [name, self.key].concat();
        table.scope = Some(Arc::clone(self.scope));
        let in_memory = |states: &Keyspace| {
            states.typed_table(self.number).cloned().map_or(Base::Empty, Base::Memory)
        };
        table.base = match &self.source {
            Source::Disk(rows, newer) => {
                let newer = newer.and_then(|states| states.typed_table(self.number));
                Base::Disk(Arc::clone(rows), newer.cloned())
            }
            Source::Memory(states) => in_memory(states),
            Source::Pin { present, saved, saved_keys } => Base::Pin(Box::new(Pinned {
                present: in_memory(present),
                saved: in_memory(saved),
                saved_keys: Arc::clone(saved_keys),
            })),
        };
        self.number += 1;
    }
}

/// Collects the changes of each table.
pub(super) struct Closer<'a> {
    keyspace: &'static KeyspaceType,
    number: usize,
    scope: &'a Arc<Scope>,
    cx: &'a mut Cx,
    kept: Option<&'a [String]>,
    changes: Changes,
    /// Why the changes must not be stored.
    mistake: Option<String>,
}

impl Closer<'_> {
    /// Returns why the changes in a table must not be stored, if there is a reason.
    fn find_mistake<S>(&self, table: &Table<S>, kind: &TableType) -> Option<String> {
        let is_connected = table.scope.as_ref().is_some_and(|own| Arc::ptr_eq(own, self.scope));
        if !is_connected || split_table(&table.prefix).0 != kind.name {
            return Some(format!(
                "it has replaced the table `{}`; delete its keys instead",
                kind.name
            ));
        }
        let is_key = kind.state.is_key?;
        let mut keys = table.written.keys().map(|key| split_table(key).1);
        let wrong = keys.find(|key| !is_key(key))?;
        Some(format!("{wrong:?} does not have the type of the keys of `{}`", kind.name))
    }
}

impl TableVisitor for Closer<'_> {
    fn visit<S: StateMachine + Sync>(&mut self, table: &mut Table<S>) {
        let number = self.number;
        self.number += 1;
        let kind = self.keyspace.tables.get(number).expect("each table has a type");
        if self.mistake.is_none() {
            self.mistake = self.find_mistake(table, kind);
        }
        // This also ends the table's share in the replica's states, which are about to change.
        let Table { mut written, deleted, untold, .. } = mem::take(table);
        for key in untold {
            self.cx.collected.key = key;
            self.cx.collected.add(Kind::Deletion, self.cx.time(), "", &[], None);
        }
        self.changes.deleted.extend(deleted);
        if written.is_empty() {
            return;
        }
        if let Some(kept) = self.kept {
            let discarded = &mut self.changes.discarded_field;
            if kept.iter().all(|field| field != kind.name) {
                *discarded = Some(kind.name);
                return;
            }
            if let Some(kept) = kept_in(kind, kept) {
                for state in written.values_mut() {
                    *discarded = state.withhold_writes(&kept).or(*discarded);
                }
            }
        }
        self.changes.written.set_table(number, Keyed::of_states(written));
    }
}
