//! The coordinators of transactions, and the callers that wait for them.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::{
    calls::{Ask, Transaction, name},
    groups::{content_of, id_of, participant},
    requests::{Content, Waiter},
    world::{COORDINATORS, SimEvent, World},
};
use crate::{
    base::{
        codec::Decode,
        invariant::assert_holds,
        time::{Time, WallTime},
    },
    contract::log::Index,
    protocols::sim_hooks::fault::Fault,
    sim::common::{failure::Failure, trace::What},
    state::{
        replica::Reply,
        transaction::{
            Answer, Call, Coordinator, Decision, Effect, Event, Role, TransactionCommand,
            TransactionId, TransactionKey, TransactionQuery, Verdict, Vote,
            invariants::check_coordinator,
            scope::{KeptReplies, KeyTask, scoped_key},
        },
    },
};

/// How a call has ended for its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ended {
    /// It has an answer: the replies, or the error that nothing was applied.
    Answered,
    /// It may have been applied.
    Unknown,
    /// The coordinator has failed, and its caller with it.
    Crashed,
}

/// A caller.
#[derive(Clone, Debug)]
pub(super) struct CallState {
    pub(super) ask: Ask,
    time_limit: Duration,
    deadline: Time,
    ended: Option<Ended>,
}

impl CallState {
    pub(super) fn new(ask: Ask, time_limit: Duration) -> Self {
        Self { ask, time_limit, deadline: Time::ZERO, ended: None }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.is_some()
    }

    pub(super) fn is_answered(&self) -> bool {
        self.ended == Some(Ended::Answered)
    }
}

/// A transaction with its coordinator.
#[derive(Debug)]
pub(super) struct Attempt {
    call: usize,
    transaction: Arc<Transaction>,
    coordinator: Coordinator,
    expires: WallTime,
    /// The replies of each participant, and the index at which they were given.
    replies: Vec<(Vec<Bytes>, Index)>,
    is_home_prepared: bool,
    /// The replies of the home, once it has committed.
    home_replies: Vec<Bytes>,
    /// Whether the reads were compared with the model.
    are_reads_noted: bool,
    /// How the call ends instead of being refused, because of its idempotency key.
    outcome_of_key: Option<Ended>,
    /// Whether the caller, or the host that starts again, has the result.
    is_told: bool,
    paused_until: Time,
}

impl<const LAZY: bool> World<LAZY> {
    pub(super) fn on_call(&mut self, number: usize) -> Result<(), Failure> {
        let now = self.now;
        let Some(call) = self.calls.get_mut(number) else { return Ok(()) };
        call.deadline = now + call.time_limit;
        let ask = call.ask.clone();
        let deadline = call.deadline;
        self.note(None, [2, number as u64, 0], || What::Call {
            operation: number as u64,
            process: number as u64,
            text: format!("{ask:?}"),
        });
        let Ask::Single { group, step, is_keyed } = ask else {
            return self.start_transaction(number, false);
        };
        let content = match step.call() {
            Call::Query(query) => Content::Query(query),
            Call::Command(command) if is_keyed => Content::Keyed(number as u64, command),
            Call::Command(command) => Content::Command(command),
        };
        let client = number % COORDINATORS;
        self.request(client, group, content, Waiter::Caller(number), deadline);
        Ok(())
    }

    pub(super) fn on_callers_answer(
        &mut self,
        number: usize,
        reply: Option<Reply>,
    ) -> Result<(), Failure> {
        let ended = match reply {
            Some(Ok(_)) => Ended::Answered,
            Some(Err(_)) | None => Ended::Unknown,
        };
        self.end_call(number, ended);
        Ok(())
    }

    fn end_call(&mut self, number: usize, ended: Ended) {
        let Some(call) = self.calls.get_mut(number) else { return };
        call.ended = Some(ended);
        self.note(None, [3, number as u64, ended as u64], || What::Return {
            operation: number as u64,
            text: format!("{ended:?}"),
        });
        if !self.has_faults() {
            // The next caller comes when everything is finished.
            let next = self.now + Duration::from_millis(20);
            self.schedule(next, SimEvent::Call { call: number + 1 });
        }
    }

