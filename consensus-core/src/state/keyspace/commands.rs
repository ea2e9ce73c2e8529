//! The decoded commands of an entry in a keyspace, each of which has the type of its table.

use std::{any::Any, collections::VecDeque};

use super::{keys::split_table, kind::KeyspaceType};
use crate::state::{
    any_state::{Commands, Program},
    parts::{Key, Parts},
    request::split_key,
};

pub(super) struct KeyspaceCommands {
    keyspace: &'static KeyspaceType,
    /// The number of commands that a batch announces; `None` for a single command.
    batch: Option<usize>,
    /// The place in `by_table` and the key of each command, in order.
    order: VecDeque<(usize, Key)>,
    /// The commands of each table. The procedures come last.
    by_table: Vec<Option<Box<dyn Commands>>>,
}

/// The first command of an entry.
pub(super) struct First<'a> {
    /// The number of its table. For a procedure, it is that of no table.
    pub(super) table: usize,
    pub(super) key: Key,
    /// The commands of that table, which begin with it.
    pub(super) commands: &'a mut dyn Commands,
}

impl KeyspaceCommands {
    pub(super) fn new(keyspace: &'static KeyspaceType, batch: Option<usize>) -> Self {
        let mut by_table = Vec::new();
        by_table.resize_with(keyspace.tables.len() + 1, || None);
        Self { keyspace, batch, order: VecDeque::with_capacity(batch.unwrap_or(1)), by_table }
    }

    /// Takes the turn of the first command. The caller must remove it from the commands of its table.
    pub(super) fn take_first(commands: &mut dyn Commands) -> Option<First<'_>> {
        let own: &mut Self = (commands as &mut dyn Any).downcast_mut()?;
        let (table, key) = own.order.pop_front()?;
        Some(First { table, key, commands: own.by_table.get_mut(table)?.as_deref_mut()? })
    }
}

impl Commands for KeyspaceCommands {
    fn push(&mut self, program: &Program, command: &[u8]) -> Result<(), String> {
        let stored = split_key(command).and_then(|(key, _)| str::from_utf8(key).ok());
        let stored = stored.filter(|key| key.contains('/')).ok_or("the key names no table")?;
        let (table, _) = split_table(stored);
        let number = match table {
            "" => self.keyspace.tables.len(),
            _ => {
                self.keyspace.number_of(table).ok_or_else(|| format!("unknown table `{table}`"))?
            }
        };
        let tables = &self.keyspace.tables;
        let state = tables.get(number).map_or(self.keyspace.partition, |table| table.state);
        let place = self.by_table.get_mut(number).expect("each table has a place");
        place.get_or_insert_with(|| (state.commands)(self.batch)).push(program, command)?;
        self.order.push_back((number, Key::of_text(stored)));
        Ok(())
    }

    fn batched(&self) -> Option<usize> {
        self.batch.map(|_| self.order.len())
    }

    fn may_share_entry(&self) -> bool {
        self.by_table.iter().flatten().all(|commands| commands.may_share_entry())
    }

    fn first_parts(&self, is_exact: bool) -> Option<Parts> {
        let (table, _) = self.order.front()?;
        self.by_table.get(*table)?.as_ref()?.first_parts(is_exact)
    }

    fn skip_first(&mut self) {
        if let Some(first) = Self::take_first(self) {
            first.commands.skip_first();
        }
    }
}
