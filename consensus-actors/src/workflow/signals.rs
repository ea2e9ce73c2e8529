//! The signals that a run has accepted, and that its function has not received yet.

use std::collections::VecDeque;

use bytes::Bytes;
use consensus_core::internal::TriggerKind;
use serde::{Deserialize, Serialize, Serializer};

use super::{
    commands::Refusal,
    limits::{
        NAME_BYTES_MAX, SENT_SIGNAL_BYTES_MAX, SIGNAL_BYTES_MAX, SIGNAL_OVERHEAD_BYTES,
        SIGNALS_MAX, VALUE_BYTES_MAX,
    },
    record::RunCx,
};

/// It is stored as the list of their names and values, the oldest first.
#[derive(Clone, Default, Deserialize)]
#[serde(from = "VecDeque<(String, Bytes)>")]
pub(super) struct Signals {
    unread: VecDeque<(String, Bytes)>,
    /// The total length of the values.
    bytes: usize,
}

impl From<VecDeque<(String, Bytes)>> for Signals {
    fn from(unread: VecDeque<(String, Bytes)>) -> Self {
        Self { bytes: unread.iter().map(|(_, value)| value.len()).sum(), unread }
    }
}

impl Serialize for Signals {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        self.unread.serialize(output)
    }
}

impl Signals {
    pub(super) fn is_empty(&self) -> bool {
        self.unread.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(String, Bytes)> {
        self.unread.iter()
    }

    /// Adds a signal. Others never keep out the one that `is_awaited`.
    pub(super) fn add(
        &mut self,
        name: String,
        value: Bytes,
        is_awaited: bool,
        cx: &mut dyn RunCx,
    ) -> Result<(), Refusal> {
        Self::check_size(&name, &value)?;
        if !is_awaited {
            self.check_room(value.len(), cx)?;
        }
        self.push(name, value);
        Ok(())
    }

    /// Adds a signal unless a caller would have to wait for that.
    pub(super) fn add_if_room(&mut self, name: String, value: Bytes) {
        if Self::check_size(&name, &value).is_ok() && self.has_room(value.len()) {
            self.push(name, value);
        }
    }

    fn push(&mut self, name: String, value: Bytes) {
        self.bytes += value.len();
        self.unread.push_back((name, value));
    }

    fn has_room(&self, value_bytes: usize) -> bool {
        self.unread.len() < SIGNALS_MAX && self.bytes + value_bytes <= SIGNAL_BYTES_MAX
    }

    pub(super) fn check_size(name: &str, value: &[u8]) -> Result<(), Refusal> {
        let is_too_large = value.len() > VALUE_BYTES_MAX || name.len() > NAME_BYTES_MAX;
        if is_too_large { Err(Refusal::TooLarge) } else { Ok(()) }
    }

    fn check_room(&self, value_bytes: usize, cx: &mut dyn RunCx) -> Result<(), Refusal> {
        if self.has_room(value_bytes) {
            return Ok(());
        }
        if cx.has_former_rules() {
            return Err(Refusal::TooManySignals);
        }
        // A delivery must not wait, since the message for which the run waits may be behind it.
        let is_message = cx.trigger().is_some_and(|trigger| trigger.kind != TriggerKind::Other);
        if !is_message {
            cx.refuse_as_busy();
        }
        let total = self.bytes + value_bytes + self.unread.len() * SIGNAL_OVERHEAD_BYTES;
        if is_message && total <= SENT_SIGNAL_BYTES_MAX {
            Ok(())
        } else {
            Err(Refusal::TooManySignals)
        }
    }

    /// Removes the oldest signal that has one of these names.
    pub(super) fn take(&mut self, names: &[String]) -> Option<(String, Bytes)> {
        let place = self.unread.iter().position(|(unread, _)| names.contains(unread))?;
        let (name, value) = self.unread.remove(place)?;
        self.bytes -= value.len();
        if self.unread.is_empty() {
            self.unread.shrink_to_fit();
        }
        Some((name, value))
    }
}
