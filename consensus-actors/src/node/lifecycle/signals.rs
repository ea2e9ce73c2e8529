//! The signals that ask a process to end.

use std::{
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    time::Duration,
};

use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::Notify,
    time::sleep,
};

use super::parent;
use crate::{base::duration::bounded, config::table::SHUTDOWN_GRACE, node::Node};

/// The exit code after a second signal. It is the same as for a process that an interrupt ended.
const INTERRUPTED: i32 = 130;

/// How long the threads of a node may take to end, once `shutdown_grace` is over.
const OVERTIME: Duration = Duration::from_secs(5);

/// Whether [`watch_from_start`] has taken over SIGTERM. It passes the first one on by `TERMINATED`.
static IS_WATCHED: AtomicBool = AtomicBool::new(false);
static TERMINATED: Notify = Notify::const_new();

static IS_ENDING: AtomicBool = AtomicBool::new(false);

/// Returns whether SIGTERM is ending a program that has not called [`Node::run`].
pub(crate) fn is_ending() -> bool {
    IS_ENDING.load(Ordering::Acquire)
}

/// The signals that [`Node::run`] waits for.
pub(in crate::node) struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    pub(in crate::node) fn listen() -> io::Result<Self> {
        let interrupt = signal(SignalKind::interrupt())?;
        Ok(Self { interrupt, terminate: listen_for_terminate()? })
    }

    pub(in crate::node) async fn next(&mut self) {
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv(), if !IS_WATCHED.load(Ordering::Acquire) => {}
            () = TERMINATED.notified() => {}
        }
    }
}

/// Listens for SIGTERM, and makes the process ignore SIGHUP.
fn listen_for_terminate() -> io::Result<Signal> {
    // The handler stays installed without its listener.
    drop(signal(SignalKind::hangup())?);
    signal(SignalKind::terminate())
}

/// Handles SIGTERM from now on. Without a handler, process 1 would ignore it. Returns the place for
/// the node, to be filled once it has started.
pub(crate) fn watch_from_start() -> io::Result<Arc<OnceLock<Node>>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let terminate = runtime.block_on(async { listen_for_terminate() })?;
    IS_WATCHED.store(true, Ordering::Release);
    let node = Arc::new(OnceLock::new());
    let watch = watch(terminate, Arc::clone(&node));
    #[expect(clippy::disallowed_types, reason = "signals are not simulated")]
    let thread = std::thread::Builder::new().name("consensus-signals".to_owned());
    thread.spawn(move || runtime.block_on(watch))?;
    Ok(node)
}

async fn watch(mut terminate: Signal, node: Arc<OnceLock<Node>>) {
    terminate.recv().await;
    parent::allow_restart();
    // A node that has not started has answered nothing.
    let Some(node) = node.get() else { std::process::exit(0) };
    TERMINATED.notify_one();
    let end_unless_running = async {
        // The program may be about to call `run`, or may handle the signal itself.
        sleep(node.shared.settings.current().get(&SHUTDOWN_GRACE)).await;
        if !node.shared.catalog.is_complete() {
            // The errors of calls that the shutdown ends are no failure of the program.
            IS_ENDING.store(true, Ordering::Release);
            shut_down_or_exit(node).await;
            std::process::exit(0);
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        _ = terminate.recv() => end_at_once(node),
        () = end_unless_running => {}
    }
}

/// Shuts the node down, and ends the process if that hangs, as it can on a stalled disk.
///
/// It would not be safe to return instead. The program could then open the data directory again,
/// while a thread of this node is still in the middle of a write.
pub(crate) async fn shut_down_or_exit(node: &Node) {
    let grace = node.shared.settings.current().get(&SHUTDOWN_GRACE);
    let time_limit = bounded(grace) + OVERTIME;
    let id = node.shared.id;
    let is_saving = Arc::clone(&node.shared.is_saving);
    let (shutting_down, shutdown_ended) = mpsc::channel::<()>();
    let exit_when_late = move || {
        let is_late = |limit| shutdown_ended.recv_timeout(limit) == Err(RecvTimeoutError::Timeout);
        let mut hangs = is_late(time_limit);
        // The last snapshots have their own time limit, and the overtime follows them.
        let mut was_saving = is_saving.load(Ordering::Acquire);
        while hangs && was_saving {
            was_saving = is_saving.load(Ordering::Acquire);
            hangs = is_late(OVERTIME);
        }
        if hangs {
            tracing::warn!(
                node = %id, ?time_limit,
                "a thread of the node hangs, so the process ends without it; all answered \
                 commands are durable"
            );
            std::process::exit(0);
        }
    };
    // A timer would not do, because the shutdown blocks this thread while it waits for the others.
    #[expect(clippy::disallowed_types, reason = "signals are not simulated")]
    let thread = std::thread::Builder::new().name("consensus-exit".to_owned());
    // Without this thread, the node still ends unless it hangs.
    thread.spawn(exit_when_late).ok();
    node.shutdown().await;
    drop(shutting_down);
}

pub(in crate::node) fn end_at_once(node: &Node) -> ! {
    tracing::warn!(node = %node.shared.id, "a second signal: the node ends at once");
    std::process::exit(INTERRUPTED)
}
