//! Threads for slow work, such as encoding a state.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Mutex, Once, mpsc},
    thread,
};

use super::{Job, memory::with_state_stack};
use crate::base::{abort::AbortOnPanic, sync::lock};

/// Runs slow work on another thread.
pub(crate) type Workers = Arc<dyn Fn(Job) + Send + Sync>;

/// The least size of a pool. Its jobs often wait for the disk.
const THREADS_MIN: usize = 4;

/// Runs the jobs for which no thread can be started, one after the other.
static SPARE_THREAD: Mutex<Option<mpsc::Sender<Job>>> = Mutex::new(None);

#[derive(Default)]
struct Pool {
    waiting: VecDeque<Job>,
    threads: usize,
}

/// Returns workers with a thread for each core. A thread ends when no job waits. A job must not
/// wait for another job of the same pool.
pub(super) fn pool() -> Workers {
    pool_of(thread::available_parallelism().map_or(0, usize::from).max(THREADS_MIN))
}

fn pool_of(size: usize) -> Workers {
    let shared = Arc::new(Mutex::new(Pool::default()));
    Arc::new(move |job| {
        let mut pool = lock(&shared);
        pool.waiting.push_back(job);
        if pool.threads < size {
            pool.threads += 1;
            let shared = Arc::clone(&shared);
            run_on_new_thread(Box::new(move || {
                while let Some(job) = next_job(&shared) {
                    job();
                }
            }));
        }
    })
}

fn next_job(pool: &Mutex<Pool>) -> Option<Job> {
    let mut pool = lock(pool);
    pool.threads -= usize::from(pool.waiting.is_empty());
    pool.waiting.pop_front()
}

/// Runs a job on a thread of its own, and waits for its end. Returns an error if it panics.
pub(super) fn run_on_scoped_thread(job: &mut (dyn FnMut() + Send)) -> io::Result<()> {
    // The first attempt to start the thread may fail, so both attempts borrow the job.
    let job = Mutex::new(job);
    thread::scope(|scope| {
        let spawn = |stack_bytes: usize| {
            thread::Builder::new().stack_size(stack_bytes).spawn_scoped(scope, || lock(&job)())
        };
        let worker = with_state_stack(spawn)?;
        worker.join().map_err(|_| io::Error::other("reading the state panics"))
    })
}

/// Runs a long job on a thread of its own, or else on the spare one. Ends the process if there is
/// neither.
pub(super) fn run_on_new_thread(job: Job) {
    static WARNING: Once = Once::new();
    let thread = start_thread().unwrap_or_else(|error| {
        WARNING.call_once(|| {
            tracing::error!(%error, "a thread cannot start; raise the limit on processes or tasks");
        });
        lock(&SPARE_THREAD).clone().unwrap_or_else(|| std::process::abort())
    });
    thread.send(job).ok();
}

pub(super) fn start_spare_thread() -> io::Result<()> {
    let mut spare = lock(&SPARE_THREAD);
    if spare.is_none() {
        *spare = Some(start_thread()?);
    }
    Ok(())
}

/// Starts a thread that runs jobs until their sender is dropped.
fn start_thread() -> io::Result<mpsc::Sender<Job>> {
    with_state_stack(|stack_bytes| {
        let (sender, jobs) = mpsc::channel::<Job>();
        let thread = thread::Builder::new().name("consensus-snapshot".to_owned());
        thread.stack_size(stack_bytes).spawn(move || {
            let _guard = AbortOnPanic("snapshot");
            jobs.into_iter().for_each(|job| job());
        })?;
        Ok(sender)
    })
}

#[cfg(test)]
mod tests {
    use std::sync::RwLock;

    use super::*;

    #[test]
    fn a_pool_runs_all_jobs_on_few_threads() {
        // Goal: 100 jobs wait at once. All of them run, on at most two threads.
        let workers = pool_of(2);
        let gate = Arc::new(RwLock::new(()));
        let (sender, threads) = mpsc::channel();
        let closed = gate.write().unwrap();
        for _ in 0..100 {
            let gate = Arc::clone(&gate);
            let sender = sender.clone();
            workers(Box::new(move || {
                drop(gate.read());
                sender.send(format!("{:?}", thread::current().id())).unwrap();
            }));
        }
        drop((closed, sender));
        let threads = Vec::from_iter(threads);
        assert_eq!(threads.len(), 100);
        assert!(std::collections::BTreeSet::from_iter(threads).len() <= 2);
    }
}
