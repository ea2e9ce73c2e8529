//! The client side: where a call is sent, when it is repeated, and which result its caller gets.
//!
//! A [`Client`] serves all callers of one group in one process. It opens a session through the log
//! and numbers the commands in it. It sends commands to the leader that its own replica knows, and
//! repeats them under the same number if the leader changes or does not answer. Each call ends at
//! its deadline at the latest. Commands to one key take effect in the order of their calls.
//!
//! Queries go to the local replica, if there is one. That replica asks the leader only for the
//! index that it must have applied. If the local replica has no state, queries go to the leader.
//! While no leader is reachable, they go to any reachable replica.
//!
//! The client reports [`Outcome::NotApplied`] only if no attempt can have reached a log.

mod admin;
mod batching;
mod call;
mod call_table;
mod deferral;
mod effect;
mod error;
mod leader_discovery;
mod order;
mod routing;
mod sending;
pub(crate) mod timeouts;
mod unanswered;
mod wire;

use std::time::Duration;

pub use admin::Admin;
use batching::OpenBatch;
use bytes::Bytes;
use call::Call;
pub use call::{Ask, Sender, Terms};
use call_table::CallTable;
pub use effect::ClientEffect;
pub use error::CallError;
pub use leader_discovery::{BACKOFF, ClusterInfo, FORGET, LeaderDiscovery, Move, WATCH};
pub use order::OrderedBy;
use order::{Lines, Rank};
use routing::Routing;
use unanswered::Unanswered;
pub use wire::{Answered, Attempted, Failure, Request, Response};

use crate::{
    base::time::Time,
    contract::{
        error::{Outcome, SubmitError},
        membership::voters::NodeId,
        read::ReadLevel,
    },
    state::replica::{Rejection, SESSION_WINDOW, SessionId},
};

/// The id of a call of this client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(u64);

/// The id of one attempt to send a call. The answer repeats it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Attempt(pub u64);

/// The maximum number of attempts for a call.
const ATTEMPTS_MAX: u32 = 1 << 12;

/// The numbering of attempts. The number of an attempt contains that of its call, so no table is
/// needed.
#[derive(Clone, Copy, Debug)]
struct AttemptNumbers(u64);

impl AttemptNumbers {
    /// Returns the id of the next attempt for a call that was sent `sent` times before.
    fn attempt(self, CallId(call): CallId, sent: u32) -> Attempt {
        Attempt(self.0 + (call - 1) * u64::from(ATTEMPTS_MAX) + u64::from(sent))
    }

    /// Returns the call to which an attempt belongs.
    fn call(self, Attempt(attempt): Attempt) -> Option<CallId> {
        Some(CallId(attempt.checked_sub(self.0)? / u64::from(ATTEMPTS_MAX) + 1))
    }
}

/// The client's timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryTimes {
    /// How long the client waits for the answer to an attempt before it sends the call again. The
    /// time doubles with each unanswered attempt.
    pub retry_after: Duration,
    /// How long a refused call waits before it is sent again, unless the leader changes first.
    pub pause: Duration,
}

/// Sends the calls of one group for all callers in one process. `W` identifies a caller to the
/// host.
#[derive(Clone, Debug)]
pub struct Client<W = ()> {
    retry_times: RetryTimes,
    routing: Routing,
    session: Session,
    /// The requests of the session that have no answer yet.
    unanswered: Unanswered,
    calls: CallTable<Call<W>>,
    lines: Lines,
    ordered_by: OrderedBy,
    batch: OpenBatch<W>,
    /// The number of callers in `calls` beyond one for each call.
    earlier_callers: usize,
    calls_max: usize,
    /// The newest command and the newest query that have got replies, and when those came. Each of
    /// the two kinds is usually answered in order.
    last_command: Option<(CallId, Time)>,
    last_query: Option<(CallId, Time)>,
    numbering: AttemptNumbers,
    /// Calls that can be sent at once. Some may have ended since.
    ready: Vec<CallId>,
}

