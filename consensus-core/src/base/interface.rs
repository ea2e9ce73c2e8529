//! The names and arguments of a state machine's operations.

use std::{collections::BTreeSet, fmt};

/// The names and arguments of a state machine's commands and queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interface {
    /// The commands.
    pub commands: &'static [Operation],
    /// The queries.
    pub queries: &'static [Operation],
}

/// One command or query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Its name, on the wire and in the log.
    pub name: &'static str,
    /// Its arguments in order.
    pub arguments: &'static [Argument],
    /// Its documentation.
    pub doc: &'static str,
}

/// One argument of a command or query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Argument {
    /// Its name.
    pub name: &'static str,
    /// Its type as written in the source.
    pub kind: &'static str,
}

/// The maximum number of forms of an operation. Forms differ in the optional arguments that they
/// have.
const FORMS_MAX: usize = 1 << 8;

impl Interface {
    /// Returns a fingerprint of each command and query, of its kind, its name, and its arguments
    /// with their types as written. If two programs have the same fingerprint, they mean the same
    /// operation.
    ///
    /// A caller needs the operations that it calls. Additional ones do not matter.
    pub fn fingerprints(&self) -> impl Iterator<Item = u64> {
        self.operations().map(|(kind, operation)| {
            let all: Vec<&Argument> = operation.arguments.iter().collect();
            fingerprint(kind, operation.name, &all)
        })
    }

    /// Returns the fingerprint of each operation without its optional arguments, and whether it has
    /// any. Callers may leave them out.
    ///
    /// `optional` is [`StateMachine::optional_arguments`](crate::StateMachine::optional_arguments).
    pub fn needed(
        &self,
        optional: impl Fn(&str) -> &'static [&'static str],
    ) -> impl Iterator<Item = (u64, bool)> {
        self.operations().map(move |(kind, operation)| {
            let optional = optional(operation.name);
            let is_needed = |argument: &&Argument| !optional.contains(&argument.name);
            let needed: Vec<&Argument> = operation.arguments.iter().filter(is_needed).collect();
            let is_all = needed.len() == operation.arguments.len();
            (fingerprint(kind, operation.name, &needed), !is_all)
        })
    }

    /// Returns the fingerprints that callers may have for the operations: with and without each of
    /// the optional arguments.
    pub fn accepted(&self, optional: impl Fn(&str) -> &'static [&'static str]) -> BTreeSet<u64> {
        let needed = self.needed(&optional).map(|(needed, _)| needed);
        let all_forms = self
            .operations()
            .flat_map(|(kind, operation)| forms(kind, operation, optional(operation.name)));
        needed.chain(all_forms).collect()
    }

    fn operations(&self) -> impl Iterator<Item = (&'static str, &'static Operation)> {
        let commands = self.commands.iter().map(|command| ("command", command));
        commands.chain(self.queries.iter().map(|query| ("query", query)))
    }
}

/// Returns the fingerprints of an operation, with and without each of its optional arguments.
fn forms(kind: &str, operation: &Operation, optional: &[&str]) -> Vec<u64> {
    let mut forms: Vec<Vec<&Argument>> = vec![Vec::new()];
    for argument in operation.arguments {
        let is_optional = optional.contains(&argument.name) && forms.len() < FORMS_MAX;
        let without = if is_optional { forms.clone() } else { Vec::new() };
        for form in &mut forms {
            form.push(argument);
        }
        forms.extend(without);
    }
    forms.iter().map(|arguments| fingerprint(kind, operation.name, arguments)).collect()
}

fn fingerprint(kind: &str, name: &str, arguments: &[&Argument]) -> u64 {
    let text = format!("{kind} {}", Signature { name, arguments });
    twox_hash::XxHash3_64::oneshot(text.as_bytes())
}

/// The signature of an operation as text: `add(by: i64)`.
struct Signature<'a> {
    name: &'a str,
    arguments: &'a [&'a Argument],
}

impl fmt::Display for Signature<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}(", self.name)?;
        for (place, Argument { name, kind }) in self.arguments.iter().enumerate() {
            let comma = if place == 0 { "" } else { ", " };
            write!(f, "{comma}{name}: {kind}")?;
        }
        f.write_str(")")
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let arguments: Vec<&Argument> = self.arguments.iter().collect();
        Signature { name: self.name, arguments: &arguments }.fmt(f)
    }
}
