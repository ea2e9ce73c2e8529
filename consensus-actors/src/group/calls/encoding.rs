//! Encoding of commands, queries, keys and replies.

use std::cell::RefCell;

use bytes::Bytes;
use consensus_core::{
    Index, Outcome, ReadLevel, StateMachine,
    client::Ask,
    msgpack::{read_value, write_command},
    operation_name,
    replica::KEY_BYTES_MAX,
    transaction::TransactionQuery,
};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    base::error::{Code, Error, Result},
    config::constants::COMMAND_BYTES_MAX,
};

thread_local! {
    /// The buffer in which commands and queries are encoded, before they are copied to a buffer of
    /// their own length.
    static SCRATCH: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The capacity of the buffer that is kept for the next call.
const SCRATCH_BYTES: usize = 16 << 10;

/// Encodes a command, a query, a decided value or the like. Refuses a value that would be decoded
/// as a different one.
pub(crate) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes> {
    encode_with(|bytes| write_command(bytes, value).map_err(rmp_serde::encode::Error::from))
}

/// Encodes the result of something that has already happened. It does not check that the value can
/// be decoded, because replicas of all releases must store the same bytes.
pub(crate) fn encode_outcome(value: &impl Serialize) -> Result<Bytes> {
    encode_with(|bytes| rmp_serde::encode::write_named(bytes, value))
}

fn encode_with(
    write: impl FnOnce(&mut Vec<u8>) -> std::result::Result<(), rmp_serde::encode::Error>,
) -> Result<Bytes> {
    // The encoding of an argument may call this function again.
    let mut bytes = SCRATCH.take();
    bytes.clear();
    let written = write(&mut bytes)
        .map_err(|error| Error::invalid(format!("the arguments cannot be encoded: {error}")));
    let encoded =
        written.and_then(|()| check_size(bytes.len())).map(|()| Bytes::copy_from_slice(&bytes));
    bytes.shrink_to(SCRATCH_BYTES);
    SCRATCH.set(bytes);
    encoded
}

/// Checks the size of a call with the key of its state, or of a transaction's calls to one group.
#[inline]
pub(crate) fn check_size(bytes: usize) -> Result {
    if bytes <= COMMAND_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "the arguments take {bytes} bytes, but the limit is {COMMAND_BYTES_MAX}; send less in \
         one call, or a reference to the data"
    );
    Err(Error::new(Code::TooLarge, message))
}

/// Returns the encoded command or query of a request.
pub(crate) fn operation(ask: &Ask) -> &Bytes {
    static NOTHING: Bytes = Bytes::new();
    match ask {
        Ask::Command(bytes)
        | Ask::Keyed { command: bytes, .. }
        | Ask::Query { query: bytes, .. } => bytes,
        Ask::Admin(_) => &NOTHING,
    }
}

/// Creates a request whose answer has a token for all that was committed before the call.
pub(crate) fn read_index_request() -> Ask {
    // Every group answers this query, and no lock delays it.
    let query = TransactionQuery::IsUnchanged { since: Index::ZERO, queries: Vec::new() };
    Ask::Query { query: query.to_request(), level: ReadLevel::Linearizable }
}

/// Creates the request for a command with an idempotency key.
pub(crate) fn keyed_command_request<C: Serialize + DeserializeOwned>(
    key: &str,
    command: &C,
) -> Result<Ask> {
    let key = idempotency_key(key)?;
    encode(command).map(|command| Ask::Keyed { key, command })
}

/// Checks an idempotency key and returns its bytes.
pub(crate) fn idempotency_key(key: &str) -> Result<Bytes> {
    if key.is_empty() || key.len() > KEY_BYTES_MAX {
        let message = format!(
            "an idempotency key must have 1 to {KEY_BYTES_MAX} bytes, but this one has {}",
            key.len()
        );
        return Err(Error::new(Code::InvalidKey, message));
    }
    Ok(Bytes::copy_from_slice(key.as_bytes()))
}

/// Creates the request for a command.
pub(crate) fn command_request<C: Serialize + DeserializeOwned>(command: &C) -> Result<Ask> {
    encode(command).map(Ask::Command)
}

/// Creates the request for a query, at the level that the query declares.
pub(crate) fn query_request<S: StateMachine>(query: &S::Query) -> Result<Ask> {
    let query = encode(query)?;
    let level = S::read_level(operation_name(&query).unwrap_or_default());
    Ok(Ask::Query { query, level })
}

pub(crate) fn decode<R: DeserializeOwned>(reply: &[u8]) -> Result<R> {
    read_value(reply).map_err(|error| {
        let message = format!(
            "the reply cannot be decoded: {error}; use a client built from the same version as the \
             nodes"
        );
        Error::new(Code::Undecodable, message).having(Outcome::Applied)
    })
}
