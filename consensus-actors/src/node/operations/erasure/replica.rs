//! Brings the replicas of this node past all old values, and drops their earlier states.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::{
    GroupId, Index,
    client::Ask,
    codec::Encode,
    effects::EffectCommand,
    internal::{PulledChanges, StaleRows},
    replica::{AnyReplica, GroupCommand},
    spans::Phase,
    transaction::TransactionId,
};
use tokio::{sync::oneshot, time::timeout};

use super::{
    files, not_yet, refusal,
    task::{Cleaned, Task, wait_for, wait_until},
};
use crate::{
    base::{error::Result, known_bugs::ErasureBug, sync::lock},
    group::{eventual::inbox::Inbox, hosted::Group, replica::ReplicaHost},
    node::{Shared, directory::why_group_cannot_begin},
    storage::snapshots::EraseBefore,
};

/// A protocol says which snapshots it needs only after a new one. So if an old one stays in use for
/// this long, the replica takes another.
const RELEASE_WAIT: Duration = Duration::from_secs(10);

const GONE: &str = "its replica has ended";

/// Waits until no state on this node has a value that was deleted or overwritten before this call.
pub(super) async fn settle_all(node: &Shared, task: &Task) -> Result {
    for name in node.groups.all().keys() {
        let attempt = async || {
            let Some(group) = node.groups.find(name) else { return Ok(()) };
            if let Some(reason) = why_group_cannot_begin(node, name) {
                return Err(not_yet(reason));
            }
            match Replica::of(node, task, &group).await? {
                Some(replica) if !replica.is_witness() => {
                    replica.settle().await?;
                    replica.drop_renewed_keys().await
                }
                // The group may store replies for the calls that this node has passed on.
                Some(_) | None => drop_expired(&group, None).await.map(drop),
            }
        };
        task.retry(name, attempt).await?;
    }
    Ok(())
}

/// Cleans the replicas that this erasure has not seen yet. It takes one at a time, since each needs
/// memory or disk space for a copy.
pub(super) async fn clean_all(node: &Shared, task: &Task) -> Result {
    for name in node.groups.all().keys() {
        let attempt = async || {
            let Some(group) = node.groups.find(name) else { return Ok(()) };
            let Some(replica) = Replica::of(node, task, &group).await? else { return Ok(()) };
            let earlier = lock(&task.cleaned).get(&replica.storage).copied();
            let logs_epoch = replica.logs_epoch().await?;
            if earlier.is_none_or(|earlier| earlier.logs_epoch != logs_epoch) {
                replica.clean().await?;
                let cleaned =
                    Cleaned { group: GroupId::named(name), during: task.step.stage, logs_epoch };
                lock(&task.cleaned).insert(replica.storage, cleaned);
            }
            Ok(())
        };
        task.retry(name, attempt).await?;
    }
    Ok(())
}

/// Has a group drop the replies that have expired, and returns the index of that entry. Like any
/// command, it also lets the group drop the replies that this node has received.
async fn drop_expired(group: &Group, history_age: Option<Duration>) -> Result<Index> {
    let command = Ask::Command(GroupCommand::DropExpired { history_age }.encoded().into());
    let index =
        group.log.start::<Option<u64>>(command).await.map_err(|error| not_yet(error.message()))?;
    index.map(Index).ok_or_else(|| {
        not_yet("since a merge, old events lie behind younger ones; lower --history-older-than")
    })
}

/// One replica of a group. A region may get another one on this node at any time.
struct Replica<'a> {
    node: &'a Shared,
    task: &'a Task,
    group: &'a Group,
    storage: GroupId,
}

impl<'a> Replica<'a> {
    async fn of(node: &'a Shared, task: &'a Task, group: &'a Group) -> Result<Option<Self>> {
        task.show(&format!("{}: waits for the group", group.name));
        let storage = group.log.replica().ask(|host| storage_of(host)).await;
        let storage = storage.ok_or_else(|| not_yet(GONE))?;
        Ok(storage.map(|storage| Self { node, task, group, storage }))
    }

    async fn settle(&self) -> Result {
        self.catch_up(None).await?;
        self.check_erasable().await?;
        // A delete in a transaction may be acknowledged before its group has applied it. A hand-over
        // leaves copies in its source, and may send its target a state that was read long ago.
        let open_then = self.read(OpenWork::of).await?;
        let has_ended = async || {
            let open_now = self.read(OpenWork::of).await?;
            Ok(!open_now.overlaps(&open_then))
        };
        self.show("waits for a transaction, a split or a merge");
        wait_until(has_ended).await?;
        match self.group.eventual() {
            Some(data) => self.settle_eventual(data).await,
            None => Ok(()),
        }
    }

