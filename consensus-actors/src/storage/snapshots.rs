//! The node's snapshots: the actor that stores, reads and removes them, and the slow work that it
//! gives to other threads.
//!
//! A snapshot may have gigabytes. Slow work (encoding a state, writing it, reading it back) is done
//! by a [worker](Workers). Fast work (one part of a snapshot, read
//! for a peer or received from one) is done by this actor, on the thread of its disk. No role actor
//! waits for either.

use std::{
    io::{self, Read},
    sync::{Arc, Weak},
    time::Duration,
};

use actix::{Actor, Context, Handler, Message};
use consensus_core::{
    GroupId, Index, NodeId,
    journal::{Disk, DiskError},
    replica::{AnyReplica, RestoreError, StateType},
    snapshot::{Cut, Manifest, Order, Reader, Report, Saved, SnapshotError, SnapshotId, Store},
    sorted::SortedMap,
};

use crate::{
    base::{abort::AbortOnPanic, runtime},
    surroundings::Workers,
};

/// How long a caller waits until the journal has recorded its snapshot.
const RECORD_TIME_MAX: Duration = Duration::from_secs(30);

/// The directory with a group's snapshots.
pub(crate) type SnapshotDisk = Box<dyn Disk + Send>;

/// Opens a group's snapshot directory. Each caller gets a handle of its own.
pub(crate) type SnapshotDisks = Arc<dyn Fn(GroupId) -> io::Result<SnapshotDisk> + Send + Sync>;

/// Receives reports about a group's snapshots.
pub(crate) trait Reports: Send + Sync {
    /// Handles a report.
    fn report(&self, report: Report);
}

/// Receives the list of the snapshots that this node has of a group, oldest first.
pub(crate) trait SnapshotListener: Send + Sync {
    /// Replaces the list.
    fn set_snapshots(&self, snapshots: Vec<Manifest>);

    /// Learns that a snapshot could not be written or received, or with `None` that one could.
    fn set_failure(&self, failure: Option<SnapshotFailure>);

    /// Returns whether a node runs a release that can read the group's snapshots.
    fn is_readable_on(&self, node: NodeId) -> bool;
}

/// Why a snapshot could not be stored.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotFailure {
    pub(crate) reason: String,
    /// The index of the snapshot, if a peer was sending it.
    pub(crate) received_index: Option<Index>,
}

/// Receives a replica that was restored from a snapshot, or the reason why it was not.
pub(crate) type OnRestored = Box<dyn FnOnce(Result<Box<AnyReplica>, String>) + Send>;

/// Writes a state as a snapshot, and checks that it can be read back.
pub(crate) type SaveState =
    Box<dyn FnOnce(&mut dyn Disk) -> Result<Manifest, SnapshotError> + Send>;

/// What a replica on disk must know. It loads its state itself, and has snapshots only for peers.
pub(crate) enum ArchiveEvent {
    /// The list of snapshots has changed, and this is the newest one.
    Listed(Option<Manifest>),
    /// The first list is complete. The log begins after this index.
    Opened(Index),
    /// A peer has asked for a part of a snapshot, which may be a checkpoint that has no parts.
    Fetched,
}

pub(crate) type OnArchiveEvent = Arc<dyn Fn(ArchiveEvent) + Send + Sync>;

/// The snapshots of one group.
struct SnapshotDir {
    state: &'static StateType,
    name: Arc<str>,
    store: Store<SnapshotDisk>,
    keep: usize,
    reports: Arc<dyn Reports>,
    listener: Arc<dyn SnapshotListener>,
    on_disk: Option<OnArchiveEvent>,
    /// The snapshots that workers are reading. The protocol may have moved on to later ones.
    being_read: Vec<Weak<Manifest>>,
    /// The index of the snapshot with which a restart would begin.
    restart_index: Index,
    awaiting_record: Vec<AwaitRecord>,
    /// The protocol needs no snapshot before this index, neither for a restart nor for a peer.
    oldest_used: Index,
    /// The number of snapshots that workers are writing.
    being_written: usize,
}

