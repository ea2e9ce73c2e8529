//! Admits work that consists of several calls: transactions, scans and lookups.
//!
//! If each of their calls could be refused, most of them would fail halfway. So they pass a gate
//! once, before their first call. The core's [`Gate`] decides.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use consensus_core::{
    Time,
    internal::{Demand, Ending, Gate, Permit, Turn},
};
use tokio::{
    runtime::Handle,
    sync::oneshot,
    time::{Instant, sleep},
};

use crate::{
    base::{
        error::{Code, Result},
        known_bugs::KnownBug,
        runtime::spawn_on,
        sync::lock,
    },
    net::transport::Reports,
    telemetry::recorder::GateMetrics,
};

/// How often the gate looks at the tasks that wait, if none ends.
const TICK: Duration = Duration::from_millis(25);

/// A gate for tasks on any thread.
pub(crate) struct TaskGate {
    state: Mutex<State>,
    created: Instant,
    /// Runs the ticks, because the thread of a caller may have no timers.
    pub(super) runtime: Handle,
    /// A remote client has none.
    reports: Option<Reports>,
}

/// Dropping a sender refuses its task.
pub(crate) type Lanes = Gate<oneshot::Sender<Place>>;

struct State {
    gate: Lanes,
    is_ticking: bool,
    metrics: GateMetrics,
}

/// A task that was not refused at once.
pub(crate) enum Entrance {
    Started(Place),
    Waiting(oneshot::Receiver<Place>),
}

/// Refuses the waiting tasks if the runtime ends, because nothing else might end their wait.
struct Ticker {
    gate: Arc<TaskGate>,
    is_needed: bool,
}

/// The place of a task that runs. Dropping it lets the next one start.
pub(crate) struct Place {
    gate: Arc<TaskGate>,
    permit: Option<Permit>,
    ending: Ending,
    /// What is left of the task's timeout, if it has waited.
    pub(crate) time_left: Option<Duration>,
}

impl TaskGate {
    pub(crate) fn on_this_runtime(metrics: GateMetrics, reports: Option<Reports>) -> Arc<Self> {
        let state = State { gate: Gate::default(), is_ticking: false, metrics };
        Arc::new(Self {
            state: Mutex::new(state),
            created: Instant::now(),
            runtime: Handle::current(),
            reports,
        })
    }

    /// Returns how long a sync takes in the cluster, or zero if that is short or unknown.
    pub(crate) fn sync_time_ms(&self) -> u32 {
        self.reports.as_ref().map_or(0, Reports::sync_time_ms).into()
    }

    /// Starts a task, or lets it wait. Returns `None` if it is refused.
    pub(crate) fn enter(self: &Arc<Self>, demand: Demand) -> Option<Entrance> {
        self.enter_with(|_| demand)
    }

    /// Does the same for a task whose lane depends on which lanes are in use.
    pub(crate) fn enter_with(
        self: &Arc<Self>,
        demand_at: impl FnOnce(&Lanes) -> Demand,
    ) -> Option<Entrance> {
        if KnownBug::AllCallsStart.is_back() {
            return Some(Entrance::Started(self.place(None, None)));
        }
        let mut state = lock(&self.state);
        let demand = demand_at(&state.gate);
        let now = self.now();
        if let Some(permit) = state.gate.try_start(now, demand) {
            return Some(Entrance::Started(self.place(Some(permit), None)));
        }
        let (sender, turn) = oneshot::channel();
        let is_refused = state.gate.enqueue(now, demand, sender).is_err();
        let waiting = state.gate.waiting();
        state.metrics.update(waiting, is_refused.into());
        let was_ticking = std::mem::replace(&mut state.is_ticking, true);
        // A runtime that has ended drops the ticker at once, which takes this lock.
        drop(state);
        if !was_ticking {
            spawn_on(&self.runtime, Ticker { gate: Arc::clone(self), is_needed: true }.run());
        }
        (!is_refused).then_some(Entrance::Waiting(turn))
    }

