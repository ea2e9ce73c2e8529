//! The replicated state of one run, and how commands change it.
//!
//! A command only notes what has happened. [`Record::advance`] then ends the wait that is over, and
//! sends the messages that are due.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{WallTime, internal::Trigger, is_default};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use super::{
    answers::Answers,
    brood::{self, Brood, Parent},
    commands::{Command, Next, Receipt, Refusal, Reply, Report, Said},
    history::{
        Attempts, Carried, Deadline, Ending, Entry, Finish, History, HistoryId, Kind,
        LastOperations, Outcome, Planned, Stage, Task,
    },
    limits::{
        CONCURRENT_STEPS_MAX, INTERRUPTIONS_MAX, RESULT_BYTES_MAX, SUPPLIED_BYTES_MAX,
        TIME_LEAD_MAX, VALUE_BYTES_MAX,
    },
    progress::EncodedProgress,
    signals::Signals,
    unstarted,
};
use crate::base::known_bugs::WorkflowBug;

/// The name of the sink that only replays the function.
pub(super) const REPLAY_SINK: &str = "(replay)";

/// What a run needs of `Cx<Self>`, without the type of its workflow.
pub(super) trait RunCx {
    fn now(&self) -> WallTime;
    fn own_key(&self) -> String;
    fn group_version(&self) -> u32;
    /// Returns whether a start replaces a run that has ended.
    fn replaces_ended_run(&self) -> bool;
    /// Returns whether a member may run release 0.1.4. Each command must then do what it does there.
    fn has_former_rules(&self) -> bool;
    fn trigger(&self) -> Option<Trigger>;
    fn draw_number(&mut self) -> u64;
    fn send_ticket(&mut self, sink: &str, ticket: u64);
    fn send_to_run(&mut self, family: &str, key: &str, command: Command);
    /// Sets or cancels the run's only timer.
    fn set_timer(&mut self, at: Option<WallTime>);
    fn delete_run(&mut self);
    /// Lets the caller of a command that fails see an overload.
    fn refuse_as_busy(&mut self);
    fn keep_dead_letter(&mut self, command: Command, refusal: Refusal);
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Record {
    /// Recognizes a repeated start, also after a restart has replaced the input.
    first_input_hash: u64,
    pub(super) history: History,
    /// The operations without an outcome. A wait or a replay is always the only task.
    pub(super) tasks: Vec<Task>,
    #[serde(default, skip_serializing_if = "Signals::is_empty")]
    pub(super) signals: Signals,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) cancellation: Option<Cancellation>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_held: bool,
    /// The earliest time at which the old cluster may have done work that this held run would repeat.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) repeats_work_from: Option<WallTime>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) end: Option<End>,
    /// Whether the record only keeps signals and a cancellation for a start.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_unstarted: bool,
    /// A restored run of release 0.1.4 keeps that release's keys until its first restart from this
    /// time on. Without a time, its next restart changes them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) changes_keys_from: Option<WallTime>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_paused: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) parent: Option<Box<Parent>>,
    /// The children for which the only task waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) brood: Option<Box<Brood>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) progress: Option<Box<EncodedProgress>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) answers: Option<Box<Answers>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Cancellation {
    Requested,
    /// The run was held when it was cancelled. It first repeats what the old cluster may have done,
    /// because its clean-up must know of that.
    AfterCatchingUp,
    /// An operation has returned it. A repeated request must not interrupt the clean-up.
    Delivered,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct End {
    pub(super) at: WallTime,
    pub(super) ending: Ending<Bytes>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_operations: Option<LastOperations>,
}

/// Applies a command to the run of a key, which may have none.
pub(super) fn apply(run: &mut Option<Box<Record>>, command: Command, cx: &mut dyn RunCx) -> Reply {
    match (run.as_deref_mut(), command) {
        (_, Command::Start { input, origin }) => on_start(run, input, origin, cx),
        (_, Command::StartChild { input, origin, parent }) => {
            brood::on_start_child(run, input, origin, parent, cx)
        }
        (record, Command::TellChild { parent, order }) => {
            brood::on_order(record, parent, order, cx)
        }
        (Some(record), command) if record.is_open() => record.step(command, cx),
        (
            Some(record),
            command @ (Command::Retry { .. } | Command::Cancel {} | Command::Signal { .. }),
        ) if record.has_failed() && !cx.has_former_rules() => record.apply_to_failed(command, cx),
        (_, Command::Ask { .. }) => Err(Refusal::NotUnderWay),
        (_, Command::MarkCommitted { .. }) => Err(Refusal::WrongPosition),
        // After the end, the timer marks the time for the deletion.
        (Some(Record { end: Some(_), .. }), Command::Wake {}) => {
            cx.delete_run();
            Ok(Receipt::Accepted)
        }
        (None | Some(Record { end: None, .. }), command) if !cx.has_former_rules() => {
            unstarted::apply(run, command, cx)
        }
        // A refusal would abort the transaction around a late signal, such as a customer's payment.
        (_, _) => Ok(Receipt::Ignored),
    }
}

fn on_start(
    run: &mut Option<Box<Record>>,
    input: Bytes,
    origin: Option<u64>,
    cx: &mut dyn RunCx,
) -> Reply {
    if input.len() > VALUE_BYTES_MAX {
        return Err(Refusal::TooLarge);
    }
    if cx.replaces_ended_run() && run.take_if(|record| record.end.is_some()).is_some() {
        cx.set_timer(None);
    }
    if let Some(record) = run.as_ref().filter(|record| !record.is_unstarted) {
        if record.first_input_hash != XxHash3_64::oneshot(&input) {
            return Err(Refusal::OtherInput);
        }
        return Ok(if record.end.is_some() { Receipt::Ended } else { Receipt::Unchanged });
    }
    let origin = origin_of_start(origin, cx);
    start_run(run, input, origin, None, cx);
    Ok(Receipt::Accepted)
}

/// Begins a run under a key that has at most early signals and a cancellation.
pub(super) fn start_run(
    run: &mut Option<Box<Record>>,
    input: Bytes,
    origin: u64,
    parent: Option<Parent>,
    cx: &mut dyn RunCx,
) {
    let early = run.take();
    let id = HistoryId { origin, started_at: cx.now(), restarts: 0 };
    let record = run.insert(Box::new(Record::new(id, input, cx)));
    record.parent = parent.map(Box::new);
    if let Some(early) = early {
        record.signals = early.signals;
        record.cancellation = early.cancellation;
        cx.set_timer(None);
    }
    record.hold_if_from_backup(cx);
    record.advance(cx);
}

fn origin_of_start(of_sender: Option<u64>, cx: &mut dyn RunCx) -> u64 {
    let repeatable = of_sender.or_else(|| cx.trigger().map(|trigger| trigger.id));
    // Unrelated clusters draw the same numbers, but at other times.
    repeatable.unwrap_or_else(|| {
        XxHash3_64::oneshot_with_seed(cx.draw_number(), &cx.now().0.to_le_bytes())
    })
}

fn empty_history(id: HistoryId, input: Bytes, carried: Option<Carried>, cx: &dyn RunCx) -> History {
    let version = cx.group_version();
    History { id, version, input, began_at: cx.now(), entries: Vec::new(), carried }
}

impl Record {
    pub(super) fn new(id: HistoryId, input: Bytes, cx: &dyn RunCx) -> Self {
        let carried = (!cx.has_former_rules()).then(Carried::default);
        Self {
            first_input_hash: XxHash3_64::oneshot(&input),
            history: empty_history(id, input, carried, cx),
            tasks: Vec::new(),
            signals: Signals::default(),
            cancellation: None,
            is_held: false,
            repeats_work_from: None,
            end: None,
            is_unstarted: false,
            changes_keys_from: None,
            is_paused: false,
            parent: None,
            brood: None,
            progress: None,
            answers: None,
        }
    }

