//! Holds back a node's new commands and transactions while a backup looks for its cut.
//!
//! A pause ends by itself, so a backup that fails cannot block the cluster.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::base::sync::lock;

/// The default limit of a pause. It is below the default deadline of calls.
pub(crate) const PAUSE_DEFAULT: Duration = Duration::from_secs(2);
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(60);

/// In the long run, a node pauses for one of so many seconds at most.
pub(crate) const INTERVAL_FACTOR: u32 = 5;

/// How far a node may be ahead of that rate, so that short pauses can follow each other.
const BURST: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct WritePause {
    /// Lets commands skip the lock and the clock.
    may_be_on: AtomicBool,
    last: Mutex<Option<Pause>>,
}

#[derive(Clone, Copy)]
struct Pause {
    start: Instant,
    end: Instant,
    /// When the rate would have allowed it.
    due: Instant,
}

impl WritePause {
    /// Begins a pause, unless there is one or there were too many.
    pub(crate) fn begin(&self, limit: Duration) {
        let now = Instant::now();
        let mut last = lock(&self.last);
        let due = last
            .map_or(now, |pause| now.max(pause.due + (pause.end - pause.start) * INTERVAL_FACTOR));
        let is_within_rate = due <= now + BURST;
        let has_last_ended = last.is_none_or(|pause| pause.end <= now);
        if is_within_rate && has_last_ended {
            *last = Some(Pause { start: now, end: now + limit, due });
            self.may_be_on.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn end(&self) {
        if let Some(last) = &mut *lock(&self.last) {
            last.end = Instant::now().min(last.end);
        }
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        if !self.may_be_on.load(Ordering::Relaxed) {
            return false;
        }
        let last = lock(&self.last);
        let is_on = last.is_some_and(|pause| Instant::now() < pause.end);
        self.may_be_on.store(is_on, Ordering::Relaxed);
        is_on
    }

    pub(crate) async fn wait_for_end(&self) {
        while self.is_on() {
            sleep(Duration::from_millis(5)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a peer cannot stop the writes for good. Method: it asks for a pause all the time.
    #[tokio::test(start_paused = true)]
    async fn pauses_take_a_fifth_of_the_time_at_most() {
        let pause = WritePause::default();
        let mut paused = 0;
        for _ in 0..100 {
            pause.begin(PAUSE_DEFAULT);
            paused += u32::from(pause.is_on());
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(paused, 20 + PAUSE_DEFAULT.as_secs() as u32);
    }
}
