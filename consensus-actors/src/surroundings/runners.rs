//! The threads on which all replicas take their turns.
//!
//! Most of their jobs take microseconds, and waking a thread costs more than that. So one thread
//! runs job after job. But any job may block, on the disk or in the user's code. So another thread
//! joins in if the queue does not move. That is checked at each new job, and at each [`review`].

use std::{
    cell::Cell,
    collections::VecDeque,
    io,
    sync::{Arc, LazyLock, Mutex, MutexGuard},
    thread::{self, Thread},
    time::{Duration, Instant},
};

use tokio::runtime::Handle;

use super::{Job, Workers, memory::with_state_stack, workers::start_spare_thread};
use crate::base::{abort::AbortOnPanic, runtime::after_ready_tasks, sync::lock};

/// After a job has waited or run for this long, one more thread runs jobs.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// A thread ends after so long without a job, unless it is the last.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// So many threads run jobs at once, or one for each core if that is more.
const THREADS: usize = 16;

/// One more joins them if none has begun a job for so long, since they may all be blocked for good.
const STANDSTILL_MAX: Duration = Duration::from_millis(20);

/// Even then, there are no more threads than this.
const THREADS_MAX: usize = 512;

struct Runners {
    /// How many threads run jobs at once while the queue moves.
    usual_threads: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Each job, with the time since which it waits.
    waiting: VecDeque<(Instant, Job)>,
    threads: usize,
    /// The number of threads that are in a job.
    running: usize,
    /// When the last job has begun.
    moved_at: Option<Instant>,
    /// The last one is woken first, so that the others can end.
    sleeping: Vec<Thread>,
    /// Whether some thread is expected to ask for another job soon.
    has_runner: bool,
    /// Whether a thread was woken, and has not looked at the queue yet.
    is_waking: bool,
}

static SHARED: LazyLock<Arc<Runners>> = LazyLock::new(|| {
    Runners::new(thread::available_parallelism().map_or(0, usize::from).max(THREADS))
});

thread_local! {
    static COLLECTS_JOBS: Cell<bool> = const { Cell::new(false) };
}

/// From now on, a job from this thread wakes a runner only when the other ready tasks have run. The
/// turns of several groups then share one wake-up, and their next entries share one sync.
pub(super) fn collect_jobs_on_this_thread() {
    COLLECTS_JOBS.set(true);
}

/// Wakes another thread if the queue does not move. It must be called often while jobs wait.
pub(super) fn review() {
    SHARED.review();
}

/// Returns the runners of this process. Fails if not even one thread can be started.
pub(super) fn shared() -> io::Result<Workers> {
    // The runners may take all threads that the process is allowed to have.
    start_spare_thread()?;
    let mut state = lock(&SHARED.state);
    if state.threads == 0 {
        SHARED.start_thread(&mut state)?;
    }
    Ok(Arc::new(|job| SHARED.add(job)))
}

impl Runners {
    fn new(usual_threads: usize) -> Arc<Self> {
        Arc::new(Self { usual_threads, state: Mutex::default() })
    }

    fn add(self: &Arc<Self>, job: Job) {
        let mut state = lock(&self.state);
        state.waiting.push_back((Instant::now(), job));
        let is_first = state.waiting.len() == 1;
        if state.has_runner || !COLLECTS_JOBS.get() {
            self.wake_if_needed(state);
        } else if is_first {
            drop(state);
            self.review_after_ready_tasks();
        }
    }

    fn review_after_ready_tasks(self: &Arc<Self>) {
        // A thread that ends also drops its tasks, and with them the last owners of replicas.
        let Ok(runtime) = Handle::try_current() else { return self.review() };
        let runners = Arc::clone(self);
        after_ready_tasks(&runtime, move || runners.review());
    }

    fn review(self: &Arc<Self>) {
        self.wake_if_needed(lock(&self.state));
    }

    fn needs_another_thread(&self, state: &State) -> bool {
        let Some((waits_since, _)) = state.waiting.front() else { return false };
        let Some(moved_at) = state.moved_at.filter(|_| state.has_runner) else { return true };
        let is_slow = moved_at.min(*waits_since).elapsed() >= WAIT_MAX;
        is_slow && (state.running < self.usual_threads || moved_at.elapsed() >= STANDSTILL_MAX)
    }

    fn wake_if_needed(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.is_waking || !self.needs_another_thread(&state) {
            return;
        }
        if let Some(thread) = state.sleeping.pop() {
            state.is_waking = true;
            drop(state);
            thread.unpark();
        } else if state.threads < THREADS_MAX.max(self.usual_threads) {
            // At a limit of the operating system, the present threads do all the work.
            self.start_thread(&mut state).ok();
        }
    }

    fn start_thread(self: &Arc<Self>, state: &mut State) -> io::Result<()> {
        with_state_stack(|stack_bytes| {
            let runners = Arc::clone(self);
            let builder = thread::Builder::new().name("consensus-replicas".to_owned());
            builder.stack_size(stack_bytes).spawn(move || runners.run())
        })?;
        state.threads += 1;
        state.is_waking = true;
        Ok(())
    }

    fn run(self: Arc<Self>) {
        let _guard = AbortOnPanic("replica");
        let mut state = lock(&self.state);
        loop {
            state.is_waking = false;
            state = self.run_jobs(state);
            let Some(woken) = self.sleep(state) else { return };
            state = woken;
        }
    }

    fn run_jobs<'a>(
        self: &'a Arc<Self>,
        mut state: MutexGuard<'a, State>,
    ) -> MutexGuard<'a, State> {
        while let Some((_, job)) = state.waiting.pop_front() {
            state.has_runner = true;
            state.moved_at = Some(Instant::now());
            state.running += 1;
            self.wake_if_needed(state);
            job();
            state = lock(&self.state);
            state.running -= 1;
        }
        // Any other thread that still runs a job may be blocked.
        state.has_runner = false;
        state
    }

    /// Waits until the thread is woken. Returns `None` if it must end.
    fn sleep<'a>(&'a self, mut state: MutexGuard<'a, State>) -> Option<MutexGuard<'a, State>> {
        let me = thread::current();
        let began = Instant::now();
        state.sleeping.push(me.clone());
        while let Some(place) = state.sleeping.iter().rposition(|thread| thread.id() == me.id()) {
            if state.threads > 1 && began.elapsed() >= IDLE_MAX {
                state.sleeping.remove(place);
                state.threads -= 1;
                return None;
            }
            drop(state);
            thread::park_timeout(IDLE_MAX);
            state = lock(&self.state);
        }
        Some(state)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{RwLock, mpsc};

    use super::*;

    // Goal: jobs that block hold up no others, even if they take all usual threads, and no wake-up
    // is lost.
    #[test]
    fn blocked_jobs_are_passed() {
        let runners = Runners::new(4);
        let disk = Arc::new(RwLock::new(()));
        let _hanging = disk.write().unwrap();
        let (sender, ended) = mpsc::channel();
        for round in 0..1_500 {
            if round % 500 == 100 || round >= 1_490 {
                let disk = Arc::clone(&disk);
                runners.add(Box::new(move || drop(disk.read())));
            }
            for sender in vec![sender.clone(); round % 7] {
                runners.add(Box::new(move || sender.send(()).unwrap()));
            }
            for _ in 0..round % 7 {
                let began = Instant::now();
                while ended.recv_timeout(WAIT_MAX).is_err() {
                    assert!(began.elapsed() < Duration::from_secs(60), "a job is never run");
                    runners.review();
                }
            }
        }
        // Besides the 13 that are blocked, a few have run the other jobs.
        assert!((14..=20).contains(&lock(&runners.state).threads));
    }
}