    /// Starts the transaction of a call, under a new id.
    pub(super) fn start_transaction(
        &mut self,
        number: usize,
        is_ordered: bool,
    ) -> Result<(), Failure> {
        let Some(call) = self.calls.get(number) else { return Ok(()) };
        let Ask::Transaction(transaction) = &call.ask else { return Ok(()) };
        let transaction = Arc::clone(transaction);
        let deadline = call.deadline;
        let id = u128::from(self.random.any()) << 64 | u128::from(self.random.any());
        let id = TransactionId(id);
        let lifetime = if self.has_faults() {
            self.random.between(Duration::from_millis(100), Duration::from_secs(4))
        } else {
            Duration::from_secs(60)
        };
        let ahead = self.clients.get(number % COORDINATORS).map_or(0, |client| client.ahead);
        let mut out = Vec::new();
        // A key with a scope may be claimed, but need not be.
        let skips_claim = transaction.scope().is_some() && !id.0.is_multiple_of(3);
        let claims_key = transaction.key.is_some() && !skips_claim;
        let coordinator = Coordinator::start(transaction.roles(), is_ordered, claims_key, &mut out);
        let attempt = Attempt {
            call: number,
            coordinator: coordinator.with_bugs(self.bugs),
            expires: self.wall(ahead) + lifetime,
            replies: vec![(Vec::new(), Index::ZERO); transaction.parts.len()],
            is_home_prepared: false,
            home_replies: Vec::new(),
            are_reads_noted: false,
            outcome_of_key: None,
            is_told: false,
            paused_until: Time::ZERO,
            transaction: Arc::clone(&transaction),
        };
        self.model.begin(id, transaction, self.now);
        self.attempts.insert(id, attempt);
        self.schedule(deadline, SimEvent::Coordinator { id, event: Event::Deadline });
        self.carry_out(id, out)
    }

    /// Passes an event to a coordinator, unless that is paused.
    pub(super) fn on_event(&mut self, id: TransactionId, event: Event) -> Result<(), Failure> {
        if !self.attempts.contains_key(&id) {
            return Ok(());
        }
        if self.fault_happens(Fault::CrashBetween, 5) {
            self.crash(id);
            return Ok(());
        }
        let pause = if self.fault_happens(Fault::Pause, 4) {
            self.random.between(Duration::from_millis(50), Duration::from_secs(4))
        } else {
            Duration::ZERO
        };
        let Some(attempt) = self.attempts.get_mut(&id) else { return Ok(()) };
        attempt.paused_until = attempt.paused_until.max(self.now + pause);
        if attempt.paused_until > self.now {
            let until = attempt.paused_until;
            self.schedule(until, SimEvent::Coordinator { id, event });
            return Ok(());
        }
        let mut out = Vec::new();
        attempt.coordinator.on_event(event, &mut out);
        if self.checks_invariants {
            assert_holds(check_coordinator(&attempt.coordinator), &id);
        }
        self.carry_out(id, out)
    }

    /// Carries out what a coordinator requests. It may fail before each effect.
    fn carry_out(&mut self, id: TransactionId, effects: Vec<Effect>) -> Result<(), Failure> {
        for effect in effects {
            if self.fault_happens(Fault::CrashBetween, 8) {
                self.crash(id);
                return Ok(());
            }
            match effect {
                Effect::Answer(verdict) => self.on_verdict(id, verdict)?,
                Effect::Resolve => self.resolve(id),
                Effect::Begin
                | Effect::Read(_)
                | Effect::Prepare { .. }
                | Effect::Check(_)
                | Effect::Retime(_)
                | Effect::Commit
                | Effect::Finish(..)
                | Effect::Forget => self.send_effect(id, effect),
            }
        }
        if self.attempts.get(&id).is_some_and(|attempt| attempt.coordinator.is_done()) {
            self.attempts.remove(&id);
        }
        Ok(())
    }

    /// Ends a coordinator without a trace.
    fn crash(&mut self, id: TransactionId) {
        let Some(attempt) = self.attempts.remove(&id) else { return };
        self.forget_requests(
            |waiter| matches!(waiter, Waiter::Coordinator(other, _) if other == id),
        );
        if !attempt.is_told {
            self.end_call(attempt.call, Ended::Crashed);
        }
    }

    pub(super) fn resolve(&mut self, id: TransactionId) {
        self.send_effect(id, Effect::Resolve);
    }

    fn send_effect(&mut self, id: TransactionId, effect: Effect) {
        if matches!(effect, Effect::Check(_) | Effect::Commit) {
            self.note_reads(id);
        }
        let Some(attempt) = self.attempts.get_mut(&id) else { return };
        let deadline = self.calls.get(attempt.call).map_or(self.now, |call| call.deadline);
        // A client may give up a request earlier than the caller.
        let time_limit = self.random.between(Duration::from_millis(200), Duration::from_secs(4));
        let deadline = deadline.min(self.now + time_limit);
        let client = attempt.call % COORDINATORS;
        if let Some((to, content, until)) = attempt.request(id, effect, self.now, deadline) {
            self.request(client, to, content, Waiter::Coordinator(id, effect), until);
        }
    }

    /// Compares what a transaction has read with the model, at the moment when everything else is
    /// locked.
    fn note_reads(&mut self, id: TransactionId) {
        let Some(attempt) = self.attempts.get_mut(&id) else { return };
        if !std::mem::replace(&mut attempt.are_reads_noted, true) {
            self.model.note_reads(id, &attempt.replies);
        }
    }

