//! Fetches a snapshot from another learner, part by part. Snapshots have an id, so a fetch can
//! continue at any node with the same snapshot.

use bytes::Bytes;

use super::Learner;
use crate::{
    base::time::Time,
    contract::{
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects},
    },
    protocols::multi_paxos::{Message, Role},
    storage::snapshot::{Order, SnapshotId},
};

/// A snapshot that is being fetched.
#[derive(Clone, Debug)]
pub(super) struct Fetching {
    from: NodeId,
    snapshot: SnapshotId,
    /// The first part that was not requested yet.
    next_part: u32,
    /// When the last part was stored.
    last_progress: Time,
    /// Whether the stored parts were lost once.
    has_restarted: bool,
}

impl Fetching {
    /// Returns whether the snapshot contains no slot after `index`.
    pub(super) fn is_covered_by(&self, index: Index) -> bool {
        self.snapshot.index <= index
    }
}

impl Learner {
    /// Returns whether a snapshot is being fetched. A fetch without progress for an election
    /// timeout is given up. A slow link gets more time.
    pub(super) fn is_fetching(&mut self, now: Time) -> bool {
        let time_limit = self.config.election_timeout() + self.extra_wait();
        self.fetching.take_if(|fetching| now >= fetching.last_progress + time_limit);
        self.fetching.is_some()
    }

    /// Offers the newest snapshot. If it is missing or too old, a new one is taken.
    pub(super) fn offer(&mut self, now: Time, to: NodeId, first: Index, out: &mut Effects<Role>) {
        match self.snapshots.sendable().map(|saved| saved.id) {
            Some(snapshot) if snapshot.index.next() >= first => {
                self.snapshots.serve(to, snapshot, now);
                let message = Message::Offer { snapshot };
                out.push(Effect::Send { to: self.config.learner(to), message, after: None });
            }
            Some(_) | None => self.take_snapshot(out),
        }
    }

    /// Starts to fetch a snapshot with slots that this learner lacks.
    pub(super) fn on_offer(
        &mut self,
        now: Time,
        from: NodeId,
        snapshot: SnapshotId,
        out: &mut Effects<Role>,
    ) {
        let helps = snapshot.index > self.chosen
            || self.snapshots.is_lost() && snapshot.index >= self.chosen;
        if !helps || self.is_fetching(now) || snapshot.index.0 == u64::MAX {
            return;
        }
        self.fetching = Some(Fetching {
            from,
            snapshot,
            next_part: 0,
            last_progress: now,
            has_restarted: false,
        });
        self.fetch(0, out);
    }

    /// Requests the parts from `next` on, as many as may be in flight.
    fn fetch(&mut self, next: u32, out: &mut Effects<Role>) {
        let Some(fetching) = &mut self.fetching else { return };
        let upto = next.saturating_add(self.config.snapshot_window());
        let to = self.config.learner(fetching.from);
        let snapshot = fetching.snapshot;
        for part in fetching.next_part.max(next)..upto {
            let message = Message::Fetch { snapshot, part };
            out.push(Effect::Send { to, message, after: None });
        }
        fetching.next_part = fetching.next_part.max(upto);
    }

    /// Lets the host read a part for another learner.
    pub(super) fn on_fetch(
        &mut self,
        now: Time,
        from: NodeId,
        snapshot: SnapshotId,
        part: u32,
        out: &mut Effects<Role>,
    ) {
        let parts = self.snapshots.serve(from, snapshot, now);
        if parts.is_some_and(|parts| part >= parts) {
            // The other learner does not know the number of parts, and requests some after the
            // last.
            return;
        }
        out.push(Effect::Snapshot(Order::Fetch { to: from, snapshot, part }));
    }

    /// Sends a part that the host has read.
    pub(super) fn on_fetched(
        &mut self,
        to: NodeId,
        snapshot: SnapshotId,
        part: u32,
        bytes: Option<Bytes>,
        out: &mut Effects<Role>,
    ) {
        if bytes.is_none() {
            self.snapshots.forget_missing(snapshot);
        }
        let message = Message::Part { snapshot, part, bytes };
        out.push(Effect::Send { to: self.config.learner(to), message, after: None });
    }

    /// Stores a part that has arrived. If the sender no longer has the snapshot, the fetch ends.
    pub(super) fn on_part(
        &mut self,
        from: NodeId,
        snapshot: SnapshotId,
        part: u32,
        bytes: Option<Bytes>,
        out: &mut Effects<Role>,
    ) {
        let is_awaited =
            |fetching: &&Fetching| fetching.from == from && fetching.snapshot == snapshot;
        let Some(fetching) = self.fetching.as_ref().filter(is_awaited) else {
            return self.catch_up.patience.on_late_answer();
        };
        let first_awaited = fetching.next_part.saturating_sub(self.config.snapshot_window());
        if part < first_awaited {
            self.catch_up.patience.on_late_answer();
        }
        match bytes {
            Some(bytes) => {
                out.push(Effect::Snapshot(Order::Store { from, snapshot, part, bytes }));
            }
            None => self.fetching = None,
        }
    }

    /// Requests the next parts after one was stored.
    pub(super) fn on_stored(
        &mut self,
        now: Time,
        from: NodeId,
        snapshot: SnapshotId,
        next: u32,
        out: &mut Effects<Role>,
    ) {
        let Some(fetching) = &mut self.fetching else { return };
        if (fetching.from, fetching.snapshot) != (from, snapshot) {
            return;
        }
        if next < fetching.next_part.saturating_sub(self.config.snapshot_window()) {
            // The stored parts were damaged, so the fetch starts again. On a full disk that would
            // go on without a pause, so the second time the fetch is left to time out.
            if std::mem::replace(&mut fetching.has_restarted, true) {
                return;
            }
            fetching.next_part = next;
        }
        fetching.last_progress = now;
        self.fetch(next, out);
    }
}
