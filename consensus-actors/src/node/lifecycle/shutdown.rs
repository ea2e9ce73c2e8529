//! Ends a node gracefully, within a time limit. The node accepts no more calls over HTTP, hands
//! over the groups that it leads, answers requests in flight, and lets its journal write what is
//! queued.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, timeout_at};

use crate::{group::hosted::Group, node::Shared, storage::journal::Records};

/// The pause before a group that could not hand over its leadership tries again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Prepares the end of the node, for at most `grace`. Returns true if everything that was queued
/// for the disk has been written.
pub(super) async fn prepare(shared: &Shared, records: &Records, grace: Duration) -> bool {
    let until = Instant::now() + crate::base::duration::bounded(grace);
    shared.request_gate.close();
    let groups: Vec<Arc<Group>> = shared.groups.all().values().cloned().collect();
    for group in &groups {
        group.log.status.feed.close();
        if let Some(data) = group.eventual() {
            data.close_watches();
        }
    }
    let handed_over: Vec<_> = groups
        .iter()
        .map(|group| crate::base::runtime::spawn(hand_over(Arc::clone(group))))
        .collect();
    let finish = async {
        for group in handed_over {
            group.await.ok();
        }
        shared.request_gate.wait_until_idle().await;
        for group in &groups {
            group.log.status.unless_hanging(group.idle()).await;
        }
        records.flush().await;
        shared.identity.peer_table.flush().await;
    };
    let is_complete = timeout_at(until, finish).await.is_ok();
    if !is_complete {
        tracing::warn!(
            node = %shared.id, ?grace,
            "the node ends before its shutdown is complete; all answered commands are durable"
        );
    }
    is_complete
}

/// Hands over the leadership of a group, unless this node does not lead it or no other node can.
async fn hand_over(group: Arc<Group>) {
    loop {
        match group.log.status.unless_hanging(group.resign()).await {
            Some(Ok(true) | Err(_)) | None => return,
            Some(Ok(false)) => tokio::time::sleep(RETRY_PAUSE).await,
        }
    }
}
