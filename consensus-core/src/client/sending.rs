//! Sends calls in the order in which they were made. Short envelopes share one buffer.

use std::ops::Range;

use bytes::Bytes;

use super::{ATTEMPTS_MAX, Admin, Ask, CallId, Client, ClientEffect, Session, call::Call};
use crate::{
    base::{
        backoff::Backoff,
        time::{Time, WallTime},
    },
    contract::membership::voters::NodeId,
    state::replica::SESSION_WINDOW,
};

/// The maximum size of a command that shares a buffer with others. One long call keeps the whole
/// buffer in memory.
const SHARED_BYTES_MAX: usize = 4 << 10;

/// By how much lost attempts can lengthen the wait for an answer.
const TIME_LIMIT_FACTOR_MAX: u32 = 32;

/// The result for a call that was ready to be sent.
enum SendDecision {
    /// It waits for a node that can take it, for a session, or for space in the session's window.
    Wait,
    Send(Dispatch),
    Ended,
}

/// The destination of a call, and the position of a new envelope in the buffer.
struct Dispatch {
    to: NodeId,
    envelope: Option<Range<usize>>,
}

impl<W> Client<W> {
    /// Sends all calls that are ready: commands to the leader if there is one, queries to the local
    /// replica.
    pub fn flush(&mut self, now: Time, wall: WallTime, out: &mut Vec<ClientEffect<W>>) {
        self.close_batch();
        if self.ready.is_empty() {
            return;
        }
        if !self.routing.has_target() {
            // Waiting calls may have ended.
            if self.ready.len() > 2 * self.calls.len() {
                self.ready.retain(|id| self.calls.contains(*id));
            }
            return;
        }
        if self.leader().is_some() {
            self.open_session(wall);
        }
        // Sort by call. The list is almost sorted already.
        let mut ready = std::mem::take(&mut self.ready);
        ready.sort_unstable();
        // The log keeps the buffer, so it should have no spare capacity.
        let sizes = ready.iter().filter_map(|id| self.calls.get(*id)).map(Call::new_envelope_size);
        let mut buffer = Vec::with_capacity(sizes.filter(|size| *size <= SHARED_BYTES_MAX).sum());
        let mut dispatches = Vec::with_capacity(ready.len());
        ready.retain(|id| match self.prepare(*id, &mut buffer) {
            SendDecision::Wait => true,
            SendDecision::Send(dispatch) => {
                dispatches.push((*id, dispatch));
                false
            }
            SendDecision::Ended => false,
        });
        self.ready = ready;
        if !self.ready.is_empty() {
            buffer.shrink_to_fit();
        }
        let buffer = Bytes::from(buffer);
        for (id, dispatch) in dispatches {
            self.send(id, dispatch, now, &buffer, out);
        }
    }

    /// Opens a session if a command needs one and none is open or opening.
    fn open_session(&mut self, wall: WallTime) {
        if !matches!(self.session, Session::Closed) {
            return;
        }
        let mut ready = self.ready.iter();
        if ready.any(|id| self.calls.get(*id).is_some_and(Call::needs_session)) {
            self.session = Session::Opening(self.start(Call::new(None, None, wall, None)));
        }
    }

    /// Decides whether a ready call can be sent, and appends its envelope to `buffer`.
    fn prepare(&mut self, id: CallId, buffer: &mut Vec<u8>) -> SendDecision {
        let Some(call) = self.calls.get_mut(id) else { return SendDecision::Ended };
        let Some(to) = self.routing.target_of(call) else { return SendDecision::Wait };
        if call.sent >= ATTEMPTS_MAX {
            return self.on_attempts_exhausted(id);
        }
        if call.envelope.is_some() {
            return SendDecision::Send(Dispatch { to, envelope: None });
        }
        let identity = match (self.session, call.needs_session()) {
            (_, false) => None,
            (Session::Open(session), true) => {
                // The replicas would refuse a number beyond the window. Wait until the oldest call
                // ends.
                let oldest = self.unanswered.oldest();
                if self.unanswered.next().0 - oldest.0 >= SESSION_WINDOW {
                    return SendDecision::Wait;
                }
                Some((session, self.unanswered.push(), oldest))
            }
            (Session::Opening(_) | Session::Closed, true) => return SendDecision::Wait,
        };
        if call.new_envelope_size() <= SHARED_BYTES_MAX {
            return SendDecision::Send(Dispatch {
                to,
                envelope: call.encode_envelope(identity, buffer),
            });
        }
        let mut own = Vec::new();
        if let Some(at) = call.encode_envelope(identity, &mut own) {
            call.set_envelope(&own.into(), at);
        }
        SendDecision::Send(Dispatch { to, envelope: None })
    }

    /// Handles a call without attempts left. A caller's call ends at its deadline. The client's own
    /// call has none: it is removed, and a new one starts.
    fn on_attempts_exhausted(&mut self, id: CallId) -> SendDecision {
        if self.calls.get(id).is_some_and(|call| call.deadline.is_some()) {
            return SendDecision::Wait;
        }
        self.remove_call(id);
        SendDecision::Ended
    }

    /// Sends a call. A new envelope is in `buffer`.
    fn send(
        &mut self,
        id: CallId,
        Dispatch { to, envelope }: Dispatch,
        now: Time,
        buffer: &Bytes,
        out: &mut Vec<ClientEffect<W>>,
    ) {
        let routing = self.routing;
        let numbering = self.numbering;
        let Some(call) = self.calls.get_mut(id) else { return };
        let attempt = numbering.attempt(id, call.sent);
        call.is_ready = false;
        if let Some(envelope) = envelope {
            call.set_envelope(buffer, envelope);
        }
        if let Some(Ask::Admin(admin)) = &call.ask
            && admin.is_met_by(to, call.first_target)
        {
            self.finish(id, Ok(Admin::reply(Some(to)).into()), out);
            return;
        }
        let Some(request) = call.request() else { return };

        let is_answer_certain = routing.local == Some(to) && call.is_query();
        call.open.insert(attempt);
        // Only unanswered attempts extend the wait. A leader that answers, even with a refusal,
        // loses no requests.
        let lost = call.open.unanswered() - 1;
        let shortest = self.retry_times.retry_after;
        let time_limit = Backoff::new(shortest, shortest * TIME_LIMIT_FACTOR_MAX).pause(lost);
        call.due = (!is_answer_certain).then_some(now + time_limit);
        call.sent += 1;
        call.first_target.get_or_insert(to);
        out.push(ClientEffect::Request { to, attempt, call: id, request });
    }
}
