//! One attempt at an operation, and what follows if it fails.

use std::{cell::Cell, pin::pin, rc::Rc, sync::Arc, time::Duration};

use bytes::Bytes;
use consensus_core::{WallTime, internal::Backoff, saga::Retry};
use futures_util::future::{Either, LocalBoxFuture, select};
use humantime::format_duration;
use sha2::{Digest, Sha256};
use twox_hash::XxHash3_64;

#[cfg(test)]
use super::wrong;
use super::{
    commands::{Query, Report},
    history::{Finish, HistoryId, Occurrence, Outcome, Stage, Task},
    limits::shortened,
    runs::query,
    step::StepResult,
};
use crate::{
    base::{
        arguments::RawArgument,
        attempt::{Interruption, run_attempt},
        error::Result,
        known_bugs::mutant,
        pulse::Pulse,
    },
    group::calls::{pending_call::CallSink, source::Source},
    saga::StepOutcome,
    surroundings::Surroundings,
};

/// The pauses after which a stuck run checks whether its cause is gone.
const RECHECKS: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(120));

/// The pauses before the next attempt at an operation that may have crashed its node.
const AFTER_CRASHES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(3_600));

/// An attempt watches its run only after this time, and waits as long after a failed watch.
const WATCH_AFTER: Duration = Duration::from_millis(100);

/// The task for which the function of a run is replayed.
pub(super) struct Assignment {
    pub(super) family: Arc<str>,
    pub(super) key: String,
    /// The receiver of calls to the run.
    pub(super) run: Arc<dyn CallSink>,
    pub(super) history: HistoryId,
    pub(super) task: Task,
    /// The time in the log at which the task's message was sent.
    pub(super) sent_at: WallTime,
    /// That of the thread on which the function runs.
    pub(super) pulse: Arc<Pulse>,
    pub(super) surroundings: Surroundings,
    /// Whether all replicas can read what release 0.1.4 does not know.
    pub(super) has_switched: bool,
    /// Whether the attempt has given up its work for a cancellation.
    pub(super) is_interrupted: Cell<bool>,
}

impl Assignment {
    /// Returns the time by the clocks of the group's voters.
    pub(super) fn now(&self) -> WallTime {
        let by_voters = self.run.group().map(|group| group.status.voter_time());
        self.sent_at.max(by_voters.unwrap_or_default())
    }

    /// Returns the report for a cause that a new release may remove.
    pub(super) fn stuck_until_corrected(&self, error: &str) -> Report {
        let pause = self.pause(RECHECKS, self.task.attempts.times_stuck);
        Report::Stuck { error: shortened(error), pause }
    }

    /// Returns the report for a ticket that may have crashed this node. One crash may have any cause,
    /// and costs no time. With each further one, the pause grows fourfold.
    pub(super) fn interrupted(&self) -> Report {
        let pause = match self.task.attempts.interruptions.checked_sub(1) {
            Some(further) => self.pause(AFTER_CRASHES, further.saturating_mul(2)),
            None => Duration::ZERO,
        };
        Report::Interrupted { pause }
    }

    /// Returns between half and all of the longest pause, so that runs which have failed together
    /// spread out.
    fn pause(&self, backoff: Backoff, earlier_failures: u32) -> Duration {
        let drawn = XxHash3_64::oneshot_with_seed(self.sent_at.0, self.key.as_bytes());
        backoff.pause(earlier_failures) / 2 + backoff.jittered(earlier_failures, drawn) / 2
    }

    /// Waits until the run is cancelled, or no longer counts this attempt.
    async fn until_unwanted(&self) {
        let Stage::Sent(ticket) = self.task.stage else { return std::future::pending().await };
        let watch = async || -> Result<bool> {
            let mut answers = query(&self.run, &Query::IsWanted { ticket }).watch().await?;
            loop {
                match answers.try_next().await? {
                    Some(Some(true)) => {}
                    Some(Some(false) | None) => return Ok(true),
                    None => return Ok(false),
                }
            }
        };
        loop {
            tokio::time::sleep(WATCH_AFTER).await;
            if watch().await == Ok(true) {
                return;
            }
        }
    }

    pub(super) fn idempotency_key(&self, name: &str, occurrence: &Occurrence) -> String {
        let mut hash = Sha256::new();
        for text in [&self.family, self.key.as_str(), name] {
            hash.update((text.len() as u64).to_le_bytes());
            hash.update(text);
        }
        for number in [self.history.origin, occurrence.restart, occurrence.earlier] {
            hash.update(number.to_le_bytes());
        }
        if occurrence.reruns > 0 {
            hash.update(occurrence.reruns.to_le_bytes());
        }
        mutant! { wrong::adds_time_to_key(&mut hash, self.sent_at) }
        hex::encode(&hash.finalize()[..16])
    }
}

/// What a step knows about its attempt.
pub struct StepCx {
    key: String,
    pub(super) position: usize,
    pub(super) assignment: Rc<Assignment>,
}

impl StepCx {
    /// Returns the idempotency key for the system that the step calls: 32 hexadecimal digits. All
    /// attempts at this step have the same key, and no other step has it.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// Returns the number of the attempt, from 1. An attempt that a crash interrupts is repeated
    /// with the same number.
    pub fn attempt(&self) -> u32 {
        self.assignment.task.attempts.failures.saturating_add(1)
    }

