//! One simulated run of sagas: executors, their ledger, participants, and the network between them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use rand_chacha::{ChaCha8Rng, rand_core::SeedableRng};

use super::{
    graphs::{self, Definition, below, happens},
    nested::{SagaStates, StepRequest},
    participant::Participant,
};
use crate::{
    base::{bug_switch::Bugs, time::Time},
    protocols::{
        saga::{
            Admission, Answer, AppendError, AttemptOutcome, Barrier, CoordinatorId, EffectKey,
            Entry, Epoch, Event, Ledger, Mutant, NestedSagas, Order, Place, Request, Saga, SagaId,
            Seq, Verdict,
        },
        sim_hooks::fault::{Counts, Fault, Faults},
    },
    sim::common::{
        failure::{Failure, Flaw},
        plan::Plan,
        report::Report,
        served::Reads,
        trace::{Trace, What},
    },
};

/// How many services there are.
const PARTICIPANTS: usize = 3;
/// How often an executor's timer fires.
pub(super) const TICK: Duration = Duration::from_millis(10);
/// All executors are of one coordinator.
pub(super) const COORDINATOR: CoordinatorId = CoordinatorId(1);
/// How long after the end of the faults all sagas must have ended.
const END_WITHIN: Duration = Duration::from_secs(60);

/// How the sagas of a run ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Sagas that were completed.
    pub completed: u64,
    /// Sagas that were undone.
    pub compensated: u64,
    /// Sagas that were stuck until an operator ordered a retry.
    pub helped: u64,
    /// Requests that participants refused, because the step was undone or the executor replaced.
    pub refused: u64,
    /// Sagas that were nested in a step of another.
    pub nested: u64,
    /// Sagas that had to wait for keys before they began.
    pub waited: u64,
    /// Sagas that were refused, because other sagas held their keys or would have waited for them
    /// in a cycle.
    pub denied: u64,
}

/// An event of the simulation.
#[derive(Clone, Debug)]
pub(super) enum SimEvent {
    Claim { executor: usize },
    Tick { executor: usize },
    Begin { number: u64 },
    NewSagas { executor: usize },
    Order { saga: SagaId, order: Order },
    Append { executor: usize, saga: SagaId, entry: Entry },
    Appended { executor: usize, saga: SagaId, result: Result<Seq, AppendError> },
    Ended { saga: SagaId, epoch: Epoch },
    Step { request: StepRequest },
    Revoke { request: StepRequest },
    Request { executor: usize, request: Request, attempt: u32 },
    Finish { executor: usize, request: Request, attempt: u32, generation: u64 },
    Reply { executor: usize, key: EffectKey, attempt: u32, outcome: AttemptOutcome },
    KillExecutor,
    ReplaceExecutor,
    RestartParticipant { participant: usize },
    RetryStuck,
}

/// A process that executes sagas.
#[derive(Debug, Default)]
pub(super) struct Executor {
    /// `None` before the executor has claimed an epoch, and after another one has replaced it.
    pub(super) epoch: Option<Epoch>,
    pub(super) sagas: BTreeMap<SagaId, Saga>,
    pub(super) places: BTreeMap<SagaId, Place>,
    /// Nested sagas that have ended. They are kept because their parents may still undo them.
    pub(super) ended_nested: BTreeSet<SagaId>,
    /// The place in the ledger of the last saga that the executor has loaded.
    pub(super) last_loaded: Place,
    /// When the executor's last append reaches the ledger. Appends arrive in order.
    pub(super) appends: Time,
}

