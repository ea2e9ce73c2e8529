//! Writes real snapshots of a replica on disk, while a peer needs them.
//!
//! A peer that asks for a checkpoint is told that this snapshot is missing. Every protocol then
//! orders another one. From there on, each checkpoint is also *exported* as a snapshot, so the
//! transfer goes as it does between replicas in memory. That ends when no peer has asked for a while.

use std::{sync::Arc, time::Duration};

use consensus_core::{
    Index, Time,
    snapshot::{Report, Saved},
};

use super::REVIEW_EVERY;
use crate::{
    group::replica::ReplicaHost,
    storage::snapshots::{RemoveUpTo, Save},
};

/// After so long without a request of a peer, the exports are removed.
const UNUSED_AFTER: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct Exports {
    /// Whether a peer has found no snapshot, and none was exported since.
    is_awaited: bool,
    in_use_until: Time,
    /// After a failed export, the next one waits until this time.
    not_before: Time,
}

impl Exports {
    pub(super) fn is_in_use(&self, now: Time) -> bool {
        now < self.in_use_until
    }
}

impl ReplicaHost {
    pub(super) fn on_fetched(&mut self) {
        let now = self.now();
        let Some(disk) = &mut self.on_disk else { return };
        disk.exports.in_use_until = now + UNUSED_AFTER;
        disk.exports.is_awaited = disk
            .newest_snapshot
            .as_ref()
            .is_none_or(|snapshot| snapshot.cut.index < disk.checkpoint_index());
    }

    /// Answers a request for a snapshot for which no checkpoint can be taken.
    pub(in crate::group::replica) fn answer_without_checkpoint(&mut self) {
        self.answer_snapshot_request(None);
    }

    /// Answers the protocol's request with a new checkpoint, or with its export. Without a new
    /// checkpoint, a peer that waits gets the previous one.
    pub(super) fn answer_snapshot_request(&mut self, checkpoint: Option<Saved>) {
        let me = self.me();
        let began = self.now();
        let Some(disk) = &mut self.on_disk else { return };
        let exports = &disk.exports;
        let is_needed = exports.is_awaited || (exports.is_in_use(began) && checkpoint.is_some());
        if !is_needed || began < exports.not_before || disk.checkpoint.is_none() {
            return self.report_checkpoint(checkpoint);
        }
        disk.owes_snapshot = true;
        let generation = disk.jobs.generation;
        let file = Arc::clone(&disk.file);
        let on_ended = move |host: &mut Self, exported| {
            if host.on_disk.as_ref().is_some_and(|disk| disk.jobs.generation == generation) {
                host.on_export_ended(began, checkpoint, exported);
            }
        };
        self.context.archive.do_send(Save {
            group: self.context.storage,
            save: Box::new(move |snapshots| file.export(snapshots)),
            done: Box::new(move |exported| me.run(|host| on_ended(host, exported))),
        });
    }

    /// The archive has already reported the export, or its failure, to the protocol.
    fn on_export_ended(&mut self, began: Time, checkpoint: Option<Saved>, exported: Option<Saved>) {
        let now = self.now();
        let Some(disk) = &mut self.on_disk else { return };
        disk.owes_snapshot = false;
        if exported.is_none() {
            disk.exports.not_before = now + REVIEW_EVERY.max(4 * now.since(began));
        } else if std::mem::take(&mut disk.exports.is_awaited) {
            disk.exports.in_use_until = now + UNUSED_AFTER;
        }
        match (checkpoint, exported) {
            // The log can be shortened all the same, which may free a full disk.
            (checkpoint @ Some(_), None) => self.report_checkpoint(checkpoint),
            // The export is older than the requested point, so the protocol still waits.
            (None, Some(_)) => self.skip_snapshot(),
            (_, exported) => self.on_snapshot_ended(exported),
        }
    }

    fn report_checkpoint(&mut self, checkpoint: Option<Saved>) {
        if let Some(disk) = &mut self.on_disk {
            disk.owes_snapshot = false;
        }
        let Some(saved) = checkpoint else { return self.skip_snapshot() };
        self.report_to_protocol(Report::Saved(saved.clone()));
        self.on_snapshot_ended(Some(saved));
    }

    pub(super) fn review_exports(&mut self, now: Time) {
        let Some(disk) = &self.on_disk else { return };
        let is_export_due = disk.exports.is_awaited && now >= disk.exports.not_before;
        let is_unused = !disk.exports.is_in_use(now) && !disk.owes_snapshot;
        // No further export is tried, so none could succeed and end the report of a failure.
        if is_unused && !disk.exports.is_awaited {
            self.context.group_status.forget_failed_write();
        }
        if is_unused && disk.newest_snapshot.is_some() {
            // A later snapshot comes from a peer, and is yet to be imported.
            self.remove_snapshots(disk.checkpoint_index());
        }
        // After a failure, an idle Raft leader would not order another snapshot by itself.
        if is_export_due || self.snapshots.has_waiters() {
            self.ask_for_checkpoint();
        }
    }

    pub(super) fn remove_snapshots(&self, up_to: Index) {
        self.context.archive.do_send(RemoveUpTo(self.context.storage, up_to));
    }
}
