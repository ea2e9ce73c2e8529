//! Encodes a keyspace as any family is encoded: as one map from keys to states.

use std::{
    io::{BufRead, Read, Write},
    marker::PhantomData,
};

use serde::{Serialize, Serializer, ser::SerializeMap};

use super::{
    kind::{TableVisitor, Tables},
    states::Keyspace,
    table::Table,
};
use crate::{
    base::msgpack::{EncodeError, Nils, compare, is_reordered, write_state},
    state::{any_state::AnyState, state_machine::StateMachine},
};

/// The methods of [`AnyState`] that need the types of all tables at once.
#[derive(Debug)]
pub(super) struct Encoding {
    pub(super) write: fn(&Keyspace, &mut dyn Write, Nils) -> Result<Nils, EncodeError>,
    pub(super) compare: fn(&Keyspace, &mut dyn BufRead, &Nils) -> Result<(), EncodeError>,
    pub(super) is_reordering: fn(&Keyspace, &mut dyn Read, &Nils) -> bool,
}

impl Encoding {
    pub(super) fn of<P: Tables>() -> Self {
        Self {
            write: |states, out, nils| write_state(out, &AsMap::<P>(states, PhantomData), nils),
            compare: |states, mut saved, nils| {
                compare(&AsMap::<P>(states, PhantomData), &mut saved, nils)
            },
            is_reordering: |states, saved, nils| {
                is_reordered(&AsMap::<P>(states, PhantomData), saved, nils)
            },
        }
    }
}

struct AsMap<'a, P>(&'a Keyspace, PhantomData<P>);

impl<P: Tables> Serialize for AsMap<'_, P> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let map = serializer.serialize_map(Some(self.0.key_count()))?;
        let mut writer = EntryWriter { states: self.0, next_table: 0, map, result: Ok(()) };
        P::default().visit_tables(&mut writer);
        writer.result?;
        writer.map.end()
    }
}

/// Adds the states of each visited table to a map.
struct EntryWriter<'a, M: SerializeMap> {
    states: &'a Keyspace,
    next_table: usize,
    map: M,
    result: Result<(), M::Error>,
}

impl<M: SerializeMap> TableVisitor for EntryWriter<'_, M> {
    fn visit<S: StateMachine + Sync>(&mut self, _: &mut Table<S>) {
        let family = self.states.typed_table::<S>(self.next_table);
        self.next_table += 1;
        if let Some(family) = family.filter(|_| self.result.is_ok()) {
            let mut entries = family.states().iter();
            self.result = entries.try_for_each(|(key, state)| self.map.serialize_entry(key, state));
        }
    }
}
