//! The planner: decides what to do next for one saga.
//!
//! It takes events and returns instructions. It uses no clock, network or disk. Each decision is
//! first written as a record, and a request is sent only when the records that it depends on are
//! durable. So another executor can continue the saga from its log at any point.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use super::{
    barrier::{EffectKey, SagaId},
    event::{AttemptOutcome, Call, Effect, Event, Op},
    graph::{Class, Graph, StepId},
    pending_requests::{PendingRequest, Phase, UnderWay},
    record::{Entry, Epoch, Order, Reason, Record, Seq},
    retry::{PATIENCE, Retry},
    state::{Contradiction, Direction, OrderError, Standing, State},
};
use crate::base::{sorted::SortedMap, time::Time};

/// The cause of a compensation that was refused without one.
const NO_REASON: Bytes = Bytes::from_static(b"the compensation was refused without a reason");

/// A saga that is run by an executor.
#[derive(Clone, Debug)]
pub struct Saga {
    id: SagaId,
    graph: Arc<Graph>,
    epoch: Epoch,
    /// The state of the saga after all written records, including those that are not durable yet.
    state: State,
    last: Seq,
    durable: Seq,
    pending_requests: SortedMap<StepId, PendingRequest>,
    /// How often each effect was requested, as far as the log and this executor know.
    requested: SortedMap<(StepId, Op), u32>,
    /// The time when this executor started or resumed the saga. `spent_before` is the time that
    /// earlier executors spent on it.
    since: Time,
    spent_before: Duration,
    rng: ChaCha8Rng,
    has_ended: bool,
}

impl Saga {
    /// Begins a saga.
    pub fn begin(
        (id, graph): (SagaId, Arc<Graph>),
        epoch: Epoch,
        input: Bytes,
        now: Time,
        out: &mut Vec<Effect>,
    ) -> Self {
        let digest = graph.digest();
        let mut saga = Self::new(id, graph, epoch, now);
        saga.write(now, Record::Begun { digest, input, parent: None }, out);
        saga.advance(now, out);
        saga.report_end(out);
        saga
    }

    /// Continues a saga from its log.
    ///
    /// # Errors
    /// [`Contradiction`] when the log does not match this definition, or has a gap. Other sagas are
    /// not affected.
    pub fn resume(
        (id, graph): (SagaId, Arc<Graph>),
        epoch: Epoch,
        log: &[Entry],
        now: Time,
        out: &mut Vec<Effect>,
    ) -> Result<Self, Contradiction> {
        if log.is_empty() {
            return Err(Contradiction { seq: Seq(1), reason: "the log is empty" });
        }
        let mut saga = Self::load((id, graph), epoch, log, now)?;
        // If the saga waits for an operator, nothing is written: otherwise the log would grow with
        // every new executor.
        if saga.has_work() {
            saga.write(now, Record::Resumed, out);
        }
        saga.advance(now, out);
        saga.report_end(out);
        Ok(saga)
    }

    /// Reads a saga's log, and requests nothing before the first [order](Self::order) or event.
    ///
    /// # Errors
    /// [`Contradiction`] if the log does not fit the graph.
    pub fn load(
        (id, graph): (SagaId, Arc<Graph>),
        epoch: Epoch,
        log: &[Entry],
        now: Time,
    ) -> Result<Self, Contradiction> {
        let mut saga = Self::new(id, graph, epoch, now);
        for entry in log {
            if entry.seq != saga.last.next() {
                return Err(Contradiction {
                    seq: entry.seq,
                    reason: "a record before it is missing",
                });
            }
            saga.state.apply(&saga.graph, entry)?;
            saga.requested.extend(entry.record.attempts());
            saga.last = entry.seq;
            saga.spent_before = entry.spent;
        }
        saga.durable = saga.last;
        Ok(saga)
    }

