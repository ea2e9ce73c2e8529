//! The state machine of simulations without a user's state machine: texts under keys.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::workload::{Body, Operation, Workload};
use crate::{
    base::{
        interface::{self, Argument, Interface},
        msgpack::read_value,
    },
    protocols::sim_hooks::random::Random,
    state::{
        keyed::{ForKey, Keyed},
        replica::Program,
        request::without_key,
        state_machine::{Cx, StateMachine},
    },
};

/// Texts under keys, and values that commands have made from the time and from random numbers.
///
/// Version 2 has more commands. It also counts how often each text was set, and returns the count
/// when a text is appended to. The texts are the same in both versions, since histories are checked
/// against one kind of map.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Store {
    texts: BTreeMap<String, String>,
    stamps: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    changes: BTreeMap<String, u64>,
}

/// The commands and the field that are new in version 2.
const NEW_COMMANDS: &[&str] = &["delete", "stamp"];
const NEW_FIELD: &str = "changes";

/// A command of [`Store`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Sets a text. Returns the previous one.
    Put {
        /// The key.
        key: String,
        /// The text.
        value: String,
    },
    /// Adds to the end of a text. Returns the whole text. From version 2 on, the reply begins with
    /// the count of how often the text was set.
    Append {
        /// The key.
        key: String,
        /// The text to add.
        value: String,
    },
    /// Removes a text, and returns it.
    Delete {
        /// The key.
        key: String,
    },
    /// Sets a text, and panics.
    Panic {
        /// The key.
        key: String,
        /// The text.
        value: String,
    },
    /// Stores a value made from the time and a random number. It must be the same on every replica.
    Stamp {
        /// The key.
        key: String,
    },
}

/// A query of [`Store`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Look {
    /// Returns a text.
    Get {
        /// The key.
        key: String,
    },
}

impl StateMachine for Store {
    type Command = Change;
    type Reply = Option<String>;
    type Query = Look;
    type Answer = Option<String>;

    const INTERFACE: Interface = Interface {
        commands: &[
            operation("put", &[KEY, VALUE]),
            operation("append", &[KEY, VALUE]),
            operation("delete", &[KEY]),
            operation("panic", &[KEY, VALUE]),
            operation("stamp", &[KEY]),
        ],
        queries: &[operation("get", &[KEY])],
    };
    const VERSION: u32 = 2;
    const FIELDS: &'static [&'static str] = &["texts", "stamps", NEW_FIELD];

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn apply(&mut self, cx: &mut Cx, command: Change) -> Option<String> {
        match command {
            Change::Put { key, value } => {
                // This runs in all versions. Until the group uses version 2, the count is cleared
                // again.
                *self.changes.entry(key.clone()).or_default() += 1;
                self.texts.insert(key, value)
            }
            Change::Append { key, value } => {
                let changes = self.changes.get(&key).copied().unwrap_or_default();
                let text = self.texts.entry(key).or_default();
                text.push_str(&value);
                Some(if cx.version() >= Self::VERSION {
                    format!("{changes}:{text}")
                } else {
                    text.clone()
                })
            }
            Change::Delete { key } => self.texts.remove(&key),
            Change::Panic { key, value } => {
                self.texts.insert(key, value);
                // A panic that prints nothing.
                std::panic::resume_unwind(Box::new("a command that panics"));
            }
            Change::Stamp { key } => {
                let drawn = rand_chacha::rand_core::Rng::next_u64(cx.rng());
                // Rounded to minutes, since a command that was sent a little earlier may come a
                // little later.
                let stamp = drawn ^ (cx.time().0 / 60_000) ^ cx.index();
                self.stamps.insert(key, stamp).map(|stamp| stamp.to_string())
            }
        }
    }

    fn answer(&self, query: Look) -> Option<String> {
        let Look::Get { key } = query;
        self.texts.get(&key).cloned()
    }

    fn may_batch(command: &Change) -> bool {
        !matches!(command, Change::Stamp { .. })
    }

    fn since(command: &str) -> u32 {
        if NEW_COMMANDS.contains(&command) { Self::VERSION } else { 1 }
    }

    fn field_since(field: &str) -> u32 {
        if field == NEW_FIELD { Self::VERSION } else { 1 }
    }

    fn withhold(&mut self, known: &[String]) {
        if !known.iter().any(|field| field == NEW_FIELD) {
            self.changes.clear();
        }
    }
}

