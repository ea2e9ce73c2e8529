//! One simulated run of transactions: its events, its time and its faults.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    calls::{self, Ask, GROUPS},
    coordinators::{Attempt, CallState},
    groups::Group,
    model::Model,
    requests::{Client, Message, Request},
};
use crate::{
    base::{
        bug_switch::Bugs,
        time::{Time, WallTime},
    },
    contract::{log::Index, membership::voters::NodeId},
    protocols::sim_hooks::{
        fault::{Counts, Fault, Faults},
        random::Random,
    },
    sim::common::{
        failure::{Failure, Flaw},
        plan::Plan,
        report::Report,
        served::Reads,
        trace::{Trace, What},
    },
    state::{
        replica::Reply,
        transaction::{Event, Mutant, TransactionId},
    },
};

/// How often a leader looks after unfinished transactions and waiting requests.
pub(super) const REVIEW: Duration = Duration::from_millis(200);
/// How long after the end of the faults everything must be finished. Leaders pause up to half a
/// minute between two attempts to finish a transaction.
const END_WITHIN: Duration = Duration::from_secs(120);
/// The time of correct wall clocks at the start of a run.
pub(super) const START: u64 = 1_700_000_000_000;
/// How many processes coordinate transactions.
pub(super) const COORDINATORS: usize = 3;
/// The random stream of what the first caller asks for. Each caller has its own.
const CALLS_STREAM: u64 = 1 << 32;

/// What happened in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Transactions that were committed.
    pub committed: u64,
    /// Transactions that a participant refused.
    pub refused: u64,
    /// Transactions that were started again, because another one was in the way.
    pub repeated: u64,
    /// Transactions that were not committed in time.
    pub late: u64,
    /// Transactions whose callers were not told whether they are committed.
    pub unknown: u64,
    /// Callers that got the replies of an earlier attempt with the same idempotency key.
    pub answered_again: u64,
    /// Transactions that leaders finished, because the coordinator did not.
    pub recovered: u64,
    /// Entries in the logs of all groups.
    pub entries: u64,
    /// Messages between coordinators, leaders and groups.
    pub messages: u64,
}

/// An event of the simulation.
#[derive(Clone, Debug)]
pub(super) enum SimEvent {
    Call { call: usize },
    Arrive { to: usize, request: u64, message: Message },
    Answer { request: u64, reply: Reply, index: Index },
    SendAgain { request: u64, sent: u32 },
    Apply { group: usize },
    Review { group: usize },
    Coordinator { id: TransactionId, event: Event },
    ResolveAgain { id: TransactionId },
    StartAgain { call: usize },
    ChangeLeader { group: usize },
    Restore { group: usize },
    SetClock { group: usize },
}

/// A run.
///
/// `LAZY` only makes the code generic, so that programs without a simulation do not compile it.
pub(super) struct World<const LAZY: bool> {
    pub(super) now: Time,
    pub(super) random: Random,
    script: BTreeMap<(Time, u64), SimEvent>,
    scheduled: u64,
    pub(super) groups: Vec<Group>,
    /// The processes that send requests: coordinators, then the leader of each group.
    pub(super) clients: Vec<Client>,
    pub(super) requests: BTreeMap<u64, Request>,
    pub(super) last_request: u64,
    pub(super) calls: Vec<CallState>,
    /// The transactions whose coordinators have something left to do.
    pub(super) attempts: BTreeMap<TransactionId, Attempt>,
    pub(super) model: Model,
    pub(super) tally: Tally,
    pub(super) bugs: Bugs<Mutant>,
    counts: Counts,
    trace: Trace,
    faults: Faults,
    /// The time at which the faults end.
    faults_end: Time,
    count: usize,
    pub(super) checks_invariants: bool,
}

impl<const LAZY: bool> World<LAZY> {
    pub(super) fn new(plan: &Plan, count: usize) -> Self {
        #[cfg(feature = "mutants")]
        let bugs = match plan.bug() {
            Some(crate::protocols::mutants::Bug::Transaction(mutant)) => Bugs::only(mutant),
            Some(_) | None => Bugs::default(),
        };
        #[cfg(not(feature = "mutants"))]
        let bugs = Bugs::default();
        let has_faults = plan.faults() != Faults::NONE;
        let mut world = Self {
            now: Time::ZERO,
            random: Random::new(plan.seed(), 0),
            script: BTreeMap::new(),
            scheduled: 0,
            groups: (0..=GROUPS)
                .map(|group| Self::new_group(group, plan.checks_invariants(), bugs))
                .collect(),
            clients: vec![Client::default(); COORDINATORS + GROUPS + 1],
            requests: BTreeMap::new(),
            last_request: 0,
            calls: Vec::new(),
            attempts: BTreeMap::new(),
            model: Model::default(),
            tally: Tally::default(),
            bugs,
            counts: Counts::default(),
            trace: Trace::new(plan.is_recording()),
            faults: plan.faults(),
            faults_end: Time::ZERO + plan.duration(),
            count,
            checks_invariants: plan.checks_invariants(),
        };
        // Without faults, accounts always have enough.
        world.fund(if has_faults { 60 } else { 1 << 40 });
        world.draw_calls(plan.seed());
        world.schedule_faults();
        for group in 0..=GROUPS {
            world.schedule(Time::ZERO + REVIEW, SimEvent::Review { group });
        }
        world
    }