    /// Returns whether the run has started, and has not ended.
    pub(super) fn is_open(&self) -> bool {
        !self.is_unstarted && self.end.is_none()
    }

    /// Applies a command to an open run.
    pub(super) fn step(&mut self, command: Command, cx: &mut dyn RunCx) -> Reply {
        let had_timer = self.wakes_at().is_some();
        let receipt = match command {
            Command::Start { .. } | Command::StartChild { .. } | Command::TellChild { .. } => {
                unreachable!("`apply` handles these for any record")
            }
            Command::Wake {} => Receipt::Unchanged,
            Command::Ask { name, value } => self.on_ask(name, &value, cx)?,
            Command::Pause {} => self.on_pause(),
            Command::Resume {} => self.on_resume(cx.now()),
            Command::ChildEnded { wait, member, ending } => {
                if let Some(brood) = &mut self.brood {
                    brood.on_ended(wait, member, ending);
                }
                Receipt::Accepted
            }
            Command::Signal { name, value } => self.on_signal(name, value, cx)?,
            Command::Cancel {} => self.on_cancel(),
            Command::CancelNow {} => self.on_cancel_now(),
            Command::Retry { force } => self.on_retry(force, cx)?,
            Command::Skip { position, .. }
                if self.is_stuck_after_signal(position) && !cx.has_former_rules() =>
            {
                // The function then reaches the wait again.
                self.history.entries.pop();
                self.tasks.clear();
                Receipt::SignalDropped
            }
            Command::Skip { position, result } => self.on_skip(position, result)?,
            Command::Abandon { keep_for } => {
                self.end(Ending::Abandoned, keep_for, None, cx);
                Receipt::Accepted
            }
            Command::Release { force } => self.on_release(force, cx)?,
            Command::MarkCommitted { history, position } => {
                self.on_mark_committed(history, position)?
            }
            Command::Report { ticket, report } => self.on_report(ticket, report, cx),
        };
        if self.end.is_none() {
            self.advance(cx);
            let wakes_at = self.wakes_at();
            if had_timer || wakes_at.is_some() {
                cx.set_timer(wakes_at);
            }
        }
        Ok(receipt)
    }