    /// Starts and refuses the tasks whose wait is over.
    fn release<'a>(self: &'a Arc<Self>, mut state: MutexGuard<'a, State>) {
        while state.gate.waiting() > 0 {
            let now = self.now();
            let turns = state.gate.poll(now);
            let refused = turns.iter().filter(|turn| matches!(turn, Turn::Refuse(_))).count();
            let waiting = state.gate.waiting();
            state.metrics.update(waiting, refused);
            // A place that is dropped on its way takes this lock.
            drop(state);

            let mut abandoned = Vec::new();
            for turn in turns {
                if let Turn::Start(sender, permit, time_left) = turn
                    && let Err(mut place) = sender.send(self.place(Some(permit), Some(time_left)))
                {
                    abandoned.extend(place.permit.take());
                }
            }
            if abandoned.is_empty() {
                return;
            }
            state = lock(&self.state);
            for permit in abandoned {
                state.gate.finish(now, permit, Ending::Abandoned);
            }
        }
    }

    fn place(self: &Arc<Self>, permit: Option<Permit>, time_left: Option<Duration>) -> Place {
        Place { gate: Arc::clone(self), permit, ending: Ending::Failed, time_left }
    }

    fn now(&self) -> Time {
        Time::after_start(self.created.elapsed())
    }
}

impl Ticker {
    async fn run(mut self) {
        while self.is_needed {
            sleep(TICK).await;
            self.gate.release(lock(&self.gate.state));
            let mut state = lock(&self.gate.state);
            self.is_needed = state.gate.waiting() > 0;
            state.is_ticking = self.is_needed;
        }
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        if self.is_needed {
            let mut state = lock(&self.gate.state);
            state.is_ticking = false;
            // At the end of time, all tasks are too late.
            drop(state.gate.poll(Time::MAX));
        }
    }
}

impl Entrance {
    /// Waits for a place. Returns `None` if the task is refused.
    pub(crate) async fn place(self) -> Option<Place> {
        match self {
            Self::Started(place) => Some(place),
            Self::Waiting(turn) => turn.await.ok(),
        }
    }
}

impl Place {
    /// Frees the place of a task whose caller has left during its wait.
    pub(crate) fn abandon(mut self) {
        self.ending = Ending::Abandoned;
    }

    /// Frees the place, and tells the gate how the task has ended.
    pub(crate) fn leave<T>(mut self, result: Result<T>) -> Result<T> {
        let code = result.as_ref().err().map(|error| error.code());
        if matches!(code, None | Some(Code::Refused)) {
            self.ending = Ending::Served;
        } else if matches!(code, Some(Code::Deadline | Code::Locked | Code::Conflict)) {
            self.ending = Ending::TimedOut;
        }
        result
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let Some(permit) = self.permit.take() else { return };
        let mut state = lock(&self.gate.state);
        state.gate.finish(self.gate.now(), permit, self.ending);
        self.gate.release(state);
    }
}

#[cfg(test)]
mod tests {
    use tokio::{runtime::Builder, sync::oneshot::error::TryRecvError};

    use super::*;

    // Goal: a task on another thread does not wait for ever at the gate of a node that has stopped.
    #[test]
    fn end_of_the_runtime_ends_all_waits() {
        let runtime = Builder::new_current_thread().enable_time().build().unwrap();
        let gate =
            runtime.block_on(async { TaskGate::on_this_runtime(GateMetrics::default(), None) });
        let timeout = Duration::from_secs(3_600);
        let demand = Demand {
            lane: 0,
            key: 0,
            calls_service: false,
            has_busy_key: false,
            disk_time_ms: 0,
            bytes: 1 << 20,
            timeout,
        };
        let mut entrances = Vec::from_iter((0..10).map(|_| gate.enter(demand)));
        let Some(Some(Entrance::Waiting(mut turn))) = entrances.pop() else { panic!("none waits") };
        drop(runtime);
        assert!(matches!(turn.try_recv(), Err(TryRecvError::Closed)));
    }
}
