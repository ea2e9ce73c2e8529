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
    EventType,
    changes::{Program, find_changes},
    file::{self, Section, Sections},
    format::UNTRACED,
    shape::{Key, Lines, find_reachable_types, restore_type_names},
};
use crate::base::sync::lock;

/// The name of the only section.
const SECTION: &str = "group";

/// The types of a program.
pub(crate) struct Schema {
    /// `None` if tracing them has panicked in the user's code.
    program: Option<Program>,
    pub(crate) text: Bytes,
}

/// Returns the default of each optional argument: the command, the argument, and the value as text.
pub(crate) type Defaults = fn() -> Vec<(&'static str, &'static str, String)>;

impl Schema {
    /// Traces the types of `S`, once in a process.
    pub(crate) fn of<S: StateMachine>(
        defaults: Defaults,
        events: Option<EventType>,
        replies: &'static [(&'static str, EventType)],
    ) -> Arc<Self> {
        let describe = move || super::describe::<S>(&[], defaults(), events, replies);
        Self::once(TypeId::of::<S>(), &|| catch_unwind(describe).ok())
    }

    fn once(state: TypeId, describe: &dyn Fn() -> Option<Program>) -> Arc<Self> {
        static KNOWN: Mutex<BTreeMap<TypeId, Arc<Schema>>> = Mutex::new(BTreeMap::new());
        Arc::clone(lock(&KNOWN).entry(state).or_insert_with(|| Arc::new(Self::new(describe()))))
    }

    pub(super) fn new(program: Option<Program>) -> Self {
        let mut sections = Sections::new();
        if let Some(program) = &program {
            let mut section = Section::default();
            section.update(program.version, program.lines.clone());
            sections.insert(SECTION.to_owned(), section);
        }
        Self { program, text: file::write_sections(&sections).into() }
    }

    /// Compares this program with the schema of a group. An error lists the unsafe changes.
    pub(crate) fn judge(&self, recorded: &[u8]) -> Result<Additions, String> {
        let sections = file::read(&String::from_utf8_lossy(recorded))?;
        let (Some(mut program), Some(recorded)) = (self.program.clone(), sections.get(SECTION))
        else {
            return Ok(Additions { fields: Vec::new(), may_have_more: true });
        };
        let former = recorded.current_lines();
        program.lines = restore_type_names(program.lines, &former);
        let changes = find_changes(recorded, &program);
        let refused = Vec::from_iter(changes.iter().filter(|change| change.stops_node));
        if refused.is_empty() {
            return Ok(find_additions(&former, &program.lines));
        }
        Err(Vec::from_iter(refused.iter().map(|change| change.in_one_line())).join(". "))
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