    /// Has a region drop the expired keys that merges have brought. Later merges bring none.
    async fn drop_renewed_keys(&self) -> Result {
        let may_have_any = |replica: &AnyReplica| {
            replica.ownership().is_some() && replica.versions().keeps_age_of_keys()
        };
        if !self.read(may_have_any).await? {
            return Ok(());
        }
        let portion = |after| GroupCommand::DropRenewedKeys { after }.encoded().into();
        self.run_in_portions("looks for expired keys", portion).await
    }

    /// Repeats a command whose reply tells where the next one goes on, until no work is left.
    async fn run_in_portions(
        &self,
        task: &'static str,
        portion: impl Fn(Bytes) -> Bytes,
    ) -> Result {
        let mut next = Some(Bytes::new());
        while let Some(place) = next {
            self.show(task);
            let command = Ask::Command(portion(place));
            next = self.group.log.start(command).await.map_err(|error| not_yet(error.message()))?;
        }
        Ok(())
    }

    /// Returns the last hand-over of a region with logs or a feed. A merge may bring trimmed items
    /// from a region that has not been cleaned, so the replica is cleaned again after one.
    async fn logs_epoch(&self) -> Result<Option<u64>> {
        let effects = &self.group.kind.state.effects;
        if self.is_witness() || !(effects.has_log || effects.has_changes) {
            return Ok(None);
        }
        self.catch_up(None).await?;
        self.read(|replica| replica.ownership().map(|ownership| ownership.epoch)).await
    }

    /// Has the group remove the items that were trimmed or deleted, also from its feed.
    async fn erase_logs(&self) -> Result {
        if !self.read(AnyReplica::has_logs).await? {
            return Ok(());
        }
        let history_age = self.history_age();
        let portion = |from| EffectCommand::EraseLogs { history_age, from }.to_request();
        self.run_in_portions("removes trimmed and deleted items", portion).await
    }

    async fn settle_eventual(&self, data: &Inbox) -> Result {
        self.show("waits until all replicas have all changes");
        let began = data.clock.now();
        let pull = async || {
            let pulled = data.inspect(move |replica| PulledChanges::after(replica, began)).await;
            pulled.ok_or_else(|| not_yet(GONE))
        };
        let changes = wait_for(pull).await?;
        wait_until(async || {
            let have_settled = data.inspect(move |replica| changes.have_settled(replica)).await;
            have_settled.ok_or_else(|| not_yet(GONE))
        })
        .await
    }

    async fn clean(&self) -> Result {
        if self.is_witness() {
            return files::check_no_state(self.node, self.storage).await;
        }
        // A replica that is newer than the first stage has not settled yet, and an update that
        // converts states may have begun since then.
        self.settle().await?;
        self.erase_logs().await?;
        let is_on_disk = self.read(AnyReplica::is_on_disk).await?;
        if is_on_disk {
            self.await_upkeep().await?;
        }
        // No snapshot that was begun before this moment reaches this index.
        let index = self.catch_up(self.history_age()).await?;
        self.show("takes a snapshot");
        self.group.take_snapshot().await?;
        if !ErasureBug::SnapshotsKept.is_back() {
            self.remove_snapshots_before(index).await?;
        }
        // A member that is added later would get these entries, and write them to its journal.
        // Under EPaxos and PBFT, a new member always begins with a snapshot.
        self.ask(move |host| host.context.protocol.drop_tail(index)).await?;
        if is_on_disk {
            self.rewrite().await
        } else {
            let remove = async || files::remove_rows(self.node, self.storage).await;
            self.task.retry(&self.group.name, remove).await
        }
    }

    /// Has the group drop what has expired. Returns that entry's index once it is applied here.
    async fn catch_up(&self, history_age: Option<Duration>) -> Result<Index> {
        self.show("catches up");
        let index = drop_expired(self.group, history_age).await?;
        wait_until(async || Ok(self.read(AnyReplica::applied).await? >= index)).await?;
        Ok(index)
    }

    async fn check_erasable(&self) -> Result {
        if !self.read(AnyReplica::is_saveable).await? {
            return Err(refusal(format!(
                "{:?} is in an update that converts its states, and needs its old files for the way \
                 back; finish the update, or go back",
                self.group.name
            )));
        }
        let stale_rows = self.read(StaleRows::of).await?;
        if let Some(index) = stale_rows.and_then(|rows| rows.unstable_index) {
            return Err(refusal(format!(
                "the index `{index}` of {:?} has lost track of some entries; make its method \
                 deterministic, and raise its version",
                self.group.name
            )));
        }
        if self.history_age().is_some() && self.group.protocol.is_byzantine() {
            return Err(refusal(format!(
                "{:?} uses PBFT, under which no single node may drop events; leave out \
                 --history-older-than",
                self.group.name
            )));
        }
        Ok(())
    }

