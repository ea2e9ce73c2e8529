//! Snapshots of a replica: the state is copied to take one, and replaced to restore one.

use std::{sync::Arc, time::Duration};

use actix::{Addr, AsyncContext, Context, Handler, Message};
use consensus_core::{
    Decided, Index, StateMachine,
    replica::{Rejection, Replica as CoreReplica, Reply},
    snapshot::{Cut, Saved, SnapshotId},
};
use tokio::sync::oneshot;

use super::{Replica, Standby};
use crate::{
    abort::AbortOnPanic,
    archive::{Archive, OnRestored, Restore, Save, Skip, Workers},
    error::{Code, Error, Result},
};

/// The parts of the node that take and restore snapshots.
pub(crate) struct SnapshotServices {
    pub(crate) archive: Addr<Archive>,
    pub(crate) workers: Workers,
}

/// A caller that waits for a snapshot at this index or later.
pub(super) type SnapshotWaiter = (Index, oneshot::Sender<Result<Saved>>);

/// Requests a snapshot of the currently applied state.
pub(crate) struct TakeSnapshot(pub(crate) oneshot::Sender<Result<Saved>>);

/// The restored replica, or the reason why it could not be restored.
struct Restored<S: StateMachine>(Result<CoreReplica<S>, String>);

/// The snapshot in progress is durable, or has failed (`None`).
struct SnapshotEnded(Option<Saved>);

impl Message for TakeSnapshot {
    type Result = ();
}

impl<S: StateMachine> Message for Restored<S> {
    type Result = ();
}

impl Message for SnapshotEnded {
    type Result = ();
}

impl<S: StateMachine> Replica<S> {
    /// Returns the function that receives a restored replica.
    pub(crate) fn restore_callback(replica: Addr<Self>) -> OnRestored<S> {
        Box::new(move |restored| replica.do_send(Restored(restored)))
    }

    /// Passes the state to the archive, which writes a snapshot.
    pub(super) fn take_snapshot(&mut self, cut: Cut, ctx: &mut Context<Self>) {
        assert!(self.replica.applied() == cut.index, "a snapshot is taken where it was asked for");
        if !self.replica.is_saveable() {
            // Members with the previous release could not read the snapshot, so the log is kept
            // instead.
            self.context.snapshot_services.archive.do_send(Skip(self.context.group));
            return self.answer_snapshot_waiters(None);
        }
        let me = ctx.address();
        let done = Box::new(move |saved| me.do_send(SnapshotEnded(saved)));
        let (group, archive) = (self.context.group, self.context.snapshot_services.archive.clone());
        let save = move |replica| archive.do_send(Save { group, cut, replica, done });
        let began = self.context.clock.now();
        if self.standby.is_none() {
            self.renew_standby();
        }
        self.view_state(Box::new(save), ctx);
        let took = self.context.clock.now().since(began);
        self.warn_if_slow("the state takes", took, "to be copied for a snapshot");
    }

    /// Makes a new standby copy of the state, if the group is to have one and there is room.
    pub(super) fn renew_standby(&mut self) {
        let workers = &self.context.snapshot_services.workers;
        let new = (self.context.has_standby && self.has_room_for_copy())
            .then(|| Standby::new(&self.replica, workers));
        std::mem::replace(&mut self.standby, new).into_iter().for_each(Standby::discard);
    }

    /// Passes an applied entry on to the standby copy.
    pub(super) fn feed_standby(&mut self, entry: &Decided, reply: Option<&Reply>) {
        // Only the serving state knows in advance which entries the group skips.
        let is_skipped = matches!(reply, Some(Err(Rejection::Malformed)));
        if let Some(standby) = self.standby.take_if(|it| is_skipped || !it.push(entry)) {
            standby.discard();
        }
    }

    /// Reports to callers that wait for a snapshot that none can be taken.
    pub(super) fn decline_snapshot(&mut self) {
        for (_, waiter) in std::mem::take(&mut self.snapshot_waiters) {
            let message = format!(
                "this node cannot take a snapshot of {:?}: it is a witness, or has not received \
                 the state yet; use a node that stores the data",
                self.context.name
            );
            waiter.send(Err(Error::new(Code::SnapshotFailed, message))).ok();
        }
    }