    pub(super) fn on_signal(&mut self, name: String, value: Bytes, cx: &mut dyn RunCx) -> Reply {
        let is_awaited = self.awaited_signals().contains(&name);
        if is_awaited || !WorkflowBug::EarlySignalLost.is_back() {
            self.signals.add(name, value, is_awaited, cx)?;
        }
        Ok(Receipt::Accepted)
    }

    fn on_cancel(&mut self) -> Receipt {
        if self.cancellation.is_some() {
            return Receipt::Unchanged;
        }
        self.cancellation = Some(if self.repeats_work_from.is_some() {
            Cancellation::AfterCatchingUp
        } else {
            Cancellation::Requested
        });
        Receipt::Accepted
    }

    fn on_cancel_now(&mut self) -> Receipt {
        if matches!(self.cancellation, Some(Cancellation::Requested | Cancellation::Delivered)) {
            return Receipt::Unchanged;
        }
        self.cancellation = Some(Cancellation::Requested);
        Receipt::Accepted
    }

    /// Gives each step a new ticket, since an operator may also have dropped its message.
    fn on_retry(&mut self, force: bool, cx: &mut dyn RunCx) -> Reply {
        let now = cx.now();
        if self.is_held {
            return Err(Refusal::Held);
        }
        if !force && self.tasks.iter().any(|task| task.stage == Stage::Parked { needs_force: true })
        {
            return Err(Refusal::NeedsForce);
        }
        if let Some(brood) = &mut self.brood {
            brood.inquire(cx);
        }
        for task in self.tasks.iter_mut().filter(|task| task.stage != Stage::Waiting) {
            if force && task.is_stuck() {
                // The operator vouches that no attempt has taken effect, so the key counts as new.
                task.deadline = task.deadline.map(|expiry| now + expiry.since(task.since));
                task.since = now;
            }
            task.stage = Stage::Ready;
            task.attempts.times_stuck = 0;
            task.attempts.failing_since = None;
        }
        Ok(Receipt::Accepted)
    }

