//! A small state machine for tests, which maps names to numbers.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use consensus_core::{
    Cx, Decided, Interface, Key, StateMachine, WallTime,
    codec::{Decode, Encode},
    replica::{Body, Envelope, GroupCommand, Replica, Reply, Versions},
};
use rand_chacha::rand_core::Rng;
use serde::{Deserialize, Serialize};

/// Maps names to numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Kv {
    pub(crate) values: BTreeMap<String, u64>,
    /// The keys of all additions, in order.
    pub(crate) history: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Command {
    /// Sets a key, and returns the old value.
    Put { key: String, value: u64 },
    /// Adds to a key, and returns the sum.
    Add { key: String, by: u64 },
    /// Sets a key to 1, adds it to the history, and panics.
    Panic { key: String },
    /// Sets a key to the milliseconds of `cx.now`.
    Stamp { key: String },
    /// Sets a key to a number from `cx.rng`.
    Draw { key: String },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Query {
    /// Returns the value of a key.
    Get { key: String },
    /// Returns the keys of all additions, in order.
    History,
    /// Panics.
    Panic,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    Value(Option<u64>),
    History(Vec<String>),
}

impl StateMachine for Kv {
    type Command = Command;
    type Reply = Option<u64>;
    type Query = Query;
    type Answer = Answer;

    const INTERFACE: Interface = Interface { commands: &[], queries: &[] };

    fn apply(&mut self, cx: &mut Cx, command: Command) -> Option<u64> {
        match command {
            Command::Put { key, value } => self.values.insert(key, value),
            Command::Add { key, by } => {
                self.history.push(key.clone());
                let value = self.values.entry(key).or_default();
                *value += by;
                Some(*value)
            }
            Command::Panic { key } => {
                self.history.push(key.clone());
                self.values.insert(key, 1);
                // This panic prints no message.
                std::panic::resume_unwind(Box::new("a command that panics"));
            }
            Command::Stamp { key } => {
                #[expect(
                    clippy::disallowed_types,
                    reason = "the time is the command's, not the clock's"
                )]
                let since = cx.now().duration_since(std::time::SystemTime::UNIX_EPOCH);
                self.values.insert(key, since.expect("after 1970").as_millis() as u64)
            }
            Command::Draw { key } => {
                let number = cx.rng().next_u64();
                self.values.insert(key, number)
            }
        }
    }

    fn answer(&self, query: Query) -> Answer {
        match query {
            Query::Get { key } => Answer::Value(self.values.get(&key).copied()),
            Query::History => Answer::History(self.history.clone()),
            Query::Panic => std::panic::resume_unwind(Box::new("a query that panics")),
        }
    }

    fn may_batch(command: &Command) -> bool {
        !matches!(command, Command::Draw { .. })
    }

    fn command_key(command: &Command) -> Option<Key> {
        match command {
            Command::Put { key, .. } | Command::Stamp { key } | Command::Draw { key } => {
                Some(Key::new(key))
            }
            // These commands change the same list.
            Command::Add { .. } | Command::Panic { .. } => None,
        }
    }

    fn query_key(query: &Query) -> Option<Key> {
        match query {
            Query::Get { key } => Some(Key::new(key)),
            Query::History | Query::Panic => None,
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put { key, value } => write!(f, "put {key} {value}"),
            Self::Add { key, by } => write!(f, "add {key} {by}"),
            Self::Panic { key } => write!(f, "panic {key}"),
            Self::Stamp { key } => write!(f, "stamp {key}"),
            Self::Draw { key } => write!(f, "draw {key}"),
        }
    }
}

/// Encodes a command or a query as callers do.
pub(crate) fn encode<T: Serialize>(value: &T) -> Bytes {
    rmp_serde::to_vec_named(value).expect("test values encode").into()
}

/// Decodes a reply of [`Kv`] to a command.
pub(crate) fn number(reply: &[u8]) -> Option<u64> {
    rmp_serde::from_slice(reply).expect("a reply of the state machine")
}

/// Encodes a command as a log entry that is applied once under `key`.
pub(crate) fn keyed(key: &str, at: WallTime, command: &Command) -> Bytes {
    let command = encode(command);
    let digest = twox_hash::XxHash3_128::oneshot(&command);
    let key = Bytes::copy_from_slice(key.as_bytes());
    envelope(at, Body::Keyed { key, digest, command })
}

/// Encodes a log entry under `key`, without a digest of its command.
pub(crate) fn entry(key: impl ToString, at: WallTime, command: impl Into<Bytes>) -> Bytes {
    envelope(at, Body::Keyed { key: key.to_string().into(), digest: 0, command: command.into() })
}

/// Encodes an envelope.
pub(crate) fn envelope(at: WallTime, body: Body) -> Bytes {
    let envelope = Envelope { at, body };
    let bytes = Bytes::from(envelope.encoded());
    assert_eq!(Envelope::decode_all(bytes.clone()), Ok(envelope), "envelopes survive the wire");
    bytes
}

/// Encodes the command that raises a group to these versions.
pub(crate) fn raise(to: Versions) -> Bytes {
    GroupCommand::Raise { to, fields: Vec::new() }.encoded().into()
}

/// Applies an entry at the next index. Returns `None` if the replica has stopped.
pub(crate) fn apply(replica: &mut Replica<impl StateMachine>, entry: Bytes) -> Option<Reply> {
    replica.apply(&Decided { index: replica.applied().next(), command: Some(entry), ticket: None })
}

/// Applies a command under a key that no earlier entry of the replica has.
pub(crate) fn apply_command(
    replica: &mut Replica<impl StateMachine>,
    at: WallTime,
    command: impl Into<Bytes>,
) -> Reply {
    let entry = entry(replica.applied().next(), at, command);
    apply(replica, entry).expect("a command has a reply")
}

/// Returns the contents of an encoded envelope, for traces.
pub(crate) fn describe(envelope: &Bytes) -> String {
    let Ok(Envelope { body, .. }) = Envelope::of_entry(envelope.clone()) else {
        return format!("{} bytes", envelope.len());
    };
    let (prefix, command) = match body {
        Body::Open => return "open a session".into(),
        Body::InSession { session, request, command, .. } => {
            (format!("{}.{} ", session.0, request.0), command)
        }
        Body::Keyed { command, .. } => (String::new(), command),
    };
    match rmp_serde::from_slice::<Command>(&command) {
        Ok(command) => format!("{prefix}{command}"),
        Err(_) => format!("{prefix}{} bytes", command.len()),
    }
}