    pub(super) fn on_coordinators_answer(
        &mut self,
        id: TransactionId,
        effect: Effect,
        reply: Option<(Reply, Index)>,
    ) -> Result<(), Failure> {
        let Some(attempt) = self.attempts.get_mut(&id) else { return Ok(()) };
        let answer = reply.and_then(|(reply, index)| {
            let answer = Answer::decode_all(reply.ok()?).ok()?;
            Some((answer, index))
        });
        if let Some((answer @ (Answer::Repeated { .. } | Answer::Superseded), _)) = &answer
            && effect != Effect::Resolve
        {
            let is_repeated = matches!(answer, Answer::Repeated { .. });
            attempt.outcome_of_key =
                Some(if is_repeated { Ended::Answered } else { Ended::Unknown });
            if effect == Effect::Begin {
                return self.on_verdict(id, Verdict::Refused(None)).map(|()| {
                    self.attempts.remove(&id);
                });
            }
        }
        let Some(event) = attempt.event(effect, answer) else {
            if effect == Effect::Resolve {
                self.schedule(self.now + Duration::from_millis(200), SimEvent::ResolveAgain { id });
            }
            return Ok(());
        };
        if self.fault_happens(Fault::Duplication, 50) {
            self.schedule_soon(50, SimEvent::Coordinator { id, event });
        }
        self.on_event(id, event)
    }

    fn on_verdict(&mut self, id: TransactionId, verdict: Verdict) -> Result<(), Failure> {
        if verdict == Verdict::Committed {
            self.note_reads(id);
        }
        let Some(attempt) = self.attempts.get_mut(&id) else { return Ok(()) };
        attempt.is_told = true;
        let number = attempt.call;
        let outcome_of_key = attempt.outcome_of_key;
        let tally = &mut self.tally;
        let (count, is_applied) = match verdict {
            Verdict::Committed | Verdict::CommittedWithoutReplies => {
                (&mut tally.committed, Some(true))
            }
            Verdict::Refused(_) if outcome_of_key.is_some() => {
                (&mut tally.answered_again, Some(false))
            }
            Verdict::Refused(_) => (&mut tally.refused, Some(false)),
            Verdict::Conflict => (&mut tally.repeated, Some(false)),
            Verdict::TimedOut(_) | Verdict::Expired => (&mut tally.late, Some(false)),
            Verdict::Unknown => (&mut tally.unknown, None),
        };
        *count += 1;
        if let Some(is_applied) = is_applied
            && let Err((flaw, what)) = self.model.tell(id, is_applied, self.now)
        {
            return Err(self.failure(flaw, what));
        }
        let is_over = self.calls.get(number).is_none_or(|call| self.now >= call.deadline);
        if verdict == Verdict::Conflict && !is_over {
            self.schedule_soon(60, SimEvent::StartAgain { call: number });
            return Ok(());
        }
        let ended = if is_applied.is_some() { Ended::Answered } else { Ended::Unknown };
        self.end_call(number, outcome_of_key.unwrap_or(ended));
        Ok(())
    }
}

impl Attempt {
    /// Returns the request for an effect: its receiver, its content, and when it is given up. The
    /// caller's answer is no request.
    #[cfg_attr(not(feature = "mutants"), inline)]
    fn request(
        &mut self,
        id: TransactionId,
        effect: Effect,
        now: Time,
        deadline: Time,
    ) -> Option<(usize, Content, Time)> {
        let home = self.transaction.home;
        let expires = self.expires;
        let part = |at: usize| self.transaction.parts.get(at);
        let group = |at: usize| part(at).map_or(home, |part| part.group);
        let (to, command, until) = match effect {
            Effect::Begin => {
                let to = self.transaction.scope().map_or(home, |(group, _)| group);
                (to, TransactionCommand::Begin { id, key: self.key()? }, deadline)
            }
            Effect::Read(at) => {
                let query = TransactionQuery::Read(part(at)?.queries()).to_request();
                return Some((group(at), Content::Query(query), deadline));
            }
            Effect::Retime(_) => unreachable!("no simulated call reads the time"),
            Effect::Check(at) => {
                let queries = part(at)?.queries();
                let since = self.replies.get(at)?.1;
                let query = TransactionQuery::IsUnchanged { since, queries }.to_request();
                return Some((group(at), Content::Query(query), deadline));
            }
            Effect::Prepare { participant, waits } => {
                let calls = part(participant)?.calls();
                let to = group(participant);
                self.is_home_prepared |= to == home;
                let home = id_of(home);
                (
                    to,
                    TransactionCommand::Prepare {
                        reports_time: false,
                        id,
                        home,
                        expires,
                        waits,
                        calls,
                    },
                    deadline,
                )
            }
            Effect::Commit => (home, self.commit(id), deadline),
            Effect::Resolve => (home, TransactionCommand::Resolve { id, expires }, Time::MAX),
            Effect::Finish(at, decision) => {
                let until = if decision == Decision::Commit { Time::MAX } else { now };
                (group(at), TransactionCommand::Finish { id, decision }, until)
            }
            Effect::Forget => (home, TransactionCommand::Forget { ids: vec![id] }, now),
            Effect::Answer(_) => return None,
        };
        Some((to, content_of(&command, self.key_task(effect, to).as_ref()), until))
    }