    /// Returns the age from which this group's events, ended sagas or deletions are to be dropped.
    fn history_age(&self) -> Option<Duration> {
        let kind = self.group.kind;
        let has_history =
            kind.event_type.is_some() || kind.keeps_sagas || kind.state.effects.has_changes;
        self.task.step.scope.history_age.filter(|_| has_history)
    }

    /// Waits for the rows that a replica on disk deletes or converts in the background.
    async fn await_upkeep(&self) -> Result {
        self.show("deletes expired keys, builds indexes or converts states");
        let stale_rows = async || self.read(StaleRows::of).await?.ok_or_else(|| not_yet(GONE));
        let at_first = stale_rows().await?;
        wait_until(async || {
            let StaleRows { expired_keys, has_open_pass, .. } = stale_rows().await?;
            // In a busy group, further keys expire all the time.
            let has_old_keys =
                !expired_keys.is_empty() && expired_keys.start < at_first.expired_keys.end;
            Ok(!has_old_keys && !has_open_pass)
        })
        .await
    }

    async fn remove_snapshots_before(&self, index: Index) -> Result {
        const IN_USE: &str = "waits until no older snapshot is in use";
        self.show(IN_USE);
        let archive = self.ask(|host| host.context.archive.clone()).await?;
        let removed = wait_until(async || {
            let answer = archive.send(EraseBefore(self.storage, index)).await;
            answer.map_err(not_yet)?.map_err(not_yet)
        });
        timeout(RELEASE_WAIT, removed).await.map_err(|_| not_yet(IN_USE))?
    }

    async fn rewrite(&self) -> Result {
        if ErasureBug::RowsNotRewritten.is_back() {
            return Ok(());
        }
        self.show("rewrites its file, which needs free space of three times its data");
        let (done, rewritten) = oneshot::channel();
        self.ask(|host| host.request_rewrite(done)).await?;
        rewritten.await.map_err(|_| not_yet(GONE))
    }

    /// Reads the replica as soon as it has its state. Fails if it has stopped, since its old files
    /// may then be needed.
    async fn read<T: Send + 'static>(&self, read: fn(&AnyReplica) -> T) -> Result<T> {
        wait_for(async || {
            if let Some(reason) = self.group.log.status.release().stopped {
                return Err(not_yet(reason));
            }
            self.ask(move |host| {
                let server = &host.server;
                let lacks_state = server.is_lent() || server.is_restoring() || server.is_stopped();
                (!lacks_state).then(|| read(host.replica()))
            })
            .await
        })
        .await
    }

    /// Runs a job on the group's actor, if that still has this replica.
    async fn ask<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut ReplicaHost) -> T + Send + 'static,
    ) -> Result<T> {
        let storage = Some(self.storage);
        let answer = self
            .group
            .log
            .replica()
            .ask(move |host| (storage_of(host) == storage).then(|| job(host)));
        answer.await.flatten().ok_or_else(|| not_yet(GONE))
    }

    fn is_witness(&self) -> bool {
        self.group.log.status.membership().is_witness(self.node.id)
    }

    fn show(&self, work: &str) {
        self.task.show(&format!("{}: {work}", self.group.name));
    }
}

fn storage_of(host: &ReplicaHost) -> Option<GroupId> {
    host.server.has_replica().then_some(host.context.storage)
}

/// The transactions that hold locks in a group, and its unfinished hand-over.
struct OpenWork {
    transactions: Vec<TransactionId>,
    hand_over: Option<u64>,
}

impl OpenWork {
    fn of(replica: &AnyReplica) -> Self {
        let unfinished = replica.unfinished().map(|transaction| transaction.id);
        let changing = replica.ownership().filter(|ownership| ownership.phase != Phase::Idle);
        Self {
            transactions: unfinished.filter(|id| replica.locks_of(*id).is_some()).collect(),
            hand_over: changing.map(|ownership| ownership.last),
        }
    }

    fn overlaps(&self, other: &Self) -> bool {
        let shares_hand_over = self.hand_over.is_some() && self.hand_over == other.hand_over;
        shares_hand_over || self.transactions.iter().any(|id| other.transactions.contains(id))
    }
}