/// A run.
#[derive(Debug)]
///
/// `LAZY` only makes the code generic, so that programs without a simulation do not compile it.
pub(super) struct World<const LAZY: bool> {
    pub(super) now: Time,
    pub(super) random: ChaCha8Rng,
    pub(super) script: BTreeMap<(Time, u64), SimEvent>,
    pub(super) scheduled: u64,
    pub(super) executors: Vec<Executor>,
    pub(super) ledger: Ledger,
    pub(super) participants: Vec<Participant>,
    pub(super) nested_sagas: NestedSagas,
    pub(super) definitions: BTreeMap<SagaId, Arc<Definition>>,
    pub(super) states: SagaStates,
    pub(super) ended: BTreeMap<SagaId, Verdict>,
    pub(super) helped: BTreeSet<SagaId>,
    pub(super) tally: Tally,
    pub(super) bugs: Bugs<Mutant>,
    pub(super) counts: Counts,
    pub(super) trace: Trace,
    pub(super) faults: Faults,
    /// The time at which the faults end.
    pub(super) faults_end: Time,
    /// How many sagas there are, without nested ones.
    pub(super) count: u64,
    /// Whether each effect is checked, or only how sagas end.
    pub(super) checks_invariants: bool,
}

impl<const LAZY: bool> World<LAZY> {
    pub(super) fn new(plan: &Plan, count: u64) -> Self {
        #[cfg(feature = "mutants")]
        let bugs = match plan.bug() {
            Some(crate::protocols::mutants::Bug::Saga(mutant)) => Bugs::only(mutant),
            Some(_) | None => Bugs::default(),
        };
        #[cfg(not(feature = "mutants"))]
        let bugs = Bugs::default();
        let barrier = Barrier::with_bugs(bugs);
        let participant = Participant { barrier, ..Participant::default() };
        let mut world = Self {
            now: Time::ZERO,
            random: ChaCha8Rng::seed_from_u64(plan.seed()),
            script: BTreeMap::new(),
            scheduled: 0,
            executors: Vec::new(),
            ledger: Ledger::with_bugs(bugs),
            participants: vec![participant; PARTICIPANTS],
            nested_sagas: NestedSagas::with_bugs(bugs),
            definitions: BTreeMap::new(),
            states: SagaStates::default(),
            ended: BTreeMap::new(),
            helped: BTreeSet::new(),
            tally: Tally::default(),
            bugs,
            counts: Counts::default(),
            trace: Trace::new(plan.is_recording()),
            faults: plan.faults(),
            faults_end: Time::ZERO + plan.duration(),
            count,
            checks_invariants: plan.checks_invariants(),
        };
        world.schedule_start();
        world
    }

    pub(super) fn now(&self) -> Time {
        self.now
    }

    pub(super) fn note(&mut self, numbers: [u64; 3], what: impl FnOnce() -> What) {
        self.trace.note(self.now, None, numbers, what);
    }

    /// Makes the report of the run.
    pub(super) fn report(
        self,
        seed: u64,
        failure: Option<Failure>,
        reads: Reads,
    ) -> (Report, Tally) {
        let whole = |saga: &SagaId| saga.0 <= self.count.into();
        let ended = self.ended.keys().chain(&self.states.cancelled).chain(&self.states.denied);
        let report = Report {
            seed,
            digest: self.trace.digest(),
            counts: self.counts,
            reads,
            operations: self.count as usize,
            answered: ended.filter(|saga| whole(saga)).count(),
            terms: self.ledger.epoch().0 as usize,
            simulated: self.now,
            failure,
            history: Vec::new(),
            trace: self.trace.into_lines(),
        };
        (report, self.tally)
    }

