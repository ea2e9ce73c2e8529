//! One run of a test: the log of a saga, its executors one after the other, and its real steps,
//! which are called one at a time in the order of the requests. Records and requests are handled
//! one at a time, so that an executor can stop after any record, not only at the end of a batch.
//!
//! There is no clock. The run waits only for the steps themselves.

use std::{
    collections::{BTreeSet, VecDeque},
    mem,
    sync::Arc,
};

use bytes::Bytes;
use consensus_core::{
    Time,
    saga::{
        Age, AttemptOutcome, CoordinatorId, Effect as PlannerEffect, EffectKey, Entry, Epoch,
        Event, Ledger, Op, Order, Place, Saga as Planner, SagaId, StepId, Verdict,
    },
    sorted::SortedMap,
};

use super::{
    case::Case,
    event_log::EventLog,
    profile::Profile,
    report::Broken,
    script::{ExpectedEnd, Fault, FaultRule, Late, RequestFault, Script, effect_name, step_name},
};
use crate::{
    base::attempt::run_attempt,
    saga::{
        Saga,
        cx::Common,
        executor::Attempt,
        handle::result_of,
        notes::{ending_of, stuck_note},
        store::Standing,
        unknown::{Reasons, with_reason},
    },
};

/// The expected and the actual result.
type Mismatch = (String, String);

/// A request that an executor has sent.
struct SentRequest {
    attempt: Attempt,
    is_lost: bool,
}

/// A saga in one run.
pub(super) struct TestRun<'a> {
    case: &'a Case,
    script: Script,
    fault_rules: Vec<FaultRule>,
    common: Arc<Common>,
    ledger: Ledger,
    planner: Planner,
    epoch: Epoch,
    now: Time,
    id: SagaId,
    /// Records that are not durable yet.
    appends: VecDeque<Entry>,
    coordinator: CoordinatorId,
    /// The requests in flight, and all requests that were sent.
    calls: VecDeque<Attempt>,
    sent: Vec<SentRequest>,
    verdict: Option<Verdict>,
    /// The first answer to each request.
    answers: SortedMap<EffectKey, AttemptOutcome>,
    /// The requests that the test refused itself, without a call to a participant.
    refused: BTreeSet<EffectKey>,
    /// The steps whose compensation was called.
    undone: BTreeSet<StepId>,
    has_crashed: bool,
    has_retried: bool,
    /// The events of the run.
    event_log: EventLog,
    profile: Profile,
}

/// Plays a run from its beginning to its end.
///
/// # Errors
/// [`Broken`] if the run fails.
pub(super) async fn run_script(case: &Case, script: Script, run: u64) -> Result<Profile, Broken> {
    let common = case.common().await;
    let common = common.map_err(|mismatch| case.broken(script.name(&case.graph, ""), mismatch))?;
    let mut test_run = TestRun::begin(case, script, Arc::new(common), run);
    match test_run.run().await {
        Ok(()) => Ok(test_run.profile),
        Err(mismatch) => Err(test_run.broken(mismatch)),
    }
}

impl<'a> TestRun<'a> {
    fn begin(case: &'a Case, script: Script, common: Arc<Common>, run: u64) -> Self {
        // Each run has its own ids. Participants that several runs share then see different sagas
        // of different coordinators.
        let id = SagaId(u128::from(run));
        let coordinator = CoordinatorId(run);
        let mut ledger = Ledger::default();
        let now = Time::ZERO;
        let mut out = Vec::new();
        let epoch = ledger.claim();
        let of = (id, Arc::clone(&case.graph));
        let planner = Planner::begin(of, epoch, case.input.clone(), now, &mut out);
        let mut test_run = Self {
            case,
            script,
            fault_rules: script.fault_rules(&case.graph),
            common,
            ledger,
            planner,
            epoch,
            now,
            id,
            coordinator,
            appends: VecDeque::new(),
            calls: VecDeque::new(),
            sent: Vec::new(),
            verdict: None,
            answers: SortedMap::new(),
            refused: BTreeSet::new(),
            undone: BTreeSet::new(),
            has_crashed: false,
            has_retried: false,
            event_log: EventLog::default(),
            profile: Profile::default(),
        };
        test_run.handle_effects(out);
        test_run
    }

