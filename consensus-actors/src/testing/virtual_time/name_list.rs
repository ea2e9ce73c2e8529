//! A state that is written without the macros: the names of all commands, in the order in which
//! they were applied.

use bytes::Bytes;
use consensus_core::{
    Argument, Cx, Interface, Operation, StateMachine, WallTime,
    codec::Encode,
    replica::{Body, Envelope},
};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::{
    net::transport::client_handshake::Greeting,
    replicated::{Replicated, client::Client},
};

/// The names of all commands, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NameList {
    names: Vec<u64>,
    digest: u64,
    /// The time of the last command, in milliseconds.
    now: u64,
    /// The index of the last command, and how many commands had the index of the one before them.
    pub(super) index: u64,
    pub(super) batched: u64,
}

/// Adds a name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Note {
    pub(super) name: u64,
    /// Uses up space, so that the disk can become full.
    pub(super) padding: String,
}

/// The commands.
#[derive(Serialize, Deserialize)]
pub(super) enum Commands {
    Note(Note),
}

/// The queries.
#[derive(Serialize, Deserialize)]
pub(super) enum Queries {
    /// Asks for the current standing. The answer contains `asked`.
    Standing { asked: u64 },
}

/// The state of the list after a command, or at a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Standing {
    /// The command's name, or the query's `asked`. It shows whether this is the answer to another
    /// call.
    pub(super) of: u64,
    /// The number of names.
    pub(super) length: u64,
    /// The last name, or zero.
    last: u64,
    /// The digest of the names.
    pub(super) digest: u64,
    /// The time of the last command, in milliseconds.
    pub(super) now: u64,
}

impl Standing {
    /// Returns the length of the list, and its last name.
    pub(super) fn end(&self) -> (u64, u64) {
        (self.length, self.last)
    }
}

impl NameList {
    /// Returns the names in order.
    pub(super) fn names(&self) -> &[u64] {
        &self.names
    }

    fn standing(&self, of: u64) -> Standing {
        let last = self.names.last().copied().unwrap_or_default();
        Standing { of, length: self.names.len() as u64, last, digest: self.digest, now: self.now }
    }
}

/// Adds a name to the digest of those before it.
pub(super) fn digest(before: u64, name: u64) -> u64 {
    XxHash3_64::oneshot_with_seed(before, &name.to_le_bytes())
}

impl StateMachine for NameList {
    type Command = Commands;
    type Reply = Standing;
    type Query = Queries;
    type Answer = Standing;

    const INTERFACE: Interface = Interface {
        commands: &[Operation {
            name: "Note",
            arguments: &[
                Argument { name: "name", kind: "u64" },
                Argument { name: "padding", kind: "String" },
            ],
            doc: "Adds a name.",
        }],
        queries: &[Operation {
            name: "Standing",
            arguments: &[Argument { name: "asked", kind: "u64" }],
            doc: "Tells where the name_list stands.",
        }],
    };

    fn apply(&mut self, cx: &mut Cx, command: Commands) -> Standing {
        let Commands::Note(Note { name, .. }) = command;
        let now = cx.now().duration_since(std::time::SystemTime::UNIX_EPOCH);
        let now = now.map_or(0, |now| now.as_millis() as u64);
        assert!(now >= self.now, "time in the log went back");
        self.names.push(name);
        self.batched += u64::from(std::mem::replace(&mut self.index, cx.index()) == cx.index());
        self.digest = digest(self.digest, name);
        self.now = now;
        self.standing(name)
    }

    fn may_batch(_: &Commands) -> bool {
        true
    }

    fn answer(&self, query: Queries) -> Standing {
        let Queries::Standing { asked } = query;
        self.standing(asked)
    }
}

impl Replicated for NameList {
    type Client = Client<Self>;

    const NAME: &'static str = "name_list";
}

/// Returns a command that adds `name`, with `padding` bytes of padding.
pub(super) fn command(name: u64, padding: usize) -> Commands {
    Commands::Note(Note { name, padding: "x".repeat(padding) })
}

/// Returns an entry that adds `name`, with `padding` bytes of padding.
pub(super) fn entry(name: u64, padding: usize) -> Bytes {
    let encoded = rmp_serde::to_vec_named(&command(name, padding)).expect("it encodes");
    let key = Bytes::from_static(b"key");
    let body = Body::Keyed { key, digest: 1, command: encoded.into() };
    Envelope { at: WallTime(1), body }.encoded().into()
}

/// Creates the greeting of a client for a group that has a list of names.
pub(super) fn greeting(group: &str) -> Greeting {
    let name = NameList::NAME;
    let interface = NameList::INTERFACE;
    Greeting::of(group, name, interface, NameList::optional_arguments)
}
