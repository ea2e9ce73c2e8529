//! Threads that run actors and tasks.

use std::{
    io,
    sync::{Arc, Mutex, mpsc},
    thread::{Builder, JoinHandle},
};

use actix::{Actor, Addr, ArbiterHandle, Context, dev::channel};
use tokio::sync::oneshot;

use super::{Job, runners};
use crate::base::{runtime, sync::lock};

/// The capacity that actix gives to the mailbox of a new actor.
const MAILBOX_CAPACITY: usize = 16;

/// What is behind a [`Thread`]: an arbiter of actix, or a set of tasks in the simulation.
pub(crate) trait Executor: Send + Sync {
    /// Runs `job` on the thread soon. The job is dropped if the thread has ended.
    fn run(&self, job: Job);

    /// Runs `job` on the thread, and returns when it has run or was dropped. The caller must be on
    /// another thread.
    fn run_and_wait(&self, job: Job) {
        let (done, is_done) = mpsc::sync_channel(1);
        self.run(Box::new(move || {
            job();
            done.send(()).ok();
        }));
        is_done.recv().ok();
    }

    /// Lets the thread end. Its tasks and actors are dropped.
    fn stop(&self);

    /// Lets other threads that are ready run first. The caller must be on this thread.
    fn give_way(&self) {}

    /// Waits until the thread has ended, if the node has started it.
    fn join(&self) {}

    /// Returns the arbiter, unless the thread is simulated.
    fn arbiter(&self) -> Option<ArbiterHandle>;
}

/// A thread that runs actors and tasks. It runs until it is stopped, also without any handle.
#[derive(Clone)]
pub(crate) struct Thread(pub(crate) Arc<dyn Executor>);

impl Thread {
    /// Runs `job` on the thread, and returns its result; `None` if the thread has ended.
    pub(crate) fn call<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, mut result) = oneshot::channel();
        self.0.run_and_wait(Box::new(move || {
            let _ = sender.send(job());
        }));
        result.try_recv().ok()
    }

    /// Lets other threads that are ready run first. The caller must be on this thread.
    pub(crate) fn give_way(&self) {
        self.0.give_way();
    }

    /// Starts a task on the thread. The task is dropped if the thread has ended.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.start_task(|| task);
    }

    /// Does the same for a task that is made on the thread, and so need not be `Send`.
    pub(crate) fn start_task<F: Future<Output = ()> + 'static>(
        &self,
        make: impl FnOnce() -> F + Send + 'static,
    ) {
        self.0.run(Box::new(|| drop(runtime::spawn(make()))));
    }

    /// Starts an actor on the thread.
    pub(crate) fn start_actor<A: Actor<Context = Context<A>> + Send>(&self, actor: A) -> Addr<A> {
        let (sender, mailbox) = channel::channel(MAILBOX_CAPACITY);
        self.0.run(Box::new(|| {
            runtime::spawn_users(Context::with_receiver(mailbox).into_future(actor));
        }));
        Addr::new(sender)
    }

    pub(crate) fn stop(&self) {
        self.0.stop();
    }

    pub(crate) fn join(&self) {
        self.0.join();
    }

    pub(crate) fn arbiter(&self) -> Option<ArbiterHandle> {
        self.0.arbiter()
    }
}

/// Stops a thread with the user's code when it is dropped. That code may never return, so nothing
/// waits for the thread.
pub(crate) struct StopOnDrop(pub(crate) Thread);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.stop();
    }
}

impl From<ArbiterHandle> for Thread {
    fn from(arbiter: ArbiterHandle) -> Self {
        Self(Arc::new(arbiter))
    }
}

/// An arbiter that belongs to the user's program.
impl Executor for ArbiterHandle {
    fn run(&self, job: Job) {
        self.spawn_fn(job);
    }

    fn stop(&self) {
        Self::stop(self);
    }

    fn arbiter(&self) -> Option<ArbiterHandle> {
        Some(self.clone())
    }
}

/// A thread of the operating system with a runtime of its own.
pub(super) struct SystemThread {
    arbiter: ArbiterHandle,
    stop: Mutex<Option<oneshot::Sender<()>>>,
    handle: Mutex<Option<JoinHandle<()>>>,
}

impl SystemThread {
    pub(super) fn start(builder: Builder) -> io::Result<Thread> {
        let (started, start) = mpsc::sync_channel(1);
        let (stop, stopped) = oneshot::channel();
        let handle = builder.spawn(move || {
            let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime,
                Err(error) => return drop(started.send(Err(error))),
            };
            runners::collect_jobs_on_this_thread();
            actix_rt::System::with_tokio_rt(|| runtime).block_on(async move {
                started.send(Ok(actix_rt::Arbiter::current())).ok();
                if stopped.await.is_err() {
                    // All handles are gone, but the thread's actors may still get messages.
                    std::future::pending::<()>().await;
                }
            });
        })?;
        let arbiter = start.recv().map_err(io::Error::other)?.map_err(|error| {
            let advice = "raise the limit on open files, for example with `ulimit -n`";
            io::Error::new(error.kind(), format!("a thread cannot start: {error}; {advice}"))
        })?;
        Ok(Thread(Arc::new(Self {
            arbiter,
            stop: Mutex::new(Some(stop)),
            handle: Mutex::new(Some(handle)),
        })))
    }
}

impl Executor for SystemThread {
    fn run(&self, job: Job) {
        self.arbiter.spawn_fn(job);
    }

    fn give_way(&self) {
        std::thread::yield_now();
    }

    fn stop(&self) {
        if let Some(stop) = lock(&self.stop).take() {
            stop.send(()).ok();
        }
    }

    fn join(&self) {
        let handle = lock(&self.handle).take();
        if let Some(handle) = handle {
            handle.join().ok();
        }
    }

    fn arbiter(&self) -> Option<ArbiterHandle> {
        Some(self.arbiter.clone())
    }
}
