//! The deliberately wrong code of the known bugs in workflows.

use consensus_core::WallTime;
use sha2::{Digest, Sha256};

use super::{
    commands::{Refusal, Reply},
    replay::{Replay, Request},
};
use crate::base::known_bugs::WorkflowBug;

pub(super) const SHARED_SINK: &str = "step";

pub(super) fn refuse_signal() -> Reply {
    Err(Refusal::WrongPosition)
}

/// Does nothing unless the bug is put back.
pub(super) fn maybe_add_time_to_key(hash: &mut Sha256, sent_at: WallTime) {
    if WorkflowBug::StepKeyChanges.is_back() {
        hash.update(sent_at.0.to_le_bytes());
    }
}

/// Does nothing unless the bug is put back.
pub(super) async fn maybe_start_unplanned_step(
    replay: &Replay,
    position: usize,
    request: &mut Request<'_>,
) {
    if WorkflowBug::StepStartsBeforeCommit.is_back() {
        replay.attempt(position, request).await.ok();
    }
}