const KEY: Argument = Argument { name: "key", kind: "String" };
const VALUE: Argument = Argument { name: "value", kind: "String" };

const fn operation(name: &'static str, arguments: &'static [Argument]) -> interface::Operation {
    interface::Operation { name, arguments, doc: "" }
}

/// The callers of a [`Store`]. They use few keys, so that operations conflict, and no text twice,
/// so that a text identifies the command that wrote it.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreWorkload;

const KEYS: u64 = 8;

impl Workload<Store> for StoreWorkload {
    fn ask(&self, random: &mut Random) -> Result<Operation<Change, Look>, String> {
        let key = format!("k{}", random.below(KEYS));
        let mut value = format!("{:x},", random.below(1 << 24));
        if random.below(16) == 0 {
            // Long enough to fill several sectors of a disk.
            value = value.repeat(1 + random.place(200));
        }
        Ok(match random.below(40) {
            0..14 => Operation::Query(Look::Get { key }),
            14..26 => Operation::Command(Change::Put { key, value }),
            26..34 => Operation::Command(Change::Append { key, value }),
            34..37 => Operation::Command(Change::Delete { key }),
            37 => Operation::Command(Change::Panic { key, value }),
            _ => Operation::Command(Change::Stamp { key }),
        })
    }

    fn former(&self) -> Option<Program> {
        Some(Program::former(1, NEW_COMMANDS).with_fields(&["texts", "stamps"]))
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn describe(&self, body: &Body) -> String {
        let described = match body {
            Body::Command(bytes) => read_value::<Change>(bytes).map(|c| c.to_string()),
            Body::Query(bytes) => read_value::<Look>(bytes).map(|q| q.to_string()),
        };
        described.unwrap_or_else(|_| "unreadable".to_owned())
    }

    fn describe_reply(&self, _: &Body, reply: &Bytes) -> String {
        match read_value::<Option<String>>(reply) {
            Ok(Some(text)) => format!("{text:?}"),
            Ok(None) => "nothing".to_owned(),
            Err(_) => "unreadable".to_owned(),
        }
    }
}

/// The same callers for a family, in which each key has a [`Store`] of its own.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreFamily;

impl StoreFamily {
    /// Returns an operation without the key of its state. Any other one is returned as it is.
    pub fn inner(body: &Body) -> Body {
        match body {
            Body::Command(command) => Body::Command(command.slice_ref(without_key(command))),
            Body::Query(query) => Body::Query(query.slice_ref(without_key(query))),
        }
    }
}

impl Workload<Keyed<Store>> for StoreFamily {
    fn ask(&self, random: &mut Random) -> Result<Operation<ForKey<Change>, ForKey<Look>>, String> {
        use Change::{Append, Delete, Panic, Put, Stamp};
        Ok(match StoreWorkload.ask(random)? {
            Operation::Query(Look::Get { key }) => {
                Operation::Query(ForKey(key.clone(), Look::Get { key }))
            }
            Operation::Command(change) => {
                let (Put { key, .. }
                | Append { key, .. }
                | Delete { key }
                | Panic { key, .. }
                | Stamp { key }) = &change;
                Operation::Command(ForKey(key.clone(), change))
            }
        })
    }

    fn former(&self) -> Option<Program> {
        StoreWorkload.former()
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn describe(&self, body: &Body) -> String {
        StoreWorkload.describe(&Self::inner(body))
    }

    fn describe_reply(&self, body: &Body, reply: &Bytes) -> String {
        StoreWorkload.describe_reply(body, reply)
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put { key, value } => write!(f, "put {key} {value:?}"),
            Self::Append { key, value } => write!(f, "append {key} {value:?}"),
            Self::Delete { key } => write!(f, "delete {key}"),
            Self::Panic { key, value } => write!(f, "put {key} {value:?} and panic"),
            Self::Stamp { key } => write!(f, "stamp {key}"),
        }
    }
}

impl fmt::Display for Look {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Get { key } = self;
        write!(f, "get {key}")
    }
}