    async fn run(&mut self) -> Result<(), Mismatch> {
        let verdict = self.carry_out().await?;
        let standing = Standing::Ended(ending_of(&self.planner, &verdict, &Reasons::new()));
        let ended = result_of(self.id, standing).expect("a saga that has ended has a result");
        if !self.is_expected(&ended) {
            return Err((self.describe_expected_end(), format!("it {}", EventLog::ending(&ended))));
        }
        self.check(&ended, "").await?;
        self.send_late_requests(&ended).await?;
        self.check_faults()
    }

    /// Continues until the saga has ended.
    async fn carry_out(&mut self) -> Result<Verdict, Mismatch> {
        loop {
            if self.is_crash_due() {
                self.crash().await?;
            } else if let Some(entry) = self.appends.pop_front() {
                self.append(entry);
            } else if let Some(verdict) = self.verdict.take() {
                return Ok(verdict);
            } else if let Some(attempt) = self.calls.pop_front() {
                self.serve(attempt).await?;
            } else if let Some(due) = self.planner.due() {
                self.now = due;
                self.step(Event::Tick);
            } else {
                self.retry_as_operator()?;
            }
        }
    }

    fn handle_effects(&mut self, out: Vec<PlannerEffect>) {
        for effect in out {
            match effect {
                PlannerEffect::Append(entry) => self.appends.push_back(entry),
                PlannerEffect::Call(call) => {
                    let age = Age { place: Place(1), oldest: Place(1) };
                    let of = (&self.planner, &self.case.registered);
                    let whose = (self.coordinator, age);
                    let attempt = Attempt::new(of, call, whose, Arc::clone(&self.common));
                    self.sent.push(SentRequest { attempt: attempt.clone(), is_lost: false });
                    self.calls.push_back(attempt);
                }
                PlannerEffect::Ended(verdict) => self.verdict = Some(verdict),
            }
        }
    }

    fn step(&mut self, event: Event) {
        let mut out = Vec::new();
        self.planner.step(self.now, event, &mut out);
        self.handle_effects(out);
    }

    fn append(&mut self, entry: Entry) {
        let seq = entry.seq;
        self.event_log.record(&entry, &self.case.graph);
        let appended = self.ledger.append(self.id, entry);
        appended.expect("the one executor of the latest epoch appends in order");
        self.step(Event::Appended(seq));
        self.profile.records.push(!self.calls.is_empty());
    }

    fn is_crash_due(&self) -> bool {
        let last = self.ledger.log(self.id).last().map(|last| last.seq);
        !self.has_crashed && self.script.crash_after().is_some_and(|after| last == Some(after))
    }

    /// Drops the executor with everything that is not durable, and starts another one from the log.
    async fn crash(&mut self) -> Result<(), Mismatch> {
        self.has_crashed = true;
        self.appends.clear();
        self.verdict = None;
        self.event_log.note("the executor crashes");
        let delivers = matches!(self.script.fault, Fault::Crash { delivers: true, .. });
        for attempt in mem::take(&mut self.calls) {
            if delivers {
                self.handle_request(&attempt, false).await?;
            }
        }
        self.epoch = self.ledger.claim();
        self.event_log.note(&format!("another executor continues, in epoch {}", self.epoch.0));
        let of = (self.id, Arc::clone(&self.case.graph));
        let mut out = Vec::new();
        let log = self.ledger.log(self.id);
        let planner = Planner::resume(of, self.epoch, log, self.now, &mut out);
        self.planner = planner.expect("a planner can continue from its log");
        self.handle_effects(out);
        Ok(())
    }

    /// Handles a request, and passes the outcome to the executor.
    async fn serve(&mut self, attempt: Attempt) -> Result<(), Mismatch> {
        let outcome = self.handle_request(&attempt, true).await?;
        let key = attempt.call.key;
        let attempt = attempt.call.attempt;
        self.step(Event::Replied { key, attempt, outcome });
        Ok(())
    }

