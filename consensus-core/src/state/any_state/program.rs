//! The properties of a program that matter to its replicas, and how it reads commands from the log.

use serde::de::DeserializeOwned;

use super::StateType;
use crate::{
    base::msgpack::{
        Deserializer, STATE_DEPTH_MAX, is_deeper, is_wholly_known, locate, read_flat,
        read_flat_with_key, read_value,
    },
    state::{
        request::{split_key, without_key},
        state_machine::{StateMachine, operation_name},
    },
};

/// A release of a program, as far as its state machine matters: its version, and the commands that
/// it lacks.
///
/// Simulations use programs that lack commands and fields of the same state machine, as an earlier
/// release does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Program {
    version: u32,
    lacks: &'static [&'static str],
    /// The fields of its state; `None` for all.
    fields: Option<&'static [&'static str]>,
    /// [`StateMachine::FORM`].
    form: u32,
}

impl Program {
    /// Returns this program.
    pub const fn of<S: StateMachine>() -> Self {
        Self { version: S::VERSION, lacks: &[], fields: None, form: S::FORM }
    }

    /// Returns the program of a keyspace: the highest version and form among those of its types.
    pub(crate) fn latest_of(programs: impl Iterator<Item = Self>) -> Self {
        programs.fold(Self::former(1, &[]), |latest, next| Self {
            version: latest.version.max(next.version),
            form: latest.form.max(next.form),
            ..latest
        })
    }

    /// Returns an earlier release, with an earlier version and without the commands in `lacks`.
    #[must_use]
    pub fn former(version: u32, lacks: &'static [&'static str]) -> Self {
        Self { version, lacks, fields: None, form: 1 }
    }

    /// Returns the same program with all commands.
    #[must_use]
    pub(crate) fn with_all_commands(self) -> Self {
        Self { lacks: &[], ..self }
    }

    /// Returns the same program with a state that has only these fields.
    #[must_use]
    pub fn with_fields(self, fields: &'static [&'static str]) -> Self {
        Self { fields: Some(fields), ..self }
    }

    /// Returns the same program with a state whose encoding last changed in version `form`.
    #[must_use]
    pub fn with_form(self, form: u32) -> Self {
        Self { form, ..self }
    }

    pub(crate) fn fields_of(self, state: &StateType) -> &'static [&'static str] {
        self.fields.unwrap_or(state.fields)
    }

    /// Returns the version in which the encoding of the state last changed.
    pub fn form(self) -> u32 {
        self.form
    }

    /// Returns the fields of the state that keep their values in a group of version `group`; `None`
    /// for all.
    ///
    /// `named` are the fields of the state in the group's version. If it is empty, they are not
    /// known, and [`StateMachine::field_since`] decides.
    pub(crate) fn kept_fields(
        self,
        state: &StateType,
        group: u32,
        named: &[String],
    ) -> Option<Vec<String>> {
        // If the state was converted from an earlier encoding, its new fields hold old data, so all
        // fields are kept.
        let form_of =
            |field| state.keyspace.map_or(self.form, |tables| tables.form_of_field(field));
        let is_later = |field| group < self.version && form_of(field) <= group;
        let is_named = |field: &str| named.iter().any(|name| name == field);
        let keeps = |field: &&'static str| match (is_later(field), named.is_empty()) {
            (false, _) => true,
            (true, false) => is_named(field),
            (true, true) => (state.field_since)(field) <= group,
        };
        let own = self.fields_of(state);
        let kept: Vec<String> = own.iter().copied().filter(keeps).map(str::to_owned).collect();
        (kept.len() < state.fields.len()).then_some(kept)
    }

    /// Returns the version.
    pub fn version(self) -> u32 {
        self.version
    }

    /// Returns whether the program has this command, provided that the state machine has it.
    pub(crate) fn knows(self, command: &str) -> bool {
        !self.lacks.contains(&command)
    }

    /// Reads a command from the log.
    ///
    /// Every part of it must be known: if one release ignored a part, its replicas would differ
    /// from those of another release.
    ///
    /// # Errors
    /// The part that is not known, as text.
    #[inline]
    pub fn read<S: StateMachine>(self, command: &[u8]) -> Result<S::Command, String> {
        if self.lacks.is_empty()
            && let Some(read) = read_quickly::<S>(command)
        {
            return Ok(read);
        }
        self.read_any::<S>(command)
    }

    #[inline(never)]
    fn read_any<S: StateMachine>(self, command: &[u8]) -> Result<S::Command, String> {
        if !self.lacks.is_empty()
            && let Some(name) = operation_name(command).filter(|name| !self.knows(name))
        {
            return Err(format!("unknown variant `{name}`"));
        }
        if is_wholly_known(without_key(command), S::INTERFACE.commands) {
            let read = read_value(command);
            return read.map_err(|error| locate::<S::Command>(&mut &*command, error).to_string());
        }
        read_wholly(command)
    }
}

