//! Gives workers the state for a snapshot, a digest or a backup: a copy, the standby copy, or the
//! state itself if the memory has no room for a copy.

use std::{
    borrow::Borrow,
    ops::RangeInclusive,
    sync::{Arc, mpsc},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::{
    Decided, Index, StateMachine,
    divergence::{Report, Verdict},
    internal::Inspection,
    journal::Disk,
    replica::{AnyReplica, AnyState, Rejection, Reply},
    server::Input,
    snapshot::{self, Cut, Draft, Manifest, Saved, SnapshotError, SnapshotId},
};
use tokio::sync::oneshot;

use super::{
    Job, ReplicaContext, ReplicaHandle, ReplicaHost, spare::SpareCopies, standby::Standby,
};
use crate::{
    base::error::{Code, Error, Result},
    storage::snapshots::{AfterReports, AwaitRecord, OnRestored, Relay, Restore, Save, SaveState},
    surroundings::{Platform, Workers},
};

/// A state with an encoding of up to this length is copied however little memory is free.
const SMALL_BYTES: usize = 256 << 10;

/// What an entry takes in memory beyond its command.
pub(super) const ENTRY_BYTES: u64 = 128;

/// An idle region keeps a log of this size, or of half the size of its snapshot.
const IDLE_LOG_BYTES: u64 = 8 << 10;

/// A snapshot is due once a restart would spend this long on the entries since the last one.
const REPLAY_TIME_MAX: Duration = Duration::from_secs(5);

/// That time is also at least so many times that of a snapshot, so that snapshots cost little.
const REPLAY_FACTOR: u32 = 10;

/// The pause before a failed snapshot is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Snapshots {
    /// Callers that wait for a durable snapshot, each at an index or later.
    waiters: Vec<(Index, oneshot::Sender<Result<Saved>>)>,
    /// Whether the protocol has yet to order the snapshot for which they wait.
    is_order_missing: bool,
    standby: Option<Standby>,
    /// About how much memory the log after the last snapshot takes.
    pub(super) log_bytes: u64,
    /// How long the entries after the last snapshot have taken to apply.
    replay_time: Duration,
    /// How long the last snapshot of a state in memory has taken.
    last_took: Duration,
    /// The work that waits until the lent state is back.
    deferred: Vec<Job>,
    /// Whether the log says that a conversion keeps a pause of the group from ending.
    pub(super) has_explained_pause: bool,
    pub(super) has_explained_refusal: bool,
    /// The index of the last snapshot that this process has saved.
    pub(super) saved_upto: Index,
    is_retry_planned: bool,
    pub(super) last_digest: Option<Box<Report>>,
}

impl Snapshots {
    pub(super) fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    /// Counts an applied entry, and passes it on to the standby copy.
    #[inline]
    pub(super) fn on_applied(&mut self, entry: &Decided, reply: Option<&Reply>, has_failure: bool) {
        self.log_bytes +=
            ENTRY_BYTES + entry.command.as_ref().map_or(0, |command| command.len() as u64);
        // Only the serving state knows in advance which entries the group skips.
        let is_skipped = matches!(reply, Some(Err(Rejection::Malformed)));
        if let Some(standby) =
            self.standby.take_if(|standby| is_skipped || !standby.push(entry, has_failure))
        {
            standby.discard();
        }
    }
}

/// The state of a group for a backup.
pub(crate) struct StateCopy {
    pub(crate) index: Index,
    /// Set if the state must be saved at once, on these workers. The owner of a lent state waits
    /// for it, and a file of rows grows for as long as a copy uses it.
    pub(crate) urgent_on: Option<Workers>,
    pub(crate) save: SaveState,
}

/// The state at one index. A lent one returns to its owner when this is dropped.
struct StateView {
    /// `None` only during the drop.
    replica: Option<Box<AnyReplica>>,
    give_back: Option<GiveBack>,
}

type GiveBack = Box<dyn FnOnce(Box<AnyReplica>) + Send>;

impl StateView {
    fn of_copy(copy: Box<AnyReplica>) -> Self {
        Self { replica: Some(copy), give_back: None }
    }

    fn replica(&self) -> &AnyReplica {
        self.borrow()
    }

    /// Writes a snapshot. The view ends before the snapshot is read back.
    fn save(
        self,
        draft: Draft<&mut dyn Disk>,
        platform: &dyn Platform,
    ) -> Result<Manifest, SnapshotError> {
        draft.save_within::<dyn AnyState>(self, || platform.memory().encoded_bytes_max())
    }
}

