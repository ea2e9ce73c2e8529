//! How a leader sends snapshots to followers that need compacted entries (7).

use bytes::Bytes;

use super::{
    Raft, follower::Follower, leader::Leader, message::Message, progress::Progress,
    replicating::replicate, snapshot_result::SnapshotResult, state::State,
};
use crate::{
    members::NodeId,
    process::{Effect, Effects},
    role::Next,
    snapshot::{Report, SnapshotId},
};

impl Leader {
    /// Continues to send a snapshot from the part that the follower needs, or starts to send the
    /// one that it requests.
    pub(super) fn on_snapshot_reply(
        &mut self,
        state: &mut State,
        from: NodeId,
        result: SnapshotResult,
        out: &mut Effects<Raft>,
    ) {
        let Some(progress) = self.progress.get_mut(&from) else { return };
        match result {
            SnapshotResult::Stored { snapshot, next } => progress.on_stored(snapshot, next),
            // The snapshot that is being sent covers the requested index, so the transfer
            // continues.
            SnapshotResult::Wanted { index }
                if progress.snapshot_in_transfer().is_some_and(|it| it.index >= index) => {}
            SnapshotResult::Wanted { .. } if state.strips_commands_for(from) => {
                state.begin_bodyless_snapshot(progress);
            }
            SnapshotResult::Wanted { index } => match state.snapshots.sendable() {
                Some(saved) if saved.id.index >= index => progress.begin_snapshot(saved, true),
                Some(_) | None => state.take_snapshot(out),
            },
        }
        replicate(state, from, progress, out);
    }

    /// Handles a report about a snapshot that was taken here, or about a part that is ready to be
    /// sent.
    pub(super) fn on_report(
        &mut self,
        state: &mut State,
        report: Report,
        out: &mut Effects<Raft>,
    ) -> Next<Raft> {
        match report {
            Report::Saved(saved) => {
                let used = self.progress.values().filter_map(Progress::snapshot_in_transfer);
                let used: Vec<_> = used.collect();
                state.adopt(&saved, &used, out);
            }
            Report::Fetched { to, snapshot, part, bytes } => {
                self.on_fetched(state, to, (snapshot, part), bytes, out);
            }
            Report::Lost => {
                // A replica without its state cannot lead.
                state.on_report(report, out);
                state.follow(None, out);
                return Next::Become(Follower::new().into());
            }
            Report::Failed | Report::Stored { .. } => state.on_report(report, out),
        }
        Next::Stay
    }

    fn on_fetched(
        &mut self,
        state: &mut State,
        to: NodeId,
        (snapshot, part): (SnapshotId, u32),
        bytes: Option<Bytes>,
        out: &mut Effects<Raft>,
    ) {
        let Some(progress) = self.progress.get_mut(&to) else { return };
        if progress.snapshot_in_transfer() != Some(snapshot) {
            return;
        }
        let Some(bytes) = bytes else {
            progress.end_snapshot();
            return state.on_snapshot_missing(snapshot, out);
        };
        let message = Message::InstallSnapshot { term: state.term(), snapshot, part, bytes };
        out.push(Effect::Send { to: state.config.peer(to), message, after: None });
    }
}