    /// Returns whether the function does not get past the signal that it has received last.
    fn is_stuck_after_signal(&self, position: usize) -> bool {
        let Some([Entry { operation, finish, .. }]) = self.history.entries.get(position..) else {
            return false;
        };
        let is_received = match finish.as_ref().map(|finish| &finish.outcome) {
            Some(Outcome::Value(_)) => operation.kind == Kind::Signal,
            Some(Outcome::Signal(_)) => true,
            Some(_) | None => false,
        };
        is_received && self.tasks.iter().any(Task::is_stuck)
    }

    fn on_skip(&mut self, position: usize, result: String) -> Reply {
        if result.len() > SUPPLIED_BYTES_MAX {
            return Err(Refusal::TooLarge);
        }
        let is_held = self.is_held;
        let is_step = self
            .history
            .entries
            .get(position)
            .is_some_and(|entry| entry.operation.kind == Kind::Step);
        let task = self.task_at(position).ok_or(Refusal::WrongPosition)?;
        // A call that is still being repeated must take effect exactly as its history says.
        let has_failed = task.is_stuck() || is_step && task.attempts.failures > 0;
        if task.stage == Stage::Waiting || !(has_failed || is_held) {
            return Err(Refusal::WrongPosition);
        }
        task.attempts.supplied_result = Some(result);
        task.error =
            Some("it is skipped, and the given result is checked when the run goes on".into());
        task.stage = Stage::Ready;
        Ok(Receipt::Accepted)
    }

    /// This command is a part of each of the run's transactions. So at most one attempt commits, and
    /// none after the operation has an outcome, however long it was delayed.
    fn on_mark_committed(&mut self, history: HistoryId, position: usize) -> Reply {
        let is_current = history == self.history.id;
        let is_undecided =
            |attempts: &Attempts| !attempts.is_committed && attempts.supplied_result.is_none();
        let task = self.task_at(position).filter(|task| is_current && is_undecided(&task.attempts));
        let task = task.ok_or(Refusal::WrongPosition)?;
        task.attempts.is_committed = true;
        Ok(Receipt::Accepted)
    }

    fn on_report(&mut self, ticket: u64, report: Report, cx: &mut dyn RunCx) -> Receipt {
        let has_ticket = |task: &Task| task.stage == Stage::Sent(ticket);
        let Some(place) = self.tasks.iter().position(has_ticket) else { return Receipt::Ignored };
        let now = cx.now();
        let task = &mut self.tasks[place];
        let earlier_interruptions = std::mem::take(&mut task.attempts.interruptions);
        match report {
            Report::Interrupted { pause } => {
                task.attempts.interruptions = earlier_interruptions.saturating_add(1);
                task.stage = Stage::BackingOff(now + pause);
                if task.attempts.interruptions >= INTERRUPTIONS_MAX {
                    let error = "nodes keep restarting during this operation; if it crashes them, \
                                 deploy corrected code, or use `workflow abandon`";
                    set_stuck(task, error.to_owned(), Stage::BackingOff(now + pause));
                }
            }
            Report::Deferred => {
                task.attempts.interruptions = earlier_interruptions;
                task.stage = Stage::Ready;
            }
            Report::Done { finish, next, said } => {
                if let Some(next) = self.on_done(place, finish, next, now) {
                    self.keep_said(*said, now);
                    self.go_on(*next, cx);
                }
            }
            Report::Failed { error, pause } => {
                let Attempts { failures, failing_since, times_stuck, .. } = &mut task.attempts;
                *failures = failures.saturating_add(1);
                failing_since.get_or_insert(now);
                *times_stuck = 0;
                task.error = Some(error);
                task.stage = Stage::BackingOff(now + pause);
            }
            Report::Stuck { error, pause } => {
                set_stuck(task, error, Stage::BackingOff(now + pause))
            }
            Report::Parked { error, needs_force } => {
                set_stuck(task, error, Stage::Parked { needs_force })
            }
        }
        Receipt::Accepted
    }

