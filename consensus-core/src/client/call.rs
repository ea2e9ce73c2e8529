//! A call: the request of a caller, and its attempts so far.

use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

use super::{Admin, Attempt, CallError, Request, order::Place};
use crate::{
    base::{
        codec::Encode,
        time::{Time, WallTime},
    },
    contract::{error::Outcome, membership::voters::NodeId, read::ReadLevel},
    state::replica::{
        BodyRef, EnvelopeRef, GroupCommand, Numbered, Predecessors, RequestId, SessionId,
    },
};

/// The request of a caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ask {
    /// A command in named MessagePack. It is applied once, under the client's session.
    Command(Bytes),
    /// A command with a key that the caller chose. It is applied once, even if several clients send
    /// it.
    Keyed {
        /// The key.
        key: Bytes,
        /// The command in named MessagePack.
        command: Bytes,
    },
    /// A query.
    Query {
        /// The query in named MessagePack.
        query: Bytes,
        /// The consistency level.
        level: ReadLevel,
    },
    /// An operator's request to the protocol.
    Admin(Admin),
}

/// Who makes a call. Commands keep their order only among those of one sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// The user's program.
    Caller,
    /// The handler of a sink. A full outbox waits for its calls, so they must pass those of callers.
    Sink,
    /// The framework, which finishes work that callers may wait for. Its calls keep no order.
    Framework,
}

/// The terms of a call. Commands share a batch only if they have the same deadline and sender.
#[derive(Clone, Copy, Debug)]
pub struct Terms {
    /// When the call was made.
    pub created_at: WallTime,
    /// When it ends at the latest.
    pub deadline: Time,
    /// Who makes it.
    pub sender: Sender,
}

impl Terms {
    /// Returns the terms of a call of the user's program.
    pub fn new(created_at: WallTime, deadline: Time) -> Self {
        Self { created_at, deadline, sender: Sender::Caller }
    }
}

/// A call in flight, and its caller.
#[derive(Clone, Debug)]
pub(super) struct Call<W> {
    /// The request; `None` for the client's own call, which opens a session.
    pub(super) ask: Option<Ask>,
    pub(super) caller: Option<W>,
    /// For a batch, the callers of all commands before the last one. Otherwise empty.
    pub(super) earlier_callers: Vec<W>,
    pub(super) created_at: WallTime,
    pub(super) deadline: Option<Time>,
    /// The session and the number of a command.
    pub(super) identity: Option<(SessionId, RequestId)>,
    /// The encoded entry for the log, once it exists. It then contains the command, and `ask` does
    /// not.
    pub(super) envelope: Option<Bytes>,
    pub(super) place: Place,
    /// Attempts that may have reached a log, or may still do so.
    pub(super) open: OpenAttempts,
    pub(super) sent: u32,
    /// The node that received the first attempt.
    pub(super) first_target: Option<NodeId>,
    /// Whether only the leader may get the call, since another replica could not answer it.
    pub(super) leader_only: bool,
    /// The time at which the state was current that was last refused as too old.
    pub(super) proven_at: Option<Time>,
    /// Whether the last attempt was refused because a transaction has locked what the call uses.
    pub(super) is_locked: bool,
    pub(super) sender: Sender,
    /// When to send the call again.
    pub(super) due: Option<Time>,
    /// Whether the call can be sent at once.
    pub(super) is_ready: bool,
}

/// Attempts of a call that may have reached a log, each with whether it was answered. Usually there
/// is only one, which needs no allocation.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenAttempts(SmallVec<(Attempt, bool), 1>);

impl OpenAttempts {
    pub(super) fn insert(&mut self, attempt: Attempt) {
        self.0.push((attempt, false));
    }

