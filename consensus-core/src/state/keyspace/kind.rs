//! The type of a keyspace, which is made of those of its partitions and tables.
//!
//! Where a flat list has the names of all tables, they are qualified, as in `stock.take`.

use std::{borrow::Cow, panic::catch_unwind};

use super::{
    commands::KeyspaceCommands,
    encoding::Encoding,
    keys::{check_key, split_table, users_partition},
    run::AnyPartition,
    states::{Keyspace, TableStates, new_states},
    table::Table,
};
use crate::{
    base::interface::{Interface, Operation},
    state::{
        any_state::{Program, StateType},
        index::Definition,
        items::{Limit, Options},
        parts::Key,
        request::{Call, split_key},
        state_machine::{StateMachine, operation_name},
    },
};

/// A struct of tables, whose commands are procedures. `#[derive(Partition)]` implements it.
pub trait Tables: StateMachine {
    /// Returns the result of [`StateType::of_keyspace`] for this type.
    fn keyspace_type() -> &'static StateType;

    /// Visits the tables in the order of their names.
    fn visit_tables(&mut self, visitor: &mut impl TableVisitor);
}

/// Is called for each table of a partition, with its type.
pub trait TableVisitor {
    /// Visits the next table.
    fn visit<S: StateMachine + Sync>(&mut self, table: &mut Table<S>);
}

/// What the type of a keyspace has beyond that of a family.
#[derive(Debug)]
pub struct KeyspaceType {
    /// The type of the partitions, as a family.
    pub partition: &'static StateType,
    /// The tables, in the order of their names. That is also the order of their keys.
    pub tables: Vec<TableType>,
    pub(super) indexes: Vec<Definition>,
    pub(super) new_states: Vec<fn() -> Box<dyn TableStates>>,
    pub(super) new_partition: fn() -> Box<dyn AnyPartition>,
    pub(super) encoding: Encoding,
}

/// A table of a keyspace.
#[derive(Clone, Copy, Debug)]
pub struct TableType {
    /// Its name, which has only letters, digits and underscores.
    pub name: &'static str,
    /// Its type, as a family.
    pub state: &'static StateType,
    /// Its indexes.
    pub indexes: &'static [Definition],
}

impl TableType {
    fn qualify(&self, name: &str) -> &'static str {
        format!("{}.{name}", self.name).leak()
    }
}

impl KeyspaceType {
    /// Returns the position of a table in [`Self::tables`].
    #[inline]
    pub fn number_of(&self, table: &str) -> Option<usize> {
        self.tables.iter().position(|known| known.name == table)
    }

    /// Returns the type of a table, or that of the partitions for any other name.
    fn type_of(&self, table: &str) -> &'static StateType {
        let found = self.tables.iter().find(|known| known.name == table);
        found.map_or(self.partition, |table| table.state)
    }

    /// Returns the type to which a qualified name belongs, and the plain name.
    fn resolve<'a>(&self, name: &'a str) -> (&'static StateType, &'a str) {
        match name.split_once('.') {
            Some((table, plain)) if self.number_of(table).is_some() => (self.type_of(table), plain),
            Some(_) | None => (self.partition, name),
        }
    }

    /// Returns the form of the table that has a qualified field. A table itself is never converted.
    pub(crate) fn form_of_field(&self, field: &str) -> u32 {
        self.resolve(field).0.program.form()
    }

    /// Returns whether the table of a stored key has indexes.
    pub(crate) fn is_indexed(&self, stored: &str) -> bool {
        let (name, _) = split_table(stored);
        self.tables.iter().any(|table| table.name == name && !table.indexes.is_empty())
    }

    /// Does what [`check_key`] does, and also checks the type of the partition's name.
    pub fn check_key(&self, table: &str, key: &str) -> Result<(), String> {
        check_key(table, key)?;
        let partition = users_partition(key);
        if self.partition.is_key.is_none_or(|is_key| is_key(partition)) {
            return Ok(());
        }
        Err(format!(
            "{partition:?} is not the name of a partition; it must be a value of the name's type, \
             written as the program prints it, such as 7 instead of 007"
        ))
    }

    fn is_key(&self, stored: &str) -> bool {
        let (table, key) = split_table(stored);
        let is_key = self.type_of(table).is_key;
        self.check_key(table, key).is_ok() && is_key.is_none_or(|is_key| is_key(key))
    }

    fn types(&self) -> impl Iterator<Item = &'static StateType> {
        self.tables.iter().map(|table| table.state).chain([self.partition])
    }

    /// Joins the operations of the partitions and those of all tables.
    fn operations(&self, list: fn(Interface) -> &'static [Operation]) -> &'static [Operation] {
        let mut all = list(self.partition.interface).to_vec();
        for table in &self.tables {
            let qualified =
                |plain: &Operation| Operation { name: table.qualify(plain.name), ..*plain };
            all.extend(list(table.state.interface).iter().map(qualified));
        }
        all.leak()
    }

    /// Lists each table and its fields. So a new table is treated as a new field is during an update.
    fn fields(&self) -> &'static [&'static str] {
        let mut all = Vec::new();
        for table in &self.tables {
            all.push(table.name);
            all.extend(table.state.fields.iter().map(|field| table.qualify(field)));
        }
        all.leak()
    }

    /// A group has one list of events and one outbox, so their limits are added up.
    fn effects(&self) -> Options {
        let sum = |limit_of: fn(&Options) -> Option<Limit>| {
            let limits = self.types().filter_map(|state| limit_of(&state.effects));
            limits.reduce(|first, second| Limit {
                items: first.items.saturating_add(second.items),
                bytes: first.bytes.saturating_add(second.bytes),
            })
        };
        let commands = self.types().flat_map(|state| state.effects.commands).copied();
        Options {
            events: sum(|options| options.events),
            outbox: sum(|options| options.outbox),
            has_log: self.types().any(|state| state.effects.has_log),
            has_changes: self.types().any(|state| state.effects.has_changes),
            is_keyed: true,
            commands: Vec::from_iter(commands).leak(),
            ..Options::NONE
        }
    }
}

