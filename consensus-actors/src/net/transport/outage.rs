//! Decides what is logged about a peer that cannot be reached: each reason once, and the end of the
//! outage.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::Instant;

/// How long a peer may be out of reach before anything is logged. A peer that restarts is back by
/// then.
const GRACE: Duration = Duration::from_secs(1);

/// The greatest number of reasons that are logged.
const REASONS_MAX: usize = 16;

/// A time without a connection to a peer.
pub(super) struct Outage {
    since: Instant,
    logged: BTreeSet<String>,
}

impl Outage {
    /// Starts an outage now.
    pub(super) fn begin() -> Self {
        Self { since: Instant::now(), logged: BTreeSet::new() }
    }

    /// Tells whether a reason is to be logged.
    pub(super) fn should_log(&mut self, reason: String) -> bool {
        self.since.elapsed() >= GRACE
            && self.logged.len() < REASONS_MAX
            && self.logged.insert(reason)
    }

    /// Tells whether anything was logged.
    pub(super) fn has_logged(&self) -> bool {
        !self.logged.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: nothing is logged about a peer that restarts. If a peer stays away, each reason is
    // logged once.
    #[tokio::test(start_paused = true)]
    async fn each_reason_is_logged_once() {
        let mut outage = Outage::begin();
        assert!(!outage.should_log("refused".to_owned()));
        assert!(!outage.has_logged());
        tokio::time::advance(GRACE).await;
        assert!(outage.should_log("refused".to_owned()));
        assert!(!outage.should_log("refused".to_owned()));
        assert!(outage.should_log("no such name".to_owned()));
        assert!(outage.has_logged());
    }
}