    /// Records the outcome of a task. Returns what the function does next, if that counts.
    fn on_done(
        &mut self,
        place: usize,
        mut finish: Option<Finish>,
        mut next: Option<Box<Next>>,
        now: WallTime,
    ) -> Option<Box<Next>> {
        let task = &mut self.tasks[place];
        if let Some(Finish { outcome, .. }) = &finish {
            let is_refusal = matches!(outcome, Outcome::Refused(_));
            if is_refusal && task.attempts.is_committed {
                // A former leader's attempt has committed since. The next one gets its replies.
                task.stage = Stage::Ready;
                return None;
            }
            // A single operation begins only below the limit, so its result always has room.
            if self.history.result_bytes() + outcome.bytes() > RESULT_BYTES_MAX {
                let error = "the step is done, but the history has no room for its result; give a \
                             shorter one with `workflow skip`";
                set_stuck(task, error.to_owned(), Stage::Parked { needs_force: true });
                return None;
            }
        }
        if let Some(finish) = &mut finish
            && finish.at > now + TIME_LEAD_MAX
        {
            // The step ended while the clocks were ahead, and they have been set back since. The
            // function may have planned a sleep from the wrong time, so it is replayed.
            finish.at = now;
            next = None;
        }
        if let Some(position) = self.tasks.remove(place).position {
            self.history.entries[position].finish = finish;
        }
        // A paused run begins nothing. Its function is replayed once it is resumed.
        next.filter(|_| !self.is_paused)
    }

    fn keep_said(&mut self, Said { progress, answers }: Said, now: WallTime) {
        if let Some(value) = progress {
            self.progress = Some(Box::new(EncodedProgress { value, at: now }));
        }
        if let Some(kept) = &mut self.answers {
            for (question, answer) in answers {
                kept.add_answer(question, answer);
            }
        }
    }

    fn go_on(&mut self, next: Next, cx: &mut dyn RunCx) {
        match next {
            Next::Begin(operations) => self.begin(operations, cx),
            Next::Restart { input } => self.restart(input, cx),
            Next::End { ending, keep_for, last_operations } => {
                self.end(ending, keep_for, last_operations, cx)
            }
        }
    }

    /// Adds operations to the history. A requested cancellation becomes their outcome.
    fn begin(&mut self, operations: Vec<Planned>, cx: &mut dyn RunCx) {
        let now = cx.now();
        let may_cancel = operations.iter().all(|planned| !planned.is_uncancellable);
        let is_cancelled = may_cancel && self.deliver_cancellation();
        // There may be millions of runs, and most have few entries.
        self.history.entries.reserve_exact(operations.len());
        for Planned { operation, deadline, is_uncancellable, signals, children } in operations {
            if let Some(launch) = children.filter(|_| !is_cancelled) {
                let room = RESULT_BYTES_MAX.saturating_sub(self.history.result_bytes());
                self.brood = Some(Box::new(Brood::start(launch, self.parent.as_deref(), room, cx)));
            }
            if !is_cancelled {
                self.tasks.push(Task {
                    position: Some(self.history.entries.len()),
                    since: now,
                    deadline: deadline.map(|deadline| match deadline {
                        Deadline::At(time) => time,
                        Deadline::After(duration) => now + duration,
                    }),
                    is_uncancellable,
                    signals: signals.into(),
                    stage: if operation.kind.is_wait() { Stage::Waiting } else { Stage::Ready },
                    ..Task::default()
                });
            }
            let finish = is_cancelled.then_some(Finish { at: now, outcome: Outcome::Cancelled });
            self.history.entries.push(Entry { operation, finish, reruns: 0 });
        }
    }