    fn new(id: SagaId, graph: Arc<Graph>, epoch: Epoch, now: Time) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(id.0 as u64 ^ (id.0 >> 64) as u64);
        rng.set_stream(epoch.0);
        Self {
            id,
            state: State::new(&graph),
            graph,
            epoch,
            last: Seq::default(),
            durable: Seq::default(),
            pending_requests: SortedMap::new(),
            requested: SortedMap::new(),
            since: now,
            spent_before: Duration::ZERO,
            rng,
            has_ended: false,
        }
    }

    /// Returns its definition.
    pub fn graph(&self) -> &Graph {
        &self.graph
    }

    /// Returns the state of the saga after all written records, including those that are not
    /// durable yet.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the time at which the saga needs an [`Event::Tick`], unless another event comes
    /// first.
    pub fn due(&self) -> Option<Time> {
        let pending_requests =
            self.pending_requests.values().filter_map(|pending| match pending.phase {
                Phase::Resting(_) if pending.is_postponed || pending.after > self.durable => None,
                Phase::Resting(due) | Phase::Asked { until: due, .. } => Some(due),
            });
        pending_requests.chain(self.deadline()).min()
    }

    /// Returns the requests that were sent and not answered, or are about to be sent.
    pub fn under_way(&self) -> impl Iterator<Item = UnderWay> {
        self.pending_requests.values().map(|PendingRequest { key, phase, .. }| {
            let attempts = self.attempts(key.step, key.op);
            UnderWay { step: key.step, op: key.op, attempts, phase: *phase }
        })
    }

    /// Returns how often something was requested, as far as the log and this executor know.
    fn attempts(&self, step: StepId, op: Op) -> u32 {
        self.requested.get(&(step, op)).copied().unwrap_or_default()
    }

    /// Handles one event.
    pub fn step(&mut self, now: Time, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::Appended(upto) => self.durable = self.durable.max(upto.min(self.last)),
            Event::Replied { key, attempt, outcome } => {
                self.on_replied(now, key, attempt, outcome, out);
            }
            Event::Tick => self.on_tick(now, out),
        }
        self.advance(now, out);
        self.report_end(out);
    }

    /// Writes an operator's order to the log, and carries it out.
    ///
    /// # Errors
    /// [`OrderError`] with the reason why not.
    pub fn order(
        &mut self,
        now: Time,
        order: Order,
        reason: &str,
        out: &mut Vec<Effect>,
    ) -> Result<(), OrderError> {
        self.state.permits(&self.graph, &order)?;
        // A completed saga may have to be undone.
        self.has_ended = false;
        self.write(now, Record::Ordered { order, reason: reason.to_owned() }, out);
        self.advance(now, out);
        Ok(())
    }

    /// Takes back the request for a step that has just been made, because the executor has no room
    /// for it. Until it is released, it uses neither an attempt nor its timeout.
    #[doc(hidden)]
    pub fn postpone(&mut self, step: StepId) {
        if let Some(pending) = self.pending_requests.get_mut(&step)
            && let Phase::Asked { since, .. } = pending.phase
        {
            pending.phase = Phase::Resting(since);
            pending.is_postponed = true;
            let requested = self.requested.entry((step, pending.key.op)).or_default();
            *requested = requested.saturating_sub(1);
        }
    }

    /// Lets the next event make a postponed request again, if the saga still needs it.
    #[doc(hidden)]
    pub fn release(&mut self, step: StepId, op: Op) {
        if let Some(pending) = self.pending_requests.get_mut(&step)
            && pending.key.op == op
        {
            pending.is_postponed = false;
        }
    }

    fn on_replied(
        &mut self,
        now: Time,
        key: EffectKey,
        attempt: u32,
        outcome: AttemptOutcome,
        out: &mut Vec<Effect>,
    ) {
        // All attempts have the same effect, so the reply to an earlier attempt counts, too.
        let Some(pending) = self.pending_requests.get(&key.step).copied() else { return };
        let is_same_round = pending.key.round == key.round;
        if pending.key.op != key.op || !is_same_round {
            return;
        }
        let step = key.step;
        let attempts = self.attempts(step, key.op);
        let record = match (key.op, outcome) {
            (_, AttemptOutcome::Unknown) => {
                if pending.attempt == attempt && matches!(pending.phase, Phase::Asked { .. }) {
                    self.on_unknown(now, pending, out);
                }
                return;
            }
            (Op::Action, AttemptOutcome::Done(output)) => Record::Done { step, output, attempts },
            (Op::Action, AttemptOutcome::Rejected(cause)) => {
                Record::Rejected { step, cause, attempts }
            }
            (Op::Undo, AttemptOutcome::Done(_)) => Record::Undone { step, attempts },
            (Op::Undo, AttemptOutcome::Rejected(cause)) => {
                // An empty cause would say that there was no answer.
                let cause = if cause.is_empty() { NO_REASON } else { cause };
                Record::UndoFailed { step, cause, attempts }
            }
        };
        self.pending_requests.remove(&step);
        let is_again = matches!(record, Record::Rejected { .. })
            && self.class(step) == Class::Retriable
            && !self.is_last_attempt(now, pending);
        let is_refused = matches!(record, Record::Rejected { .. });
        self.write(now, record, out);
        if is_again {
            let pause = self.next_pause(step, pending.attempt);
            let pause_min = self.retry(step).pause_min_after_rejection(now.since(pending.first_at));
            self.schedule_again(pending, now + pause.max(pause_min));
        } else if is_refused && self.class(step) == Class::Retriable {
            self.write(now, Record::Unresolved { step, attempts }, out);
        }
    }

    fn on_tick(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.deadline().is_some_and(|deadline| now >= deadline) {
            self.write(now, Record::Turned(Reason::Deadline), out);
        }
        let pending_requests: Vec<PendingRequest> =
            self.pending_requests.values().copied().collect();
        for pending in pending_requests {
            if matches!(pending.phase, Phase::Asked { until, .. } if now >= until) {
                self.on_unknown(now, pending, out);
            }
        }
    }

    /// Handles an attempt with an unknown outcome: requests it again, or gives up.
    fn on_unknown(&mut self, now: Time, pending: PendingRequest, out: &mut Vec<Effect>) {
        let step = pending.key.step;
        if !self.is_last_attempt(now, pending) {
            let pause = self.next_pause(step, pending.attempt);
            return self.schedule_again(pending, now + pause);
        }
        self.pending_requests.remove(&step);
        let attempts = self.attempts(step, pending.key.op);
        let record = match pending.key.op {
            Op::Action => Record::Unresolved { step, attempts },
            Op::Undo => Record::UndoFailed { step, cause: Bytes::new(), attempts },
        };
        self.write(now, record, out);
    }

    /// Returns whether the saga can make progress without an operator.
    fn has_work(&self) -> bool {
        if self.state.verdict(&self.graph).is_some() || self.state.is_quarantined() {
            return false;
        }
        let mut steps = self.graph.steps().map(|(id, _)| (id, self.state.standing(id)));
        match self.state.course {
            Direction::Forward => steps.any(|(id, standing)| {
                standing == Standing::Intended || (standing == Standing::Idle && self.is_ready(id))
            }),
            Direction::Back(_) => steps.any(|(id, standing)| {
                standing == Standing::Intended || self.state.must_be_undone(&self.graph, id)
            }),
            Direction::Abandoned => false,
        }
    }

    /// Does everything that is possible now.
    fn advance(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.state.verdict(&self.graph).is_some() || self.state.is_quarantined() {
            return self.pending_requests.clear();
        }
        match self.state.course {
            Direction::Forward => self.request_steps(now, out),
            Direction::Back(_) => self.undo_steps(now, out),
            Direction::Abandoned => {}
        }
        self.send_due_requests(now, out);
    }

    /// Requests the steps that are ready, and those whose outcome is unknown.
    fn request_steps(&mut self, now: Time, out: &mut Vec<Effect>) {
        let steps: Vec<StepId> = self.graph.steps().map(|(id, _)| id).collect();
        for id in steps {
            match self.state.standing(id) {
                Standing::Idle if self.is_ready(id) => {
                    self.write(now, Record::Intended(id), out);
                    self.schedule_request(id, Op::Action, 1, now);
                }
                Standing::Intended if !self.pending_requests.contains_key(&id) => {
                    self.schedule_request(id, Op::Action, 1, now);
                }
                _ => {}
            }
        }
    }

    fn is_ready(&self, id: StepId) -> bool {
        self.graph.before(id).all(|before| self.state.standing(before) == Standing::Done)
    }

    /// Undoes the saga. First waits for the answers to all requests that were sent. Then undoes, in
    /// reverse order, the steps that were or may have been executed. Requests no more steps,
    /// because they would only have to be undone.
    fn undo_steps(&mut self, now: Time, out: &mut Vec<Effect>) {
        let steps: Vec<StepId> = self.graph.steps().map(|(id, _)| id).collect();
        let mut unresolved = false;
        for id in steps.iter().copied() {
            if self.state.standing(id) != Standing::Intended {
                continue;
            }
            let phase = self.pending_requests.get(&id).map(|pending| pending.phase);
            let is_asked = matches!(phase, Some(Phase::Asked { .. }));
            if is_asked {
                unresolved = true;
            } else {
                self.pending_requests.remove(&id);
                let attempts = self.attempts(id, Op::Action);
                self.write(now, Record::Unresolved { step: id, attempts }, out);
            }
        }
        if unresolved {
            return;
        }
        for id in steps.into_iter().rev() {
            let waits = self.state.must_be_undone(&self.graph, id)
                && !self.pending_requests.contains_key(&id);
            if waits && self.can_undo(id) {
                self.schedule_request(id, Op::Undo, 1, now);
            }
        }
    }

    /// Returns whether all steps that depend on this one are undone, or cannot be undone.
    fn can_undo(&self, id: StepId) -> bool {
        let mut dependents = self.graph.steps().filter(|(other, _)| self.graph.leads(id, *other));
        let open = |other| self.state.must_be_undone(&self.graph, other);
        !dependents.any(|(other, _)| open(other))
    }

    /// Schedules a request. It is sent at the given time, but not before all records written so far
    /// are durable.
    fn schedule_request(&mut self, step: StepId, op: Op, attempt: u32, at: Time) {
        let of = self.state.step(step);
        let round = match op {
            Op::Action => of.round,
            Op::Undo => of.undo_round,
        };
        let key = EffectKey { saga: self.id, step, op, round };
        let after = self.last;
        let phase = Phase::Resting(at);
        let pending =
            PendingRequest { key, attempt, first_at: at, after, phase, is_postponed: false };
        self.pending_requests.insert(step, pending);
    }

    /// Schedules the attempt that follows `last`.
    fn schedule_again(&mut self, last: PendingRequest, at: Time) {
        self.schedule_request(last.key.step, last.key.op, last.attempt + 1, at);
        let next = self.pending_requests.get_mut(&last.key.step).expect("it was just scheduled");
        next.first_at = last.first_at;
    }

    /// Returns whether a request is given up if its present attempt fails.
    fn is_last_attempt(&self, now: Time, pending: PendingRequest) -> bool {
        let EffectKey { step, op, .. } = pending.key;
        let needs_operator =
            op == Op::Undo || matches!(self.class(step), Class::Pivot | Class::Retriable);
        let retry = self.retry(step);
        if needs_operator && retry.attempts_max.is_none() {
            now.since(pending.first_at) >= PATIENCE
        } else {
            pending.attempt >= retry.attempts_before_pivot()
        }
    }

    /// Sends the requests that are due.
    fn send_due_requests(&mut self, now: Time, out: &mut Vec<Effect>) {
        for (step, pending) in &mut self.pending_requests {
            let Phase::Resting(due) = pending.phase else { continue };
            if now < due || pending.is_postponed || pending.after > self.durable {
                continue;
            }
            let timeout = self.graph.step(*step).map(|step| step.timeout).unwrap_or_default();
            pending.phase = Phase::Asked { since: now, until: now + timeout };
            let output = match pending.key.op {
                Op::Action => None,
                Op::Undo => self.state.step(*step).output.clone(),
            };
            let PendingRequest { key, attempt, .. } = *pending;
            let requested = self.requested.entry((key.step, key.op)).or_default();
            *requested = requested.saturating_add(1);
            out.push(Effect::Call(Call { key, epoch: self.epoch, attempt, output }));
        }
    }

    fn report_end(&mut self, out: &mut Vec<Effect>) {
        if self.has_ended || self.durable < self.last {
            return;
        }
        if let Some(verdict) = self.state.verdict(&self.graph) {
            self.has_ended = true;
            out.push(Effect::Ended(verdict));
        }
    }

    fn write(&mut self, now: Time, record: Record, out: &mut Vec<Effect>) {
        let spent = self.spent_before + now.since(self.since);
        let entry = Entry { seq: self.last.next(), epoch: self.epoch, spent, record };
        let applied = self.state.apply(&self.graph, &entry);
        assert_eq!(applied, Ok(()), "a planner writes only records that fit its log");
        self.last = entry.seq;
        out.push(Effect::Append(entry));
    }

    /// Returns the time at which the saga will be undone because of its deadline, if that is still
    /// possible.
    fn deadline(&self) -> Option<Time> {
        let deadline = self.graph.deadline()?;
        let is_open = self.state.course == Direction::Forward
            && !self.state.is_pivot_requested(&self.graph)
            && self.state.verdict(&self.graph).is_none();
        is_open.then(|| self.since + deadline.saturating_sub(self.spent_before))
    }

    fn class(&self, step: StepId) -> Class {
        self.graph.step(step).map_or(Class::NoEffect, |step| step.class)
    }

    fn retry(&self, step: StepId) -> Retry {
        self.graph.step(step).map(|step| step.retry).unwrap_or_default()
    }

    fn next_pause(&mut self, step: StepId, attempt: u32) -> Duration {
        let drawn = self.rng.next_u64();
        self.retry(step).pause(attempt, drawn)
    }
}
