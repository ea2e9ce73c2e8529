//! The threads over which a node spreads its groups.

use std::{io, sync::Arc};

use crate::surroundings::{Platform, StopOnDrop, Thread};

/// The name of all threads that run groups.
const NAME: &str = "consensus-group";

/// The threads besides the node's own. Each starts with its first group, and ends with the node.
pub(crate) struct GroupThreads {
    platform: Arc<dyn Platform>,
    /// The threads that groups share.
    shared: Vec<Thread>,
    /// The threads of eventual groups.
    own: Vec<StopOnDrop>,
    groups: usize,
}

impl GroupThreads {
    pub(crate) fn new(platform: Arc<dyn Platform>) -> Self {
        Self { platform, shared: Vec::new(), own: Vec::new(), groups: 0 }
    }

    /// Returns the thread for the next group, in turn; `None` for the node's own thread.
    pub(crate) fn assign(&mut self, threads: usize) -> io::Result<Option<Thread>> {
        let turn = self.groups % threads;
        if turn > self.shared.len() {
            self.shared.push(self.platform.start_thread(NAME)?);
        }
        self.groups += 1;
        Ok(turn.checked_sub(1).and_then(|place| self.shared.get(place)).cloned())
    }

    /// Starts a thread for an actor that runs the user's commands.
    pub(crate) fn start_for_state(&mut self) -> io::Result<Thread> {
        let thread = self.platform.start_thread_for_state(NAME)?;
        self.own.push(StopOnDrop(thread.clone()));
        Ok(thread)
    }

    /// Starts a thread for one actor, if it is wanted.
    pub(crate) fn own_thread_if(&self, is_wanted: bool) -> io::Result<Option<Thread>> {
        is_wanted.then(|| self.platform.start_thread(NAME)).transpose()
    }
}

impl Drop for GroupThreads {
    fn drop(&mut self) {
        for thread in self.shared.drain(..) {
            thread.stop();
            thread.join();
        }
    }
}

/// Starts roles on a thread, by default on this one. Returns when they have started, since inputs
/// that reach a slot without an actor are lost.
pub(crate) fn start_on(thread: Option<Thread>, start: impl FnOnce() + Send + 'static) {
    match thread {
        Some(thread) => {
            thread.call(start);
        }
        None => start(),
    }
}