impl Borrow<AnyReplica> for StateView {
    fn borrow(&self) -> &AnyReplica {
        self.replica.as_ref().expect("only the drop takes it")
    }
}

impl Drop for StateView {
    fn drop(&mut self) {
        if let (Some(replica), Some(give_back)) = (self.replica.take(), self.give_back.take()) {
            give_back(replica);
        }
    }
}

impl ReplicaHandle {
    /// Returns the function that receives a restored replica.
    pub(crate) fn on_restored(self) -> OnRestored {
        Box::new(move |restored| self.run(|host| host.on_restored(restored)))
    }

    /// Returns the applied index, and a copy of the user's state at that index.
    pub(crate) fn copy_state<S: StateMachine>(&self) -> oneshot::Receiver<(Index, S)> {
        let (answer, copy) = oneshot::channel();
        let job: Job = Box::new(|host| {
            let replica = host.replica();
            let state = replica.machine().typed::<S>().clone();
            answer.send((replica.applied(), state)).ok();
        });
        self.run(|host| host.with_state(job));
        copy
    }

    /// Copies the state, and applies the encoded commands `additions` to the copy. There is no
    /// answer unless the replica is at one of the `indexes`.
    pub(crate) fn copy_at(
        &self,
        indexes: RangeInclusive<Index>,
        additions: Vec<Bytes>,
    ) -> oneshot::Receiver<StateCopy> {
        let (answer, copy) = oneshot::channel();
        let job: Job = Box::new(move |host| host.copy_at(indexes, additions, answer));
        self.run(|host| host.with_state(job));
        copy
    }
}

impl ReplicaHost {
    /// Asks the protocol for a snapshot of the applied state.
    pub(crate) fn request_snapshot(&mut self, waiter: oneshot::Sender<Result<Saved>>) {
        let applied = self.replica().applied();
        let name = &self.context.name;
        if self.server.is_restoring() || applied == Index::ZERO {
            let message =
                format!("{name:?} has no state to take a snapshot of yet; try again later");
            return drop(waiter.send(Err(Error::new(Code::Starting, message))));
        }
        self.snapshots.waiters.push((applied, waiter));
        self.snapshots.is_order_missing = true;
        self.ask_for_snapshot();
    }

    /// Returns whether a caller waits for a snapshot that the protocol has not ordered.
    pub(crate) fn awaits_snapshot_order(&self) -> bool {
        let may_be_in_backlog = self.server.has_work() || self.server.is_lent();
        self.snapshots.has_waiters() && self.snapshots.is_order_missing && !may_be_in_backlog
    }

    pub(super) fn shorten_idle_log(&self) {
        if self.snapshots.log_bytes
            > IDLE_LOG_BYTES.max(self.context.group_status.snapshot_bytes() / 2)
        {
            self.ask_for_snapshot();
        }
    }

    /// Counts the time of applied entries, and asks for a snapshot if a restart would be slow. The
    /// protocol counts only entries and their bytes.
    pub(super) fn limit_replay(&mut self, took: Duration) {
        self.snapshots.replay_time += took;
        let limit = REPLAY_TIME_MAX.max(self.snapshots.last_took * REPLAY_FACTOR);
        if self.snapshots.replay_time >= limit && self.replica().is_saveable() {
            self.snapshots.replay_time = Duration::ZERO;
            self.ask_for_snapshot();
        }
    }

    pub(super) fn on_snapshot_ordered(&mut self, cut: Cut) {
        self.snapshots.replay_time = Duration::ZERO;
        self.snapshots.is_order_missing = false;
        if self.on_disk.is_some() { self.take_checkpoint(cut) } else { self.take_snapshot(cut) }
    }

    pub(super) fn take_snapshot(&mut self, cut: Cut) {
        self.snapshots.log_bytes = 0;
        let me = self.me();
        let clock = self.context.clock.clone();
        let began = clock.now();
        let done = Box::new(move |saved| {
            let took = clock.now().since(began);
            me.run(move |host| {
                host.snapshots.last_took = took;
                host.on_snapshot_ended(saved);
            });
        });
        let group = self.context.group;
        let storage = self.context.storage;
        let archive = self.context.archive.clone();
        if self.snapshots.standby.is_none() {
            self.renew_standby();
        }
        let platform = self.platform();
        let chunk_bytes = self.context.surroundings.limits.chunk_bytes;
        self.view_state(Box::new(move |view| {
            let save: SaveState = Box::new(move |disk| {
                view.save(Draft::begin(disk, group, cut, chunk_bytes)?, &*platform)
            });
            archive.do_send(Save { group: storage, save, done });
        }));
    }

