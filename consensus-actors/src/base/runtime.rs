//! Starting tasks, and whether an actor can start tasks and timers.

use std::{future::poll_fn, pin::Pin, task::Poll};

use actix::{Actor, Addr, Context};
use tokio::{runtime::Handle, task::JoinHandle};

use crate::base::abort::AbortOnPanic;

/// Starts a task of the framework on this thread. If it panics, the process ends.
pub(crate) fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    spawn_users(guarded(future))
}

/// Starts a task with a user's code on this thread. Its handle reports a panic.
///
/// The future is boxed, so that the runtime's code for a task is compiled once for each type of
/// result, and not for each future.
pub(crate) fn spawn_users<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let future: Pin<Box<dyn Future<Output = T>>> = Box::pin(future);
    actix_rt::spawn(future)
}

/// Starts a task on `runtime`. The future is boxed, as in [`spawn_users`].
pub(crate) fn spawn_on(
    runtime: &Handle,
    future: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let future: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin(future);
    runtime.spawn(future)
}

/// Runs `job` after the tasks that are ready on this thread, or when its `runtime` ends. Tokio runs
/// at most 61 of them first, so a busy thread does not starve the job.
///
/// A task from [`spawn`] would run too early. Tokio prefers it to the tasks that another thread has
/// woken, such as the callers that a replica has just answered.
pub(crate) fn after_ready_tasks(runtime: &Handle, job: impl Fn() + Send + 'static) {
    struct RunOnDrop<F: Fn()>(F);

    impl<F: Fn()> Drop for RunOnDrop<F> {
        fn drop(&mut self) {
            self.0();
        }
    }

    let job = RunOnDrop(job);
    spawn_on(runtime, async move { drop(job) });
}

/// Starts an actor on this thread. [`Actor::start`] would compile the runtime's code for a task
/// again for each type of actor.
pub(crate) fn start_actor<A: Actor<Context = Context<A>>>(actor: A) -> Addr<A> {
    let task = Context::new().into_future(actor);
    let address = task.address();
    spawn_users(task);
    address
}

/// Returns a future that ends the process if `future` panics. The panic would otherwise end only
/// its task, or its actor, and the node would still look healthy.
pub(crate) fn guarded<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let mut future = Box::pin(future);
    poll_fn(move |cx| {
        let _guard = AbortOnPanic("task");
        future.as_mut().poll(cx)
    })
}

/// Tells whether this thread runs an async runtime.
///
/// actix starts an actor that was never polled when it drops the actor. This happens if a node
/// fails to start: its runtime has ended then, and a new task or timer would panic.
pub(crate) fn is_running() -> bool {
    Handle::try_current().is_ok()
}

/// Runs futures at the same time, in the caller's task. Returns their results in order.
pub(crate) async fn join_all<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut all: Vec<_> = futures.map(|future| (Box::pin(future), None)).collect();
    poll_fn(|cx| {
        let mut poll = Poll::Ready(());
        for (future, result) in all.iter_mut().filter(|(_, result)| result.is_none()) {
            match future.as_mut().poll(cx) {
                Poll::Ready(value) => *result = Some(value),
                Poll::Pending => poll = Poll::Pending,
            }
        }
        poll
    })
    .await;
    all.into_iter().filter_map(|(_, result)| result).collect()
}

/// Does what [`join_all`] does, but gives up at the first error.
pub(crate) async fn try_join_all<T, E>(
    futures: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<Vec<T>, E> {
    let mut all = Vec::from_iter(futures.into_iter().map(|future| (Box::pin(future), None)));
    poll_fn(|cx| {
        let mut poll = Poll::Ready(Ok(()));
        for (future, result) in all.iter_mut().filter(|(_, result)| result.is_none()) {
            match future.as_mut().poll(cx)? {
                Poll::Ready(value) => *result = Some(value),
                Poll::Pending => poll = Poll::Pending,
            }
        }
        poll
    })
    .await?;
    Ok(all.into_iter().filter_map(|(_, result)| result).collect())
}

pub(crate) type LocalFuture<T> = Pin<Box<dyn Future<Output = T>>>;

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
        mpsc,
    };

    use tokio::sync::Semaphore;

    use super::*;

    const CALLERS: usize = 20;

    // Goal: callers that one turn of a replica has answered can put their next calls into one batch.
    #[test]
    fn job_follows_the_tasks_that_another_thread_has_woken() {
        let answered_before_jobs = actix_rt::System::new().block_on(answer_callers());
        assert_eq!(answered_before_jobs, [CALLERS; CALLERS]);
    }

    /// Each caller adds a job. Returns how many callers had run before each job.
    async fn answer_callers() -> Vec<usize> {
        let answers = Arc::new(Semaphore::new(0));
        let answered = Arc::new(AtomicUsize::new(0));
        let (report, reports) = mpsc::channel();
        let callers = Vec::from_iter((0..CALLERS).map(|_| {
            let answers = Arc::clone(&answers);
            let answered = Arc::clone(&answered);
            let report = report.clone();
            spawn(async move {
                answers.acquire().await.unwrap().forget();
                answered.fetch_add(1, Relaxed);
                let job = move || report.send(answered.load(Relaxed)).unwrap();
                after_ready_tasks(&Handle::current(), job);
            })
        }));
        // Tasks start in order, so all callers wait after this.
        spawn(async {}).await.unwrap();
        std::thread::spawn(move || answers.add_permits(CALLERS)).join().unwrap();
        join_all(callers.into_iter()).await;
        spawn_on(&Handle::current(), async {}).await.unwrap();
        reports.try_iter().collect()
    }
}
