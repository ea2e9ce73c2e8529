//! The deliberately wrong code of the known bugs in workflows.
//! No function changes anything unless its bug is put back.

use consensus_core::WallTime;
use sha2::{Digest, Sha256};

use super::replay::{Replay, Request};
use crate::base::known_bugs::WorkflowBug;

pub(super) fn adds_time_to_key(hash: &mut Sha256, sent_at: WallTime) {
    if WorkflowBug::StepKeyChanges.is_back() {
        hash.update(sent_at.0.to_le_bytes());
    }
}

pub(super) async fn starts_unplanned_step(
    replay: &Replay,
    position: usize,
    request: &mut Request<'_>,
) {
    if WorkflowBug::StepStartsBeforeCommit.is_back() {
        replay.attempt(position, request).await.ok();
    }
}
