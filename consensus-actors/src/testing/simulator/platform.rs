//! The threads, memory and random numbers of a simulated process.
//!
//! A simulated thread is a set of tasks. One task of the test polls that set, so the whole set can
//! be paused or dropped between any two of its steps.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::{pending, poll_fn},
    io,
    pin::pin,
    rc::Rc,
    sync::{Arc, Mutex},
    task::Poll,
    time::Duration,
};

use actix::ArbiterHandle;
use consensus_core::internal::Build;
use sha2::{Digest, Sha256};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::{JoinHandle, LocalSet},
    time::{Instant, sleep, sleep_until},
};

use super::{
    disk::TestDisk,
    random::Random,
    run_state::{RunState, ThreadState},
};
use crate::{
    base::sync::lock,
    node::lifecycle::launch::NODE_THREAD,
    surroundings::{Executor, Job, Memory, Platform, Thread, Workers},
};

/// A thread that is polled so often while no time passes waits in a busy loop.
const POLLS_AT_ONCE_MAX: u32 = 200_000;

thread_local! {
    static RUNTIME: RefCell<Option<Handle>> = const { RefCell::new(None) };
    /// The tasks of the test itself, which include one for each simulated thread.
    static TEST_TASKS: RefCell<Option<Rc<LocalSet>>> = const { RefCell::new(None) };
    /// The tasks of each simulated thread. They are not `Send`, so a `Thread` has only the key.
    static THREAD_TASKS: RefCell<BTreeMap<u64, Rc<LocalSet>>> = const { RefCell::new(BTreeMap::new()) };
    static NEXT_KEY: Cell<u64> = const { Cell::new(0) };
    /// The simulated thread that is being polled.
    static CURRENT: RefCell<Option<Arc<SimulatedThread>>> = const { RefCell::new(None) };
}

/// Runs `test` on a paused clock, in this thread.
pub(crate) fn paused<T>(test: impl Future<Output = T>) -> T {
    VirtualTime::start().block_on(test)
}

pub(crate) fn paused_runtime() -> Runtime {
    let built = Builder::new_current_thread().enable_time().start_paused(true).build();
    built.expect("a runtime without input and output")
}

/// The runtime of all nodes on this thread. Their tasks are dropped with it.
pub(crate) struct VirtualTime(Runtime);

impl VirtualTime {
    pub(crate) fn start() -> Self {
        let runtime = paused_runtime();
        RUNTIME.set(Some(runtime.handle().clone()));
        TEST_TASKS.set(Some(Rc::new(LocalSet::new())));
        Self(runtime)
    }

    /// Runs all tasks until `future` is ready.
    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        let tasks = TEST_TASKS.with_borrow(Clone::clone).expect("they exist as long as this does");
        tasks.block_on(&self.0, future)
    }
}

impl Drop for VirtualTime {
    fn drop(&mut self) {
        // An actor that is dropped runs once more, and may use timers then.
        let _entered = self.0.enter();
        drop(TEST_TASKS.take());
        drop(THREAD_TASKS.take());
    }
}

/// Runs `work` with the nodes' clock and timers. A user's code has a runtime of its own.
pub(crate) fn in_runtime_of_nodes<T>(work: impl FnOnce() -> T) -> T {
    RUNTIME.with_borrow(|runtime| {
        let _entered = runtime.as_ref().map(Handle::enter);
        work()
    })
}

/// Reads the nodes' clock.
pub(crate) fn now() -> Instant {
    in_runtime_of_nodes(Instant::now)
}

/// Starts a task of the test. It goes on when the node that has started it ends.
pub(crate) fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    TEST_TASKS.with_borrow(|tasks| tasks.as_ref().expect("a test is running").spawn_local(task))
}

/// Returns whether the running code belongs to a process that has just crashed. Such code goes on
/// until its thread yields, and sees errors that a real process would never see.
#[cfg(test)]
pub(crate) fn has_current_process_ended() -> bool {
    CURRENT
        .with_borrow(|current| current.as_ref().is_some_and(|thread| thread.run_state.has_ended()))
}

/// Returns the node whose code is running, if any.
pub(crate) fn current_node() -> Option<u64> {
    CURRENT.with_borrow(|current| Some(current.as_ref()?.run_state.node_run.node))
}

/// Ends the process whose code is running.
#[cfg(test)]
pub(super) fn end_current_process() {
    current_thread().run_state.end_run(false);
}

/// Starts a task that ends with the simulated thread that is running.
#[cfg(test)]
pub(super) fn spawn_on_current_thread(task: impl Future<Output = ()> + 'static) {
    current_thread().spawn(task);
}

#[cfg(test)]
fn current_thread() -> Arc<SimulatedThread> {
    CURRENT.with_borrow(Clone::clone).expect("the code of a process is running")
}

/// Pauses the simulated thread that is running, from the end of its current step on.
pub(crate) fn pause_current_thread(pause: Duration) {
    CURRENT.with_borrow(|current| current.iter().for_each(|thread| thread.state.pause(pause)));
}

pub(crate) struct SimulatedThread {
    key: u64,
    run_state: Arc<RunState>,
    state: Arc<ThreadState>,
}

impl SimulatedThread {
    fn start(run_state: &Arc<RunState>) -> Arc<Self> {
        let key = NEXT_KEY.replace(NEXT_KEY.get() + 1);
        let state = run_state.add_thread();
        let thread = Arc::new(Self { key, run_state: Arc::clone(run_state), state });
        if !run_state.has_ended() {
            let tasks = Rc::new(LocalSet::new());
            THREAD_TASKS.with_borrow_mut(|all| all.insert(key, Rc::clone(&tasks)));
            spawn(Arc::clone(&thread).poll_until_end(tasks));
        }
        thread
    }

