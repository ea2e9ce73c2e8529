//! Sends calls in the order in which they were made. Short envelopes share one buffer.

use std::ops::Range;

use bytes::Bytes;

use super::{
    ATTEMPTS_MAX, Admin, Ask, CallError, CallId, Client, ClientEffect, Session,
    call::Call,
    order::{Blocked, OrderedBy},
};
use crate::{
    base::{
        backoff::Backoff,
        time::{Time, WallTime},
    },
    contract::membership::voters::NodeId,
    state::replica::{Envelope, Predecessors, Rejection, SESSION_WINDOW},
};

/// The maximum size of a command that shares a buffer with others. One long call keeps the whole
/// buffer in memory.
const SHARED_BYTES_MAX: usize = 4 << 10;

/// By how much lost attempts can lengthen the wait for an answer.
const TIME_LIMIT_FACTOR_MAX: u32 = 32;

/// The result for a call that was ready to be sent.
enum SendDecision {
    /// It waits for a node that can take it, for a session, for space in the session's window, or
    /// for an earlier command to its key.
    Wait,
    /// It is a batch of which only some commands may have to wait for earlier ones.
    Split,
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
        // The list is almost sorted already.
        let mut ready = std::mem::take(&mut self.ready);
        ready.sort_unstable_by_key(|id| self.calls.get(*id).map(|call| call.place.rank));
        // The log keeps the buffer, so it should have no spare capacity.
        let sizes = ready.iter().filter_map(|id| self.calls.get(*id)).map(Call::new_envelope_size);
        let mut buffer = Vec::with_capacity(sizes.filter(|size| *size <= SHARED_BYTES_MAX).sum());
        let mut dispatches = Vec::with_capacity(ready.len());
        let mut splits = Vec::new();
        ready.retain(|id| match self.prepare(*id, &mut buffer) {
            SendDecision::Wait => true,
            SendDecision::Split => {
                splits.push(*id);
                false
            }
            SendDecision::Send(dispatch) => {
                dispatches.push((*id, dispatch));
                false
            }
            SendDecision::Ended => false,
        });
        self.ready = ready;
        buffer.shrink_to_fit();
        let buffer = Bytes::from(buffer);
        for (id, dispatch) in dispatches {
            self.send(id, dispatch, now, &buffer, out);
        }
        if splits.is_empty() {
            return;
        }
        for id in splits {
            self.finish_batch(id, Err(CallError::Rejected(Rejection::OutOfTurn)), out);
        }
        self.flush(now, wall, out);
    }

    /// Opens a session if a command needs one and none is open or opening.
    fn open_session(&mut self, wall: WallTime) {
        if !matches!(self.session, Session::Closed) {
            return;
        }
        let wants_session = |call: &Call<W>| {
            call.needs_session() || (self.numbers_keyed(call) && self.has_predecessor(&call.place))
        };
        if self.ready.iter().any(|id| self.calls.get(*id).is_some_and(wants_session)) {
            self.session = Session::Opening(self.start(Call::opening_session(wall), None));
        }
    }

    /// Returns whether a command with an idempotency key gets a number once a session is open.
    fn numbers_keyed(&self, call: &Call<W>) -> bool {
        self.ordered_by == OrderedBy::Predecessors && call.may_use_session()
    }

    /// Decides whether a ready call can be sent, and appends its envelope to `buffer`.
    fn prepare(&mut self, id: CallId, buffer: &mut Vec<u8>) -> SendDecision {
        if self.ordered_by != OrderedBy::Predecessors
            && self.calls.get(id).is_some_and(Call::is_keyed)
        {
            // The receiver could not read its number either.
            self.release_number(id);
        }
        let Some(call) = self.calls.get(id) else { return SendDecision::Ended };
        let Some(to) = self.routing.target_of(call) else { return SendDecision::Wait };
        if call.sent >= ATTEMPTS_MAX {
            return self.on_attempts_exhausted(id);
        }
        // The session in which the call now gets a number.
        let new_session = match self.session {
            Session::Open(session) if call.needs_session() || self.numbers_keyed(call) => {
                Some(session)
            }
            Session::Opening(_) | Session::Closed if call.needs_session() => {
                return SendDecision::Wait;
            }
            Session::Open(_) | Session::Opening(_) | Session::Closed => None,
        };
        // The replicas would refuse a number beyond the window. Wait until the oldest call ends.
        let oldest = self.unanswered.oldest();
        if new_session.is_some() && self.unanswered.next().0 - oldest.0 >= SESSION_WINDOW {
            return SendDecision::Wait;
        }
        let session = new_session.or_else(|| Some(call.identity?.0));
        let predecessors = match self.predecessors(call, session) {
            Ok(predecessors) => predecessors,
            Err(blocked) => return self.on_blocked(id, blocked),
        };

        let Some(call) = self.calls.get_mut(id) else { return SendDecision::Ended };
        call.place.is_on_course = true;
        if let Some(session) = new_session {
            call.identity = Some((session, self.unanswered.push()));
        }
        let had_predecessors = call.envelope.as_deref().is_some_and(Envelope::has_predecessors);
        if new_session.is_some() || had_predecessors || !predecessors.is_empty() {
            call.take_out_of_envelope();
        }
        if call.envelope.is_some() {
            return SendDecision::Send(Dispatch { to, envelope: None });
        }
        let predecessors = Predecessors(&predecessors);
        if call.new_envelope_size() <= SHARED_BYTES_MAX {
            let envelope = call.encode_envelope(oldest, predecessors, buffer);
            return SendDecision::Send(Dispatch { to, envelope });
        }
        let mut own = Vec::new();
        if let Some(at) = call.encode_envelope(oldest, predecessors, &mut own) {
            call.set_envelope(&own.into(), at);
        }
        SendDecision::Send(Dispatch { to, envelope: None })
    }

    /// Handles a call that must wait for an earlier command to one of its keys.
    fn on_blocked(&mut self, id: CallId, Blocked { is_behind_lock }: Blocked) -> SendDecision {
        let Some(call) = self.calls.get_mut(id) else { return SendDecision::Ended };
        if call.place.lines.len() > 1 && call.open.is_empty() {
            return SendDecision::Split;
        }
        // At its deadline, the caller then learns the cause.
        call.is_locked = is_behind_lock;
        self.release_old_number(id);
        SendDecision::Wait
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
