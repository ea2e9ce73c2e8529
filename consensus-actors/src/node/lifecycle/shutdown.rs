//! Ends a node gracefully. The node accepts no more calls over HTTP, hands over the groups that it
//! leads, answers requests in flight, and lets its journal write what is queued. It then saves
//! snapshots, because its next build must not run the commands of this one.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{
    base::runtime,
    config::table::ELECTION_TIMEOUT,
    group::{hosted::Group, replica::ReplicaHost},
    node::Shared,
    storage::journal::Records,
};

/// The pause before a group that could not hand over its leadership tries again, and between two
/// looks at its quorum.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The pause between two looks at a replica whose group is about to confirm its results.
const CLOSE_PAUSE: Duration = Duration::from_millis(2);

/// How long the last snapshots may take. `shutdown_grace` would be too short for a large state.
const SAVE_TIME_MAX: Duration = Duration::from_secs(600);

/// How many election timeouts a group gets to commit the entry with which a last snapshot begins.
const ORDER_TIMEOUTS: u32 = 10;

/// How long the journal may take to show that its disk works, once the grace is over.
const DISK_CHECK: Duration = Duration::from_secs(1);

/// Prepares the end of the node. Only its snapshots may take longer than `grace`. Returns true if
/// everything that was queued for the disk has been written.
pub(super) async fn prepare(shared: &Arc<Shared>, records: &Records, grace: Duration) -> bool {
    let until = Instant::now() + crate::base::duration::bounded(grace);
    shared.request_gate.close();
    let groups: Vec<Arc<Group>> = shared.groups.all().values().cloned().collect();
    for group in &groups {
        group.log.replica().run(ReplicaHost::leave);
        group.log.status.feed.close();
        if let Some(data) = group.eventual() {
            data.close_watches();
        }
    }
    let handed_over: Vec<_> =
        groups.iter().map(|group| runtime::spawn(hand_over(Arc::clone(group)))).collect();
    let finish = async {
        for group in handed_over {
            group.await.ok();
        }
        shared.request_gate.wait_until_idle().await;
        for group in &groups {
            group.log.status.unless_hanging(group.idle()).await;
        }
        let closed_by = Instant::now() + shared.settings.current().get(&ELECTION_TIMEOUT);
        for group in &groups {
            close(group, closed_by).await;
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
    if is_complete || timeout(DISK_CHECK, records.flush()).await.is_ok() {
        save_states(shared, &groups).await;
    }
    is_complete
}

/// Waits until the group has opened its log for another build. It cannot without a majority.
async fn close(group: &Group, until: Instant) {
    while group.ask_replica(ReplicaHost::close).await == Some(false) && Instant::now() < until {
        sleep(CLOSE_PAUSE).await;
    }
}

/// Saves a snapshot of each group that has run commands since its last one.
async fn save_states(shared: &Arc<Shared>, groups: &[Arc<Group>]) {
    shared.is_saving.store(true, Ordering::Release);
    let saved_by = Instant::now() + SAVE_TIME_MAX;
    // In one task, each group that wakes would have all the others polled too.
    let start = |group| runtime::spawn(save_state(Arc::clone(shared), Arc::clone(group)));
    let saves = Vec::from_iter(groups.iter().map(start));
    for (group, save) in groups.iter().zip(saves) {
        let saved = timeout_at(saved_by, group.log.status.unless_hanging(save)).await;
        if !matches!(saved, Ok(Some(Ok(true)))) {
            tracing::warn!(
                node = %shared.id, group = %group.name,
                "the last snapshot has failed; another build of the program must fetch the state \
                 from a peer"
            );
        }
    }
    shared.is_saving.store(false, Ordering::Release);
}

/// Returns false if the group needs a snapshot, and that has failed.
async fn save_state(shared: Arc<Shared>, group: Arc<Group>) -> bool {
    let is_needed = group.ask_replica(|host| {
        host.close();
        host.has_unsaved_commands()
    });
    if is_needed.await != Some(true) {
        return true;
    }
    // Under these protocols, a snapshot begins with an entry that a quorum must commit.
    let needs_quorum = group.protocol.is_byzantine() || group.protocol.is_leaderless();
    tokio::select! {
        biased;
        saved = group.take_snapshot() => saved.is_ok(),
        () = miss_order_of_snapshot(&shared, &group), if needs_quorum => false,
    }
}

/// Returns once a requested snapshot has not begun, and is not going to: too few voters are left, or
/// they commit nothing, as with full disks.
async fn miss_order_of_snapshot(shared: &Shared, group: &Group) {
    let election_timeout = shared.settings.current().get(&ELECTION_TIMEOUT);
    let ordered_by = Instant::now() + ORDER_TIMEOUTS * election_timeout;
    loop {
        sleep(RETRY_PAUSE).await;
        let status = group.status();
        let voters = status.membership.voters();
        let quorum = group.log.status.commit_quorum(voters);
        let up_count = voters.voters().filter(|voter| shared.identity.is_up(*voter)).count();
        if (up_count < quorum || Instant::now() >= ordered_by)
            && group.ask_replica(|host| host.awaits_snapshot_order()).await != Some(false)
        {
            return;
        }
    }
}

/// Hands over the leadership of a group, unless this node does not lead it or no other node can.
async fn hand_over(group: Arc<Group>) {
    loop {
        match group.log.status.unless_hanging(group.resign()).await {
            Some(Ok(true) | Err(_)) | None => return,
            Some(Ok(false)) => sleep(RETRY_PAUSE).await,
        }
    }
}