    pub(super) fn schedule_start(&mut self) {
        self.start_executor();
        let has_faults = self.faults != Faults::NONE;
        // In half of the runs, sagas have no keys and are not nested.
        let related = happens(&mut self.random, 500);
        for number in 1..=self.count {
            let definition = if related {
                graphs::draw_related_saga(&mut self.random, has_faults)
            } else {
                graphs::draw_independent_saga(&mut self.random, has_faults)
            };
            let saga = SagaId(number.into());
            self.definitions.insert(saga, Arc::new(definition));
            let at = self.draw_fault_time();
            self.schedule(at, SimEvent::Begin { number });
            if has_faults && happens(&mut self.random, 150) {
                let later = at + Duration::from_millis(below(&mut self.random, 600));
                self.schedule(later, SimEvent::Order { saga, order: Order::Cancel });
            }
            if has_faults && related && happens(&mut self.random, 40) {
                let later = at + Duration::from_millis(below(&mut self.random, 1_500));
                self.schedule(later, SimEvent::Order { saga, order: Order::Abandon });
            }
        }
        let often = 2 + self.faults_end.since(Time::ZERO).as_millis() as u64 / 700;
        for fault in [Fault::CrashBefore, Fault::CrashBetween, Fault::Pause] {
            if !self.faults.has(fault) {
                continue;
            }
            for _ in 0..below(&mut self.random, often) {
                let at = self.draw_fault_time();
                let participant = below(&mut self.random, PARTICIPANTS as u64) as usize;
                let event = match fault {
                    Fault::CrashBetween => SimEvent::KillExecutor,
                    Fault::Pause => SimEvent::ReplaceExecutor,
                    _ => SimEvent::RestartParticipant { participant },
                };
                self.schedule(at, event);
            }
        }
        self.schedule(self.faults_end + Duration::from_secs(5), SimEvent::RetryStuck);
    }

    /// Draws a time before the end of the faults.
    pub(super) fn draw_fault_time(&mut self) -> Time {
        let nanos = self.faults_end.since(Time::ZERO).as_nanos() as u64;
        Time::after_start(Duration::from_nanos(below(&mut self.random, nanos)))
    }

    pub(super) fn schedule(&mut self, at: Time, event: SimEvent) {
        self.scheduled += 1;
        self.script.insert((at, self.scheduled), event);
    }

    /// Schedules an event after a random delay of up to `most` milliseconds.
    pub(super) fn schedule_soon(&mut self, most: u64, event: SimEvent) {
        let delay = Duration::from_micros(100 + below(&mut self.random, most * 1_000));
        self.schedule(self.now + delay, event);
    }

    /// Tells whether the faults are over, or the run has none.
    pub(super) fn is_calm(&self) -> bool {
        self.now >= self.faults_end || self.faults == Faults::NONE
    }

    /// Tells, at random, whether a fault happens that has odds of `of` in a thousand. Counts it if
    /// so.
    pub(super) fn fault_happens(&mut self, fault: Fault, odds: u64) -> bool {
        let occurs = self.now < self.faults_end && self.faults.has(fault);
        let occurs = occurs && happens(&mut self.random, odds);
        if occurs {
            self.counts.count(fault);
        }
        occurs
    }

    pub(super) fn fail<T>(&self, flaw: Flaw, what: String) -> Result<T, Failure> {
        Err(Failure { flaw, what, evidence: Vec::new(), at: self.now })
    }

    /// Runs until all sagas have ended.
    pub(super) fn run(&mut self) -> Result<(), Failure> {
        while let Some(((at, _), event)) = self.script.pop_first() {
            if at > self.faults_end + END_WITHIN {
                break;
            }
            self.now = at;
            self.handle(event)?;
            if self.now >= self.faults_end && self.nested_sagas.is_empty() && self.are_all_begun() {
                break;
            }
        }
        self.check_results()
    }

    /// Tells whether every saga of the run has begun, or was cancelled or refused.
    fn are_all_begun(&self) -> bool {
        (1..=self.count).all(|number| self.states.knows(SagaId(number.into())))
    }

