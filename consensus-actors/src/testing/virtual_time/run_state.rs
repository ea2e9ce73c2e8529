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

use super::network::{NodeRun, TestNetwork};
use crate::base::sync::lock;

/// Whether a run of a node continues.
pub(super) struct RunState {
    pub(super) node_run: NodeRun,
    network: TestNetwork,
    ended: AtomicBool,
    /// The first one runs the node's actors.
    threads: Mutex<Vec<Arc<ThreadState>>>,
}

/// Whether a simulated thread may run.
pub(super) struct ThreadState(Mutex<Schedule>);

struct Schedule {
    has_ended: bool,
    paused_until: Instant,
    /// The total length of the pauses until then.
    paused_for: Duration,
    waker: Option<Waker>,
}

impl RunState {
    pub(super) fn new(node_run: NodeRun, network: TestNetwork) -> Arc<Self> {
        let ended = AtomicBool::new(false);
        Arc::new(Self { node_run, network, ended, threads: Mutex::default() })
    }

    pub(super) fn add_thread(&self) -> Arc<ThreadState> {
        let thread = Arc::new(ThreadState(Mutex::new(Schedule {
            has_ended: self.has_ended(),
            paused_until: Instant::now(),
            paused_for: Duration::ZERO,
            waker: None,
        })));
        lock(&self.threads).push(Arc::clone(&thread));
        thread
    }

    /// Ends the run. From this moment on, it reaches neither its peers nor its disk.
    pub(super) fn end_run(&self, silently: bool) {
        if !self.ended.swap(true, Ordering::Relaxed) {
            self.network.disconnect(self.node_run, silently);
            lock(&self.threads).iter().for_each(|thread| thread.end());
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Relaxed)
    }

    /// Pauses all threads.
    pub(super) fn pause(&self, pause: Duration) {
        lock(&self.threads).iter().for_each(|thread| thread.pause(pause));
    }

    /// Pauses the thread of the actors.
    pub(super) fn pause_actors(&self, pause: Duration) {
        lock(&self.threads)[0].pause(pause);
    }

    /// Returns how long the actors have been paused so far.
    pub(super) fn paused_time(&self) -> Duration {
        let threads = lock(&self.threads);
        let schedule = lock(&threads[0].0);
        schedule.paused_for - schedule.paused_until.saturating_duration_since(Instant::now())
    }
}

impl ThreadState {
    pub(super) fn set_waker(&self, waker: &Waker) {
        lock(&self.0).waker.get_or_insert_with(|| waker.clone());
    }

    pub(super) fn pause(&self, pause: Duration) {
        let mut schedule = lock(&self.0);
        let now = Instant::now();
        let present_end = schedule.paused_until.max(now);
        let later_end = present_end.max(now + pause);
        schedule.paused_for += later_end - present_end;
        schedule.paused_until = later_end;
        schedule.waker.iter().for_each(Waker::wake_by_ref);
    }

    pub(super) fn paused_until(&self) -> Instant {
        lock(&self.0).paused_until
    }

    pub(super) fn end(&self) {
        let mut schedule = lock(&self.0);
        schedule.has_ended = true;
        schedule.waker.take().into_iter().for_each(Waker::wake);
    }

    pub(super) fn has_ended(&self) -> bool {
        lock(&self.0).has_ended
    }
}