    pub(super) fn on_snapshot_ended(&mut self, saved: Option<Saved>) {
        if let Some(metrics) = &self.context.metrics {
            let counter =
                if saved.is_some() { &metrics.snapshots_taken } else { &metrics.snapshots_failed };
            counter.increment(1);
        }
        if let Some(saved) = &saved {
            self.snapshots.saved_upto = saved.id.index;
        }
        self.answer_snapshot_waiters(saved.as_ref());
        if saved.is_none() {
            self.retry_snapshot_later();
        }
    }

    /// The protocol orders another snapshot only when the log has grown. In a quiet group, the
    /// failure would be reported long after its cause is gone.
    fn retry_snapshot_later(&mut self) {
        if std::mem::replace(&mut self.snapshots.is_retry_planned, true) {
            return;
        }
        let me = self.me();
        self.context.spawn(move || async move {
            tokio::time::sleep(RETRY_PAUSE).await;
            me.run(|host| {
                host.snapshots.is_retry_planned = false;
                if host.context.group_status.snapshot_failure().is_some() {
                    host.ask_for_snapshot();
                }
            });
        });
    }

    pub(super) fn report_to_protocol(&self, report: snapshot::Report) {
        self.context.archive.do_send(Relay(self.context.storage, report));
    }

    /// Asks the protocol to order a snapshot. It ignores that while it waits for the report of the
    /// previous one, so the request takes the same way as the reports.
    pub(super) fn ask_for_snapshot(&self) {
        let protocol = Arc::clone(&self.context.protocol);
        self.context.archive.do_send(AfterReports(Box::new(move || protocol.take_snapshot())));
    }

    pub(super) fn skip_snapshot(&mut self) {
        self.warn_if_pause_cannot_end();
        self.report_to_protocol(snapshot::Report::Failed);
        self.answer_snapshot_waiters(None);
    }

    /// Reports to callers that wait for a snapshot that none can be taken.
    pub(super) fn decline_snapshot(&mut self) {
        for (_, waiter) in std::mem::take(&mut self.snapshots.waiters) {
            let message = format!(
                "this node cannot take a snapshot of {:?}: it is a witness, or has not received \
                 the state yet; use a node that stores the data",
                self.context.name
            );
            waiter.send(Err(Error::new(Code::SnapshotFailed, message))).ok();
        }
    }

    fn answer_snapshot_waiters(&mut self, saved: Option<&Saved>) {
        let waiters = std::mem::take(&mut self.snapshots.waiters);
        for (index, waiter) in waiters {
            match saved {
                Some(saved) if saved.id.index >= index => {
                    self.answer_once_recorded(waiter, saved.clone());
                }
                // This snapshot was requested earlier and is too old for the caller.
                Some(_) => self.snapshots.waiters.push((index, waiter)),
                None => {
                    let advice = if self.replica().is_saveable() {
                        "see this node's log for the reason"
                    } else {
                        "finish the update that converts its state, or go back"
                    };
                    let name = &self.context.name;
                    let message = format!("the snapshot of {name:?} could not be taken; {advice}");
                    waiter.send(Err(Error::new(Code::SnapshotFailed, message))).ok();
                }
            }
        }
        if self.snapshots.has_waiters() {
            self.snapshots.is_order_missing = true;
            self.ask_for_snapshot();
        }
    }

    /// Answers a caller as soon as a restart would begin with its snapshot.
    fn answer_once_recorded(&self, waiter: oneshot::Sender<Result<Saved>>, saved: Saved) {
        // A replica on disk loads its last checkpoint, if the journal names any.
        let index = if self.on_disk.is_some() { Index(1) } else { saved.id.index };
        let done: Box<dyn FnOnce(bool) + Send> = Box::new(move |is_recorded| {
            let message =
                "the journal has not recorded the snapshot; check the disk, and try again";
            let result = if is_recorded {
                Ok(saved)
            } else {
                Err(Error::new(Code::SnapshotFailed, message))
            };
            waiter.send(result).ok();
        });
        // Under PBFT a quorum chooses the snapshot, and may never agree on this one.
        if self.server.config().faulty_max.is_none() {
            self.context.archive.do_send(AwaitRecord { group: self.context.storage, index, done });
        } else {
            done(true);
        }
    }