/// Reads a value of which no part may be unknown.
///
/// # Errors
/// The part that is not known, as text.
pub fn read_wholly<T: DeserializeOwned>(encoded: &[u8]) -> Result<T, String> {
    // Earlier releases had no limit but the stack of the calling thread.
    if is_deeper(encoded, STATE_DEPTH_MAX) {
        return Err(format!("it is nested deeper than {STATE_DEPTH_MAX} levels"));
    }
    let mut ignored = None;
    let mut deserializer = Deserializer::of_slice(encoded);
    let read = serde_ignored::deserialize(&mut deserializer, |path| {
        ignored.get_or_insert_with(|| path.to_string());
    });
    match (read, ignored) {
        (Ok(value), None) => Ok(value),
        (Ok(_), Some(path)) => Err(format!("unknown field `{path}`")),
        (Err(error), _) => Err(locate::<T>(&mut &*encoded, error).to_string()),
    }
}

/// Reads a command whose arguments are single values; `None` if it needs the general reader.
#[inline]
pub(crate) fn read_quickly<S: StateMachine>(command: &[u8]) -> Option<S::Command> {
    if const { S::IS_FAMILY } {
        let (key, operation) = split_key(command)?;
        read_flat_with_key(key, operation, S::INTERFACE.commands)
    } else {
        read_flat(command, S::INTERFACE.commands)
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::{
        base::interface::{Argument, Interface, Operation},
        state::state_machine::Cx,
    };

    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Jobs;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Command {
        Put { name: String, weight: Option<u64> },
        Clear,
    }

    impl StateMachine for Jobs {
        type Command = Command;
        type Reply = ();
        type Query = ();
        type Answer = ();

        const INTERFACE: Interface = Interface {
            commands: &[
                Operation {
                    name: "Put",
                    arguments: &[
                        Argument { name: "name", kind: "String" },
                        Argument { name: "weight", kind: "Option<u64>" },
                    ],
                    doc: "",
                },
                Operation { name: "Clear", arguments: &[], doc: "" },
            ],
            queries: &[],
        };

        fn apply(&mut self, _: &mut Cx, _: Command) {}

        fn answer(&self, (): ()) {}
    }

    // Goal: no part of a command is ignored when it is read, whatever its arguments are, and even
    // if its bytes are damaged.
    // Method: change two bytes of a command, and compare with a reader that reports ignored parts.
    #[test]
    fn no_part_of_a_command_is_ignored() {
        #[derive(Serialize)]
        enum Later {
            Put { name: &'static str, weight: Option<u64>, note: Note },
        }
        #[derive(Clone, Copy, Serialize)]
        #[serde(untagged)]
        enum Note {
            Text(&'static str),
            List([u8; 2]),
        }
        let program = Program::of::<Jobs>();
        let encoded = |command: &Command| rmp_serde::to_vec_named(command).expect("it is encoded");
        for weight in [None, Some(1), Some(u64::MAX)] {
            let put = Command::Put { name: "a".to_owned(), weight };
            assert_eq!(program.read::<Jobs>(&encoded(&put)), Ok(put));
            for note in [Note::Text("b"), Note::List([1, 2])] {
                let later = Later::Put { name: "a", weight, note };
                let later = rmp_serde::to_vec_named(&later).expect("it is encoded");
                let refused = program.read::<Jobs>(&later).expect_err("there is more");
                assert!(refused.contains("unknown field"), "{refused}");
            }
        }
        assert_eq!(program.read::<Jobs>(&encoded(&Command::Clear)), Ok(Command::Clear));

        let mut random = 7_u64;
        let whole = encoded(&Command::Put { name: "ab".to_owned(), weight: Some(300) });
        for _ in 0..20_000 {
            let mut bytes = whole.clone();
            for _ in 0..2 {
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let at = (random >> 33) as usize % bytes.len();
                bytes[at] = (random >> 55) as u8;
            }
            let mut leaves_out = false;
            let mut deserializer = rmp_serde::Deserializer::from_read_ref(&bytes);
            let read = serde_ignored::deserialize(&mut deserializer, |_| leaves_out = true);
            let whole = read.ok().filter(|_: &Command| !leaves_out);
            assert_eq!(program.read::<Jobs>(&bytes).ok(), whole, "{bytes:?}");
        }
    }
}