    pub(super) fn handle(&mut self, event: SimEvent) -> Result<(), Failure> {
        match event {
            SimEvent::Claim { executor } => self.on_claim(executor),
            SimEvent::Tick { executor } => self.on_tick(executor),
            SimEvent::Begin { number } => self.on_begin(number),
            SimEvent::NewSagas { executor } => self.on_new_sagas(executor),
            SimEvent::Order { saga, order } => self.on_order(saga, order),
            SimEvent::Append { executor, saga, entry } => self.on_append(executor, saga, entry),
            SimEvent::Ended { saga, epoch } => self.on_end(saga, epoch),
            SimEvent::Step { request } => self.on_step(request),
            SimEvent::Revoke { request } => self.on_revoke(request),
            SimEvent::Appended { executor, saga, result } => {
                self.on_appended(executor, saga, result)
            }
            SimEvent::Request { executor, request, attempt } => {
                self.on_request(executor, request, attempt)
            }
            SimEvent::Finish { executor, request, attempt, generation } => {
                self.on_finish(executor, generation, request, attempt)
            }
            SimEvent::Reply { executor, key, attempt, outcome } => {
                let event = Event::Replied { key, attempt, outcome };
                self.step(executor, key.saga, event)
            }
            SimEvent::KillExecutor => {
                self.note_fault(Fault::CrashBetween);
                self.replace_executor(true);
                Ok(())
            }
            SimEvent::ReplaceExecutor => {
                self.note_fault(Fault::Pause);
                self.replace_executor(false);
                Ok(())
            }
            SimEvent::RestartParticipant { participant } => {
                self.note_fault(Fault::CrashBefore);
                if let Some(participant) = self.participants.get_mut(participant) {
                    participant.generation += 1;
                    participant.barrier.restart();
                }
                Ok(())
            }
            SimEvent::RetryStuck => self.on_retry_stuck(),
        }
    }

    pub(super) fn note_fault(&mut self, fault: Fault) {
        self.counts.count(fault);
        let what = || What::Fault { fault: fault.name(), text: String::new(), lasts: 0 };
        self.note([1, 0, 0], what);
    }

    pub(super) fn participant_of(key: EffectKey) -> usize {
        usize::from(key.step.0) % PARTICIPANTS
    }

    pub(super) fn on_request(
        &mut self,
        executor: usize,
        request: Request,
        attempt: u32,
    ) -> Result<(), Failure> {
        let Request { key, epoch, .. } = request;
        let Some(participant) = self.participants.get_mut(Self::participant_of(key)) else {
            return Ok(());
        };
        let latest_epoch = participant.latest_epoch;
        participant.latest_epoch = latest_epoch.max(epoch);
        let outcome = match participant.barrier.admit(request) {
            Admission::Run(_) => {
                let generation = participant.generation;
                if epoch < latest_epoch && self.checks_invariants {
                    let what = format!(
                        "{key}: requested in {epoch:?}, after a request in {latest_epoch:?}"
                    );
                    return self.fail(Flaw::Invariant, what);
                }
                self.check_request(key)?;
                self.schedule_soon(40, SimEvent::Finish { executor, request, attempt, generation });
                return Ok(());
            }
            Admission::Busy => return Ok(()),
            Admission::Replay(answer) => outcome_of(Some(answer)),
            Admission::Sealed | Admission::Stale { .. } => {
                self.tally.refused += 1;
                return Ok(());
            }
        };
        if !self.fault_happens(Fault::Loss, 80) {
            self.schedule_soon(20, SimEvent::Reply { executor, key, attempt, outcome });
        }
        Ok(())
    }

    pub(super) fn on_finish(
        &mut self,
        executor: usize,
        generation: u64,
        request: Request,
        attempt: u32,
    ) -> Result<(), Failure> {
        let key = request.key;
        let calm = self.is_calm();
        let refuses = self.faults != Faults::NONE;
        let Some(participant) = self.participants.get_mut(Self::participant_of(key)) else {
            return Ok(());
        };
        if participant.generation != generation {
            return Ok(());
        }
        let before = participant.effect(key);
        let answer = participant.carry_out(request, calm, refuses, &mut self.random);
        let after = participant.effect(key);
        if before != after {
            self.check_effect(key)?;
        }
        if !self.fault_happens(Fault::Loss, 80) {
            let outcome = outcome_of(answer);
            self.schedule_soon(20, SimEvent::Reply { executor, key, attempt, outcome });
        }
        Ok(())
    }
}

fn outcome_of(answer: Option<Answer>) -> AttemptOutcome {
    match answer {
        Some(Answer::Done(output)) => AttemptOutcome::Done(output),
        Some(Answer::Rejected(cause)) => AttemptOutcome::Rejected(cause),
        None => AttemptOutcome::Unknown,
    }
}