    /// Returns what the entry for an effect does for a key with a scope.
    fn key_task(&self, effect: Effect, receiver: usize) -> Option<KeyTask> {
        let (scope, _) = self.transaction.scope()?;
        if receiver != scope {
            return (effect == Effect::Commit).then_some(KeyTask::KeepReplies);
        }
        if let Effect::Finish(_, Decision::Commit) = effect {
            let replies = KeptReplies::new(self.home_replies.clone(), self.encoded_replies());
            return Some(KeyTask::Store(replies));
        }
        let has_calls = matches!(effect, Effect::Prepare { .. })
            || (effect == Effect::Commit && !self.is_home_prepared);
        self.key().filter(|_| has_calls).map(KeyTask::Check)
    }

    fn encoded_replies(&self) -> Bytes {
        let replies: Vec<&Vec<Bytes>> = self.replies.iter().map(|(replies, _)| replies).collect();
        rmp_serde::to_vec(&replies).expect("replies can be encoded").into()
    }

    fn key(&self) -> Option<TransactionKey> {
        let key = self.transaction.key?;
        // Keys of single commands are the numbers of their callers, too, and they are other ones.
        let key = Bytes::from(format!("transaction-{key}"));
        Some(match self.transaction.scope() {
            Some((_, account)) => scoped_key(name(account).as_bytes(), &key, 7),
            None => TransactionKey { key, digest: 7 },
        })
    }

    #[cfg_attr(not(feature = "mutants"), inline)]
    fn commit(&self, id: TransactionId) -> TransactionCommand {
        let parts = &self.transaction.parts;
        let home = parts.iter().find(|part| part.role == Role::Home);
        let calls = if self.is_home_prepared { None } else { home.map(|home| home.calls()) };
        let others = parts.iter().filter(|part| matches!(part.role, Role::Group | Role::Service));
        TransactionCommand::Commit {
            id,
            expires: self.expires,
            waits: self.coordinator.may_commit_wait(),
            key: self.key().filter(|_| self.transaction.scope().is_none()),
            calls: calls.unwrap_or_default(),
            participants: others.map(|part| participant(part.group)).collect(),
            replies: self.encoded_replies(),
        }
    }

    /// Returns the event for an answer; `None` if the coordinator is not told.
    fn event(&mut self, effect: Effect, answer: Option<(Answer, Index)>) -> Option<Event> {
        let answer = match (effect, answer) {
            (Effect::Read(at) | Effect::Prepare { participant: at, .. }, answer) => {
                let vote = vote(answer.as_ref().map(|(answer, _)| answer));
                if let Some((Answer::Accepted { replies }, index)) = answer
                    && let Some(place) = self.replies.get_mut(at)
                {
                    *place = (replies, index);
                }
                return Some(Event::Voted(at, vote));
            }
            (_, answer) => answer.map(|(answer, _)| answer),
        };
        if let Effect::Commit | Effect::Resolve = effect
            && let Some(Answer::Accepted { replies } | Answer::Repeated { replies, .. }) = &answer
        {
            self.home_replies.clone_from(replies);
        }
        match (effect, answer) {
            (Effect::Resolve, Some(Answer::Repeated { .. })) => {
                Some(Event::Resolved(Decision::Commit))
            }
            (Effect::Begin, Some(Answer::Done | Answer::Accepted { .. })) => Some(Event::Begun),
            (Effect::Check(at), answer) => {
                Some(Event::Checked(at, answer == Some(Answer::IsUnchanged(true))))
            }
            (Effect::Commit, answer) => Some(Event::Decided(vote(answer.as_ref()))),
            (Effect::Resolve, Some(Answer::Decided(Some(decision)))) => {
                Some(Event::Resolved(decision))
            }
            (Effect::Finish(at, _), Some(Answer::Finished { .. })) => Some(Event::Finished(at)),
            (_, _) => None,
        }
    }
}

/// Returns the vote that an answer means. `None` is a lost answer.
fn vote(answer: Option<&Answer>) -> Vote {
    match answer {
        Some(Answer::Accepted { .. }) => Vote::Yes,
        Some(Answer::Locked { .. }) => Vote::Conflict,
        Some(Answer::Expired) => Vote::Expired,
        Some(_) => Vote::No,
        None => Vote::Lost,
    }
}