    /// Draws the callers, who come in crowds. Some with an idempotency key repeat their call while
    /// it is still under way.
    fn draw_calls(&mut self, seed: u64) {
        let has_faults = self.has_faults();
        let crowds: Vec<Time> = (0..=self.count / 8).map(|_| self.draw_time()).collect();
        for number in 0..self.count {
            let mut random = Random::new(seed, CALLS_STREAM + number as u64);
            let ask = calls::draw(&mut random, number as u64, has_faults);
            let crowd = random.pick(&crowds).copied().unwrap_or_default();
            let at = crowd + random.between(Duration::ZERO, Duration::from_millis(100));
            let time_limit = calls::draw_time_limit(&mut random, has_faults);
            let is_keyed =
                matches!(&ask, Ask::Transaction(transaction) if transaction.key.is_some());
            let again = (is_keyed && has_faults && random.happens(500_000))
                .then(|| at + random.between(Duration::ZERO, Duration::from_millis(1_500)));
            for at in std::iter::once(at).chain(again) {
                self.calls.push(CallState::new(ask.clone(), time_limit));
                let call = self.calls.len() - 1;
                // Without faults, callers come one after the other.
                if has_faults || call == 0 {
                    self.schedule(at, SimEvent::Call { call });
                }
            }
        }
    }

    fn schedule_faults(&mut self) {
        let seconds = self.faults_end.since(Time::ZERO).as_secs();
        for fault in [Fault::CrashBefore, Fault::SnapshotInstalled, Fault::ClockJump] {
            if !self.faults.has(fault) {
                continue;
            }
            for _ in 0..self.random.below(2 + seconds / 2) {
                let at = self.draw_time();
                let group = self.random.place(GROUPS + 1);
                let event = match fault {
                    Fault::CrashBefore => SimEvent::ChangeLeader { group },
                    Fault::SnapshotInstalled => SimEvent::Restore { group },
                    _ => SimEvent::SetClock { group },
                };
                self.schedule(at, event);
            }
        }
    }

    /// Draws a time before the end of the faults.
    fn draw_time(&mut self) -> Time {
        Time::ZERO + self.random.between(Duration::ZERO, self.faults_end.since(Time::ZERO))
    }

    pub(super) fn schedule(&mut self, at: Time, event: SimEvent) {
        self.scheduled += 1;
        self.script.insert((at, self.scheduled), event);
    }

    /// Schedules an event after a random delay of up to `most` milliseconds; a millisecond at most
    /// in runs without faults.
    pub(super) fn schedule_soon(&mut self, most: u64, event: SimEvent) {
        let most = if self.has_faults() { most } else { 1 };
        let delay = self.random.between(Duration::from_micros(50), Duration::from_millis(most));
        self.schedule(self.now + delay, event);
    }

    pub(super) fn has_faults(&self) -> bool {
        self.faults != Faults::NONE
    }

    /// Tells, at random, whether a fault happens that has odds of `odds` in a thousand. Counts it
    /// if so.
    pub(super) fn fault_happens(&mut self, fault: Fault, odds: u64) -> bool {
        let may_happen = self.now < self.faults_end && self.faults.has(fault);
        let happens = may_happen && self.random.happens(odds * 1_000);
        if happens {
            self.counts.count(fault);
        }
        happens
    }

    /// Notes a fault that was scheduled.
    pub(super) fn note_fault(&mut self, fault: Fault, group: usize) {
        self.counts.count(fault);
        let what = || What::Fault { fault: fault.name(), text: String::new(), lasts: 0 };
        self.note(Some(group), [1, 0, 0], what);
    }

    pub(super) fn note(
        &mut self,
        group: Option<usize>,
        numbers: [u64; 3],
        what: impl FnOnce() -> What,
    ) {
        let node = group.and_then(|group| NodeId::new(group as u64 + 1));
        self.trace.note(self.now, node, numbers, what);
    }

