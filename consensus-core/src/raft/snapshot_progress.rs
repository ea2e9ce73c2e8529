//! The progress of sending a snapshot to a follower.

use bytes::Bytes;

use crate::{
    codec::Encode,
    snapshot::{Manifest, Saved, SnapshotId},
};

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
        let (id, parts) = (saved.id, saved.parts);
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

    /// Tells whether the follower requested the snapshot, regardless of its log.
    pub(super) fn is_wanted(&self) -> bool {
        self.wanted
    }

    /// Returns the next part to send, if `window` allows another part in flight.
    pub(super) fn next_part(&mut self, window: u32) -> Option<(SnapshotId, u32)> {
        let part = self.sent;
        (part < self.parts && part < self.stored.saturating_add(window)).then(|| {
            self.sent += 1;
            (self.id, part)
        })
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

    /// Notes an answered heartbeat. The follower is alive, so parts that it has left unanswered for
    /// long were lost.
    pub(super) fn on_heartbeat(&mut self) {
        if self.age >= LOST_AFTER {
            // If the follower has all parts, the last one is sent again, since the answer to it was
            // lost.
            (self.sent, self.age) = (self.stored.min(self.parts - 1), 0);
        }
    }
}
