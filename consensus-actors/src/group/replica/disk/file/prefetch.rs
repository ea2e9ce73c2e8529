//! Reads rows on workers before the replica needs them, so that several reads wait for the disk at
//! once.
//!
//! A worker drops the row that it has read. The replica then reads that row itself, and finds its
//! pages in the cache of the operating system. So a fetched row can never replace a newer one.
//!
//! That takes processor time, and gains little while other replicas keep the disk busy. So rows
//! are fetched only while the slow reads of one replica take more than half of the time.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use tokio::time::Instant;

use super::RowView;
use crate::{base::sync::lock, surroundings::Workers};

/// So many fetches of one replica may wait for a worker.
const FETCHES_MAX: usize = 1_024;

/// Rows are fetched while the score is so many times the least duration of a slow read. A thread
/// that is merely preempted now and then stays far below that.
const SLOW_READS_OF_NEED: u32 = 250;

/// A single stall must not look like many slow reads.
const COUNTED_TIME_MAX: Duration = Duration::from_millis(20);

/// The fetching ends at most so long after the last slow read.
const SCORE_MAX: Duration = Duration::from_millis(500);

pub(crate) struct Prefetcher {
    workers: Workers,
    slow_read: Duration,
    /// The time until this instant is the *score*. It grows during slow reads, also those of
    /// workers, and shrinks between them.
    score_ends_at: Mutex<Instant>,
}

impl Prefetcher {
    pub(crate) fn new(workers: Workers, slow_read: Duration) -> Arc<Self> {
        Arc::new(Self { workers, slow_read, score_ends_at: Mutex::new(Instant::now()) })
    }

    pub(crate) fn is_needed(&self, now: Instant) -> bool {
        let score = lock(&self.score_ends_at).saturating_duration_since(now);
        score >= SLOW_READS_OF_NEED * self.slow_read
    }

    /// Reads a row on this thread, and notes how long that took.
    pub(super) fn read(&self, view: &RowView, key: &[u8]) -> Option<Bytes> {
        let began = Instant::now();
        let row = view.get(key);
        self.note_read(began, began.elapsed());
        row
    }

    fn note_read(&self, began: Instant, took: Duration) {
        if took >= self.slow_read {
            let now = began + took;
            let mut ends_at = lock(&self.score_ends_at);
            let score = ends_at.saturating_duration_since(began) + took.min(COUNTED_TIME_MAX);
            *ends_at = now + score.min(SCORE_MAX);
        }
    }

    /// Has a worker read a row, unless too many fetches wait.
    pub(super) fn fetch(self: &Arc<Self>, view: &Arc<RowView>, key: Vec<u8>) {
        // Each waiting fetch holds a reference.
        if Arc::strong_count(self) > FETCHES_MAX {
            return;
        }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::surroundings::Limits;

    // Goal: rows are fetched only while a replica mostly waits for slow reads.
    #[test]
    fn only_frequent_slow_reads_need_workers() {
        let cases = [
            (1_000, 1_200, true),
            (1_000, 3_000, false),
            (100, 100, false),
            (50_000, 50_000, true),
        ];
        for (read_micros, period_micros, is_needed) in cases {
            let prefetcher = Prefetcher::new(Arc::new(drop), Limits::REAL.slow_read);
            let mut now = Instant::now();
            for _ in 0..5_000 {
                prefetcher.note_read(now, Duration::from_micros(read_micros));
                now += Duration::from_micros(period_micros);
            }
            assert_eq!(prefetcher.is_needed(now), is_needed);
            assert!(!prefetcher.is_needed(now + SCORE_MAX));
        }
    }
}
