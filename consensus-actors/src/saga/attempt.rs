//! One attempt at a step. It runs on the arbiter for steps until it has an outcome or its executor
//! is replaced.

use std::{future::poll_fn, io, pin::pin, task::Poll, time::Duration};

use actix::Addr;
use consensus_core::saga::{AttemptOutcome, Call, Graph, Op};
use tokio::{sync::broadcast, time::Instant};

use super::{
    coordinator::{Coordinator, Input},
    executor::Attempt,
    unknown::with_reason,
};
use crate::{
    base::{
        attempt::{Interruption, run_attempt},
        duration::bounded,
        simulation::{Hooks, as_program, hooks},
    },
    group::{calls::source::Source, containment::Lookout},
    node::{Shared, extensions::lookouts::post_lookout},
    surroundings::{StopOnDrop, Thread},
};

/// The thread on which the steps of one group's sagas run.
pub(super) struct StepThread {
    thread: Thread,
    lookout: Lookout,
    _own: Option<StopOnDrop>,
}

impl StepThread {
    /// Takes the thread that the program has chosen, or starts one. A step that blocks then delays
    /// no group.
    pub(super) fn new(node: &Shared, group: &str, chosen: Option<Thread>) -> io::Result<Self> {
        // All nodes of a cluster in memory share one thread.
        let needs_own = chosen.is_none() && node.directory.is_some();
        let start = || node.surroundings.platform.start_thread("consensus-saga");
        let own = needs_own.then(start).transpose()?;
        Ok(Self {
            thread: chosen.or_else(|| own.clone()).unwrap_or_else(|| node.thread.clone()),
            lookout: post_lookout(node, format!("a step of a saga in {group:?}"), Some(group)),
            _own: own.map(StopOnDrop),
        })
    }
}

/// Reports the outcome of an attempt to the coordinator when it is dropped, so that each attempt is
/// reported. The outcome is unknown if the attempt was dropped with its actor or its arbiter.
struct Report {
    coordinator: Addr<Coordinator>,
    call: Call,
    outcome: AttemptOutcome,
    /// Why the outcome is unknown, if it is.
    reason: Option<String>,
}

impl Report {
    /// Lets the simulation of a service record the attempt, and perhaps lose its outcome.
    fn show_to(&mut self, simulation: &dyn Hooks, graph: &Graph) {
        let Call { key, attempt, .. } = self.call;
        let step = graph.step(key.step).map_or("", |step| &step.name);
        let part = if key.op == Op::Undo { "undoing" } else { "step" };
        let outcome = &self.outcome;
        let text = format!("{graph}: {part} {step:?}, attempt {attempt} -> {outcome:?} ({key})");
        // Many lost outcomes would make a correct saga stuck.
        if simulation.loses_outcome(&text, attempt == 1) {
            self.outcome = AttemptOutcome::Unknown;
        }
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        let outcome = std::mem::replace(&mut self.outcome, AttemptOutcome::Unknown);
        let reason = self.reason.take();
        self.coordinator.do_send(Input::Replied { call: self.call.clone(), outcome, reason });
    }
}