    pub(super) fn restore_snapshot(&self, snapshot: SnapshotId) {
        let group = self.context.storage;
        let on_restored = self.me().on_restored();
        self.context.archive.do_send(Restore { group, snapshot, on_restored });
    }

    pub(super) fn on_restored(&mut self, restored: Result<Box<AnyReplica>, String>) {
        let is_restored = restored.is_ok();
        self.input(Input::Restored(restored));
        if is_restored {
            if let Some(metrics) = &self.context.metrics {
                metrics.snapshots_loaded.increment(1);
            }
            self.renew_standby();
            self.renew_spare();
            self.context.group_status.set_applied(self.replica().applied());
        }
    }

    /// Returns the replica's latest digest, if a majority has the same one.
    pub(crate) fn agreed_digest(&self) -> Option<Report> {
        let report = self.snapshots.last_digest.as_deref()?;
        let agreement = (Index(report.index), Verdict::Agrees);
        (self.context.group_status.comparison() == Some(agreement)).then(|| report.clone())
    }

    pub(super) fn compute_digest(&mut self) {
        let Index(index) = self.replica().applied();
        let kind = self.context.kind;
        let me = self.me();
        let effects = self.replica().digest_of_effects();
        let totals = self.replica().totals();
        let report = move |state: &dyn AnyState| {
            totals.check(state);
            me.input(Input::DigestComputed(kind.report_of(state, index, effects).map(Box::new)));
        };
        if let Some(standby) = &mut self.snapshots.standby {
            standby.with_copy(move |copy| report(copy.machine()));
        } else if self.has_room_for_copy() {
            let state = self.tracker.record_copy(|| self.replica().machine().copy(None));
            let workers =
                self.context.disk.as_ref().map_or(&self.context.workers, |disk| &disk.scanners);
            workers(Box::new(move || report(&*state)));
        } else {
            // A leader keeps its role, because all replicas compute their digests at this entry.
            let view = self.lend();
            (self.context.workers)(Box::new(move || report(view.replica().machine())));
        }
    }

    fn copy_at(
        &mut self,
        indexes: RangeInclusive<Index>,
        additions: Vec<Bytes>,
        answer: oneshot::Sender<StateCopy>,
    ) {
        let index = self.replica().applied();
        let is_stopped = self.server.is_stopped();
        if !indexes.contains(&index)
            || is_stopped
            || self.replica().is_unconfirmed()
            || self.server.is_restoring()
        {
            return;
        }
        let group = self.context.group;
        let cut = Cut { index, term: 1, membership: self.context.group_status.membership() };
        let platform = self.platform();
        let chunk_bytes = self.context.surroundings.limits.chunk_bytes;
        let workers = Arc::clone(&self.context.workers);
        let receive = move |mut view: StateView| {
            let urgent_on = match view.give_back {
                Some(_) => Some(platform.new_pool()),
                None => view.replica().is_on_disk().then_some(workers),
            };
            let save: SaveState = Box::new(move |disk| {
                if !additions.is_empty() {
                    let mut copy = view.replica().copy();
                    for command in additions {
                        copy.apply_outside_log(&command);
                    }
                    view = StateView::of_copy(copy);
                }
                view.save(Draft::begin(disk, group, cut, chunk_bytes)?, &*platform)
            });
            answer.send(StateCopy { index, urgent_on, save }).ok();
        };
        // The standby copy may be busy, and all groups are paused until this is answered.
        if self.has_room_for_copy() {
            receive(self.view_of_copy())
        } else {
            self.view_state(Box::new(receive))
        }
    }

    /// Makes a new standby copy of the state, if the group is to have one and there is room.
    pub(super) fn renew_standby(&mut self) {
        let renewed = match &self.context.standby_workers {
            Some(workers) if self.server.has_replica() && self.has_room_for_copy() => {
                Some(self.tracker.record_copy(|| Standby::new(self.replica(), workers)))
            }
            Some(_) | None => None,
        };
        if let Some(former) = std::mem::replace(&mut self.snapshots.standby, renewed) {
            former.discard();
        }
    }

