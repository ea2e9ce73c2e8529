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
    telemetry::recorder::GateMetrics,
};

/// How often the gate looks at the tasks that wait, if none ends.
const TICK: Duration = Duration::from_millis(25);

/// A gate for tasks on any thread.
pub(crate) struct TaskGate {
    state: Mutex<State>,
    created: Instant,
    /// Runs the ticks, because the thread of a caller may have no timers.
    runtime: Handle,
}

struct State {
    /// Dropping a sender refuses its task.
    gate: Gate<oneshot::Sender<Place>>,
    is_ticking: bool,
    metrics: GateMetrics,
}

/// The place of a task that runs. Dropping it lets the next one start.
pub(crate) struct Place {
    gate: Arc<TaskGate>,
    permit: Option<Permit>,
    ending: Ending,
}

impl TaskGate {
    pub(crate) fn on_this_runtime(metrics: GateMetrics) -> Arc<Self> {
        let state = State { gate: Gate::default(), is_ticking: false, metrics };
        Arc::new(Self {
            state: Mutex::new(state),
            created: Instant::now(),
            runtime: Handle::current(),
        })
    }

    /// Waits for a place. Returns `None` if the task is refused.
    pub(crate) async fn enter(self: &Arc<Self>, demand: Demand) -> Option<Place> {
        match self.start_or_enqueue(demand) {
            Ok(place) => Some(place),
            Err(turn) => turn.await.ok(),
        }
    }

    pub(crate) fn is_in_use(&self, lane: u32) -> bool {
        lock(&self.state).gate.is_in_use(lane)
    }

    fn start_or_enqueue(
        self: &Arc<Self>,
        demand: Demand,
    ) -> Result<Place, oneshot::Receiver<Place>> {
        if KnownBug::AllCallsStart.is_back() {
            return Ok(self.place(None));
        }
        let mut state = lock(&self.state);
        let now = self.now();
        if let Some(permit) = state.gate.try_start(now, demand) {
            return Ok(self.place(Some(permit)));
        }
        let (sender, turn) = oneshot::channel();
        let is_refused = state.gate.enqueue(now, demand, sender).is_err();
        let waiting = state.gate.waiting();
        state.metrics.update(waiting, is_refused.into());
        if !std::mem::replace(&mut state.is_ticking, true) {
            spawn_on(&self.runtime, Arc::clone(self).tick());
        }
        Err(turn)
    }

    async fn tick(self: Arc<Self>) {
        loop {
            sleep(TICK).await;
            self.release(lock(&self.state));
            let mut state = lock(&self.state);
            if state.gate.waiting() == 0 {
                state.is_ticking = false;
                return;
            }
        }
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
                if let Turn::Start(sender, permit, _) = turn
                    && let Err(mut place) = sender.send(self.place(Some(permit)))
                {
                    abandoned.extend(place.permit.take());
                }
            }
            if abandoned.is_empty() {
                return;
            }
            state = lock(&self.state);
            for permit in abandoned {
                state.gate.finish(now, permit, Ending::Failed);
            }
        }
    }

    fn place(self: &Arc<Self>, permit: Option<Permit>) -> Place {
        Place { gate: Arc::clone(self), permit, ending: Ending::Failed }
    }

    fn now(&self) -> Time {
        Time::after_start(self.created.elapsed())
    }
}

impl Place {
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