/// Starts an attempt. It is aborted when the executor is replaced.
pub(super) fn launch(
    attempt: Attempt,
    steps: &StepThread,
    coordinator: Addr<Coordinator>,
    executor: broadcast::Receiver<()>,
) {
    let Attempt { registered, input, cx, call } = attempt;
    let step = registered.graph.step(call.key.step);
    let limit = step.map_or(Duration::ZERO, |step| step.timeout);
    let output = call.output.clone();
    let mut report = Report { coordinator, call, outcome: AttemptOutcome::Unknown, reason: None };
    // In the simulation of a service, the step has another clock than this code.
    let launched_at = hooks().is_none().then(Instant::now);
    let lookout = steps.lookout.clone();
    let attempt = async move {
        let launched_at = launched_at.unwrap_or_else(Instant::now);
        let key = report.call.key;
        let work = with_reason(registered.run(input, cx, output));
        let running = run_in_time(Source::Step.scope(work), launched_at, limit);
        let name = key.to_string();
        match unless_replaced(executor, lookout.run(&name, limit, running)).await {
            Some(Ok(Ok((outcome, reason)))) => {
                let is_unknown = outcome == AttemptOutcome::Unknown;
                let reason = || reason.unwrap_or_else(|| "it returned no reason".to_owned());
                report.outcome = outcome;
                report.reason = is_unknown.then(reason);
            }
            Some(Ok(Err(reason))) => report.reason = Some(reason),
            Some(Err(culprit)) => report.reason = Some(culprit.to_string()),
            None => {}
        }
        if let Some(reason) = &report.reason {
            let graph = &registered.graph;
            let step = graph.step(key.step).map_or("", |step| &step.name);
            let text = format!("the outcome of step {step:?} of {graph} is unknown: {reason}");
            let attempt = report.call.attempt;
            let undo = key.op == Op::Undo;
            // A service that is down for a long time does not cause a warning for each attempt.
            if attempt.is_power_of_two() {
                tracing::warn!(%key, attempt, undo, "{text}");
            } else {
                tracing::debug!(%key, attempt, undo, "{text}");
            }
        }
        if let Some(simulation) = hooks() {
            report.show_to(&*simulation, &registered.graph);
        }
        drop(report);
    };
    // In a simulation, the time limit must run on the same clock as the step.
    steps.thread.spawn(as_program("saga", attempt));
}

/// Runs an attempt whose time has counted since its launch, as it does for the executor. Other code
/// may block the thread. Afterwards, the step must not go on beside its repeat or its compensation.
async fn run_in_time<T>(
    work: impl Future<Output = T>,
    launched_at: Instant,
    limit: Duration,
) -> Result<T, String> {
    let deadline = launched_at + bounded(limit);
    let Some(time_left) = deadline.checked_duration_since(Instant::now()) else {
        return Err(format!(
            "it did not start within {limit:?}, because other code blocks its thread"
        ));
    };
    let mut running = pin!(run_attempt(work, time_left));
    let ended = poll_fn(|cx| {
        // A timeout alone would give the step one more turn.
        if Instant::now() > deadline {
            return Poll::Ready(Err(Interruption::TimedOut(limit)));
        }
        running.as_mut().poll(cx)
    });
    ended.await.map_err(|interruption| interruption.to_string())
}

/// Runs `work` until the executor is replaced, which drops the sender of `executor`.
async fn unless_replaced<T>(
    mut executor: broadcast::Receiver<()>,
    work: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        // The next executor may be undoing the step already, so the step must not get another turn.
        biased;
        _ = executor.recv() => None,
        ended = work => Some(ended),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: an attempt that has waited for a busy arbiter does not begin after its executor is gone.
    #[tokio::test]
    async fn step_of_a_replaced_executor_does_not_begin() {
        let (executor, watcher) = broadcast::channel(1);
        assert_eq!(unless_replaced(executor.subscribe(), async { 7 }).await, Some(7));
        drop(executor);
        assert_eq!(unless_replaced(watcher, async { 7 }).await, None);
    }

    // Goal: after the thread was blocked beyond the limit, a step neither begins nor goes on.
    #[tokio::test(start_paused = true)]
    async fn step_gets_no_turn_after_its_limit() {
        let limit = Duration::from_secs(1);
        let launched_at = Instant::now();
        let mut waiting = pin!(run_in_time(tokio::time::sleep(limit / 2), launched_at, limit));
        assert_eq!(futures_util::FutureExt::now_or_never(&mut waiting), None);
        tokio::time::advance(2 * limit).await;
        assert_eq!(waiting.await, Err("it timed out after 1s".to_owned()));
        let late = run_in_time(async {}, launched_at, limit).await;
        assert!(late.unwrap_err().starts_with("it did not start"));
    }
}
