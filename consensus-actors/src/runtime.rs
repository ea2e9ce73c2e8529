//! Starting tasks, and whether an actor can start tasks and timers.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// Starts a task on this thread.
///
/// The future is boxed, so that the runtime's code for a task is compiled once for each type of
/// result, and not for each future.
pub(crate) fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let future: Pin<Box<dyn Future<Output = T>>> = Box::pin(future);
    actix_rt::spawn(future)
}

/// Tells whether this thread runs an async runtime.
///
/// actix starts an actor that was never polled when it drops the actor. This happens if a node
/// fails to start: its runtime has ended then, and a new task or timer would panic.
pub(crate) fn is_running() -> bool {
    tokio::runtime::Handle::try_current().is_ok()
}