    /// Handles a request, and returns the outcome that the executor receives. If `is_heard` is
    /// false, the executor has stopped and receives nothing.
    async fn handle_request(
        &mut self,
        attempt: &Attempt,
        is_heard: bool,
    ) -> Result<AttemptOutcome, Mismatch> {
        let key = attempt.call.key;
        let fault = self.next_fault(attempt.call.key);
        let effect = (key.step, key.op);
        match fault {
            Some(RequestFault::Refused) => {
                self.event_log.not_delivered(attempt, &self.case.graph, "rejected by the test");
                self.refused.insert(key);
                return Ok(AttemptOutcome::Rejected(Bytes::from_static(b"the test refuses it")));
            }
            Some(RequestFault::RequestLost) => {
                self.event_log.not_delivered(attempt, &self.case.graph, "lost");
                for sent in self.sent.iter_mut().filter(|sent| sent.attempt.call == attempt.call) {
                    sent.is_lost = true;
                }
                return Ok(AttemptOutcome::Unknown);
            }
            Some(RequestFault::ReplyLost) | None => {}
        }
        let is_reply_lost = fault.is_some() || !is_heard;
        self.profile.add_request(effect, is_reply_lost);
        let outcome = self.call_participant(attempt, is_reply_lost).await?;
        if self.script.fault == Fault::Twice(effect) {
            self.call_participant(attempt, is_reply_lost).await?;
        }
        Ok(if is_reply_lost { AttemptOutcome::Unknown } else { outcome })
    }

    /// Returns what happens to a request if a fault affects it. After an operator has acted, there
    /// are no more faults.
    fn next_fault(&mut self, key: EffectKey) -> Option<RequestFault> {
        if self.has_retried {
            return None;
        }
        let applies = |rule: &&mut FaultRule| rule.effect == (key.step, key.op);
        let mut rules = self.fault_rules.iter_mut().filter(applies);
        let rule = rules.find(|rule| rule.times > rule.hits)?;
        rule.hits += 1;
        Some(rule.fault)
    }

    /// Calls a participant. All its answers to requests with the same key must be equal.
    async fn call_participant(
        &mut self,
        attempt: &Attempt,
        is_reply_lost: bool,
    ) -> Result<AttemptOutcome, Mismatch> {
        let Attempt { registered, input, cx, call } = attempt.clone();
        let key = call.key;
        let graph = &self.case.graph;
        let limit = graph.step(key.step).map(|step| step.timeout).unwrap_or_default();
        let work = with_reason(registered.run(input, cx, call.output));
        let (outcome, why) = match run_attempt(work, limit).await {
            Ok((outcome, reason)) => {
                let why = if outcome == AttemptOutcome::Unknown { reason } else { None };
                (outcome, why)
            }
            Err(interruption) => (AttemptOutcome::Unknown, Some(interruption.to_string())),
        };
        self.event_log.answered(attempt, graph, &outcome, why, is_reply_lost);
        if key.op == Op::Undo {
            self.undone.insert(key.step);
        }
        // After its compensation, a step may be answered in any way.
        let is_free = key.op == Op::Action && self.undone.contains(&key.step);
        if outcome == AttemptOutcome::Unknown || is_free {
            return Ok(outcome);
        }
        let first = self.answers.entry(key).or_insert_with(|| outcome.clone());
        if *first != outcome {
            let what = effect_name(graph, (key.step, key.op));
            let expected = "gives the same answer to all requests with the same key";
            let first = EventLog::outcome(first);
            let came = EventLog::outcome(&outcome);
            return Err((format!("{what} {expected}"), format!("{first} at first, then {came}")));
        }
        Ok(outcome)
    }

    /// Lets an operator retry the saga, if it is stuck at the expected step.
    fn retry_as_operator(&mut self) -> Result<(), Mismatch> {
        let graph = &self.case.graph;
        let found = self.planner.state().stuck(graph);
        let expected = if self.has_retried { None } else { self.script.stuck_step(graph) };
        if expected.as_slice() != found {
            let note = stuck_note(&self.planner, &Reasons::new());
            let names =
                found.iter().map(|step| step_name(graph, *step)).collect::<Vec<_>>().join(" and ");
            let cause = note.map(|note| note.cause).unwrap_or_default();
            return Err((self.describe_expected_end(), format!("it is stuck at {names}: {cause}")));
        }
        self.has_retried = true;
        self.event_log.note("it is stuck, and an operator retries it");
        let mut out = Vec::new();
        let ordered = self.planner.order(self.now, Order::Repeat(None), "for the test", &mut out);
        ordered.expect("what is stuck can be tried again");
        self.handle_effects(out);
        Ok(())
    }