/// The actor that manages the snapshots of all groups of a node.
pub(crate) struct Archive {
    disks: SnapshotDisks,
    workers: Workers,
    groups: SortedMap<GroupId, SnapshotDir>,
}

impl Archive {
    /// Creates the actor without any group.
    pub(crate) fn new(disks: SnapshotDisks, workers: Workers) -> Self {
        Self { disks, workers, groups: SortedMap::new() }
    }

    fn carry_out(&mut self, group: GroupId, order: Order) {
        let Some(dir) = self.groups.get_mut(&group) else { return };
        match order {
            // No answer is sent. The leader repeats the request until the node runs a release that
            // can read the snapshot.
            Order::Fetch { to, .. } if !dir.listener.is_readable_on(to) => {}
            Order::Fetch { to, snapshot, part } => {
                let bytes = dir.store.part(snapshot, part);
                let is_checkpoint =
                    dir.on_disk.is_some() && matches!(bytes, Err(SnapshotError::Unknown { .. }));
                if let Err(error) = &bytes
                    && !is_checkpoint
                {
                    tracing::error!(group = %dir.name, %error, "a snapshot cannot be sent");
                    dir.store.forget(snapshot);
                    dir.publish_list();
                }
                if let Some(on_event) = &dir.on_disk {
                    on_event(ArchiveEvent::Fetched);
                }
                let bytes = bytes.ok();
                dir.reports.report(Report::Fetched { to, snapshot, part, bytes });
            }
            Order::Store { from, snapshot, part, bytes } => {
                let received = dir.store.receive(snapshot, part, &bytes);
                let (next, whole) = match received {
                    Ok(received) => (received.next, received.whole),
                    Err(error) => {
                        dir.log_failure(&error);
                        dir.listener.set_failure(Some(SnapshotFailure {
                            reason: error.to_string(),
                            received_index: Some(snapshot.index),
                        }));
                        dir.store.give_up_receiving().ok();
                        (0, None)
                    }
                };
                if whole.is_some() {
                    dir.listener.set_failure(None);
                    dir.publish_list();
                }
                dir.reports.report(Report::Stored { from, snapshot, next, whole });
            }
            Order::Prune { mut used } => {
                // A protocol prunes once its journal names the newest of these.
                dir.restart_index =
                    used.iter().map(|id| id.index).fold(dir.restart_index, Ord::max);
                dir.answer_recorded();
                dir.oldest_used = used.iter().map(|id| id.index).min().unwrap_or_default();
                let being_read = dir.being_read.iter().filter_map(Weak::upgrade);
                used.extend(being_read.map(|manifest| manifest.id()));
                if let Err(error) = dir.store.prune(dir.keep, &used) {
                    dir.log_failure(&error.into());
                }
                dir.publish_list();
            }
            // The replica handles these, in order with the entries that it applies.
            Order::Take(_) | Order::Restore(_) | Order::Decline => {}
        }
    }
}

impl SnapshotDir {
    /// Returns the wanted snapshots. Each is kept from being pruned until its manifest is dropped.
    fn begin_reading(&mut self, is_wanted: &dyn Fn(&Manifest) -> bool) -> Vec<Arc<Manifest>> {
        let wanted = self.store.manifests().filter(|manifest| is_wanted(manifest));
        let manifests = Vec::from_iter(wanted.cloned().map(Arc::new));
        self.being_read.retain(|manifest| manifest.strong_count() > 0);
        self.being_read.extend(manifests.iter().map(Arc::downgrade));
        manifests
    }

    fn answer_recorded(&mut self) {
        let restart_index = self.restart_index;
        for waiter in self.awaiting_record.extract_if(.., |waiter| waiter.index <= restart_index) {
            (waiter.done)(true);
        }
    }

    fn publish_list(&self) {
        self.listener.set_snapshots(self.store.manifests().cloned().collect());
        if let Some(on_event) = &self.on_disk {
            on_event(ArchiveEvent::Listed(self.store.manifests().next_back().cloned()));
        }
    }

