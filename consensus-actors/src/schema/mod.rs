//! The lock file, which records how replicated actors encode their commands and states, so that no
//! change goes unnoticed.
//!
//! A test in the user's package compares the file with the program. The next release must be able
//! to read what the log and the snapshots contain. While two releases run side by side, the former
//! one must be able to read it, too. The group itself makes the same comparison (`recorded.rs`), so
//! the file only warns earlier.

pub(crate) use self::shape::EffectTypes;
use std::{
    fs::{File, OpenOptions},
    io::{self, Read, Seek, SeekFrom, Write},
    path::Path,
};

use consensus_core::StateMachine;

pub(crate) use self::shape::state_schema;
use self::{changes::Program, keyspace::Types};
pub use self::{
    index_type::{IndexType, ValuePart},
    json_schema::Schemas,
    shape::EventType,
};

mod changes;
pub(crate) mod deterministic;
mod file;
mod format;
mod index_type;
mod json_schema;
mod keyspace;
mod parts;
pub(crate) mod recorded;
mod shape;
#[cfg(test)]
mod tests;
mod tracer;
mod type_traces;
pub(crate) mod workflow;

/// When the file is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Update {
    Never,
    IfSafe,
    Always,
}

/// A type as the lock file records it.
pub(crate) struct LockedType(Program);

impl LockedType {
    pub(crate) fn of<S: StateMachine>(
        bodies: &[(&str, &str)],
        defaults: Vec<(&str, &str, String)>,
        effects: EffectTypes,
        replies: &[(&str, EventType)],
        indexes: &[IndexType],
    ) -> Self {
        let mut program = describe::<S>(bodies, defaults, effects, replies);
        program.lines.extend(indexes.iter().map(shape::describe_index));
        Self(program)
    }
}

/// Compares a type, and its tables if it has any, with the file. Writes the file instead if the
/// environment has `UPDATE_STATE_LOCK=1` and no change is unsafe, or `UPDATE_STATE_LOCK=force`.
///
/// # Panics
/// Panics with a list of all changes.
pub(crate) fn check(
    name: &str,
    own: LockedType,
    tables: Vec<(&'static str, LockedType)>,
    path: &Path,
) {
    let update = match std::env::var("UPDATE_STATE_LOCK").as_deref() {
        Ok("1") => Update::IfSafe,
        Ok("force") => Update::Always,
        Ok(_) | Err(_) => Update::Never,
    };
    let tables = tables.into_iter().map(|(table, locked)| (table, locked.0)).collect();
    if let Err(problem) = compare(name, Types { own: own.0, tables }, path, update) {
        panic!("{problem}");
    }
}

fn describe<S: StateMachine>(
    bodies: &[(&str, &str)],
    defaults: Vec<(&str, &str, String)>,
    effects: EffectTypes,
    replies: &[(&str, EventType)],
) -> Program {
    let mut lines = shape::describe::<S>(bodies, defaults, effects, replies);
    if denies_unknown_fields::<S>() {
        lines.insert(shape::Key::Option(changes::DENIES_UNKNOWN_FIELDS.to_owned()), String::new());
    }
    Program { version: S::VERSION, form: S::FORM, since: S::since, fields: S::FIELDS, lines }
}

fn denies_unknown_fields<S: StateMachine>() -> bool {
    /// A map whose only field has a name that no struct uses.
    const WITH_UNKNOWN_FIELD: &[u8] = b"\x81\xa1?\xc0";
    let read = consensus_core::msgpack::read_value::<S>(WITH_UNKNOWN_FIELD);
    read.is_err_and(|error| error.to_string().contains("unknown field"))
}

fn compare(name: &str, types: impl Into<Types>, path: &Path, update: Update) -> Result<(), String> {
    let mut types: Types = types.into();
    let shown = path.display();
    let opened = open(path, update != Update::Never)
        .map_err(|error| format!("{shown} cannot be opened: {error}"))?;
    let unlocked = || {
        format!(
            "`{name}` is not in {shown}; run `UPDATE_STATE_LOCK=1 cargo test` once, and commit the \
             file"
        )
    };
    let Some(mut opened) = opened else { return Err(unlocked()) };
    let mut text = String::new();
    opened.read_to_string(&mut text).map_err(|error| format!("{shown} cannot be read: {error}"))?;
    let mut sections = file::read(&text).map_err(|error| format!("{shown}: {error}"))?;
    let changes = types.find_changes(name, &sections);
    let is_unsafe = changes.iter().any(|change| change.verdict == changes::Verdict::Unsafe);
    if update == Update::Always || (update == Update::IfSafe && !is_unsafe) {
        types.store(name, &mut sections);
        return write(&mut opened, &text, &file::write(&sections))
            .map_err(|error| format!("{shown} cannot be written: {error}"));
    }
    let version = keyspace::locked_version(&sections, name).ok_or_else(unlocked)?;
    if changes.is_empty() {
        return Ok(());
    }
    let listed: Vec<String> = changes.iter().map(ToString::to_string).collect();
    let way_out = if is_unsafe {
        " If no cluster has data of the locked program, `UPDATE_STATE_LOCK=force` accepts any change."
    } else {
        ""
    };
    Err(format!(
        "`{name}` differs from {shown}, which describes version {version}:\n\n{}\n\nWhen all changes are \
         safe, run `UPDATE_STATE_LOCK=1 cargo test`, and commit the file.{way_out}",
        listed.join("\n")
    ))
}

/// Opens the file and locks it against other tests. Returns `None` if there is no file and `update`
/// is false.
fn open(path: &Path, update: bool) -> io::Result<Option<File>> {
    match OpenOptions::new().read(true).write(update).create(update).truncate(false).open(path) {
        Ok(file) => {
            if update { file.lock() } else { file.lock_shared() }?;
            Ok(Some(file))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound && !update => Ok(None),
        Err(error) => Err(error),
    }
}

fn write(file: &mut File, before: &str, text: &str) -> io::Result<()> {
    if text == before {
        return Ok(());
    }
    file.seek(SeekFrom::Start(0))?;
    file.set_len(0)?;
    file.write_all(text.as_bytes())
}
