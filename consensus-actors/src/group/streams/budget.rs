//! Bounds the memory of a stream as a whole, however many regions it reads.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use tokio::sync::Semaphore;

/// How many pages a stream asks for at a time. Each has about 1 MiB at most.
pub(super) const PAGES_AT_ONCE: usize = 8;

/// While the readers of a stream hold so many bytes of items, none of them takes more.
pub(crate) const HELD_BYTES_MAX: usize = 4 << 20;

/// What the readers of one stream share.
pub(super) struct Budget {
    /// Turns for the first page of a reader. They are apart from the others, because a reader that
    /// waits for room keeps its turn, and room may come only when new readers have opened.
    pub(super) first_pages: Semaphore,
    pub(super) later_pages: Semaphore,
    held_bytes: AtomicUsize,
    held_bytes_max: usize,
}

/// The bytes that one reader holds. They are given back when this is dropped.
pub(super) struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Budget {
    pub(super) fn new(held_bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            first_pages: Semaphore::new(PAGES_AT_ONCE),
            later_pages: Semaphore::new(PAGES_AT_ONCE),
            held_bytes: AtomicUsize::new(0),
            held_bytes_max,
        })
    }

    pub(super) fn is_spent(&self) -> bool {
        self.held_bytes.load(Ordering::Relaxed) >= self.held_bytes_max
    }

    pub(super) fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        self.held_bytes.fetch_add(bytes, Ordering::Relaxed);
        Charge { budget: Arc::clone(self), bytes }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.held_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