    /// Logs that a snapshot failed. No data is lost, because the log still has all entries, and the
    /// next snapshot may succeed.
    fn log_failure(&self, error: &SnapshotError) {
        let group = &self.name;
        if matches!(error, SnapshotError::Disk(DiskError::Full)) {
            tracing::error!(%group, "the disk is full: no snapshot is written until space is free");
        } else {
            tracing::error!(%group, %error, "a snapshot failed; the log is not shortened");
        }
    }
}

/// Reads a whole snapshot and checks its checksums.
pub(crate) fn verify(disk: SnapshotDisk, manifest: &Manifest) -> io::Result<()> {
    let mut reader = Reader::new(disk, manifest.clone());
    io::copy(&mut reader.by_ref().take(manifest.length), &mut io::sink()).map(drop)
}

/// Restores a replica from a snapshot.
fn restore(
    state: &'static StateType,
    disk: SnapshotDisk,
    manifest: &Manifest,
) -> Result<Box<AnyReplica>, RestoreError> {
    let mut replica = state.replica(manifest.group);
    Reader::new(disk, manifest.clone()).load(&mut replica)?;
    // This runs on a worker. On the group's thread it would delay heartbeats.
    replica.build_indexes();
    Ok(replica)
}

/// The log message for a replica that has lost its state and waits for a snapshot of a peer.
const LOST: &str = "the snapshot before the first log entry is damaged or missing: this replica \
                    waits for a snapshot from a peer, and serves nothing until then";

/// Returns whether a snapshot could not be restored because this program does not know its state
/// type or version.
fn is_of_another_program(error: &RestoreError) -> bool {
    matches!(error, RestoreError::OtherState(_) | RestoreError::OtherVersion(_))
}

/// Returns whether a snapshot on the disk matches its checksums.
fn is_intact(disks: &SnapshotDisks, group: GroupId, manifest: &Manifest) -> bool {
    disks(group).and_then(|disk| verify(disk, manifest)).is_ok()
}

/// Registers a group and restores the snapshot that its log begins after.
pub(crate) struct Open {
    /// The id of the files, as in all messages to this actor. In a region it names one replica.
    pub(crate) group: GroupId,
    pub(crate) name: Arc<str>,
    pub(crate) keep: usize,
    pub(crate) state: &'static StateType,
    pub(crate) reports: Arc<dyn Reports>,
    pub(crate) listener: Arc<dyn SnapshotListener>,
    /// The snapshot position that the log begins after.
    pub(crate) cut: Option<Cut>,
    pub(crate) on_restored: OnRestored,
    /// Set if the replica is on disk. No snapshot is restored then.
    pub(crate) on_disk: Option<OnArchiveEvent>,
}

/// Forgets a group. Its snapshots stay on the disk.
pub(crate) struct Close(pub(crate) GroupId);

/// Carries out a snapshot order of a group's protocol.
pub(crate) struct SnapshotJob(pub(crate) GroupId, pub(crate) Order);

/// Passes a report to a group's protocol, in order with this actor's own reports.
pub(crate) struct Relay(pub(crate) GroupId, pub(crate) Report);

/// Calls a function once the reports that were sent before it have been passed on.
pub(crate) struct AfterReports(pub(crate) Box<dyn FnOnce() + Send>);

/// Removes a group's snapshots up to an index.
pub(crate) struct RemoveUpTo(pub(crate) GroupId, pub(crate) Index);

/// Removes every file of a group's snapshots before an index. Returns false if one is still needed.
pub(crate) struct EraseBefore(pub(crate) GroupId, pub(crate) Index);

/// Takes a snapshot that cannot be read off the list. Its files stay, since they may be the last copy.
pub(crate) struct Forget(pub(crate) GroupId, pub(crate) SnapshotId);

/// Writes a snapshot of a replica.
pub(crate) struct Save {
    pub(crate) group: GroupId,
    pub(crate) save: SaveState,
    /// Called when the work has ended. The argument is `None` if it failed.
    pub(crate) done: Box<dyn FnOnce(Option<Saved>) + Send>,
}

/// Waits until the journal has recorded a snapshot at this index or later. Before that, a restart
/// would apply the entries in the snapshot again, perhaps with another release of the program.
pub(crate) struct AwaitRecord {
    pub(crate) group: GroupId,
    pub(crate) index: Index,
    /// Gets false if that has not happened within `RECORD_TIME_MAX`.
    pub(crate) done: Box<dyn FnOnce(bool) + Send>,
}