    pub(super) fn remove(&mut self, attempt: Attempt) {
        self.0.retain(|(open, _)| *open != attempt);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether an attempt has no answer yet.
    pub(super) fn awaits(&self, attempt: Attempt) -> bool {
        self.0.contains(&(attempt, false))
    }

    /// Returns the number of attempts without an answer.
    pub(super) fn unanswered(&self) -> u32 {
        self.0.iter().filter(|(_, is_answered)| !is_answered).count() as u32
    }

    /// Notes the answer to an attempt. Returns false if none was expected.
    pub(super) fn answer(&mut self, attempt: Attempt) -> bool {
        let awaited = self.0.iter_mut().find(|open| **open == (attempt, false));
        awaited.map(|(_, is_answered)| *is_answered = true).is_some()
    }
}

impl<W> Call<W> {
    /// Creates a call that can be sent at once.
    pub(super) fn new(ask: Ask, caller: W, terms: Terms) -> Self {
        Self {
            ask: Some(ask),
            caller: Some(caller),
            deadline: Some(terms.deadline),
            sender: terms.sender,
            ..Self::opening_session(terms.created_at)
        }
    }

    /// Creates the client's own call.
    pub(super) fn opening_session(created_at: WallTime) -> Self {
        Self {
            ask: None,
            caller: None,
            earlier_callers: Vec::new(),
            created_at,
            deadline: None,
            identity: None,
            envelope: None,
            place: Place::default(),
            open: OpenAttempts::default(),
            sent: 0,
            first_target: None,
            leader_only: false,
            proven_at: None,
            is_locked: false,
            sender: Sender::Framework,
            due: None,
            is_ready: true,
        }
    }

    /// Returns the terms of a caller's call.
    pub(super) fn terms(&self) -> Terms {
        let deadline = self.deadline.expect("the call of a caller has a deadline");
        Terms { created_at: self.created_at, deadline, sender: self.sender }
    }

    /// Returns whether it is a command that still needs a number in the session.
    pub(super) fn needs_session(&self) -> bool {
        self.identity.is_none() && matches!(self.ask, Some(Ask::Command(_)))
    }

    /// Returns whether it is a command with an idempotency key that may still get a number. It needs
    /// one only to follow an unanswered command, or to be followed by one.
    pub(super) fn may_use_session(&self) -> bool {
        self.is_keyed()
            && self.identity.is_none()
            && self.open.is_empty()
            && !self.place.lines.is_empty()
    }

    /// Returns the number of commands in a batch, and 0 for any other call.
    pub(super) fn batch_length(&self) -> u8 {
        match self.earlier_callers.len() {
            0 => 0,
            earlier => earlier as u8 + 1,
        }
    }

    /// Returns about the size of the envelope that a caller's command still needs.
    pub(super) fn new_envelope_size(&self) -> usize {
        if self.envelope.is_some() {
            return 0;
        }
        let numbered = Numbered { session: SessionId(0), request: RequestId(0), low: RequestId(0) };
        let body = match &self.ask {
            Some(Ask::Command(command)) => BodyRef::InSession { numbered, command },
            Some(Ask::Keyed { key, command }) => {
                BodyRef::Keyed { numbered: Some(numbered), key, digest: 0, command }
            }
            Some(Ask::Query { .. } | Ask::Admin(_)) | None => return 0,
        };
        let predecessors = Predecessors::default();
        EnvelopeRef { at: self.created_at, predecessors, body }.size_hint()
    }

    /// Appends the call's envelope to `buffer`, and returns its position. `oldest` is the oldest
    /// request of the client that has no answer.
    pub(super) fn encode_envelope(
        &mut self,
        oldest: RequestId,
        predecessors: Predecessors<'_>,
        buffer: &mut Vec<u8>,
    ) -> Option<Range<usize>> {
        // The call may still be in an expired session, whose numbers have nothing to do with `oldest`.
        let numbered = self.identity.map(|(session, request)| Numbered {
            session,
            request,
            low: oldest.min(request),
        });
        let body = match &self.ask {
            None => BodyRef::Open,
            Some(Ask::Keyed { key, command }) => {
                let digest = twox_hash::XxHash3_128::oneshot(command);
                BodyRef::Keyed { numbered, key, digest, command }
            }
            Some(Ask::Command(command)) => BodyRef::InSession { numbered: numbered?, command },
            Some(Ask::Query { .. } | Ask::Admin(_)) => return None,
        };
        let start = buffer.len();
        let envelope = EnvelopeRef { at: self.created_at, predecessors, body };
        buffer.reserve(envelope.size_hint());
        envelope.encode(buffer);
        Some(start..buffer.len())
    }

