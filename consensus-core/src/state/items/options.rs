//! What a state machine declares about its effects.

use std::borrow::Borrow;

use serde::{Serialize, de::DeserializeOwned};

use super::{Item, ItemList};

/// A state whose commands emit events: `#[replica(events = Type)]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no events",
    note = "name their type: `#[replica(events = MyEvent)]`"
)]
pub trait Emits {
    /// The type of the events.
    type Event: Serialize + DeserializeOwned + Send + 'static;
}

/// A state whose commands append to a log: `#[replica(log = Type)]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no log",
    note = "name the type of its items: `#[replica(keyed = String, log = MyItem)]`"
)]
pub trait Appends {
    /// The type of the items.
    type Item: Serialize + DeserializeOwned + Send + 'static;
}

/// A limit for the number of items, and for the bytes of their keys and values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The number.
    pub items: usize,
    /// The bytes.
    pub bytes: usize,
}

impl Limit {
    /// Returns whether a list has no room for another item.
    pub(crate) fn is_reached_by(self, list: &ItemList) -> bool {
        self.is_reached_at(list.len(), list.bytes())
    }

    /// Returns whether so many items with so many bytes leave no room for another one.
    pub(crate) fn is_reached_at(self, items: usize, bytes: usize) -> bool {
        items >= self.items || bytes >= self.bytes
    }

    /// Returns as many of the first items as fit into this limit, for one log entry or one page.
    /// The first item is taken whatever its size, so that a large one cannot block those behind it.
    pub(crate) fn take(self, items: &mut dyn Iterator<Item = impl Borrow<Item>>) -> Vec<Item> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        for item in items.take(self.items) {
            let item: &Item = item.borrow();
            bytes += item.encoded().len();
            if bytes > self.bytes && !taken.is_empty() {
                break;
            }
            taken.push(item.clone());
        }
        taken
    }
}

/// The options of the macros that concern effects.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How many events a group retains; `None` if it has none.
    pub events: Option<Limit>,
    /// How many messages may wait; `None` if the state sends none.
    pub outbox: Option<Limit>,
    /// Whether the states have logs.
    pub has_log: bool,
    /// Whether the family has a feed of changes.
    pub has_changes: bool,
    /// Whether callers may delete a state.
    pub is_deletable: bool,
    /// Whether the state is one of a family.
    pub is_keyed: bool,
    /// The commands that take a `Cx<Self>`.
    pub commands: &'static [&'static str],
    /// The commands that only timers and messages may call.
    pub internal: &'static [&'static str],
    /// Set if the states are the runs of a workflow: with so many messages in the outbox, the
    /// `commands` are refused. Timers go on until the outbox is full.
    pub workflow_backlog: Option<usize>,
}

impl Options {
    /// The options of a state without effects.
    pub const NONE: Self = Self {
        events: None,
        outbox: None,
        has_log: false,
        has_changes: false,
        is_deletable: false,
        is_keyed: false,
        commands: &[],
        internal: &[],
        workflow_backlog: None,
    };

    /// Returns whether the states are the runs of a workflow.
    pub const fn is_workflow(&self) -> bool {
        self.workflow_backlog.is_some()
    }
}
