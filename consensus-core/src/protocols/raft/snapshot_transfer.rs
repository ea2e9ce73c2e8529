//! How a leader sends snapshots to followers that need compacted entries (7).
//!
//! The progress of sending a snapshot to a follower.

use bytes::Bytes;

use super::{
    Raft,
    follower::Follower,
    leader::Leader,
    message::{Message, SnapshotResult},
    progress::Progress,
    replicating::replicate,
    state::State,
};
use crate::{
    base::codec::Encode,
    contract::{
        membership::voters::NodeId,
        process::{Effect, Effects},
        role::Next,
    },
    storage::snapshot::{Manifest, Report, Saved, SnapshotId},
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
                if progress
                    .snapshot_in_transfer()
                    .is_some_and(|snapshot| snapshot.index >= index) => {}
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
                self.on_fetched(state, to, snapshot, part, bytes, out);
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
        snapshot: SnapshotId,
        part: u32,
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

/// A snapshot that is being sent. A few parts may be unanswered at a time.
#[derive(Clone, Debug, Hash)]
pub(super) struct SnapshotProgress {
    id: SnapshotId,
    parts: u32,
    /// The first part that the follower lacks, and the first part that was not sent yet.
    stored: u32,
    sent: u32,
    /// How many heartbeat intervals passed since the last progress.
    age: u8,
    /// Whether the follower requested the snapshot, regardless of its log.
    wanted: bool,
    /// The manifest, if that is all there is to send, since the follower is a witness.
    bodyless_manifest: Option<Bytes>,
}

/// After how many heartbeat intervals without a newly stored part, while heartbeats are answered,
/// the parts in flight count as lost. Sending and storing a part takes longer than an Append.
const LOST_AFTER: u8 = 5;

impl SnapshotProgress {
    pub(super) fn begin(saved: &Saved, wanted: bool) -> Self {
        let id = saved.id;
        let parts = saved.parts;
        Self { id, parts, stored: 0, sent: 0, age: 0, wanted, bodyless_manifest: None }
    }

    /// Starts to send a snapshot without a body.
    pub(super) fn begin_bodyless_snapshot(manifest: &Manifest) -> Self {
        let bodyless_manifest = Some(manifest.encoded().into());
        Self { bodyless_manifest, ..Self::begin(&Saved::from(manifest), false) }
    }

    /// Returns the manifest, if that is all there is to send.
    pub(super) fn bodyless_manifest(&self) -> Option<&Bytes> {
        self.bodyless_manifest.as_ref()
    }

    pub(super) fn id(&self) -> SnapshotId {
        self.id
    }

    /// Returns the first part that the follower lacks.
    pub(super) fn stored(&self) -> u32 {
        self.stored
    }

    /// Tells whether the follower requested the snapshot, regardless of its log.
    pub(super) fn is_wanted(&self) -> bool {
        self.wanted
    }

    /// Returns the next part to send, if `window` allows another part in flight.
    pub(super) fn next_part(&mut self, window: u32) -> Option<(SnapshotId, u32)> {
        let part = self.sent;
        let is_in_window = part < self.stored.saturating_add(window);
        if part >= self.parts || !is_in_window {
            return None;
        }
        self.sent += 1;
        Some((self.id, part))
    }

    /// Notes that the follower has the parts before `next`. These may be fewer than before, if it
    /// restarted. Returns true once it has all parts.
    pub(super) fn on_stored(&mut self, snapshot: SnapshotId, next: u32) -> bool {
        if self.id != snapshot {
            return false;
        }
        let next = next.min(self.parts);
        if next > self.stored {
            self.age = 0;
        }
        self.stored = next;
        next == self.parts
    }

    /// Notes that a heartbeat interval has passed.
    pub(super) fn on_interval(&mut self) {
        self.age = LOST_AFTER.min(self.age + 1);
    }

    /// Tells whether parts have been unanswered for long. If the follower is alive, they were lost.
    pub(super) fn is_overdue(&self) -> bool {
        self.age >= LOST_AFTER
    }

    /// Goes back to the first part that the follower lacks.
    pub(super) fn send_again(&mut self) {
        // If the follower has all parts, the last one is sent again, since the answer to it was
        // lost.
        self.sent = self.stored.min(self.parts - 1);
        self.age = 0;
    }
}