#[derive(Clone, Copy, Debug)]
enum Session {
    Closed,
    Opening(CallId),
    Open(SessionId),
}

impl<W> Client<W> {
    /// Creates a client that knows no leader yet.
    pub fn new(retry_times: RetryTimes) -> Self {
        Self {
            retry_times,
            routing: Routing::default(),
            session: Session::Closed,
            unanswered: Unanswered::default(),
            calls: CallTable::new(),
            lines: Lines::default(),
            ordered_by: OrderedBy::Predecessors,
            batch: OpenBatch::default(),
            earlier_callers: 0,
            calls_max: SESSION_WINDOW as usize / 2,
            last_command: None,
            last_query: None,
            numbering: AttemptNumbers(1),
            ready: Vec::new(),
        }
    }

    /// Takes any number of calls. Those beyond the session's window wait for room in it.
    pub(crate) fn without_limit(self) -> Self {
        Self { calls_max: usize::MAX, ..self }
    }

    /// Numbers attempts from `first` on instead of 1.
    ///
    /// An answer contains only the attempt's number, and may arrive after the process has
    /// restarted. If peers know the host by the same name across restarts, each start must use
    /// numbers that no earlier run has used. For example, draw `first` at random below 2^62.
    /// Otherwise the client may accept an answer to an attempt of an earlier run.
    #[must_use]
    pub fn numbering_from(mut self, first: Attempt) -> Self {
        self.numbering = AttemptNumbers(first.0);
        self
    }

    /// Sends queries to the replica on `node`, even if it does not lead.
    ///
    /// This replica must not lose requests: either it answers, or the client ends together with it.
    /// Without such a replica queries go to the leader.
    #[must_use]
    pub fn reading_from(mut self, node: NodeId) -> Self {
        self.routing.local = Some(node);
        self
    }

    /// Sets or removes the replica of [`Self::reading_from`]. [`Self::route`] must follow.
    pub(crate) fn set_local(&mut self, node: Option<NodeId>) {
        if std::mem::replace(&mut self.routing.local, node) != node {
            for id in self.calls.keys_where(Call::is_query) {
                self.make_ready(id);
            }
        }
    }

    /// Sets the node that gets the entries of transactions, and calls that were refused as locked.
    pub(crate) fn set_arbiter(&mut self, node: Option<NodeId>) {
        self.routing.arbiter = node;
    }

    /// Sets what keeps the next attempts in order. At first, their predecessors do.
    pub fn set_ordered_by(&mut self, ordered_by: OrderedBy) {
        self.ordered_by = ordered_by;
    }

    /// Returns whether no call is in flight. Then [`Client::tick`] has no effect.
    pub fn is_idle(&self) -> bool {
        self.calls.len() == 0 && self.batch.callers.is_empty()
    }

    /// Returns whether no caller waits. The client may still be opening a session.
    pub fn is_quiet(&self) -> bool {
        self.batch.callers.is_empty()
            && self.calls.len() <= 1
            && self.calls.iter().all(|(_, call)| call.caller.is_none())
    }

    /// Removes all calls and returns their callers, in the order of the calls. They get no answer
    /// any more.
    pub fn drain(&mut self) -> impl Iterator<Item = W> {
        self.close_batch();
        self.earlier_callers = 0;
        self.lines = Lines::default();
        self.calls.drain().flat_map(|call| call.earlier_callers.into_iter().chain(call.caller))
    }

    /// Returns the callers of a call, in the order of their commands.
    pub(crate) fn callers(&self, id: CallId) -> impl Iterator<Item = &W> {
        self.calls
            .get(id)
            .into_iter()
            .flat_map(|call| call.earlier_callers.iter().chain(&call.caller))
    }

    pub(crate) fn backdate(&mut self, id: CallId, age: Duration) {
        if let Some(call) = self.calls.get_mut(id) {
            call.created_at = call.created_at - age;
        }
    }

    #[inline]
    pub(crate) fn is_from_sink(&self, id: CallId) -> bool {
        self.calls.get(id).is_some_and(|call| call.sender == Sender::Sink)
    }

