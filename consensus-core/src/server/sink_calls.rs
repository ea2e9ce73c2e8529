//! How a leader learns that the handler of a sink makes a call.
//!
//! A full outbox waits for its sinks, so it must not refuse what they wait for. The caller's node
//! marks each attempt of such a call. The leader removes the mark and remembers the ticket, so the
//! log, the sessions and the idempotency keys see an ordinary command.

use bytes::Bytes;

use super::Server;
use crate::{client::CallId, contract::process::Ticket, state::replica::FROM_SINK};

impl<C, R> Server<C, R> {
    /// Lets one message fill the outbox, or ends that. It is a fault in the simulation of a service.
    pub fn set_outbox_shrunk(&mut self, is_shrunk: bool) {
        self.replica.set_outbox_shrunk(is_shrunk);
    }

    /// Marks an attempt if a sink makes its call.
    #[inline]
    pub(super) fn mark_if_from_sink(&self, call: CallId, entry: &mut Bytes) {
        if self.client.is_from_sink(call) {
            *entry = with_mark_toggled(entry);
        }
    }

    /// Removes the mark from an entry. The ticket keeps it, because an entry that has waited
    /// for a lock, a backup or a hand-over is checked again.
    #[inline]
    pub(super) fn take_mark_of_sink(&mut self, ticket: Ticket, entry: &mut Bytes) {
        let is_marked = entry.first().is_some_and(|tag| tag & FROM_SINK != 0);
        if !is_marked {
            return;
        }
        self.tickets_of_sinks.insert(ticket);
        *entry = with_mark_toggled(entry);
    }
}

fn with_mark_toggled(entry: &[u8]) -> Bytes {
    let mut toggled = entry.to_vec();
    if let Some(tag) = toggled.first_mut() {
        *tag ^= FROM_SINK;
    }
    toggled.into()
}