    /// Requests that a snapshot is restored. Nothing is applied until that is done.
    pub(super) fn restore_snapshot(&mut self, snapshot: SnapshotId, ctx: &mut Context<Self>) {
        self.is_restoring = true;
        // The held decisions are older than the snapshot.
        self.held_decisions.clear();
        let group = self.context.group;
        let on_restored = Self::restore_callback(ctx.address());
        self.context.snapshot_services.archive.do_send(Restore { group, snapshot, on_restored });
    }

    /// Logs a warning if other actors on this thread were delayed for longer than a heartbeat.
    pub(super) fn warn_if_slow(&mut self, what: &str, took: Duration, why: &str) {
        if took <= self.context.heartbeat || self.context.is_apart || self.has_warned {
            return;
        }
        self.has_warned = true;
        tracing::warn!(
            node = %self.context.node,
            group = %self.context.name,
            ?took,
            "{what} longer {why} than the heartbeat interval, which can cause elections; host this \
             group with .own_thread(), or with .snapshot_standby() if copies take long"
        );
    }

    fn answer_snapshot_waiters(&mut self, saved: Option<&Saved>) {
        let waiters = std::mem::take(&mut self.snapshot_waiters);
        for (index, waiter) in waiters {
            match saved {
                Some(saved) if saved.id.index >= index => drop(waiter.send(Ok(saved.clone()))),
                // This snapshot was requested earlier and is too old for the caller.
                Some(_) => self.snapshot_waiters.push((index, waiter)),
                None => {
                    let message = format!(
                        "the snapshot of {:?} could not be taken; see this node's log for the \
                         reason",
                        self.context.name
                    );
                    waiter.send(Err(Error::new(Code::SnapshotFailed, message))).ok();
                }
            }
        }
        if !self.snapshot_waiters.is_empty() {
            self.context.protocol.take_snapshot();
        }
    }
}

impl<S: StateMachine> Handler<TakeSnapshot> for Replica<S> {
    type Result = ();

    fn handle(&mut self, TakeSnapshot(waiter): TakeSnapshot, _: &mut Self::Context) {
        let _guard = AbortOnPanic("replica");
        let applied = self.replica.applied();
        if self.is_restoring || applied == Index::ZERO {
            let message = format!(
                "{:?} has no state to take a snapshot of yet; try again later",
                self.context.name
            );
            waiter.send(Err(Error::new(Code::Starting, message))).ok();
            return;
        }
        self.snapshot_waiters.push((applied, waiter));
        self.context.protocol.take_snapshot();
    }
}

impl<S: StateMachine> Handler<SnapshotEnded> for Replica<S> {
    type Result = ();

    fn handle(&mut self, SnapshotEnded(saved): SnapshotEnded, _: &mut Self::Context) {
        let _guard = AbortOnPanic("replica");
        if let Some(metrics) = &self.context.metrics {
            let counter =
                if saved.is_some() { &metrics.snapshots_taken } else { &metrics.snapshots_failed };
            counter.increment(1);
        }
        self.answer_snapshot_waiters(saved.as_ref());
    }
}

impl<S: StateMachine> Handler<Restored<S>> for Replica<S> {
    type Result = ();

    fn handle(&mut self, Restored(restored): Restored<S>, ctx: &mut Self::Context) {
        let _guard = AbortOnPanic("replica");
        self.is_restoring = false;
        let restored = match restored {
            Ok(restored) => restored,
            Err(reason) => {
                self.restore_error = Some(reason);
                self.report_stopped();
                return self.process_backlog(ctx);
            }
        };
        if let Some(metrics) = &self.context.metrics {
            metrics.snapshots_loaded.increment(1);
        }
        self.restore_error = None;
        self.report_stopped();
        let previous = std::mem::replace(&mut self.replica, restored);
        // Dropping a large state takes long.
        (Arc::clone(&self.context.snapshot_services.workers))(Box::new(move || drop(previous)));
        self.renew_standby();
        self.context.group_status.set_applied(self.replica.applied());
        // There may be no entry to apply after the snapshot for a long time.
        self.answer_ready_reads();
        self.process_backlog(ctx);
    }
}
