//! The calls to a replica, and their results.

use std::{fmt, str::FromStr, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{base::codec::compact_codec, contract::error::Outcome, state::dot::Context};

/// The maximum length of a key.
pub const KEY_BYTES_MAX: usize = 1 << 10;

/// A command may not grow the record of a key beyond this length. The records of nine replicas that
/// were cut off from each other then still fit into one frame when they are merged.
pub const RECORD_BYTES_MAX: usize = 400 << 10;

/// How many replicas have a write on disk when it is answered, and how many a read merges.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// One replica. This works on any node that is up.
    One,
    /// A majority of the voters. Such a read sees all writes that were answered at this level
    /// before it began.
    Quorum,
    /// All voters.
    All,
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::One => "one",
            Self::Quorum => "quorum",
            Self::All => "all",
        })
    }
}

impl FromStr for Level {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = [Self::One, Self::Quorum, Self::All];
        let found = all.into_iter().find(|level| level.to_string().eq_ignore_ascii_case(text));
        found.ok_or_else(|| format!("{text:?} is not a level; the levels are one, quorum and all"))
    }
}

/// A call to the state of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The key; empty in a group with a single state.
    pub key: String,
    /// What to do.
    pub action: Action,
    /// How many replicas take part.
    pub level: Level,
    /// The changes that the replica must have first.
    pub after: Option<Context>,
    /// A command with the same key does not run again on a replica that has seen this one. For a
    /// query, see [`Self::unless_reply_is`].
    pub idempotency_key: Option<Bytes>,
    /// How long the call may take.
    pub timeout: Duration,
}

impl Request {
    /// Returns bytes that are the same for calls with the same key and action.
    #[doc(hidden)]
    pub fn identity(&self) -> Vec<u8> {
        let operation = match &self.action {
            Action::Command(operation) | Action::Query(operation) => &operation[..],
            Action::Delete => &[],
        };
        [operation, self.key.as_bytes()].concat()
    }
}

compact_codec!(Request, "request to an eventual group");

/// What a call does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Runs a command, in named MessagePack.
    Command(Bytes),
    /// Answers a query, in named MessagePack.
    Query(Bytes),
    /// Removes what the replica has seen of the key.
    Delete,
}

/// The result of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answered {
    /// The reply, encoded.
    pub reply: Bytes,
    /// The changes that the reply is based on.
    pub context: Context,
}

/// The result of a call, as it is sent to a remote client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteAnswer(pub Result<Answered, Failure>);

compact_codec!(RemoteAnswer, "answer of an eventual group");

/// The reason why a call has no reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Failure {
    /// The command ran, but too few replicas confirmed it in time.
    #[error(
        "the command ran, but by the deadline {stored} of the {needed} replicas that its level \
         needs had stored it; it may still appear: read the state before you retry it, or retry it \
         with the same idempotency key"
    )]
    TooFewStored {
        /// How many replicas that count have it on disk.
        stored: usize,
        /// How many the level needs.
        needed: usize,
    },
    /// Too few replicas answered a read in time.
    #[error(
        "by the deadline {answered} of the {needed} replicas that the read's level needs had \
         answered; start the missing nodes, or read at the level one"
    )]
    TooFewAnswered {
        /// How many replicas that count have answered.
        answered: usize,
        /// How many the level needs.
        needed: usize,
    },
    /// The replica did not get the changes of the session token in time.
    #[error(
        "this node has not received the changes that the session token names; call again, or call \
         the node that made them; if that node is lost, replace it"
    )]
    Behind,
    /// The node is not a replica.
    #[error(
        "this node has no replica of the data in use, because it is a witness, is new or was \
         removed; call another member"
    )]
    NoReplica,
    /// Too many calls are in progress.
    #[error("{0} calls are ahead of this one; wait, then call again")]
    Busy(usize),
    /// The group keeps too many idempotency keys.
    #[error("the group keeps {0} idempotency keys, the maximum; raise `idempotency_keys_max`")]
    TooManyKeys(usize),
    /// The disk is full.
    #[error("this node's disk is full; free space, or call another node")]
    StorageFull,
    /// The command replaced a field by a value without the field's history.
    #[error(
        "the command replaced `{field}` by a value that lacks its history, and changed nothing; \
         change the field with {advice}"
    )]
    Replaced {
        /// The field.
        field: String,
        /// The methods to use.
        advice: String,
    },
    /// A field has a value that this program cannot decode.
    #[error(
        "this node cannot read `{field}`: {reason}; call a node with the release that wrote it"
    )]
    Unreadable {
        /// The field.
        field: String,
        /// Why it cannot be decoded.
        reason: String,
    },
    /// The key, the state or the reply would be too large.
    #[error("{0}")]
    TooLarge(String),
    /// The call or one of its values is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The group's version does not have the command yet.
    #[error("the command needs version {0} of the program; run that release on all members")]
    NotYet(u32),
    /// The command or query panicked.
    #[error("the call panicked, or its reply cannot be encoded, and changed nothing; see the log")]
    Panicked,
    /// The idempotency key belongs to another command.
    #[error("the idempotency key was already used for another command; use a new key")]
    KeyReused,
    /// The command ran before, and its reply was too long to be kept.
    #[error("the command has already run, and its reply was too long to be kept; read the state")]
    ReplyDropped,
    /// The caller's role does not allow the call.
    #[error("the caller's role, or the application, does not allow this call")]
    Forbidden,
    /// An equal call has ended or blocked a peer.
    #[error(
        "an equal call has ended or blocked another node, so this one has not run; look for a \
         recursion or a loop without an end"
    )]
    Harmful,
}

impl Failure {
    /// Returns whether the command has changed the state.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::TooFewStored { .. } => Outcome::Unknown,
            Self::ReplyDropped => Outcome::Applied,
            Self::TooFewAnswered { .. }
            | Self::Behind
            | Self::NoReplica
            | Self::Busy(_)
            | Self::TooManyKeys(_)
            | Self::StorageFull
            | Self::Replaced { .. }
            | Self::Unreadable { .. }
            | Self::TooLarge(_)
            | Self::Invalid(_)
            | Self::NotYet(_)
            | Self::Panicked
            | Self::KeyReused
            | Self::Forbidden
            | Self::Harmful => Outcome::NotApplied,
        }
    }
}
