//! The replies to commands and queries: their encoding, and the reasons why there is none.

use bytes::Bytes;
use serde::Serialize;

use crate::{
    base::{
        codec::{DecodeError, put_bytes, take_bytes, take_u8},
        msgpack::write_reply,
    },
    contract::error::Outcome,
};

/// The maximum length of an encoded reply. It must fit into a frame, and is kept until its client
/// has received it.
pub const REPLY_BYTES_MAX: usize = 2 << 20;

/// Returns whether an encoded reply is an `Err`.
#[inline]
pub fn is_encoded_error(reply: &[u8]) -> bool {
    reply.starts_with(b"\x81\xa3Err")
}

/// The result of a committed command or a query: the encoded reply, or the reason why there is
/// none.
pub type Reply = Result<Bytes, Rejection>;

/// The reason why a committed command or a query has no reply. It is the same on every replica.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error,
)]
#[non_exhaustive]
pub enum Rejection {
    /// A query panicked, or a reply cannot be encoded without loss. The changes of a command are
    /// kept. Before version 9 of the framework, this is also the result of a command that panics.
    #[error(
        "the call panicked, or its reply cannot be encoded; the log of each node shows the cause"
    )]
    Panicked,
    /// The command panicked, or returned an error that cannot be encoded. It has changed nothing.
    #[error("the command panicked, and was undone; the log of each node shows the cause")]
    Undone,
    /// The command writes to a field that the group's version of the program lacks. It has changed
    /// nothing.
    #[error("the command writes to a field that the group's version of the program lacks")]
    NotYet,
    /// The state has no room for the command now. Nothing has changed.
    #[error("the state has no room for the command now")]
    Busy,
    /// The reply is longer than [`REPLY_BYTES_MAX`].
    #[error("the reply is longer than {REPLY_BYTES_MAX} bytes")]
    ReplyTooLarge,
    /// The bytes are not a command or query of this state machine.
    #[error("the bytes are not a command or query of this state machine")]
    Malformed,
    /// The session was never opened here, or has expired.
    #[error("the session is unknown or has expired")]
    UnknownSession,
    /// The client has reported that it no longer waits for this request: it has received the reply,
    /// or given up. Or the command has returned an `Err`, which its session no longer keeps.
    #[error("the request was answered or given up before, and its reply is no longer stored")]
    AlreadyAnswered,
    /// The request number is too far above the oldest unanswered one.
    #[error("the session has too many requests in flight")]
    SessionWindow,
    /// The same session and request number were used with another command before.
    #[error("the request number was used for another command")]
    RequestReused,
    /// The same idempotency key was used with another command before.
    #[error("the idempotency key was already used for another command")]
    KeyReused,
    /// The command was applied before, under its idempotency key or in its session, but its reply is
    /// no longer kept: see [`LONG_REPLIES_BYTES_MAX`](super::replica::LONG_REPLIES_BYTES_MAX).
    #[error("the command was already applied, and its reply is no longer stored")]
    ReplyDropped,
    /// A transaction has locked what the command or query uses. It must be sent again later.
    #[error("a transaction has locked what the command or query uses")]
    Locked,
    /// The command has the token of a singleton that another task has taken over.
    #[error("the fencing token is not the latest one")]
    Fenced,
    /// Another region has the key.
    #[error("another region has the key")]
    Moved,
    /// An earlier command of the same client to the same key has not been executed yet. The client
    /// sends this one again, so no caller gets this rejection.
    #[error("an earlier command to the same key has not been executed yet")]
    OutOfTurn,
    /// This call, or an earlier one with its name and key, has ended or blocked the nodes that ran
    /// it. It has changed nothing.
    #[error("the call is quarantined, because it has ended or blocked nodes")]
    Quarantined,
    /// A transaction has locked a state that the procedure uses. It has changed nothing. The client
    /// sends it again as a new request, so no caller gets this rejection.
    #[error("a transaction has locked what the procedure uses")]
    Deferred,
    /// The procedure or the query has used too many keys. It has changed nothing.
    #[error("the call has used more keys than one call may")]
    TooManyKeys,
    /// A procedure has succeeded without any change, after commands of its transaction. That is how
    /// it would answer a repeat, so the transaction is aborted.
    #[error("the procedure has changed nothing, so the earlier calls are not committed")]
    NothingChanged,
}

impl Rejection {
    /// Returns whether the command has been applied. For a query this does not matter, because a
    /// query changes nothing.
    pub fn outcome(self) -> Outcome {
        match self {
            Self::Panicked | Self::ReplyTooLarge | Self::ReplyDropped => Outcome::Applied,
            Self::AlreadyAnswered => Outcome::Unknown,
            Self::Malformed
            | Self::Undone
            | Self::NotYet
            | Self::Busy
            | Self::UnknownSession
            | Self::SessionWindow
            | Self::RequestReused
            | Self::KeyReused
            | Self::Fenced
            | Self::Moved
            | Self::OutOfTurn
            | Self::Quarantined
            | Self::Deferred
            | Self::TooManyKeys
            | Self::NothingChanged
            | Self::Locked => Outcome::NotApplied,
        }
    }
}

