//! Reads rows on workers before the replica needs them, so that several reads wait for the disk at
//! once.
//!
//! A worker drops the row that it has read. The replica then reads that row itself, and finds its
//! pages in the cache of the operating system. So a fetched row can never replace a newer one.
//!
//! If the pages are in that cache anyway, a worker only costs time. Each slow read therefore earns
//! the *credit* for a few fetches, and nothing is fetched without credit.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use tokio::time::Instant;

use super::RowView;
use crate::surroundings::Workers;

/// With this credit for each slow read, the fetching goes on while one in four reads is slow.
const CREDIT_OF_SLOW_READ: usize = 4;

/// The limit of the credit, and of the fetches of one replica that wait for a worker.
const FETCHES_MAX: usize = 1_024;

pub(crate) struct Prefetcher {
    workers: Workers,
    slow_read: Duration,
    credit: AtomicUsize,
}

impl Prefetcher {
    pub(crate) fn new(workers: Workers, slow_read: Duration) -> Arc<Self> {
        Arc::new(Self { workers, slow_read, credit: AtomicUsize::new(0) })
    }

    pub(crate) fn has_credit(&self) -> bool {
        self.credit.load(Relaxed) > 0
    }

    /// Reads a row on this thread, and notes whether that was slow.
    pub(super) fn read(&self, view: &RowView, key: &[u8]) -> Option<Bytes> {
        let began = Instant::now();
        let row = view.get(key);
        if began.elapsed() >= self.slow_read && self.credit.load(Relaxed) < FETCHES_MAX {
            self.credit.fetch_add(CREDIT_OF_SLOW_READ, Relaxed);
        }
        row
    }

    /// Has a worker read a row, within the limits. Only the replica's thread calls this.
    pub(super) fn fetch(self: &Arc<Self>, view: &Arc<RowView>, key: Vec<u8>) {
        // Each waiting fetch holds a reference.
        if !self.has_credit() || Arc::strong_count(self) > FETCHES_MAX {
            return;
        }
        self.credit.fetch_sub(1, Relaxed);
        let prefetcher = Arc::clone(self);
        // The workers may hang in another file. That must not keep this one from reusing space.
        let view = Arc::downgrade(view);
        (self.workers)(Box::new(move || {
            if let Some(view) = view.upgrade() {
                prefetcher.read(&view, &key);
            }
        }));
    }
}