    /// Stores the envelope from its position in `buffer`. The separate copy of the command is
    /// dropped.
    pub(super) fn set_envelope(&mut self, buffer: &Bytes, at: Range<usize>) {
        self.envelope = Some(buffer.slice(at));
        if let Some(Ask::Command(command)) = &mut self.ask {
            *command = Bytes::new();
        }
    }

    /// Takes the command out of its envelope, since it gets another identity or other predecessors.
    pub(super) fn take_out_of_envelope(&mut self) {
        if let (Some(envelope), Some(Ask::Command(command))) = (self.envelope.take(), &mut self.ask)
        {
            *command =
                EnvelopeRef::command(&envelope).expect("a command was put into its envelope");
        }
    }

    /// Returns the encoded command, whether or not it is in its envelope. Empty for other calls.
    pub(super) fn command(&self) -> Bytes {
        match (&self.envelope, &self.ask) {
            (Some(envelope), _) => EnvelopeRef::command(envelope).unwrap_or_default(),
            (None, Some(Ask::Command(command) | Ask::Keyed { command, .. })) => command.clone(),
            (None, Some(Ask::Query { .. } | Ask::Admin(_)) | None) => Bytes::new(),
        }
    }

    /// Returns the request to send; `None` if the call still lacks its envelope.
    pub(super) fn request(&self) -> Option<Request> {
        match &self.ask {
            Some(Ask::Query { query, level }) => {
                Some(Request::Query { query: query.clone(), level: *level })
            }
            Some(Ask::Admin(admin)) => Some(Request::Admin(admin.clone())),
            Some(Ask::Command(_) | Ask::Keyed { .. }) | None => {
                self.envelope.clone().map(Request::Propose)
            }
        }
    }

    /// Returns whether the deadline has passed.
    pub(super) fn is_over(&self, now: Time) -> bool {
        self.deadline.is_some_and(|deadline| now >= deadline)
    }

    pub(super) fn is_keyed(&self) -> bool {
        matches!(self.ask, Some(Ask::Keyed { .. }))
    }

    pub(super) fn is_query(&self) -> bool {
        matches!(self.ask, Some(Ask::Query { .. }))
    }

    /// Returns whether the next attempt should go to the arbiter of a group without a leader. After
    /// a refusal or a lost attempt it should not, because the arbiter may have failed.
    #[cold]
    pub(super) fn contends_for_locks(&self) -> bool {
        if self.is_locked {
            return self.open.is_empty() && (self.leader_only || !self.is_query());
        }
        self.sent == 0 && GroupCommand::is_transaction(&self.command())
    }

    /// Returns the error for the caller at the deadline.
    pub(super) fn deadline_error(&self, now: Time, leader: Option<NodeId>) -> CallError {
        // An attempt that still waits for the lock may yet take effect, unless it only reads.
        if self.is_locked && (self.open.is_empty() || self.is_query()) {
            return CallError::Locked;
        }
        match self.ask {
            Some(Ask::Query { level: ReadLevel::Stale { max_lag }, .. }) => {
                let age = self.proven_at.map(|proven_at| now.since(proven_at));
                CallError::TooStale { max_lag, age }
            }
            Some(Ask::Query { level: ReadLevel::After { index }, .. }) => {
                CallError::Behind { index }
            }
            Some(Ask::Query { level: ReadLevel::Linearizable | ReadLevel::Lease, .. }) => {
                CallError::Deadline { outcome: Outcome::NotApplied, leader }
            }
            Some(Ask::Command(_) | Ask::Keyed { .. } | Ask::Admin(_)) | None => {
                let harmless = self.open.is_empty();
                let outcome = if harmless { Outcome::NotApplied } else { Outcome::Unknown };
                CallError::Deadline { outcome, leader }
            }
        }
    }
}