    fn restart(&mut self, input: Bytes, cx: &dyn RunCx) {
        let id = HistoryId { restarts: self.history.id.restarts + 1, ..self.history.id };
        let has_caught_up = self.changes_keys_from.is_none_or(|time| time <= cx.now());
        let carried = match self.history.carried_on() {
            None if has_caught_up && !cx.has_former_rules() => {
                Some(Carried::from_restart(id.restarts))
            }
            carried => carried,
        };
        self.history = empty_history(id, input, carried, cx);
        // A function that goes on after a cancellation can be cancelled again.
        self.cancellation.take_if(|cancellation| *cancellation == Cancellation::Delivered);
    }

    fn end(
        &mut self,
        ending: Ending<Bytes>,
        keep_for: Duration,
        last_operations: Option<LastOperations>,
        cx: &mut dyn RunCx,
    ) {
        // Only an abandoned run has open children. They would otherwise go on for no parent.
        if let Some(mut brood) = self.brood.take() {
            brood.cancel(cx);
        }
        if let Some(parent) = &self.parent {
            parent.send(ending.clone(), cx);
        }
        self.tasks = Vec::new();
        self.is_held = false;
        self.is_paused = false;
        self.end = Some(End { at: cx.now(), ending, last_operations });
        cx.set_timer(Some(cx.now() + keep_for));
    }

    /// Does all that is due.
    pub(super) fn advance(&mut self, cx: &mut dyn RunCx) {
        let now = cx.now();
        if let Some(outcome) = self.outcome_of_wait(now)
            && let Some(Task { position: Some(position), since, .. }) = self.tasks.pop()
        {
            self.history.entries[position].finish = Some(Finish { at: now, outcome });
            if self.is_held {
                // The old cluster may have had the same signal at any time of the wait.
                self.note_repeated_work(since);
            }
        }
        let must_interrupt =
            self.cancellation == Some(Cancellation::Requested) && !self.is_halted();
        if must_interrupt && !cx.has_former_rules() {
            self.interrupt_steps(now);
            let may_cancel = self.tasks.iter().all(|task| !task.is_uncancellable);
            if let Some(brood) = self.brood.as_mut().filter(|_| may_cancel) {
                brood.cancel(cx);
            }
        }
        if self.tasks.is_empty() {
            self.tasks = vec![Task { since: now, ..Task::default() }];
        }
        if self.is_halted() {
            return;
        }
        let mut sent =
            self.tasks.iter().filter(|task| matches!(task.stage, Stage::Sent(_))).count();
        for task in &mut self.tasks {
            if matches!(task.stage, Stage::BackingOff(until) if until <= now) {
                task.stage = Stage::Ready;
            }
            if task.stage != Stage::Ready || sent >= CONCURRENT_STEPS_MAX {
                continue;
            }
            let sink = match task.position {
                Some(position) => &self.history.entries[position].operation.name,
                None => REPLAY_SINK,
            };
            let ticket = cx.draw_number();
            cx.send_ticket(sink, ticket);
            task.stage = Stage::Sent(ticket);
            task.is_after_switch = !self.history.has_present_rules() && !cx.has_former_rules();
            sent += 1;
        }
    }

    /// Lets no further attempt at the open steps begin. The cancellation stays requested: a function
    /// that takes an interruption for an ordinary failure must still stop at its next operation.
    fn interrupt_steps(&mut self, now: WallTime) {
        self.tasks.retain_mut(|task| {
            let Some(entry) = task.position.map(|at| &mut self.history.entries[at]) else {
                return true;
            };
            let needs_attempt = task.attempts.supplied_result.is_none();
            if entry.operation.kind != Kind::Step || task.is_uncancellable || !needs_attempt {
                return true;
            }
            if matches!(task.stage, Stage::Sent(_)) {
                // Only the executor knows whether an attempt is running, whose result counts.
                task.is_cancelled = true;
                return true;
            }
            entry.finish = Some(Finish { at: now, outcome: task.interruption() });
            false
        });
    }