    /// Drops the standby copy. The next snapshot makes a new one.
    pub(super) fn discard_standby(&mut self) {
        if let Some(standby) = self.snapshots.standby.take() {
            standby.discard();
        }
    }

    /// Lets a new or restored replica undo the commands on a large state from a spare copy.
    pub(super) fn renew_spare(&mut self) {
        let ReplicaContext { name, workers, data, storage, .. } = &self.context;
        let scratch = data.as_ref().map(|data| data.join(format!("spare-{:x}.tmp", storage.0)));
        let spare =
            SpareCopies::boxed(Arc::clone(name), self.platform(), Arc::clone(workers), scratch);
        self.server.set_spare(spare);
    }

    fn platform(&self) -> Arc<dyn Platform> {
        Arc::clone(&self.context.surroundings.platform)
    }

    /// Without room, the replica lends its state. Encoding that checks the depth, unlike a clone.
    fn has_room_for_copy(&self) -> bool {
        // A node in memory behaves the same on every machine. A copy on disk shares the file.
        if self.context.data.is_none() || self.on_disk.is_some() {
            return true;
        }
        let memory = self.platform().memory().without(self.replica().key_bytes());
        memory.has_room_for_copy() && !self.tracker.are_copies_deadly()
    }

    fn view_of_copy(&self) -> StateView {
        StateView::of_copy(self.tracker.record_copy(|| self.replica().copy()))
    }

    /// Calls `read` on a worker, with the replica as it is now. The replica must have its state.
    pub(crate) fn read_on_worker(
        &mut self,
        needs_state: bool,
        read: Box<dyn FnOnce(&AnyReplica) + Send>,
    ) {
        let view = if !needs_state {
            StateView::of_copy(Inspection(self.replica()).copy_of_tables())
        } else if self.has_room_for_copy() {
            self.view_of_copy()
        } else {
            // As for a digest, a leader keeps its role, because all replicas are read at once.
            self.lend()
        };
        (self.context.workers)(Box::new(move || read(view.replica())));
    }

    /// Calls `receive`, on any thread, with the state as it is now.
    fn view_state(&mut self, receive: Box<dyn FnOnce(StateView) + Send>) {
        let is_limited = self.context.data.is_some();
        let platform = self.platform();
        let tracker = Arc::clone(&self.tracker);
        match (self.has_room_for_copy(), &mut self.snapshots.standby) {
            (true, None) => receive(self.view_of_copy()),
            (_, Some(standby)) => standby.with_copy(move |copy| {
                // The standby copy may have grown while it caught up.
                if !is_limited || platform.memory().without(copy.key_bytes()).has_room_for_copy() {
                    return receive(StateView::of_copy(tracker.record_copy(|| copy.copy())));
                }
                let (sender, returned) = mpsc::channel();
                let give_back = Box::new(move |lent| drop(sender.send(lent)));
                receive(StateView { replica: Some(copy.lend()), give_back: Some(give_back) });
                copy.take_back(&mut returned.recv().expect("a view returns its state"));
            }),
            (false, None) => {
                let mut view = self.lend();
                let me = self.me();
                (self.context.workers)(Box::new(move || {
                    if view.replica().fits_in(SMALL_BYTES) {
                        view = StateView::of_copy(view.replica().copy())
                    } else {
                        me.run(Self::on_long_loan)
                    }
                    receive(view);
                }));
            }
        }
    }

    /// Pauses this replica until the view is dropped.
    fn lend(&mut self) -> StateView {
        let me = self.me();
        let give_back = Box::new(move |lent| me.run(|host| host.on_returned(lent)));
        StateView { replica: Some(self.server.lend()), give_back: Some(give_back) }
    }

    fn on_long_loan(&mut self) {
        let ReplicaContext { node, name: group, .. } = &self.context;
        tracing::warn!(
            %node, %group,
            "there is not enough memory for a copy of the state, or such a copy has ended this node, \
             so this replica pauses while the state is written; raise the memory limit to avoid that"
        );
        self.input(Input::LongLoan);
    }

    fn on_returned(&mut self, lent: Box<AnyReplica>) {
        self.input(Input::Returned(lent));
        for job in std::mem::take(&mut self.snapshots.deferred) {
            self.with_state(job);
        }
    }

    /// Runs `job` as soon as the state is here.
    pub(crate) fn with_state(&mut self, job: Job) {
        if self.server.is_lent() { self.snapshots.deferred.push(job) } else { job(self) }
    }
}
