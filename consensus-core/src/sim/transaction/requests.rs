//! Requests to groups, as clients send them: each command is applied once, although messages are
//! lost, late or repeated.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;

use super::{
    calls::GROUPS,
    world::{SimEvent, World},
};
use crate::{
    base::{codec::Encode, time::Time},
    contract::log::Index,
    protocols::sim_hooks::fault::Fault,
    sim::common::failure::Failure,
    state::{
        replica::{Body, Envelope, Rejection, Reply, RequestId, SessionId},
        transaction::{Effect, TransactionId},
    },
};

/// How long a client waits for an answer before it sends a request again. The time doubles.
const RETRY: Duration = Duration::from_millis(60);

/// A process that sends requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Client {
    /// The session with each group.
    pub(super) sessions: Vec<Session>,
    /// How many milliseconds its wall clock is ahead.
    pub(super) ahead: i64,
}

/// A session with a group.
#[derive(Clone, Debug)]
pub(super) struct Session {
    pub(super) id: SessionId,
    /// The number of the last request.
    pub(super) last: u64,
    /// The requests without an answer.
    pub(super) unanswered: BTreeSet<u64>,
}

/// What a request asks of a group, without the client's identity.
#[derive(Clone, Debug)]
pub(super) enum Content {
    /// A command.
    Command(Bytes),
    /// A command with an idempotency key.
    Keyed(u64, Bytes),
    /// A query.
    Query(Bytes),
}

/// A request as it is sent.
#[derive(Clone, Debug)]
pub(super) enum Message {
    /// An entry for the log.
    Entry(Bytes),
    /// A query, which the leader answers.
    Query(Bytes),
}

/// Who waits for an answer.
#[derive(Clone, Copy, Debug)]
pub(super) enum Waiter {
    /// The coordinator of a transaction that has requested this effect.
    Coordinator(TransactionId, Effect),
    /// A leader that finishes a transaction.
    Leader(super::groups::Duty),
    /// The caller of a single operation.
    Caller(usize),
    Nobody,
}

/// A request without an answer.
#[derive(Clone, Debug)]
pub(super) struct Request {
    client: usize,
    to: usize,
    /// Its number in the session.
    number: Option<u64>,
    message: Message,
    pub(super) waiter: Waiter,
    /// When the client gives up.
    until: Time,
    sent: u32,
}

impl<const LAZY: bool> World<LAZY> {
    /// Sends a request of a client to a group, again and again until there is an answer.
    pub(super) fn request(
        &mut self,
        client: usize,
        to: usize,
        content: Content,
        waiter: Waiter,
        until: Time,
    ) {
        let ahead = self.clients.get(client).map_or(0, |client| client.ahead);
        let at = self.wall(ahead);
        let session = self.clients.get_mut(client).and_then(|client| client.sessions.get_mut(to));
        let Some(session) = session else { return };
        let (message, number) = match content {
            Content::Query(query) => (Message::Query(query), None),
            Content::Keyed(key, command) => {
                let digest = u128::from(twox_hash::XxHash3_64::oneshot(&command));
                let key = Bytes::copy_from_slice(&key.to_le_bytes());
                let body = Body::Keyed { key, digest, command };
                (Message::Entry(Envelope { at, body }.encoded().into()), None)
            }
            Content::Command(command) => {
                session.last += 1;
                session.unanswered.insert(session.last);
                let low = session.unanswered.first().copied().unwrap_or(session.last);
                let request = RequestId(session.last);
                let low = RequestId(low);
                let body = Body::InSession { session: session.id, request, low, command };
                (Message::Entry(Envelope { at, body }.encoded().into()), Some(session.last))
            }
        };
        self.last_request += 1;
        let request = Request { client, to, number, message, waiter, until, sent: 0 };
        self.requests.insert(self.last_request, request);
        self.send(self.last_request);
    }

    fn send(&mut self, number: u64) {
        let now = self.now;
        let Some(request) = self.requests.get_mut(&number) else { return };
        request.sent += 1;
        let to = request.to;
        let sent = request.sent;
        let until = request.until;
        let message = request.message.clone();
        let pause = RETRY * 2_u32.pow(sent.min(5) - 1);
        let again = SimEvent::SendAgain { request: number, sent };
        self.schedule((now + pause).min(until.max(now)), again);
        let event = SimEvent::Arrive { to, request: number, message };
        self.transmit(event);
    }

    /// Lets a message arrive. It may be lost, late or repeated.
    pub(super) fn transmit(&mut self, event: SimEvent) {
        self.tally.messages += 1;
        let copies = 1 + usize::from(self.fault_happens(Fault::Duplication, 50));
        for event in std::iter::repeat_n(event, copies) {
            if self.fault_happens(Fault::Loss, 80) {
                continue;
            }
            let most = if self.fault_happens(Fault::Delay, 30) { 2_000 } else { 8 };
            self.schedule_soon(most, event);
        }
    }

    /// Sends a request again if it has no answer, or gives it up.
    pub(super) fn on_send_again(&mut self, number: u64, sent: u32) -> Result<(), Failure> {
        let Some(request) = self.requests.get(&number).filter(|request| request.sent == sent)
        else {
            return Ok(());
        };
        if self.now < request.until {
            self.send(number);
            return Ok(());
        }
        self.end_request(number, None)
    }

    pub(super) fn on_answer(
        &mut self,
        number: u64,
        reply: Reply,
        index: Index,
    ) -> Result<(), Failure> {
        if reply == Err(Rejection::Locked) {
            let pause = self.random.between(Duration::from_millis(5), Duration::from_millis(40));
            if let Some(Request { sent, until, .. }) = self.requests.get(&number) {
                let at = (self.now + pause).min((*until).max(self.now));
                self.schedule(at, SimEvent::SendAgain { request: number, sent: *sent });
            }
            return Ok(());
        }
        self.end_request(number, Some((reply, index)))
    }

    fn end_request(&mut self, number: u64, reply: Option<(Reply, Index)>) -> Result<(), Failure> {
        let Some(request) = self.forget_request(number) else { return Ok(()) };
        match request.waiter {
            Waiter::Coordinator(id, effect) => self.on_coordinators_answer(id, effect, reply),
            Waiter::Leader(duty) => {
                self.on_leaders_answer(duty, reply);
                Ok(())
            }
            Waiter::Caller(call) => self.on_callers_answer(call, reply.map(|(reply, _)| reply)),
            Waiter::Nobody => Ok(()),
        }
    }

    /// Removes a request. Messages of it may still arrive.
    pub(super) fn forget_request(&mut self, number: u64) -> Option<Request> {
        let request = self.requests.remove(&number)?;
        let client = self.clients.get_mut(request.client);
        let session = client.and_then(|client| client.sessions.get_mut(request.to));
        if let Some((session, number)) = session.zip(request.number) {
            session.unanswered.remove(&number);
        }
        Some(request)
    }

    /// Removes the requests of a process that has ended.
    pub(super) fn forget_requests(&mut self, is_its: impl Fn(Waiter) -> bool) {
        let its = self.requests.iter().filter(|(_, request)| is_its(request.waiter));
        for number in its.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.forget_request(number);
        }
    }

    /// Gives each client the sessions that the groups have opened for it.
    pub(super) fn open_sessions(&mut self) {
        for client in 0..self.clients.len() {
            let ahead = self.draw_ahead();
            let id = SessionId::from(Index(client as u64 + 1));
            let sessions = vec![Session { id, last: 0, unanswered: BTreeSet::new() }; GROUPS + 1];
            if let Some(client) = self.clients.get_mut(client) {
                *client = Client { sessions, ahead };
            }
        }
    }
}