    /// Runs long work, and drops it if the run is cancelled or abandoned meanwhile:
    /// `async |step| step.unless_cancelled(encode(&film)).await`. If the step's code returns this
    /// outcome then, the step returns [`Stop::Interrupted`](super::Stop::Interrupted).
    pub async fn unless_cancelled<R: StepResult>(
        &self,
        work: impl Future<Output = R>,
    ) -> StepOutcome<R::Value> {
        match select(pin!(work), pin!(self.assignment.until_unwanted())).await {
            Either::Left((result, _)) => result.into_outcome(),
            Either::Right(_) => {
                self.assignment.is_interrupted.set(true);
                StepOutcome::unknown("the attempt was dropped")
            }
        }
    }
}

/// Why an attempt has no outcome.
pub(super) enum Setback {
    /// Another attempt may succeed.
    Passing(String),
    /// Another attempt does no harm, but succeeds only once the cause is removed.
    Lasting(String),
    /// Another attempt would only repeat the operation's effect.
    Final(String),
}

pub(super) type Attempted = Result<Outcome, Setback>;

/// How long and how often an operation is tried.
pub(super) struct Policy {
    pub(super) time_limit: Duration,
    pub(super) retry_for: Duration,
    pub(super) retry: Retry,
}

impl Default for Policy {
    fn default() -> Self {
        let minute = Duration::from_secs(60);
        let retry = Retry { attempts_max: None, base: Duration::from_millis(200), cap: minute };
        Self { time_limit: minute, retry_for: Duration::from_secs(86_400), retry }
    }
}

/// The code of an operation that is not a wait.
pub(super) struct Action<'a> {
    pub(super) policy: Policy,
    pub(super) code: Box<dyn FnOnce(StepCx) -> LocalBoxFuture<'a, Attempted> + 'a>,
    /// Checks a result from an operator against the operation's type, and encodes it.
    pub(super) encode_result: fn(&str, RawArgument<'_>) -> Result<Bytes>,
}

impl Action<'_> {
    /// Makes one attempt. Without an outcome, it returns what to report.
    pub(super) async fn attempt(
        self,
        assignment: &Rc<Assignment>,
        position: usize,
        key: String,
    ) -> Result<Finish, Report> {
        let Self { policy, code, encode_result } = self;
        let attempted = if let Some(json) = &assignment.task.attempts.supplied_result {
            let encoded = encode_result("result", RawArgument::Json(json));
            encoded.map(Outcome::Value).map_err(|error| {
                Setback::Final(format!("give `workflow skip` another result: {error}"))
            })
        } else if assignment.task.is_cancelled {
            Ok(assignment.task.interruption())
        } else {
            let step = StepCx { key, position, assignment: Rc::clone(assignment) };
            Source::Sink.scope(run_code(code(step), &assignment.pulse, policy.time_limit)).await
        };
        let outcome = match attempted {
            Ok(outcome) => outcome,
            Err(Setback::Passing(error))
                if assignment.is_interrupted.get() && assignment.has_switched =>
            {
                Outcome::Interrupted(shortened(&error))
            }
            Err(Setback::Passing(error)) => policy.after_failure(assignment, &error)?,
            Err(Setback::Lasting(error)) => return Err(assignment.stuck_until_corrected(&error)),
            Err(Setback::Final(error)) => {
                return Err(Report::Parked { error: shortened(&error), needs_force: true });
            }
        };
        Ok(Finish { at: assignment.now(), outcome })
    }
}

impl Policy {
    /// Decides whether the step gives up, is stuck, or is repeated.
    fn after_failure(&self, assignment: &Assignment, error: &str) -> Result<Outcome, Report> {
        let attempts = &assignment.task.attempts;
        if self.retry.attempts_max.is_some_and(|max| attempts.failures.saturating_add(1) >= max) {
            return Ok(Outcome::GaveUp(shortened(error)));
        }
        let now = assignment.now();
        if now.since(attempts.failing_since.unwrap_or(now)) >= self.retry_for {
            let error = format!(
                "all attempts have failed for {}, so remove the cause and use `workflow retry`: \
                 {error}",
                format_duration(self.retry_for)
            );
            return Err(Report::Parked { error: shortened(&error), needs_force: false });
        }
        let pause =
            assignment.pause(Backoff::new(self.retry.base, self.retry.cap), attempts.failures);
        Err(Report::Failed { error: shortened(error), pause })
    }
}

/// Returns the outcome of an operation that has succeeded, if its result can be stored.
pub(super) fn stored(encoded: Result<Bytes>) -> Attempted {
    encoded.map(Outcome::Value).map_err(|error| {
        Setback::Final(format!(
            "the operation is done, but its result cannot be stored, so give another one with \
             `workflow skip`: {error}"
        ))
    })
}

/// A step may panic after its effect, so it must be repeated only as long as after any other failure.
async fn run_code(
    code: LocalBoxFuture<'_, Attempted>,
    pulse: &Pulse,
    time_limit: Duration,
) -> Attempted {
    let ended = pulse.allow(time_limit, run_attempt(code, time_limit)).await;
    ended.unwrap_or_else(|interruption| {
        Err(Setback::Passing(match interruption {
            Interruption::Panicked(message) => describe_panic(&message),
            Interruption::TimedOut(limit) => {
                format!("the attempt exceeded its time limit of {}", format_duration(limit))
            }
        }))
    })
}

pub(super) fn describe_panic(message: &str) -> String {
    format!("the code has panicked, so deploy a corrected release: {message}")
}