/// Restores a replica from a snapshot, to replace the current one.
pub(crate) struct Restore {
    pub(crate) group: GroupId,
    pub(crate) snapshot: SnapshotId,
    pub(crate) on_restored: OnRestored,
}

/// Sent by a worker that has written a snapshot, or failed to.
struct Written {
    group: GroupId,
    written: Result<Manifest, String>,
    done: Box<dyn FnOnce(Option<Saved>) + Send>,
}

/// Sent by a worker that has verified the snapshots that were on the disk at the start.
struct Verified {
    group: GroupId,
    /// Whether the snapshot that the log begins after is lost.
    is_lost: bool,
    intact: Vec<Arc<Manifest>>,
    /// The snapshots that cannot be read, each with the reason.
    damaged: Vec<(SnapshotId, String)>,
}

impl Message for Open {
    type Result = ();
}

impl Message for SnapshotJob {
    type Result = ();
}

impl Message for Relay {
    type Result = ();
}

impl Message for AfterReports {
    type Result = ();
}

impl Message for Close {
    type Result = ();
}

impl Message for RemoveUpTo {
    type Result = ();
}

impl Message for EraseBefore {
    type Result = Result<bool, DiskError>;
}

impl Message for Forget {
    type Result = ();
}

impl Message for Save {
    type Result = ();
}

impl Message for AwaitRecord {
    type Result = ();
}

impl Message for Restore {
    type Result = ();
}

impl Message for Written {
    type Result = ();
}

impl Message for Verified {
    type Result = ();
}

impl Actor for Archive {
    type Context = Context<Self>;
}

impl Handler<Open> for Archive {
    type Result = ();

    fn handle(&mut self, open: Open, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("archive");
        let Open { group, state, name, keep, reports, listener, cut, on_restored, on_disk } = open;
        let opened = (self.disks)(group).map_err(|error| error.to_string());
        let opened = opened.and_then(|disk| {
            Store::open(disk, GroupId::named(&name)).map_err(|error| error.to_string())
        });
        let (store, found) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                tracing::error!(group = %name, %error, "the snapshots cannot be read");
                if cut.is_some() || on_disk.is_some() {
                    reports.report(Report::Lost);
                    on_restored(Err(format!("the snapshots cannot be read: {error}")));
                }
                return;
            }
        };
        for file in &found.damaged {
            tracing::error!(group = %name, %file, "a damaged snapshot is ignored");
        }
        let covered = cut.as_ref().map(|cut| cut.index).unwrap_or_default();
        let mut dir = SnapshotDir {
            state,
            name,
            store,
            keep,
            reports,
            listener,
            on_disk,
            being_read: Vec::new(),
            restart_index: covered,
            awaiting_record: Vec::new(),
            oldest_used: Index::ZERO,
            being_written: 0,
        };
        let manifests = dir.begin_reading(&|manifest| manifest.cut.index >= covered);
        dir.publish_list();
        let on_disk = dir.on_disk.clone();
        self.groups.insert(group, dir);
        if let Some(on_event) = on_disk {
            return on_event(ArchiveEvent::Opened(covered));
        }
        let disks = Arc::clone(&self.disks);
        let archive = actix::AsyncContext::address(ctx);
        (self.workers)(Box::new(move || {
            let mut intact = Vec::new();
            let mut damaged = Vec::new();
            let mut restored = None;
            let mut unreadable = None;
            for manifest in manifests {
                let is_log_start = cut.as_ref().is_some_and(|cut| cut.is_same_point(&manifest.cut));
                let read = disks(group).map_err(RestoreError::from).and_then(|disk| {
                    if is_log_start {
                        return restore(state, disk, &manifest).map(Some);
                    }
                    Ok(verify(disk, &manifest).map(|()| None)?)
                });
                match read {
                    // The snapshot is intact, but this program does not know its state type or
                    // version.
                    Err(error)
                        if is_of_another_program(&error) && is_intact(&disks, group, &manifest) =>
                    {
                        unreadable = Some(error.to_string());
                        intact.push(manifest);
                    }
                    Ok(replica) => {
                        restored = replica.or(restored);
                        intact.push(manifest);
                    }
                    Err(error) => damaged.push((manifest.id(), error.to_string())),
                }
            }
            let is_lost = cut.is_some() && restored.is_none() && unreadable.is_none();
            match (restored, unreadable) {
                (Some(restored), _) => on_restored(Ok(restored)),
                (None, Some(reason)) => on_restored(Err(reason)),
                (None, None) if is_lost => on_restored(Err(LOST.to_owned())),
                // The log is complete from its first entry, so no snapshot is needed.
                (None, None) => {}
            }
            archive.do_send(Verified { group, is_lost, intact, damaged });
        }));
    }
}