    /// Returns the leader to which calls are sent.
    pub fn leader(&self) -> Option<NodeId> {
        self.routing.leader
    }

    /// Starts a call of `caller`. The next [`Client::flush`] sends it.
    ///
    /// # Errors
    /// [`CallError::Busy`], with the caller, when half as many calls are in flight as the session's
    /// window holds.
    pub fn call(&mut self, ask: Ask, caller: W, terms: Terms) -> Result<CallId, (CallError, W)> {
        if let Err(busy) = self.check_room() {
            return Err((busy, caller));
        }
        self.close_batch();
        Ok(self.start(Call::new(ask, caller, terms), None))
    }

    #[inline]
    fn check_room(&self) -> Result<(), CallError> {
        let limit = self.calls_max;
        let in_flight = self.calls.len() + self.earlier_callers + self.batch.callers.len();
        if in_flight >= limit { Err(CallError::Busy { limit }) } else { Ok(()) }
    }

    /// Adds a call. One that continues a command of a batch has the rank of that command.
    #[inline]
    fn start(&mut self, call: Call<W>, rank: Option<Rank>) -> CallId {
        let id = self.calls.push(call);
        self.join_lines(id, rank);
        self.ready.push(id);
        id
    }

    /// Sends calls to `leader` from now on. Calls that wait for an answer from another node are
    /// sent again.
    pub fn route(&mut self, leader: Option<NodeId>) {
        self.routing.leader = leader;
        if leader.is_some() {
            let routing = self.routing;
            // The local replica always answers or refuses a query. A second attempt would only add
            // load.
            let waits = |call: &Call<W>| call.open.is_empty() || !routing.is_local(call);
            for id in self.calls.keys_where(waits) {
                self.make_ready(id);
            }
        }
    }

    /// Sends queries to the replica on `node` while no leader is known. The replica answers the
    /// queries whose level it can serve. Pass `None` when the replica is no longer reachable.
    ///
    /// This replica may lose requests: queries without an answer are sent again.
    pub fn reach(&mut self, node: Option<NodeId>) {
        self.routing.reachable = node;
        if node.is_some() {
            let queries = self.calls.keys_where(Call::is_query);
            for id in queries {
                self.make_ready(id);
            }
        }
    }

    /// Returns whether a call still waits for the answer to an attempt.
    pub fn awaits(&self, attempt: Attempt) -> bool {
        self.call_of(attempt).is_some_and(|call| call.open.awaits(attempt))
    }

    /// Returns the query of an attempt, if its call still waits for the answer.
    pub fn query(&self, attempt: Attempt) -> Option<&Bytes> {
        match self.call_of(attempt) {
            Some(Call { ask: Some(Ask::Query { query, .. }), open, .. }) => {
                open.awaits(attempt).then_some(query)
            }
            Some(_) | None => None,
        }
    }

    /// Returns the call to which an attempt belongs, if it has not ended.
    fn call_of(&self, attempt: Attempt) -> Option<&Call<W>> {
        self.calls.get(self.numbering.call(attempt)?)
    }

    /// Handles the answer to an attempt.
    pub fn answered(
        &mut self,
        now: Time,
        attempt: Attempt,
        result: Result<Answered, Failure>,
        out: &mut Vec<ClientEffect<W>>,
    ) {
        let Some(id) = self.numbering.call(attempt) else { return };
        let Some(call) = self.calls.get_mut(id) else { return };
        if !call.open.answer(attempt) {
            return;
        }
        if result.is_ok() {
            let last_reply =
                if call.is_query() { &mut self.last_query } else { &mut self.last_command };
            *last_reply = Some((id, now)).max(*last_reply);
        }
        match result {
            Ok(answered) => self.on_reply(id, answered, out),
            Err(Failure::Refused(error)) => self.on_refused(now, id, attempt, error, out),
            Err(Failure::Rejected(rejection)) => self.on_rejected(now, id, attempt, rejection, out),
        }
    }