    /// Returns how the run's wait ends now, if it does. A signal that is in the log before the timer
    /// wins, however late that timer is.
    fn outcome_of_wait(&mut self, now: WallTime) -> Option<Outcome> {
        let &Task { stage, deadline, is_uncancellable, .. } = self.tasks.first()?;
        if stage != Stage::Waiting {
            return None;
        }
        if self.brood.is_some() {
            // A cancellation stays requested, since the children may have done their work.
            return self.brood.take_if(|brood| brood.open == 0).map(|brood| brood.into_outcome());
        }
        if !is_uncancellable && self.deliver_cancellation() {
            return Some(Outcome::Cancelled);
        }
        if let Some(outcome) = self.take_awaited_signal() {
            return Some(outcome);
        }
        // The signal for which a held run waits may have been lost with the old cluster.
        if self.is_halted() {
            return None;
        }
        if deadline.is_some_and(|deadline| deadline <= now) {
            return Some(Outcome::Elapsed);
        }
        if self.cancellation == Some(Cancellation::AfterCatchingUp) && !is_uncancellable {
            self.cancellation = Some(Cancellation::Delivered);
            return Some(Outcome::Cancelled);
        }
        None
    }

    /// Returns whether a cancellation is requested. The caller must then record it as an outcome.
    fn deliver_cancellation(&mut self) -> bool {
        let is_requested = self.cancellation == Some(Cancellation::Requested);
        if is_requested {
            self.cancellation = Some(Cancellation::Delivered);
        }
        is_requested
    }

    fn awaited_signals(&self) -> &[String] {
        let Some(task @ Task { position: Some(position), .. }) = self.tasks.first() else {
            return &[];
        };
        let operation = &self.history.entries[*position].operation;
        if operation.kind == Kind::Signal {
            std::slice::from_ref(&operation.name)
        } else {
            &task.signals
        }
    }

    fn take_awaited_signal(&mut self) -> Option<Outcome> {
        let is_select = !self.tasks.first()?.signals.is_empty();
        let awaited = self.awaited_signals().to_vec();
        let (name, value) = self.signals.take(&awaited)?;
        Some(if is_select {
            Outcome::Signal(Box::new((name, value)))
        } else {
            Outcome::Value(value)
        })
    }

    /// Returns whether the run begins no attempt, and lets no wait time out.
    fn is_halted(&self) -> bool {
        self.is_held || self.is_paused
    }

    fn task_at(&mut self, position: usize) -> Option<&mut Task> {
        self.tasks.iter_mut().find(|task| task.position == Some(position))
    }

    pub(super) fn wakes_at(&self) -> Option<WallTime> {
        self.tasks.iter().filter_map(Task::wakes_at).min().filter(|_| !self.is_halted())
    }

    /// Returns what a replay needs, unless the ticket is outdated. Without a ticket, the replay only
    /// checks the history.
    pub(super) fn load(&self, ticket: Option<u64>) -> Option<(History, Task)> {
        let task = match ticket {
            Some(ticket) => {
                Task { is_run_paused: self.is_paused, ..self.task_with(ticket)?.clone() }
            }
            None => Task::default(),
        };
        self.is_open().then(|| (self.history.clone(), task))
    }

    /// Returns whether the attempt with this ticket should go on.
    pub(super) fn wants(&self, ticket: u64) -> bool {
        self.task_with(ticket).is_some_and(|task| !task.is_cancelled)
    }

    fn task_with(&self, ticket: u64) -> Option<&Task> {
        self.tasks.iter().find(|task| task.stage == Stage::Sent(ticket))
    }
}

pub(super) fn set_stuck(task: &mut Task, error: String, stage: Stage) {
    task.attempts.times_stuck = task.attempts.times_stuck.saturating_add(1);
    task.attempts.failing_since = None;
    task.error = Some(error);
    task.stage = stage;
    // The operator has to act again, and the result that was given may be the cause.
    if matches!(stage, Stage::Parked { .. }) {
        task.attempts.supplied_result = None;
    }
}