    fn tasks(&self) -> Option<Rc<LocalSet>> {
        THREAD_TASKS.try_with(|all| all.borrow().get(&self.key).cloned()).ok().flatten()
    }

    /// Starts a task on this thread. Returns `None` if the thread has ended.
    pub(crate) fn spawn<T: 'static>(
        &self,
        task: impl Future<Output = T> + 'static,
    ) -> Option<JoinHandle<T>> {
        Some(self.tasks()?.spawn_local(task))
    }

    async fn poll_until_end(self: Arc<Self>, tasks: Rc<LocalSet>) {
        let mut running = pin!(tasks.run_until(pending::<()>()));
        let mut end_of_pause = pin!(sleep_until(Instant::now()));
        let mut polled_at = Instant::now();
        let mut polls = 0;
        poll_fn(|cx| {
            self.state.set_waker(cx.waker());
            let now = Instant::now();
            polls = if now == polled_at { polls + 1 } else { 0 };
            polled_at = now;
            assert!(
                polls < POLLS_AT_ONCE_MAX,
                "{:?} waits in a busy loop",
                self.run_state.node_run
            );

            if self.state.paused_until() <= now && !self.state.has_ended() {
                CURRENT.set(Some(Arc::clone(&self)));
                let _ = running.as_mut().poll(cx);
                CURRENT.set(None);
            }
            if self.state.paused_until() > now {
                end_of_pause.as_mut().reset(self.state.paused_until());
                let _ = end_of_pause.as_mut().poll(cx);
            }
            if self.state.has_ended() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        THREAD_TASKS.with_borrow_mut(|all| all.remove(&self.key));
    }
}

impl Executor for SimulatedThread {
    fn run(&self, job: Job) {
        self.spawn(async { job() });
    }

    fn run_and_wait(&self, job: Job) {
        if let Some(tasks) = self.tasks() {
            let _entered = tasks.enter();
            in_runtime_of_nodes(job);
        }
    }

    fn stop(&self) {
        self.state.end();
    }

    fn arbiter(&self) -> Option<ArbiterHandle> {
        None
    }
}

pub(crate) struct SimulatedPlatform {
    run_state: Arc<RunState>,
    random: Arc<Mutex<Random>>,
    memory: Memory,
    disk: TestDisk,
    /// The thread of the node's actors. The test's callers run there too.
    pub(crate) node_thread: Arc<SimulatedThread>,
    /// Runs all blocking jobs of the process.
    workers: Arc<SimulatedThread>,
    program: &'static str,
}

impl SimulatedPlatform {
    pub(crate) fn new(
        run_state: &Arc<RunState>,
        random: Random,
        memory: Memory,
        disk: TestDisk,
        program: &'static str,
    ) -> Self {
        Self {
            program,
            run_state: Arc::clone(run_state),
            random: Arc::new(Mutex::new(random)),
            memory,
            disk,
            node_thread: SimulatedThread::start(run_state),
            workers: SimulatedThread::start(run_state),
        }
    }
}

impl Platform for SimulatedPlatform {
    fn start_thread(&self, name: &str) -> io::Result<Thread> {
        Ok(Thread(match name {
            NODE_THREAD => Arc::clone(&self.node_thread) as _,
            _ => SimulatedThread::start(&self.run_state) as _,
        }))
    }

    fn program_hash(&self) -> io::Result<String> {
        Ok(self.program.to_owned())
    }

    fn build(&self) -> io::Result<Build> {
        Ok(Build(Sha256::digest(self.program).into()))
    }

    fn measured_since(&self, _: Instant) -> Duration {
        let is_slow = lock(&self.random).chance(300);
        if is_slow { Duration::from_millis(10) } else { Duration::ZERO }
    }

    fn run_blocking(&self, job: Job) {
        self.new_pool()(job);
    }

    fn run_blocking_and_wait(&self, job: &mut (dyn FnMut() + Send)) -> io::Result<()> {
        job();
        Ok(())
    }

    fn new_pool(&self) -> Workers {
        let workers = Arc::clone(&self.workers);
        let random = Arc::clone(&self.random);
        let disk = self.disk.clone();
        Arc::new(move |job| {
            // A real call would not have returned, so nothing after it would have begun this job.
            #[cfg(test)]
            if super::bad_calls::is_turn_struck() {
                return super::bad_calls::keep_until_process_ends(job);
            }
            // Jobs take different times, so they overtake each other and the node's actors.
            let mut random = lock(&random);
            let longest = if disk.is_congested() {
                1_200
            } else if random.chance(50) {
                200
            } else {
                3
            };
            let duration = Duration::from_millis(random.between(0, longest));
            drop(random);
            workers.spawn(async move {
                sleep(duration).await;
                job();
            });
        })
    }

    fn new_runner(&self) -> io::Result<Workers> {
        let thread = SimulatedThread::start(&self.run_state);
        Ok(Arc::new(move |turn| {
            #[cfg(test)]
            let turn = Box::new(|| super::bad_calls::run_turn(turn));
            thread.run(turn);
        }))
    }

    // No time passes within a simulated turn, unless it hangs for long.
    fn watch_period(&self) -> Duration {
        Duration::from_millis(100)
    }

    fn random(&self) -> io::Result<u64> {
        Ok(lock(&self.random).next())
    }

    fn memory(&self) -> Memory {
        self.memory
    }

    fn end_process(&self, _: &str, error: &dyn std::error::Error) {
        tracing::info!(target: "fault", "the process ends: {error}");
        self.run_state.end_run(false);
    }

    fn end_process_for_call(&self, reason: &str) {
        tracing::info!(target: "fault", "the process ends: {reason}");
        self.run_state.end_run(false);
    }
}
