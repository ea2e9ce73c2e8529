//! How much longer than usual a replica waits for an answer, if a link is slow or busy.
//!
//! A replica cannot tell a lost answer from one that is still on a slow link. If it asks again at a
//! fixed pace, the repeated answers delay all later ones, until the link carries nothing else. An
//! answer that arrives after it was given up shows that the link is slow, so the replica then waits
//! longer. Losses alone never make it wait longer.

use std::time::Duration;

/// With the default heartbeat, this adds about six seconds.
const EXTRA_HEARTBEATS_MAX: u32 = 63;

/// What a group is assumed to get of a busy link in one heartbeat interval.
const BYTES_PER_HEARTBEAT: usize = 1 << 10;

/// Returns for how many heartbeat intervals unanswered bytes may still be queued on a busy link.
pub(crate) fn heartbeats_to_carry(bytes: usize) -> u32 {
    u32::try_from(bytes / BYTES_PER_HEARTBEAT).unwrap_or(u32::MAX)
}

#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Patience {
    extra_heartbeats: u32,
}

impl Patience {
    /// Notes an answer to a request that was repeated or given up too early.
    pub(crate) fn on_late_answer(&mut self) {
        self.extra_heartbeats = (2 * self.extra_heartbeats + 1).min(EXTRA_HEARTBEATS_MAX);
    }

    /// Returns how many heartbeat intervals to add to the usual wait.
    pub(crate) fn extra_heartbeats(self) -> u32 {
        self.extra_heartbeats
    }

    /// Returns the time to add to the usual wait.
    pub(crate) fn extra(self, heartbeat: Duration) -> Duration {
        heartbeat * self.extra_heartbeats
    }
}
