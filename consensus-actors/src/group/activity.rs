//! Finds out when a group becomes idle.

use std::time::Duration;

use consensus_core::Index;
use tokio::time::Instant;

/// After so long without an entry, a group is idle.
const IDLE_AFTER: Duration = Duration::from_secs(30);

/// When a group has last applied an entry.
#[derive(Default)]
pub(crate) struct Activity {
    applied: Index,
    /// Since when `applied` has its value. It is `None` once the group is idle.
    since: Option<Instant>,
}

impl Activity {
    /// Notes the applied index. Returns true once when it has not changed for [`IDLE_AFTER`]. The
    /// caller then frees what the group needs only while it is busy.
    pub(crate) fn becomes_idle(&mut self, applied: Index) -> bool {
        if self.applied != applied {
            self.applied = applied;
            self.since = Some(Instant::now());
        }
        let is_idle = self.since.is_some_and(|since| since.elapsed() >= IDLE_AFTER);
        if is_idle {
            self.since = None;
        }
        is_idle
    }
}
