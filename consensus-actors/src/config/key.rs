//! An entry of the table of settings.

use std::marker::PhantomData;

use super::{
    kind::{Kind, Typed, Value},
    variation::{Change, Differ},
};

/// What a setting applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Commands that call a node.
    Tool,
    /// A node.
    Node,
    /// A group. If it is set for a node or for all nodes, it is the default for their groups.
    Group,
}

/// The definition of a setting, without its value.
#[derive(Debug)]
pub(crate) struct Key {
    /// The name as in a file: lower case, with a dot after the name of a section.
    pub(crate) name: &'static str,
    pub(crate) scope: Scope,
    pub(crate) kind: Kind,
    /// The default value, as it is written on the command line.
    pub(crate) default: Option<&'static str>,
    /// The default value for the nodes of `dev`.
    pub(crate) dev: Option<&'static str>,
    /// If `dev` chooses the value itself: what to do instead of giving it the flag.
    pub(crate) advice_for_dev: Option<&'static str>,
    /// Whether `serve` fails if no value is set.
    pub(crate) required: bool,
    pub(crate) differ: Differ,
    pub(crate) change: Change,
    /// Returns an error if a value of the right kind is invalid.
    pub(super) check: fn(&Value) -> Result<(), String>,
    doc: &'static str,
}

impl Key {
    /// Begins the definition of a setting for commands that call a node.
    pub(super) const fn tool(name: &'static str) -> Self {
        Self {
            name,
            scope: Scope::Tool,
            kind: Kind::Text,
            default: None,
            dev: None,
            advice_for_dev: None,
            required: false,
            differ: Differ::Yes,
            change: Change::Yes,
            check: |_| Ok(()),
            doc: "",
        }
    }

    /// Begins the definition of a setting for nodes.
    pub(super) const fn node(name: &'static str) -> Self {
        Self { scope: Scope::Node, ..Self::tool(name) }
    }

    /// Begins the definition of a setting for groups.
    pub(super) const fn group(name: &'static str) -> Self {
        Self { scope: Scope::Group, ..Self::tool(name) }
    }

    pub(super) const fn default(self, text: &'static str) -> Self {
        Self { default: Some(text), ..self }
    }

    pub(super) const fn dev(self, text: &'static str) -> Self {
        Self { dev: Some(text), ..self }
    }

    pub(super) const fn chosen_by_dev(self, advice: &'static str) -> Self {
        Self { advice_for_dev: Some(advice), ..self }
    }

    pub(super) const fn required(self) -> Self {
        Self { required: true, ..self }
    }

    pub(super) const fn check(self, check: fn(&Value) -> Result<(), String>) -> Self {
        Self { check, ..self }
    }

    pub(super) const fn varies(self, differ: Differ, change: Change) -> Self {
        Self { differ, change, ..self }
    }

    /// Completes the definition with its doc comment.
    pub(super) const fn with_doc<T: Typed>(self, doc: &'static str) -> Setting<T> {
        Setting { key: Self { kind: T::KIND, doc, ..self }, values: PhantomData }
    }

    /// Returns the description, with its original line breaks.
    pub(crate) fn doc(&self) -> String {
        let lines: Vec<&str> = self.doc.lines().map(str::trim).collect();
        lines.join("\n").trim().to_owned()
    }

    /// Returns the first sentence of the description.
    pub(crate) fn summary(&self) -> String {
        let doc = self.doc().replace('\n', " ");
        let end = doc.find(". ").unwrap_or(doc.len());
        doc[..end].trim_end_matches('.').to_owned()
    }

    /// Returns whether the setting is for nodes or their groups.
    pub(crate) fn is_for_nodes(&self) -> bool {
        self.scope != Scope::Tool
    }

    /// Returns the command-line option without the dashes.
    pub(crate) fn flag(&self) -> String {
        self.name.replace(['_', '.'], "-")
    }

    /// Returns the name of the environment variable.
    pub(crate) fn variable(&self) -> String {
        super::environment::variable(&[self.name])
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Key {}

/// The definition of a setting, with the type of its values.
#[derive(Debug)]
pub(crate) struct Setting<T> {
    pub(crate) key: Key,
    values: PhantomData<fn() -> T>,
}