    fn on_reply(&mut self, id: CallId, answered: Answered, out: &mut Vec<ClientEffect<W>>) {
        if let Session::Opening(opening) = self.session
            && opening == id
        {
            self.remove_call(id);
            let bytes: [u8; 8] = answered.reply.as_ref().try_into().unwrap_or_default();
            self.session = Session::Open(SessionId(u64::from_le_bytes(bytes)));
            self.unanswered = Unanswered::default();
            return;
        }
        self.finish(id, Ok(answered), out);
    }

    /// Handles a refusal: the replica did not take the attempt, or took it and lost leadership.
    fn on_refused(
        &mut self,
        now: Time,
        id: CallId,
        attempt: Attempt,
        error: SubmitError,
        out: &mut Vec<ClientEffect<W>>,
    ) {
        self.take_off_course(id);
        let Some(call) = self.calls.get_mut(id) else { return };
        call.due = Some(now + self.retry_times.pause);
        call.is_locked = false;
        if error.outcome() == Outcome::NotApplied {
            call.open.remove(attempt);
        }
        // While another attempt may be in a log, only a repetition shows whether the command was
        // applied.
        let settled = call.open.is_empty();
        let may_end = settled && call.deadline.is_some();
        match error {
            SubmitError::Busy { limit } if may_end => {
                self.finish(id, Err(CallError::Busy { limit }), out);
            }
            SubmitError::StorageFull if may_end => {
                self.finish(id, Err(CallError::StorageFull), out);
            }
            SubmitError::Transfer(_)
            | SubmitError::NoLeases
            | SubmitError::Unsupported
            | SubmitError::Forbidden
            | SubmitError::TooManyKeys { .. }
                if may_end =>
            {
                self.finish(id, Err(CallError::Refused(error)), out);
            }
            SubmitError::Change(ref reason) if may_end && !reason.is_passing() => {
                self.finish(id, Err(CallError::Refused(error)), out);
            }
            SubmitError::TooStale { age: Some(age) } => call.proven_at = Some(now - age),
            SubmitError::NoState { .. } => {
                call.leader_only = true;
                self.make_ready(id);
            }
            SubmitError::Busy { .. }
            | SubmitError::TooManyKeys { .. }
            | SubmitError::TooStale { age: None }
            | SubmitError::StorageFull
            | SubmitError::NotLeader { .. }
            | SubmitError::Transferring { .. }
            | SubmitError::Transfer(_)
            | SubmitError::NoLeases
            | SubmitError::Unsupported
            | SubmitError::Forbidden
            | SubmitError::Change(_)
            | SubmitError::LeadershipLost => {}
        }
    }

    /// Handles a rejection: the replicas decided that the call gets no reply.
    fn on_rejected(
        &mut self,
        now: Time,
        id: CallId,
        attempt: Attempt,
        rejection: Rejection,
        out: &mut Vec<ClientEffect<W>>,
    ) {
        let Some(call) = self.calls.get_mut(id) else { return };
        call.open.remove(attempt);
        if rejection == Rejection::OutOfTurn {
            return self.on_out_of_turn(id);
        }
        if rejection == Rejection::Deferred {
            return self.on_deferred(id);
        }
        // Some calls are sent again. The client's own call is repeated until a session is open. A
        // request beyond the session's window may fit later, if an earlier attempt of the same
        // command arrives. A command that one leader cannot read may have been accepted by another.
        let settled = call.open.is_empty();
        // So may one whose rejection is stored neither under its key nor in a session.
        let is_unstored = call.is_keyed()
            && call.identity.is_none()
            && matches!(rejection, Rejection::NotYet | Rejection::Busy);
        let is_doubtful = (rejection == Rejection::Malformed || is_unstored) && !settled;
        let is_passing = matches!(rejection, Rejection::SessionWindow | Rejection::Locked);
        call.is_locked = rejection == Rejection::Locked;
        if call.deadline.is_none() || is_passing || is_doubtful {
            call.due = Some(now + self.retry_times.pause);
            if call.is_locked {
                self.on_locked(id);
            }
            return self.take_off_course(id);
        }
        if rejection == Rejection::UnknownSession {
            return self.on_session_expired(id, out);
        }
        let error = match call.ask {
            Some(Ask::Keyed { .. }) if rejection == Rejection::Moved && !settled => {
                CallError::Moved(Outcome::Unknown)
            }
            _ if rejection == Rejection::Moved => CallError::Moved(Outcome::NotApplied),
            Some(Ask::Query { .. }) => CallError::Unanswered(rejection),
            Some(Ask::Command(_) | Ask::Keyed { .. } | Ask::Admin(_)) | None => {
                CallError::Rejected(rejection)
            }
        };
        self.finish(id, Err(error), out);
    }

