//! Delays the repeats to a follower whose link is slow.
//!
//! A leader takes requests for lost when heartbeats are answered and they are not. On a slow link,
//! those are heartbeats that were sent before the requests, and the requests are still on their way.

use std::hash::{Hash, Hasher};

use crate::base::patience::Patience;

#[derive(Clone, Debug, Default)]
pub(super) struct RepeatDelay {
    has_repeated: bool,
    patience: Patience,
    /// How many heartbeat intervals pass before the unanswered requests begin to age.
    intervals_left: u32,
}

impl RepeatDelay {
    /// Notes that requests were taken for lost.
    pub(super) fn on_repeat(&mut self) {
        self.has_repeated = true;
        self.intervals_left = self.patience.extra_heartbeats();
    }

    /// Notes an answer. One without news after a repeat shows that both copies have arrived.
    pub(super) fn on_answer(&mut self, has_news: bool) {
        if self.has_repeated && !has_news {
            self.patience.on_late_answer();
        }
        self.intervals_left = self.patience.extra_heartbeats();
    }

    /// Notes that a heartbeat interval has passed. Returns whether the requests age by it.
    pub(super) fn on_interval(&mut self) -> bool {
        let is_over = self.intervals_left == 0;
        self.intervals_left = self.intervals_left.saturating_sub(1);
        is_over
    }
}

/// The other fields only change when later repeats happen, which an exhaustive search varies anyway.
impl Hash for RepeatDelay {
    fn hash<H: Hasher>(&self, out: &mut H) {
        self.intervals_left.hash(out);
    }
}