impl Handler<Close> for Archive {
    type Result = ();

    fn handle(&mut self, Close(group): Close, _: &mut Self::Context) {
        self.groups.remove(&group);
    }
}

impl Handler<Verified> for Archive {
    type Result = ();

    fn handle(&mut self, verified: Verified, _: &mut Self::Context) {
        let _guard = AbortOnPanic("archive");
        // A replica may have been deleted with its files while they were read. That is no damage.
        let Some(dir) = self.groups.get_mut(&verified.group) else { return };
        let group = &dir.name;
        for (id, error) in verified.damaged {
            tracing::error!(%group, %error, "a damaged snapshot is ignored");
            dir.store.forget(id);
        }
        if verified.is_lost {
            tracing::error!(%group, "{LOST}; if no peer has one, restore the cluster from a backup");
            dir.reports.report(Report::Lost);
        }
        for manifest in &verified.intact {
            dir.reports.report(Report::Saved(Saved::from(&**manifest)));
        }
        dir.publish_list();
    }
}

impl Handler<SnapshotJob> for Archive {
    type Result = ();

    fn handle(&mut self, SnapshotJob(group, order): SnapshotJob, _: &mut Self::Context) {
        let _guard = AbortOnPanic("archive");
        self.carry_out(group, order);
    }
}

impl Handler<Relay> for Archive {
    type Result = ();

    fn handle(&mut self, Relay(group, report): Relay, _: &mut Self::Context) {
        let _guard = AbortOnPanic("archive");
        if let Some(dir) = self.groups.get(&group) {
            dir.reports.report(report);
        }
    }
}

impl Handler<AfterReports> for Archive {
    type Result = ();

    fn handle(&mut self, AfterReports(call): AfterReports, _: &mut Self::Context) {
        let _guard = AbortOnPanic("archive");
        call();
    }
}

impl Handler<RemoveUpTo> for Archive {
    type Result = ();

    fn handle(&mut self, RemoveUpTo(group, index): RemoveUpTo, _: &mut Self::Context) {
        let _guard = AbortOnPanic("archive");
        let Some(dir) = self.groups.get_mut(&group) else { return };
        let later =
            Vec::from_iter(dir.store.manifests().map(Manifest::id).filter(|id| id.index > index));
        if let Err(error) = dir.store.prune(0, &later) {
            dir.log_failure(&error.into());
        }
        dir.publish_list();
    }
}

impl Handler<EraseBefore> for Archive {
    type Result = Result<bool, DiskError>;

    fn handle(
        &mut self,
        EraseBefore(group, first): EraseBefore,
        _: &mut Self::Context,
    ) -> Self::Result {
        let _guard = AbortOnPanic("archive");
        let Some(dir) = self.groups.get_mut(&group) else { return Ok(false) };
        let is_used = dir.oldest_used < first;
        let is_read = dir.being_read.iter().any(|manifest| manifest.strong_count() > 0);
        if is_used || is_read || dir.being_written > 0 {
            return Ok(false);
        }
        let removed = dir.store.remove_before(first);
        dir.publish_list();
        removed.map(|()| true)
    }
}

impl Handler<Forget> for Archive {
    type Result = ();

    fn handle(&mut self, Forget(group, snapshot): Forget, _: &mut Self::Context) {
        if let Some(dir) = self.groups.get_mut(&group) {
            dir.store.forget(snapshot);
            dir.publish_list();
        }
    }
}

