//! The threads over which a node spreads its groups.

use std::sync::mpsc;

use actix::{Arbiter, ArbiterHandle};

/// The threads besides the node's own. Each starts with its first group, and ends with the node.
#[derive(Default)]
pub(crate) struct GroupThreads {
    arbiters: Vec<Arbiter>,
    groups: usize,
}

impl GroupThreads {
    /// Returns the thread for the next group, in turn; `None` for the node's own thread.
    pub(crate) fn assign(&mut self, threads: usize) -> Option<ArbiterHandle> {
        let turn = self.groups % threads;
        self.groups += 1;
        if turn > self.arbiters.len() {
            self.arbiters.push(Arbiter::new());
        }
        self.arbiters.get(turn.checked_sub(1)?).map(Arbiter::handle)
    }
}

impl Drop for GroupThreads {
    fn drop(&mut self) {
        for arbiter in self.arbiters.drain(..) {
            arbiter.stop();
            arbiter.join().ok();
        }
    }
}

/// Starts roles on a thread, by default on this one. Returns when they have started, since inputs
/// that reach a slot without an actor are lost.
pub(crate) fn start_on(arbiter: Option<ArbiterHandle>, start: impl FnOnce() + Send + 'static) {
    let Some(arbiter) = arbiter else { return start() };
    let (started, has_started) = mpsc::sync_channel(1);
    arbiter.spawn_fn(move || {
        start();
        started.send(()).ok();
    });
    has_started.recv().ok();
}
