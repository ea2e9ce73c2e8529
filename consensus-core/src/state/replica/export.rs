//! Hands out the states themselves, from a replica or from its snapshot.

use std::{
    io::{self, Read, Write},
    panic::{AssertUnwindSafe, catch_unwind},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{AnyState, Program, REPLY_BYTES_MAX, Replica, RestoreError};
use crate::{
    base::{codec::to_compact, msgpack::Nils},
    state::{effects::Tables, transaction::Parts},
};

/// The answer to [`EffectQuery::Export`](crate::effects::EffectQuery::Export). A failure is a part
/// of it, so that a scan can name the key.
#[derive(Debug, Serialize, Deserialize)]
pub enum ExportedState {
    /// The state as a snapshot has it.
    Encoded {
        /// See [`StateMachine::FORM`](crate::StateMachine::FORM).
        form: u32,
        /// The encoding.
        state: Bytes,
    },
    /// Why the state cannot be sent.
    Failed(String),
}

/// What a snapshot says before its states.
#[derive(Clone, Copy, Debug)]
pub struct SavedHead {
    /// The version of the program that the group has used.
    pub version: u32,
    /// The form of the states.
    pub form: u32,
    /// The number of messages in the outbox.
    pub messages: u64,
}

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns the encoded [`ExportedState`] of a key that has a state, or of the only state.
    pub(super) fn export_state(&self, key: Option<&str>) -> Bytes {
        let mut buffer =
            LimitedBuffer { is_exceeded: false, bytes: Vec::new(), bytes_max: REPLY_BYTES_MAX };
        let write = AssertUnwindSafe(|| match key {
            Some(key) => {
                let family = self.machine.copy(Some(&Parts::of_state(key)));
                family.write_to(&mut buffer, Nils::Ignored)
            }
            None => self.machine.write_to(&mut buffer, Nils::Ignored),
        });
        let exported = match catch_unwind(write) {
            Ok(Ok(_)) => {
                // A family begins with the header of its map, and the key.
                let start = key.map_or(0, |key| 1 + to_compact(key).len());
                let state = Bytes::copy_from_slice(buffer.bytes.get(start..).unwrap_or_default());
                ExportedState::Encoded { form: self.program.form(), state }
            }
            Ok(Err(_)) if buffer.is_exceeded => ExportedState::Failed(buffer.excess().to_string()),
            Ok(Err(error)) => ExportedState::Failed(error.to_string()),
            Err(_) => ExportedState::Failed("encoding it panics".to_owned()),
        };
        to_compact(&exported)
    }

    /// Reads a snapshot of this group up to its states, whatever their type.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn read_saved_head(&mut self, input: &mut dyn Read) -> Result<SavedHead, RestoreError> {
        self.program = Program::former(u32::MAX, &[]);
        let form = self.load_up_to_effects(input, false)?;
        let messages = if self.versions.has_effects() { Tables::count_messages(input)? } else { 0 };
        Ok(SavedHead { version: self.versions.program, form, messages })
    }
}

/// Stops the encoding of a large state early. Only an export shows the error.
pub(super) struct LimitedBuffer {
    pub(super) bytes: Vec<u8>,
    pub(super) bytes_max: usize,
    /// An encoder may replace the error of a write by one of its own.
    pub(super) is_exceeded: bool,
}

impl LimitedBuffer {
    fn excess(&self) -> io::Error {
        io::Error::other(format!(
            "it has over {} bytes, so export it from a backup",
            self.bytes_max
        ))
    }
}

impl Write for LimitedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > self.bytes_max {
            self.is_exceeded = true;
            return Err(self.excess());
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
