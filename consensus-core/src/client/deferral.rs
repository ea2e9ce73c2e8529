//! Sends a procedure again that has met the lock of a transaction.
//!
//! All procedures of a partition are in one line, although most use different states. If one that
//! waits for a lock kept its place, a single stuck transaction would stop the whole partition. So its
//! request ends with [`Deferred`](crate::replica::Rejection::Deferred), and later ones go on. The
//! repeat is a new request outside of the line, which the leader holds until the locks are free.

use super::{Ask, CallId, Client, Terms, call::Call};

impl<W> Client<W> {
    /// Repeats a single call that was deferred.
    pub(super) fn on_deferred(&mut self, id: CallId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let is_in_session = call.identity.is_some();
        // Without a session, an earlier attempt may still run. Only this call knows that it has one.
        if !is_in_session {
            call.is_locked = true;
            self.lines.remove(&call.place);
            call.place.lines.clear();
            return self.make_ready(id);
        }
        // The session keeps the rejection, so no attempt under that number can run any more.
        call.take_out_of_envelope();
        let ask = call.ask.clone().expect("only the call of a caller has a number");
        let terms = call.terms();
        if let Some(caller) = self.remove_call(id) {
            self.start_deferred(ask, caller, terms);
        }
    }

    pub(super) fn start_deferred(&mut self, ask: Ask, caller: W, terms: Terms) {
        let id = self.calls.push(Call { is_locked: true, ..Call::new(ask, caller, terms) });
        self.ready.push(id);
    }
}