impl Handler<Save> for Archive {
    type Result = ();

    fn handle(&mut self, save: Save, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("archive");
        let Some(dir) = self.groups.get_mut(&save.group) else { return };
        dir.being_written += 1;
        let disks = Arc::clone(&self.disks);
        let archive = actix::AsyncContext::address(ctx);
        (self.workers)(Box::new(move || {
            let Save { group, save, done } = save;
            let write = move || -> Result<Manifest, String> {
                let mut disk = disks(group).map_err(|error| error.to_string())?;
                save(&mut *disk).map_err(|error| error.to_string())
            };
            archive.do_send(Written { group, written: write(), done });
        }));
    }
}

impl Handler<AwaitRecord> for Archive {
    type Result = ();

    fn handle(&mut self, waiter: AwaitRecord, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("archive");
        let AwaitRecord { group, index, .. } = waiter;
        let Some(dir) = self.groups.get_mut(&group) else { return };
        dir.awaiting_record.push(waiter);
        dir.answer_recorded();
        if !runtime::is_running() {
            return;
        }
        actix::AsyncContext::run_later(ctx, RECORD_TIME_MAX, move |archive, _| {
            let Some(dir) = archive.groups.get_mut(&group) else { return };
            for waiter in dir.awaiting_record.extract_if(.., |waiter| waiter.index == index) {
                (waiter.done)(false);
            }
        });
    }
}

impl Handler<Written> for Archive {
    type Result = ();

    fn handle(&mut self, Written { group, written, done }: Written, _: &mut Self::Context) {
        let _guard = AbortOnPanic("archive");
        let Some(dir) = self.groups.get_mut(&group) else { return };
        dir.being_written = dir.being_written.saturating_sub(1);
        let reason = written.as_ref().err().cloned();
        let failure = reason.map(|reason| SnapshotFailure { reason, received_index: None });
        dir.listener.set_failure(failure);
        match written {
            Ok(manifest) => {
                let saved = Saved::from(&manifest);
                let name = &dir.name;
                let bytes = manifest.length;
                tracing::info!(group = %name, index = saved.id.index.0, bytes, "snapshot taken");
                dir.store.add(manifest);
                dir.publish_list();
                // The protocol is informed first, because callers that wait for a newer snapshot
                // then request it from the protocol.
                dir.reports.report(Report::Saved(saved.clone()));
                done(Some(saved));
            }
            Err(error) => {
                let group = &dir.name;
                tracing::error!(%group, %error, "a snapshot failed; the log is not shortened");
                dir.reports.report(Report::Failed);
                done(None);
            }
        }
    }
}

impl Handler<Restore> for Archive {
    type Result = ();

    fn handle(&mut self, order: Restore, _: &mut Self::Context) {
        let _guard = AbortOnPanic("archive");
        let Restore { group, snapshot, on_restored } = order;
        let Some(dir) = self.groups.get_mut(&group) else { return };
        let manifest = dir.begin_reading(&|manifest| manifest.id() == snapshot).pop();
        let disks = Arc::clone(&self.disks);
        let name = Arc::clone(&dir.name);
        let reports = Arc::clone(&dir.reports);
        let state = dir.state;
        (self.workers)(Box::new(move || {
            let read = || {
                let manifest = manifest.ok_or_else(|| io::Error::other("it is gone"))?;
                match restore(state, disks(group)?, &manifest) {
                    // With damaged bytes, an error about the state type or version means nothing.
                    Err(error) if !is_intact(&disks, group, &manifest) => {
                        Err(io::Error::other(format!("it is damaged: {error}")).into())
                    }
                    read => read,
                }
            };
            let restored: Result<_, RestoreError> = read();
            if let Err(error) = &restored {
                tracing::error!(group = %name, %error, "a snapshot cannot be installed");
                if !is_of_another_program(error) {
                    // A snapshot from a peer may succeed.
                    reports.report(Report::Lost);
                }
            }
            on_restored(restored.map_err(|error| error.to_string()));
        }));
    }
}
