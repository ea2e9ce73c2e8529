//! Ends calls at their deadlines, and decides when an unanswered call is sent again.

use super::{CallId, Client, ClientEffect, call::Call};
use crate::base::time::Time;

impl<W> Client<W> {
    /// Finishes the calls of a client whose deadline has passed. A host calls this instead of
    /// [`Client::tick`] while it knows that sending a call again cannot help.
    pub fn expire_calls(&mut self, now: Time, out: &mut Vec<ClientEffect<W>>) {
        self.close_batch();
        for id in self.calls.keys_where(|call| call.is_over(now)) {
            self.expire(now, id, out);
        }
    }

    /// Finishes calls whose deadline has passed, and marks calls that must be sent again.
    pub fn tick(&mut self, now: Time, out: &mut Vec<ClientEffect<W>>) {
        self.close_batch();
        let is_over = |call: &Call<W>| call.is_over(now);
        let is_due = |call: &Call<W>| call.due.is_some_and(|due| now >= due);
        for id in self.calls.keys_where(|call| is_over(call) || is_due(call)) {
            match self.calls.get(id).is_some_and(is_over) {
                true => self.expire(now, id, out),
                false if self.is_queued(now, id) => {}
                false => self.make_ready(id),
            }
        }
    }

    /// Returns whether an unanswered call is behind others whose replies are still coming. Then the
    /// leader is only slow, and a copy of the call would make it slower.
    fn is_queued(&self, now: Time, id: CallId) -> bool {
        let Some(call) = self.calls.get(id) else { return false };
        let last_reply = if call.is_query() { self.last_query } else { self.last_command };
        let Some((last, replied_at)) = last_reply else { return false };
        last < id
            && now < replied_at + self.retry_times.retry_after
            && call.open.unanswered() == call.sent
    }

    fn expire(&mut self, now: Time, id: CallId, out: &mut Vec<ClientEffect<W>>) {
        let Some(call) = self.calls.get(id) else { return };
        let error = call.deadline_error(now, self.leader());
        self.finish(id, Err(error), out);
    }
}