/// Encodes a reply as named MessagePack. A reply that cannot be encoded counts as a panic of its
/// command.
///
/// With `is_checked`, so does a reply that decodes to another value, so that no caller receives a
/// wrong value.
pub(crate) fn encode_reply(
    scratch: &mut Vec<u8>,
    reply: &impl Serialize,
    is_checked: bool,
) -> Reply {
    collect_reply(scratch, |out| append_reply(out, reply, is_checked))
}

/// Returns the reply that `append` writes to the empty `scratch`.
#[inline]
pub(super) fn collect_reply(
    scratch: &mut Vec<u8>,
    append: impl FnOnce(&mut Vec<u8>) -> Result<(), Rejection>,
) -> Reply {
    scratch.clear();
    let reply = append(scratch).map(|()| copy_reply(scratch));
    scratch.clear();
    scratch.shrink_to(SCRATCH_BYTES);
    reply
}

/// Appends a reply to `out`, by the rules of [`encode_reply`]. After an error, `out` may have a
/// part of the reply.
#[inline]
pub(super) fn append_reply(
    out: &mut Vec<u8>,
    reply: &impl Serialize,
    is_checked: bool,
) -> Result<(), Rejection> {
    let start = out.len();
    write_reply(out, reply, is_checked).map_err(|error| {
        tracing::error!(%error, "cannot encode a reply; the caller gets a panic error");
        Rejection::Panicked
    })?;
    if out.len() - start > REPLY_BYTES_MAX { Err(Rejection::ReplyTooLarge) } else { Ok(()) }
}

/// Copies an encoded reply.
#[inline]
pub(crate) fn copy_reply(reply: &[u8]) -> Bytes {
    // Most replies are one byte long (nil, a bool, a small number). They need no allocation.
    let [byte] = reply else { return Bytes::copy_from_slice(reply) };
    let at = usize::from(*byte);
    Bytes::from_static(BYTES.get(at..=at).unwrap_or_default())
}

/// The capacity of the reply buffer that a replica keeps.
const SCRATCH_BYTES: usize = 4 << 10;

/// All values of a byte, as static memory for replies of one byte.
#[expect(clippy::indexing_slicing, reason = "the compiler checks the index")]
static BYTES: [u8; 256] = {
    let mut bytes = [0; 256];
    let mut at = 0;
    while at < bytes.len() {
        bytes[at] = at as u8;
        at += 1;
    }
    bytes
};

impl Rejection {
    /// Returns the first byte of a kept reply. That of a success is 0.
    pub(super) fn tag(self) -> u8 {
        match self {
            Self::Panicked => 1,
            Self::ReplyTooLarge => 2,
            Self::Malformed => 3,
            Self::UnknownSession => 4,
            Self::AlreadyAnswered => 5,
            Self::SessionWindow => 6,
            Self::RequestReused => 7,
            Self::KeyReused => 8,
            Self::ReplyDropped => 9,
            Self::Locked => 10,
            Self::Fenced => 11,
            Self::Moved => 12,
            Self::Undone => 13,
            Self::NotYet => 14,
            Self::Busy => 15,
            Self::OutOfTurn => 16,
            Self::Quarantined => 17,
            Self::Deferred => 18,
            Self::TooManyKeys => 19,
            Self::NothingChanged => 20,
        }
    }

    pub(super) fn of_tag(tag: u8) -> Option<Self> {
        Some(match tag {
            1 => Self::Panicked,
            2 => Self::ReplyTooLarge,
            3 => Self::Malformed,
            4 => Self::UnknownSession,
            5 => Self::AlreadyAnswered,
            6 => Self::SessionWindow,
            7 => Self::RequestReused,
            8 => Self::KeyReused,
            9 => Self::ReplyDropped,
            10 => Self::Locked,
            11 => Self::Fenced,
            12 => Self::Moved,
            13 => Self::Undone,
            14 => Self::NotYet,
            15 => Self::Busy,
            16 => Self::OutOfTurn,
            17 => Self::Quarantined,
            18 => Self::Deferred,
            19 => Self::TooManyKeys,
            20 => Self::NothingChanged,
            _ => return None,
        })
    }
}

/// Appends a kept reply.
#[inline]
pub(crate) fn put_reply(out: &mut Vec<u8>, reply: &Result<impl AsRef<[u8]>, Rejection>) {
    match reply {
        Ok(bytes) => {
            out.push(0);
            put_bytes(out, bytes.as_ref());
        }
        Err(rejection) => out.push(rejection.tag()),
    }
}

/// Reads what [`put_reply`] wrote.
pub(crate) fn take_reply(input: &mut Bytes) -> Result<Reply, DecodeError> {
    match take_u8(input)? {
        // The reply is copied, so that it does not keep the tables in memory.
        0 => Ok(Ok(Bytes::copy_from_slice(&take_bytes(input)?))),
        tag => {
            Rejection::of_tag(tag).map(Err).ok_or(DecodeError::UnknownTag { what: "reply", tag })
        }
    }
}
