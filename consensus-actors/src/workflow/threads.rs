//! The threads on which a workflow's code runs: one for each name of an operation.
//!
//! Code that blocks cannot be interrupted. So the callers watch their thread from outside, and give
//! it up if it stays in one poll for too long. The name then gets a new thread.

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::sorted::SortedMap;
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::record::REPLAY_SINK;
use crate::{
    base::{
        error::{Error, Result},
        pulse::{LOOK_EVERY, Onlooker, Pulse},
        runtime::{LocalFuture, spawn_users},
    },
    surroundings::Surroundings,
};

/// Further names share the thread of the replays. As many threads again may be blocked.
const THREADS_MAX: usize = 64;

/// For how long code may block, beyond the time limit of its step.
const BLOCKING_MAX: Duration = Duration::from_secs(5);

/// The encoded report about a ticket; `None` if the ticket is outdated.
pub(super) type Handled = Result<Option<Bytes>>;

type Work = Box<dyn FnOnce(Arc<Pulse>) -> LocalFuture<Handled> + Send>;

#[derive(Default)]
pub(super) struct Threads {
    by_name: SortedMap<String, StepThread>,
    /// The threads that were given up. Each ends when its code returns.
    blocked: Vec<Weak<Condition>>,
    last_job: u64,
}

struct StepThread {
    jobs: mpsc::UnboundedSender<Job>,
    condition: Arc<Condition>,
}

struct Job {
    number: u64,
    work: Work,
    result: oneshot::Sender<Handled>,
}

/// What the callers know of a thread.
#[derive(Default)]
struct Condition {
    pulse: Arc<Pulse>,
    /// The job for which the thread was given up.
    blocked_by: OnceLock<u64>,
}

impl Threads {
    /// Starts work on the thread of a name. The future's `None` means that it has blocked the thread.
    pub(super) fn start(
        &mut self,
        name: &str,
        surroundings: &Surroundings,
        work: Work,
    ) -> Result<impl Future<Output = Option<Handled>> + use<>> {
        self.last_job += 1;
        let number = self.last_job;
        let (result, handled) = oneshot::channel();
        let thread = self.thread_of(name, surroundings)?;
        thread.jobs.send(Job { number, work, result }).ok();
        Ok(watch(Arc::clone(&thread.condition), number, handled))
    }

    fn thread_of(&mut self, name: &str, surroundings: &Surroundings) -> Result<&StepThread> {
        let has_own_thread = self.by_name.len() < THREADS_MAX || self.by_name.contains_key(name);
        let name = if has_own_thread { name } else { REPLAY_SINK };
        if let Some(thread) = self.by_name.get(name)
            && thread.condition.blocked_by.get().is_some()
        {
            self.blocked.push(Arc::downgrade(&thread.condition));
            self.by_name.remove(name);
        }
        if !self.by_name.contains_key(name) {
            self.blocked.retain(|condition| condition.strong_count() > 0);
            if self.blocked.len() >= THREADS_MAX {
                let message = "the workflow's code has blocked too many threads; restart this node";
                return Err(Error::application(message));
            }
            let (jobs, received) = mpsc::unbounded_channel();
            let thread = StepThread { jobs, condition: Arc::default() };
            let condition = Arc::clone(&thread.condition);
            let task = move || -> LocalFuture<()> { Box::pin(serve(condition, received)) };
            surroundings.platform.run_on_own_thread("consensus-step", Box::new(task))?;
            self.by_name.insert(name.to_owned(), thread);
        }
        Ok(self.by_name.get(name).expect("it was just added"))
    }
}

/// Starts a task for each job, until the thread is given up or the node stops.
async fn serve(condition: Arc<Condition>, mut jobs: mpsc::UnboundedReceiver<Job>) {
    while let Some(Job { number, work, result }) = jobs.recv().await
        && condition.blocked_by.get().is_none()
    {
        let pulse = Arc::clone(&condition.pulse);
        spawn_users(async move {
            let running = work(Arc::clone(&pulse));
            result.send(pulse.show(number, running).await).ok();
        });
    }
}

/// Waits for the result of a job, unless some job blocks the thread.
async fn watch(
    condition: Arc<Condition>,
    job: u64,
    mut handled: oneshot::Receiver<Handled>,
) -> Option<Handled> {
    let mut onlooker = Onlooker::default();
    loop {
        if let Ok(result) = timeout(LOOK_EVERY, &mut handled).await {
            return Some(
                result.unwrap_or_else(|_| Err(Error::application("the thread has ended"))),
            );
        }
        if let Some(blocker) = onlooker.look(&condition.pulse, BLOCKING_MAX) {
            condition.blocked_by.set(blocker).ok();
        }
        match condition.blocked_by.get() {
            Some(blocker) if *blocker == job => return None,
            Some(_) => return Some(Err(Error::application("another run has blocked the thread"))),
            None => {}
        }
    }
}
