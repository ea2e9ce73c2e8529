//! Whether an actor can start tasks and timers.

/// Tells whether this thread runs an async runtime.
///
/// actix starts an actor that was never polled when it drops the actor. This happens if a node
/// fails to start: its runtime has ended then, and a new task or timer would panic.
pub(crate) fn is_running() -> bool {
    tokio::runtime::Handle::try_current().is_ok()
}
