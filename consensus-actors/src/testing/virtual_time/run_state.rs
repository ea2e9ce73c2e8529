//! One run of a node that shares its thread with all other nodes. Its tasks are in sets of their
//! own, so that all of them can be paused or dropped at once, at any moment.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    task::{Poll, Waker},
    time::Duration,
};

use tokio::{
    task::LocalSet,
    time::{Instant, sleep_until},
};

use super::network::{NodeRun, TestNetwork};
use crate::base::sync::lock;

/// The threads that a node has in production.
#[derive(Clone, Copy, Debug)]
pub(super) enum Thread {
    Actors,
    Journal,
}

/// Whether a run of a node continues.
pub(super) struct RunState {
    pub(super) node_run: NodeRun,
    network: TestNetwork,
    ended: AtomicBool,
    /// Whether the journal's thread is the one that is running.
    is_journal_running: AtomicBool,
    /// For each thread, the end of its current pause, and the total length of its pauses by then.
    pauses: Mutex<[(Instant, Duration); 2]>,
    waker: Mutex<Option<Waker>>,
}

impl RunState {
    pub(super) fn new(node_run: NodeRun, network: TestNetwork) -> Arc<Self> {
        let pauses = Mutex::new([(Instant::now(), Duration::ZERO); 2]);
        let (ended, is_journal_running) = (AtomicBool::new(false), AtomicBool::new(false));
        let waker = Mutex::new(None);
        Arc::new(Self { node_run, network, ended, is_journal_running, pauses, waker })
    }

    /// Ends the run. From this moment on, it reaches neither its peers nor its disk.
    pub(super) fn end_run(&self, silently: bool) {
        if !self.ended.swap(true, Ordering::Relaxed) {
            self.network.disconnect(self.node_run, silently);
            self.wake();
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Relaxed)
    }

    /// Pauses the thread that is running.
    pub(super) fn pause_current_thread(&self, pause: Duration) {
        let journal = self.is_journal_running.load(Ordering::Relaxed);
        self.pause_thread(if journal { Thread::Journal } else { Thread::Actors }, pause);
    }

    /// Pauses a thread.
    pub(super) fn pause_thread(&self, thread: Thread, pause: Duration) {
        let (mut pauses, now) = (lock(&self.pauses), Instant::now());
        let (until, total) = &mut pauses[thread as usize];
        let later = (*until).max(now + pause);
        *total += later - (*until).max(now);
        *until = later;
        drop(pauses);
        self.wake();
    }

    /// Returns how long the actors have been paused so far.
    pub(super) fn paused_time(&self) -> Duration {
        let (until, total) = lock(&self.pauses)[Thread::Actors as usize];
        total - until.saturating_duration_since(Instant::now())
    }

    fn wake(&self) {
        lock(&self.waker).take().into_iter().for_each(Waker::wake);
    }

    /// Polls the tasks of the run until it ends, and then drops them.
    pub(super) async fn run(self: Arc<Self>, mut actors: LocalSet, mut journal: LocalSet) {
        let mut timer = Box::pin(sleep_until(Instant::now()));
        poll_fn(|cx| {
            *lock(&self.waker) = Some(cx.waker().clone());
            if self.has_ended() {
                return Poll::Ready(());
            }
            let (now, pauses) = (Instant::now(), *lock(&self.pauses));
            let sets = [(&mut actors, false), (&mut journal, true)];
            for ((set, is_journal_running), (until, _)) in sets.into_iter().zip(pauses) {
                self.is_journal_running.store(is_journal_running, Ordering::Relaxed);
                if until <= now && !self.has_ended() {
                    // The clock's task never ends, nor does the set.
                    let _ = Pin::new(set).poll(cx).is_ready();
                }
            }
            if let Some(next) =
                pauses.into_iter().map(|(until, _)| until).filter(|until| *until > now).min()
            {
                timer.as_mut().reset(next);
                if timer.as_mut().poll(cx).is_ready() {
                    cx.waker().wake_by_ref();
                }
            }
            if self.has_ended() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
