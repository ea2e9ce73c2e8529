//! Lets a leader tell its followers of its last commit, so that their watches need no heartbeat.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use tokio::time::sleep;

use super::host::ReplicaHost;

/// So long after a commit, a leader gets a tick, at which it tells its followers. A caller's next
/// command usually comes earlier, and saves those messages.
const ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(1);

impl ReplicaHost {
    pub(super) fn plan_announcement(&self) {
        let is_leader = self.server.leader() == Some(self.context.node);
        let is_needed = is_leader && self.context.protocol.announces_commits();
        if !is_needed || self.is_announcement_planned.swap(true, Relaxed) {
            return;
        }
        let is_planned = Arc::clone(&self.is_announcement_planned);
        let protocol = Arc::clone(&self.context.protocol);
        self.context.spawn(move || async move {
            sleep(ANNOUNCEMENT_DELAY).await;
            is_planned.store(false, Relaxed);
            protocol.tick_early();
        });
    }
}