/// Collects the function that creates the states of each table.
#[derive(Default)]
struct Constructors(Vec<fn() -> Box<dyn TableStates>>);

impl TableVisitor for Constructors {
    fn visit<S: StateMachine + Sync>(&mut self, _: &mut Table<S>) {
        self.0.push(new_states::<S>);
    }
}

fn keyspace_of<P: Tables>() -> &'static KeyspaceType {
    P::keyspace_type().keyspace.expect("the type is that of a keyspace")
}

impl StateType {
    /// Returns the type of the keyspace of `P`, whose partitions have the type `partition`. Its memory
    /// is never freed, so a program calls this once for each type.
    ///
    /// # Panics
    /// If `tables` are not those that `P` visits, in the order of their names.
    pub fn of_keyspace<P: Tables>(partition: &'static Self, tables: Vec<TableType>) -> Self {
        let mut constructors = Constructors::default();
        P::default().visit_tables(&mut constructors);
        assert!(constructors.0.len() == tables.len(), "each table has a type");
        assert!(tables.is_sorted_by(|a, b| a.name < b.name), "tables are sorted by name");
        let mut indexes = Vec::new();
        for table in &tables {
            let qualified =
                |plain: &Definition| Definition { name: table.qualify(plain.name), ..*plain };
            indexes.extend(table.indexes.iter().map(qualified));
        }
        let keyspace: &'static KeyspaceType = Box::leak(Box::new(KeyspaceType {
            partition,
            tables,
            indexes,
            new_states: constructors.0,
            new_partition: || Box::new(P::default()),
            encoding: Encoding::of::<P>(),
        }));
        Self {
            interface: Interface {
                commands: keyspace.operations(|interface| interface.commands),
                queries: keyspace.operations(|interface| interface.queries),
            },
            program: Program::latest_of(keyspace.types().map(|state| state.program)),
            optional_arguments: |name| {
                let (state, plain) = keyspace_of::<P>().resolve(name);
                (state.optional_arguments)(plain)
            },
            is_transactional: |name| {
                let (state, plain) = keyspace_of::<P>().resolve(name);
                (state.is_transactional)(plain)
            },
            is_key: Some(|stored| keyspace_of::<P>().is_key(stored)),
            can_read: |entries| P::keyspace_type().check_entries(entries),
            effects: keyspace.effects(),
            fields: keyspace.fields(),
            default_fields: || P::keyspace_type().fields.to_vec(),
            field_since: |name| {
                let (state, plain) = keyspace_of::<P>().resolve(name);
                (state.field_since)(plain)
            },
            key_of: |(Call::Command(call) | Call::Query(call))| {
                Some(Key::of_text(str::from_utf8(split_key(call)?.0).ok()?))
            },
            locate: |_, error| error,
            default: || Box::new(Keyspace::new(P::keyspace_type())),
            commands: |batch| Box::new(KeyspaceCommands::new(keyspace_of::<P>(), batch)),
            keyspace: Some(keyspace),
            ..*partition
        }
    }

    /// Returns the type of the state with a stored key: in a keyspace that of its table, and
    /// otherwise this one.
    #[inline]
    pub fn of_key(&self, key: &str) -> &Self {
        self.keyspace.map_or(self, |keyspace| keyspace.type_of(split_table(key).0))
    }

    /// Returns the type that an encoded command or query is for.
    #[inline]
    pub fn of_call(&self, call: &[u8]) -> &Self {
        self.keyspace.map_or(self, |keyspace| keyspace.type_of(table_of_call(call)))
    }

    /// Returns the name that an encoded command or query has in [`Self::interface`].
    pub fn name_of<'a>(&self, call: &'a [u8]) -> Option<Cow<'a, str>> {
        let name = operation_name(call)?;
        Some(match self.table_of(call) {
            Some(table) => format!("{table}.{name}").into(),
            None => name.into(),
        })
    }

    /// Checks that an encoded procedure can read the replies of the earlier calls in its transaction.
    ///
    /// # Errors
    /// The part that it cannot read, as text.
    pub fn check_replies_of(&self, procedure: &[u8], replies: &[u8]) -> Result<(), String> {
        let name = operation_name(procedure).unwrap_or_default();
        let check = self.check_replies;
        catch_unwind(|| check(name, replies))
            .unwrap_or_else(|_| Err("reading them panics".to_owned()))
    }

    /// Returns the table that an encoded call names, if this is a keyspace.
    pub(crate) fn table_of<'a>(&self, call: &'a [u8]) -> Option<&'a str> {
        self.keyspace.map(|_| table_of_call(call)).filter(|table| !table.is_empty())
    }
}

fn table_of_call(call: &[u8]) -> &str {
    let (key, _) = split_key(call).unwrap_or_default();
    split_table(str::from_utf8(key).unwrap_or_default()).0
}