    fn is_expected(&self, ended: &Saga<Bytes>) -> bool {
        let graph = &self.case.graph;
        match self.script.expected_end(graph) {
            ExpectedEnd::Completed => matches!(ended, Saga::Completed(_)),
            ExpectedEnd::Compensated(step) => {
                let Saga::Compensated { failed, .. } = ended else { return false };
                failed.as_deref() == Some(step_name(graph, step))
            }
        }
    }

    /// Returns the expected end as text.
    fn describe_expected_end(&self) -> String {
        let graph = &self.case.graph;
        let stuck = if self.has_retried { None } else { self.script.stuck_step(graph) };
        if let Some(step) = stuck {
            return format!("it gets stuck at {}", step_name(graph, step));
        }
        match self.script.expected_end(graph) {
            ExpectedEnd::Completed if self.script == Script::PLAIN => {
                "it completes: the test needs an input and values with which all steps succeed"
                    .to_owned()
            }
            ExpectedEnd::Completed => "it completes".to_owned(),
            ExpectedEnd::Compensated(step) => {
                format!("it is undone because of {}", step_name(graph, step))
            }
        }
    }

    async fn check(&mut self, ended: &Saga<Bytes>, when: &str) -> Result<(), Mismatch> {
        let checked = self.case.fixtures.check(&self.common, ended).await;
        checked.map_err(|wrong| {
            let word = EventLog::ending(ended);
            (format!("the checks pass when it {word}{when}"), wrong)
        })
    }

    /// Sends requests once more after the saga has ended, and runs the checks after each of them.
    async fn send_late_requests(&mut self, ended: &Saga<Bytes>) -> Result<(), Mismatch> {
        let late = self.script.late();
        let is_late = |sent: &SentRequest| match late {
            Late::None => false,
            Late::Lost => sent.is_lost,
            Late::OfFormerExecutor => sent.attempt.call.epoch < self.epoch,
            Late::All => true,
        };
        // A participant remembers its refusals. The test cannot imitate that for requests that it
        // refused itself, so it does not repeat them.
        let is_open = |sent: &SentRequest| !self.refused.contains(&sent.attempt.call.key);
        let requests = self.sent.iter().filter(|sent| is_late(sent) && is_open(sent));
        let requests: Vec<Attempt> = requests.map(|sent| sent.attempt.clone()).collect();
        for (at, attempt) in requests.iter().enumerate() {
            if at == 0 {
                self.event_log.note("it has ended, and late requests arrive");
            }
            self.call_participant(attempt, true).await?;
            let EffectKey { step, op, .. } = attempt.call.key;
            let what = effect_name(&self.case.graph, (step, op));
            self.check(ended, &format!(", after a late request for {what}")).await?;
        }
        Ok(())
    }

    /// Returns an error if a planned fault did not happen.
    fn check_faults(&self) -> Result<(), Mismatch> {
        let graph = &self.case.graph;
        let unused = self.fault_rules.iter().find(|rule| rule.hits == 0);
        let unused = unused.map(|rule| format!("{} is requested", effect_name(graph, rule.effect)));
        let crashes = self.script.crash_after().is_some();
        let early = (crashes && !self.has_crashed).then(|| "the log is as long".to_owned());
        let asked = |effect| self.profile.requests.iter().any(|(asked, _)| *asked == effect);
        let single = if let Fault::Twice(effect) = self.script.fault
            && !asked(effect)
        {
            Some(format!("{} is requested", effect_name(graph, effect)))
        } else {
            None
        };
        let helped = self.script.stuck_step(graph).is_some() == self.has_retried;
        let unstuck = (!helped).then(|| "it gets stuck".to_owned());
        match unused.or(early).or(single).or(unstuck) {
            None => Ok(()),
            Some(what) => {
                let came = "this run differed from the earlier one: steps must do the same in each \
                            run, given new values";
                Err((format!("{what} as in the earlier run"), came.to_owned()))
            }
        }
    }

    fn broken(self, mismatch: Mismatch) -> Broken {
        let log = self.ledger.log(self.id);
        let record = log.iter().find(|entry| Some(entry.seq) == self.script.crash_after());
        let graph = &self.case.graph;
        let record = record.map(|entry| EventLog::record_name(entry, graph)).unwrap_or_default();
        let run = self.script.name(graph, &record);
        Broken { event_log: self.event_log.lines(), ..self.case.broken(run, mismatch) }
    }
}
