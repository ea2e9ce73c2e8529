//! One run of a node, from the start of its process to the end. All its threads can be paused or
//! ended at once, at any moment.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    task::Waker,
    time::Duration,
};

use tokio::time::Instant;

use super::{
    network::{NodeRun, TestNetwork},
    platform::now,
};
use crate::base::sync::lock;

/// Whether a run of a node continues.
pub(crate) struct RunState {
    pub(crate) node_run: NodeRun,
    network: TestNetwork,
    ended: AtomicBool,
    /// The first one runs the node's actors.
    threads: Mutex<Vec<Arc<ThreadState>>>,
}

/// Whether a simulated thread may run.
pub(crate) struct ThreadState(Mutex<Schedule>);

struct Schedule {
    has_ended: bool,
    paused_until: Instant,
    /// The total length of the pauses until then.
    paused_for: Duration,
    waker: Option<Waker>,
}

impl RunState {
    pub(crate) fn new(node_run: NodeRun, network: TestNetwork) -> Arc<Self> {
        let ended = AtomicBool::new(false);
        Arc::new(Self { node_run, network, ended, threads: Mutex::default() })
    }

    pub(crate) fn add_thread(&self) -> Arc<ThreadState> {
        let thread = Arc::new(ThreadState(Mutex::new(Schedule {
            has_ended: self.has_ended(),
            paused_until: now(),
            paused_for: Duration::ZERO,
            waker: None,
        })));
        lock(&self.threads).push(Arc::clone(&thread));
        thread
    }

    /// Ends the run. From this moment on, it reaches neither its peers nor its disk.
    pub(crate) fn end_run(&self, silently: bool) {
        if !self.ended.swap(true, Ordering::Relaxed) {
            self.network.disconnect(self.node_run, silently);
            lock(&self.threads).iter().for_each(|thread| thread.end());
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Relaxed)
    }

    /// Pauses all threads.
    pub(crate) fn pause(&self, pause: Duration) {
        lock(&self.threads).iter().for_each(|thread| thread.pause(pause));
    }

    /// Ends the pauses of all threads.
    pub(crate) fn resume(&self) {
        for thread in lock(&self.threads).iter() {
            let mut schedule = lock(&thread.0);
            let time_left = schedule.paused_until.saturating_duration_since(now());
            schedule.paused_for -= time_left;
            schedule.paused_until -= time_left;
            schedule.waker.iter().for_each(Waker::wake_by_ref);
        }
    }

    pub(crate) fn is_paused(&self) -> bool {
        lock(&self.threads)[0].paused_until() > now()
    }

    /// Pauses the thread of the actors.
    pub(crate) fn pause_actors(&self, pause: Duration) {
        lock(&self.threads)[0].pause(pause);
    }

    /// Returns how long the actors have been paused so far.
    pub(crate) fn paused_time(&self) -> Duration {
        let threads = lock(&self.threads);
        let schedule = lock(&threads[0].0);
        schedule.paused_for - schedule.paused_until.saturating_duration_since(now())
    }
}

impl ThreadState {
    pub(crate) fn set_waker(&self, waker: &Waker) {
        lock(&self.0).waker.get_or_insert_with(|| waker.clone());
    }

    pub(crate) fn pause(&self, pause: Duration) {
        let mut schedule = lock(&self.0);
        let now = now();
        let present_end = schedule.paused_until.max(now);
        let later_end = present_end.max(now + pause);
        schedule.paused_for += later_end - present_end;
        schedule.paused_until = later_end;
        schedule.waker.iter().for_each(Waker::wake_by_ref);
    }

    pub(crate) fn paused_until(&self) -> Instant {
        lock(&self.0).paused_until
    }

    pub(crate) fn end(&self) {
        let mut schedule = lock(&self.0);
        schedule.has_ended = true;
        schedule.waker.take().into_iter().for_each(Waker::wake);
    }

    pub(crate) fn has_ended(&self) -> bool {
        lock(&self.0).has_ended
    }
}
