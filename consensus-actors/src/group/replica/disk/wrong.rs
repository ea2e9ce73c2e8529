//! The deliberately wrong code of the known bugs in replicas on disk.
//! Each function does nothing unless its bug is put back.

use consensus_core::snapshot::Report;

use super::{Checkpoint, ReplicaHost};
use crate::base::known_bugs::KnownBug;

pub(super) fn reports_before_commit(host: &ReplicaHost, checkpoint: &Checkpoint) {
    if KnownBug::CheckpointReportedEarly.is_back() {
        host.report_to_protocol(Report::Saved(checkpoint.saved.clone()));
    }
}