    /// Sends a command again outside of its expired session, unless it could then be applied twice.
    fn on_session_expired(&mut self, id: CallId, out: &mut Vec<ClientEffect<W>>) {
        self.take_off_course(id);
        let Some(call) = self.calls.get_mut(id) else { return };
        if let (Session::Open(session), Some((call_session, _))) = (self.session, call.identity)
            && session == call_session
        {
            self.session = Session::Closed;
        }
        let may_repeat = call.open.is_empty() || call.is_keyed();
        if !may_repeat {
            return self.finish(id, Err(CallError::SessionExpired), out);
        }
        self.release_number(id);
        self.make_ready(id);
    }

    /// Prepares the next attempt of a call that has waited for a lock in vain.
    fn on_locked(&mut self, id: CallId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        // Only the leader can reserve keys for a query. Weaker levels must not depend on it.
        let needs_leader = matches!(
            call.ask,
            Some(Ask::Query { level: ReadLevel::Linearizable | ReadLevel::Lease, .. })
        );
        call.leader_only |= needs_leader && self.routing.leader.is_some();
        self.release_old_number(id);
    }

    /// Frees the number of a waiting command. It would soon keep all later ones out of the session's
    /// window, even the entry that ends a lock. Only a command that is in no log can take a new one.
    fn release_old_number(&mut self, id: CallId) {
        let Some(call) = self.calls.get(id) else { return };
        let is_old = call.identity.is_some_and(|(_, number)| {
            self.unanswered.next().0.saturating_sub(number.0) >= SESSION_WINDOW / 4
        });
        if is_old && call.open.is_empty() {
            self.release_number(id);
        }
    }

    /// Takes a command out of its session.
    fn release_number(&mut self, id: CallId) {
        let Some(call) = self.calls.get_mut(id) else { return };
        let Some((call_session, number)) = call.identity.take() else { return };
        call.take_out_of_envelope();
        if matches!(self.session, Session::Open(session) if session == call_session) {
            self.unanswered.remove(number);
        }
    }

    fn make_ready(&mut self, id: CallId) {
        if let Some(call) = self.calls.get_mut(id)
            && !std::mem::replace(&mut call.is_ready, true)
        {
            self.ready.push(id);
        }
    }

    fn finish(
        &mut self,
        id: CallId,
        result: Result<Answered, CallError>,
        out: &mut Vec<ClientEffect<W>>,
    ) {
        if self.calls.get(id).is_some_and(|call| !call.earlier_callers.is_empty()) {
            return self.finish_batch(id, result, out);
        }
        if let Some(caller) = self.remove_call(id) {
            out.push(ClientEffect::Finish { call: id, caller, result });
        }
    }

    /// Removes a call, and returns its caller.
    fn remove_call(&mut self, id: CallId) -> Option<W> {
        let call = self.calls.get_mut(id)?;
        let identity = call.identity;
        let caller = call.caller.take();
        self.lines.remove(&call.place);
        self.calls.remove(id);
        if matches!(self.session, Session::Opening(opening) if opening == id) {
            self.session = Session::Closed;
        }
        if let (Session::Open(session), Some((call_session, request))) = (self.session, identity)
            && session == call_session
        {
            self.unanswered.remove(request);
        }
        caller
    }
}