    /// Returns the time of a wall clock that is `ahead` milliseconds ahead.
    pub(super) fn wall(&self, ahead: i64) -> WallTime {
        let correct = START + self.now.since(Time::ZERO).as_millis() as u64;
        WallTime(correct.saturating_add_signed(ahead))
    }

    /// Draws how many milliseconds a wall clock is ahead.
    pub(super) fn draw_ahead(&mut self) -> i64 {
        if self.faults.has(Fault::ClockJump) { self.random.in_range(-250..=250) } else { 0 }
    }

    pub(super) fn failure(&self, flaw: Flaw, what: String) -> Failure {
        Failure { flaw, what, evidence: Vec::new(), at: self.now }
    }

    /// Runs until everything is finished.
    pub(super) fn run(&mut self) -> Result<(), Failure> {
        while let Some(((at, _), event)) = self.script.pop_first() {
            if at > self.faults_end + END_WITHIN && self.has_faults() {
                break;
            }
            self.now = at;
            self.handle(event)?;
            if self.is_finished() {
                break;
            }
        }
        self.check_end()
    }

    fn is_finished(&self) -> bool {
        let are_calls_over = || self.calls.iter().all(CallState::has_ended);
        self.requests.is_empty()
            && self.attempts.is_empty()
            && (!self.has_faults() || self.now >= self.faults_end)
            && are_calls_over()
            && self.groups.iter().all(Group::is_finished)
    }

    fn handle(&mut self, event: SimEvent) -> Result<(), Failure> {
        match event {
            SimEvent::Call { call } => self.on_call(call),
            SimEvent::Arrive { to, request, message } => self.on_arrive(to, request, message),
            SimEvent::Answer { request, reply, index } => self.on_answer(request, reply, index),
            SimEvent::SendAgain { request, sent } => self.on_send_again(request, sent),
            SimEvent::Apply { group } => self.on_apply(group),
            SimEvent::Review { group } => self.on_review(group),
            SimEvent::Coordinator { id, event } => self.on_event(id, event),
            SimEvent::ResolveAgain { id } => {
                self.resolve(id);
                Ok(())
            }
            SimEvent::StartAgain { call } => self.start_transaction(call, true),
            SimEvent::ChangeLeader { group } => {
                self.change_leader(group);
                Ok(())
            }
            SimEvent::Restore { group } => {
                self.note_fault(Fault::SnapshotInstalled, group);
                self.restore(group)
            }
            SimEvent::SetClock { group } => {
                self.note_fault(Fault::ClockJump, group);
                let ahead = self.draw_ahead();
                if let Some(group) = self.groups.get_mut(group) {
                    group.ahead = ahead;
                }
                Ok(())
            }
        }
    }

    /// Checks that every call has ended, that groups store nothing of transactions, that their
    /// states equal the model, and that all results agree with one order of the operations.
    fn check_end(&mut self) -> Result<(), Failure> {
        if let Some(call) = self.calls.iter().position(|call| !call.has_ended()) {
            let ask = self.calls.get(call).map(|call| &call.ask);
            return Err(self.failure(Flaw::Liveness, format!("call {call} has no end: {ask:?}")));
        }
        if let Some(id) = self.attempts.keys().next() {
            return Err(self.failure(Flaw::Liveness, format!("{id:?} is not finished")));
        }
        for at in 0..self.groups.len() {
            let Some(group) = self.groups.get(at).filter(|group| !group.is_finished()) else {
                self.check_state(at)?;
                continue;
            };
            let unfinished: BTreeSet<_> =
                group.server.replica().unfinished().map(|transaction| transaction.id).collect();
            let what = format!("group {at} has not finished {unfinished:?}");
            return Err(self.failure(Flaw::Liveness, what));
        }
        self.model.check_order().map_err(|evidence| {
            let what = "no order of the operations gives their results".to_owned();
            Failure { evidence, ..self.failure(Flaw::Linearizability, what) }
        })
    }

    /// Makes the report of the run.
    pub(super) fn report(self, seed: u64, failure: Option<Failure>) -> (Report, Tally) {
        let report = Report {
            seed,
            digest: self.trace.digest(),
            counts: self.counts,
            reads: Reads::default(),
            operations: self.count,
            answered: self.calls.iter().filter(|call| call.is_answered()).count().min(self.count),
            terms: self.groups.iter().map(|group| group.term as usize).sum(),
            simulated: self.now,
            failure,
            history: Vec::new(),
            trace: self.trace.into_lines(),
        };
        (report, self.tally)
    }
}
