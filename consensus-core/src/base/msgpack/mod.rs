//! Named MessagePack for commands, queries, replies and states. Values that would be read back as
//! something else are refused.
//!
//! The bytes are those of `rmp_serde`. It writes some values that it cannot read: `Some(None)` and
//! `Some(())` become `None`, and its reader has a limit of depth. A [`Serialize`] implementation
//! shows such a value while it is written, so the value is refused there, with the path of its
//! field.
//!
//! Some types read `Some(None)` all the same, by a `deserialize_with` of their own. This only shows
//! when the value is read. So where the type can be read, that is tried before the value is
//! refused. Reading also finds problems that never show while a value is written, such as a field
//! that is left out and has no default: see [`Draft::save`](crate::snapshot::Draft::save).

mod comparing;
mod deserializer;
mod error;
mod flat;
mod items;
mod nesting;
mod nils;
mod path;
mod serializer;

use std::io::{BufWriter, Read, Write};

pub(crate) use comparing::{compare, is_reordered};
pub(crate) use deserializer::Deserializer;
pub use error::EncodeError;
pub(crate) use flat::{read_flat, read_flat_with_key};
pub use nesting::single_values;
pub(crate) use nesting::{first_value, is_deeper, is_wholly_known};
pub use nils::{Nils, Places};
use rmp_serde::decode::Error;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use self::serializer::encode;

/// The most levels of lists, maps, structs and enums with data in a command, a query or a decision.
///
/// JSON documents have up to 128. Replicas and callers run on threads of 2 MiB by default. Such a
/// thread can read this many levels even in a debug build, where a level takes 8 KiB and more.
pub const COMMAND_DEPTH_MAX: u16 = 160;

/// The most levels in a reply. A reply may contain an argument of a command.
pub(crate) const REPLY_DEPTH_MAX: u16 = 192;

/// The most levels in a state. The reader of states accepts no more.
///
/// It needs a thread with [`STATE_STACK_BYTES`].
pub const STATE_DEPTH_MAX: u16 = 1023;

/// The stack that a thread needs to write states or read them back.
pub const STATE_STACK_BYTES: usize = 64 << 20;

/// Appends a command, a query or a decision to `out`.
///
/// # Errors
/// [`EncodeError`] for a value that would be read back as something else. Then `out` has a part of
/// it.
pub fn write_command<T: Serialize + DeserializeOwned>(
    out: &mut Vec<u8>,
    command: &T,
) -> Result<(), EncodeError> {
    let start = out.len();
    match encode(&mut *out, command, COMMAND_DEPTH_MAX, Nils::Refused) {
        Ok(_) => Ok(()),
        Err(error) if error.may_read_back() => {
            out.truncate(start);
            read_back(out, command, COMMAND_DEPTH_MAX).map(drop)
        }
        Err(error) => Err(error),
    }
}

/// Appends a reply to `out`. Unless it `is_checked`, it is written even if it would be read back as
/// something else.
///
/// # Errors
/// [`EncodeError`] for a value that might be read back as something else.
#[inline]
pub(crate) fn write_reply(
    out: &mut Vec<u8>,
    reply: &impl Serialize,
    is_checked: bool,
) -> Result<(), EncodeError> {
    let (depth, nils) = match is_checked {
        true => (REPLY_DEPTH_MAX, Nils::Refused),
        false => (u16::MAX, Nils::Ignored),
    };
    encode(out, reply, depth, nils).map(drop)
}

/// Writes a state. With [`Nils::noted`], returns what [`compare`] needs.
pub(crate) fn write_state(
    out: &mut dyn Write,
    state: &impl Serialize,
    nils: Nils,
) -> Result<Nils, EncodeError> {
    write_stream(BufWriter::new(out), state, nils)
}

/// Writes a state without a buffer, so that an error of `out` has the path of the refused value.
pub(crate) fn write_unbuffered(
    out: &mut dyn Write,
    state: &impl Serialize,
    nils: Nils,
) -> Result<Nils, EncodeError> {
    write_stream(BufWriter::with_capacity(0, out), state, nils)
}

/// All streams have this one type, so that a state's `Serialize` code is compiled once for them.
fn write_stream(
    mut out: BufWriter<&mut dyn Write>,
    state: &impl Serialize,
    nils: Nils,
) -> Result<Nils, EncodeError> {
    let written = encode(&mut out, state, STATE_DEPTH_MAX, nils);
    // Dropping the buffer would write it, also after an error.
    let (out, rest) = out.into_parts();
    let nils = written?;
    out.write_all(&rest.unwrap_or_default()).map_err(<EncodeError as serde::ser::Error>::custom)?;
    Ok(nils)
}

/// Appends `value` to `out`, and reads it back.
///
/// # Errors
/// [`EncodeError`] if another value is read, or none can be read.
pub(crate) fn read_back<T: Serialize + DeserializeOwned>(
    out: &mut Vec<u8>,
    value: &T,
    depth: u16,
) -> Result<T, EncodeError> {
    let start = out.len();
    let nils = encode(&mut *out, value, depth, Nils::noted())?;
    let written = out.get(start..).unwrap_or_default();
    let read: T = read_value(written)
        .map_err(|error| EncodeError::unreadable(&locate::<T>(&mut &*written, error)))?;
    match compare(&read, &mut &*written, &nils) {
        Err(_) if is_reordered(&read, &mut &*written, &nils) => Ok(read),
        compared => compared.map(|()| read),
    }
}

/// Reads a value from the start of `encoded`.
///
/// # Errors
/// The bytes are not such a value.
#[inline]
pub fn read_value<'de, T: Deserialize<'de>>(encoded: &'de [u8]) -> Result<T, Error> {
    T::deserialize(&mut Deserializer::of_slice(encoded))
}

/// Reads a value from `stream`, and no byte after it.
pub(crate) fn read_stream<T: DeserializeOwned>(stream: &mut dyn Read) -> Result<T, Error> {
    T::deserialize(&mut Deserializer::of_stream(stream))
}

/// Adds to `error` where the encoding does not fit its type.
pub(crate) fn locate<T: DeserializeOwned>(encoded: &mut dyn Read, error: Error) -> Error {
    let mut deserializer = Deserializer::of_stream(encoded).with_path();
    let Err(located) = T::deserialize(&mut deserializer) else { return error };
    match deserializer.path() {
        path if path.is_empty() => error,
        path => Error::Syntax(format!("{located} at `{path}`")),
    }
}
