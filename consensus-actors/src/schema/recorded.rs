//! The schema that a group records in its log, and the check of a release against it. The text is
//! a section of a lock file.

use std::{
    any::TypeId,
    collections::BTreeMap,
    panic::catch_unwind,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use consensus_core::{
    StateMachine,
    internal::{AddedField, Additions},
};

use super::{
    EffectTypes, EventType,
    file::{self, Sections},
    format::UNTRACED,
    keyspace::Types,
    shape::{Key, Lines, find_reachable_types},
};
use crate::base::sync::lock;

/// The name of the section. The tables of a keyspace have further ones.
const SECTION: &str = "group";

/// The types of a program.
pub(crate) struct Schema {
    /// `None` if tracing them has panicked in the user's code.
    types: Option<Types>,
    pub(crate) text: Bytes,
}

/// Returns the default of each optional argument: the command, the argument, and the value as text.
pub(crate) type Defaults = fn() -> Vec<(&'static str, &'static str, String)>;

impl Schema {
    /// Traces the types of `S`, once in a process.
    pub(crate) fn of<S: StateMachine>(
        defaults: Defaults,
        effects: EffectTypes,
        replies: &'static [(&'static str, EventType)],
    ) -> Arc<Self> {
        let describe = move || super::describe::<S>(&[], defaults(), effects, replies);
        Self::once(TypeId::of::<S>(), &|| catch_unwind(describe).ok().map(Types::from))
    }

    /// Joins the schemas of a partition and its tables, once in a process for each type `K`.
    pub(crate) fn of_keyspace<K: 'static>(
        partition: &Self,
        tables: Vec<(&'static str, Arc<Self>)>,
    ) -> Arc<Self> {
        let program_of = |schema: &Self| Some(schema.types.as_ref()?.own.clone());
        Self::once(TypeId::of::<K>(), &|| {
            let tables = tables.iter().map(|(name, schema)| Some((*name, program_of(schema)?)));
            Some(Types { own: program_of(partition)?, tables: tables.collect::<Option<_>>()? })
        })
    }

    fn once(state: TypeId, describe: &dyn Fn() -> Option<Types>) -> Arc<Self> {
        static KNOWN: Mutex<BTreeMap<TypeId, Arc<Schema>>> = Mutex::new(BTreeMap::new());
        Arc::clone(lock(&KNOWN).entry(state).or_insert_with(|| Arc::new(Self::new(describe()))))
    }

    fn new(types: Option<Types>) -> Self {
        let mut sections = Sections::new();
        if let Some(types) = types.clone() {
            types.store(SECTION, &mut sections);
        }
        Self { types, text: file::write_sections(&sections).into() }
    }

    /// Compares this program with the schema of a group. An error lists the unsafe changes.
    pub(crate) fn judge(&self, recorded: &[u8]) -> Result<Additions, String> {
        let sections = file::read(&String::from_utf8_lossy(recorded))?;
        let Some(mut types) = self.types.clone().filter(|_| sections.contains_key(SECTION)) else {
            return Ok(Additions { fields: Vec::new(), may_have_more: true });
        };
        let changes = types.find_changes(SECTION, &sections);
        let refused = Vec::from_iter(changes.iter().filter(|change| change.stops_node));
        if !refused.is_empty() {
            return Err(
                Vec::from_iter(refused.iter().map(|change| change.in_one_line())).join(". ")
            );
        }
        let mut all = Additions::default();
        for (section, program) in types.by_section(SECTION) {
            let Some(recorded) = sections.get(&section) else { continue };
            let added = find_additions(&recorded.current_lines(), &program.lines);
            all.fields.extend(added.fields);
            all.may_have_more |= added.may_have_more;
        }
        Ok(all)
    }
}

fn find_additions(former: &Lines, lines: &Lines) -> Additions {
    let fields_of = |lines: &Lines, label: &str| {
        Vec::from_iter(lines.keys().filter_map(|key| match key {
            Key::Field(of, name) if of == label => Some(name.clone()),
            _ => None,
        }))
    };
    let added = lines.keys().filter(|key| !former.contains_key(*key)).filter_map(|key| {
        let Key::Field(of, name) = key else { return None };
        let is_known_type = former.keys().any(|known| known.label() == Some(of));
        is_known_type.then(|| AddedField { name: name.clone(), siblings: fields_of(lines, of) })
    });
    let in_state = find_reachable_types(lines, |key| *key == Key::State);
    let is_in_state =
        |key: &Key| *key == Key::State || in_state.iter().any(|label| key.is_within(label));
    let may_have_more = lines.iter().any(|(key, text)| text.contains(UNTRACED) && is_in_state(key));
    Additions { fields: added.collect(), may_have_more }
}
