//! The deliberately wrong code of the known bugs in replicas on disk.
//! Each function does nothing unless its bug is put back.

use consensus_core::{Index, snapshot::Report};

use super::{Checkpoint, ReplicaHost};
use crate::base::known_bugs::KnownBug;

pub(super) fn removes_later_snapshots(host: &ReplicaHost) {
    if KnownBug::SnapshotRemovedEarly.is_back() {
        host.remove_snapshots(Index(u64::MAX));
    }
}

pub(super) fn reports_before_commit(host: &ReplicaHost, checkpoint: &Checkpoint) {
    if KnownBug::CheckpointReportedEarly.is_back() {
        host.report_to_protocol(Report::Saved(checkpoint.saved.clone()));
    }
}
