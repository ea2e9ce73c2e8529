//! A second copy of the state, from which snapshots and digests are made (`snapshot.standby`).
//!
//! A worker thread applies the same entries to it, many at a time. So the serving state is not
//! copied while callers wait. If the standby copy cannot follow, it is dropped, and the next
//! snapshot copies the serving state once.

use std::{
    mem,
    sync::{Arc, Mutex},
};

use consensus_core::{Decided, replica::AnyReplica};

use crate::{base::sync::lock, surroundings::Workers};

/// Entries are passed to the worker when there are this many, or this many bytes of them.
const BATCH: (usize, usize) = (4_096, 4 << 20);

/// The copy is dropped if more batches than this wait for it.
const BATCHES_MAX: usize = 64;

/// Work on the standby copy.
type Job = Box<dyn FnOnce(&mut AnyReplica) + Send>;

pub(super) struct Standby {
    queue: Arc<Mutex<Queue>>,
    workers: Workers,
    /// The entries that follow those in the queue, each with whether a command in it has failed.
    entries: Vec<(Decided, bool)>,
    /// The bytes of their commands.
    bytes: usize,
}

struct Queue {
    /// `None` while a worker has the copy.
    copy: Option<Box<AnyReplica>>,
    jobs: Vec<Job>,
}

impl Standby {
    pub(super) fn new(serving: &AnyReplica, workers: &Workers) -> Self {
        let queue = Arc::new(Mutex::new(Queue { copy: Some(serving.copy()), jobs: Vec::new() }));
        Self { queue, workers: Arc::clone(workers), entries: Vec::new(), bytes: 0 }
    }

    /// Adds an entry that the serving state has applied. Returns false if the copy is too far
    /// behind.
    pub(super) fn push(&mut self, entry: &Decided, has_failure: bool) -> bool {
        self.bytes += entry.command.as_ref().map_or(0, |command| command.len());
        self.entries.push((entry.clone(), has_failure));
        let is_full = self.entries.len() >= BATCH.0 || self.bytes >= BATCH.1;
        if is_full {
            self.with_copy(|_| {});
        }
        !is_full || lock(&self.queue).jobs.len() <= BATCHES_MAX
    }

    /// Calls `read` on a worker thread, with the state after all entries so far.
    pub(super) fn with_copy(&mut self, read: impl FnOnce(&mut AnyReplica) + Send + 'static) {
        let entries = mem::take(&mut self.entries);
        self.bytes = 0;
        let mut queue = lock(&self.queue);
        queue.jobs.push(Box::new(move |copy| {
            for (entry, has_failure) in &entries {
                copy.expect_success(!has_failure);
                drop(copy.apply(entry));
            }
            read(copy);
        }));
        let Some(copy) = queue.copy.take() else { return };
        drop(queue);
        let queue = Arc::clone(&self.queue);
        (self.workers)(Box::new(move || work(&queue, copy)));
    }

    /// Frees the copy on a worker thread, since that takes long for a large state.
    pub(super) fn discard(self) {
        let queue = self.queue;
        (self.workers)(Box::new(move || drop(queue)));
    }
}

/// Runs jobs until none is left, and then puts the copy back.
fn work(queue: &Mutex<Queue>, mut copy: Box<AnyReplica>) {
    loop {
        let mut queue = lock(queue);
        let jobs = mem::take(&mut queue.jobs);
        if jobs.is_empty() {
            queue.copy = Some(copy);
            return;
        }
        drop(queue);
        for job in jobs {
            job(&mut copy);
        }
    }
}
