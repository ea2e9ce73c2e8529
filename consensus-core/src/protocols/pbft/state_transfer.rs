//! Reads snapshots, sends them, and fetches the one of the latest stable checkpoint.
//!
//! Each part is verified before it is stored, so it may come from any replica.

use bytes::Bytes;

use super::{
    Pbft,
    checkpoints::HostState,
    keys::Digest,
    message::{Checkpoint, Message, Sequence, StatePart},
    part_digests::{PartDigests, part_digest},
    state::State,
};
use crate::{
    contract::{
        membership::voters::NodeId,
        process::{Effect, Effects},
    },
    storage::snapshot::{Order, Report, Saved, SnapshotId},
};

/// The transfer of a snapshot to this replica.
#[derive(Clone, Debug, Default)]
pub(super) struct StateTransfer {
    /// The digests of the verified parts, and of the next one.
    digests: Vec<Digest>,
    /// Whether a part has arrived since the last retry.
    has_advanced: bool,
    /// The number of times that the replica has turned to another peer.
    attempts: usize,
}

impl State {
    /// Returns the latest stable checkpoint, if this replica must fetch its snapshot.
    fn missing_checkpoint(&self) -> Option<Checkpoint> {
        let checkpoints = &self.checkpoints;
        checkpoints.latest.checkpoint().copied().filter(|latest| {
            checkpoints.host_state != HostState::Loading
                && !checkpoints.snapshots.contains_key(&latest.snapshot)
                && !checkpoints.saving.contains(&latest.sequence())
        })
    }

    /// Asks another peer for the next part, unless parts or decisions keep arriving.
    pub(super) fn retry_transfer(&mut self, is_stalled: bool, out: &mut Effects<Pbft>) {
        let Some(target) = self.missing_checkpoint() else { return self.transfer.digests.clear() };
        let transfer = &mut self.transfer;
        if std::mem::take(&mut transfer.has_advanced)
            || !is_stalled && self.executed < target.sequence()
        {
            return;
        }
        if transfer.digests.first() != Some(&target.state) {
            transfer.digests = vec![target.state];
        }
        transfer.attempts += 1;
        let sources = self.snapshot_sources();
        if let Some(peer) = sources.get(self.transfer.attempts % sources.len().max(1)) {
            self.fetch_next_part(*peer, out);
        }
    }

    /// Asks the peer that has announced a new stable checkpoint for its snapshot, if this replica
    /// retries seldom because of a slow link. By the next retry, a later snapshot may have replaced
    /// this one, and so the replica could always ask for one that is gone.
    pub(super) fn fetch_before_next_retry(&mut self, peer: NodeId, out: &mut Effects<Pbft>) {
        let Some(target) = self.missing_checkpoint() else { return };
        if self.retry.patience.extra_heartbeats() > 0 && self.executed < target.sequence() {
            self.transfer.digests = vec![target.state];
            self.fetch_next_part(peer, out);
        }
    }

    /// Returns the snapshot that is being fetched, and the number of its next part.
    fn next_part(&self) -> Option<(SnapshotId, u32)> {
        let digests = &self.transfer.digests;
        let target = self.missing_checkpoint()?;
        if digests.first() != Some(&target.state) {
            return None;
        }
        Some((target.snapshot, digests.len() as u32 - 1))
    }

    fn fetch_next_part(&self, peer: NodeId, out: &mut Effects<Pbft>) {
        if let Some((snapshot, part)) = self.next_part() {
            self.send(peer, Message::FetchState(snapshot, part), out);
        }
    }

    pub(super) fn on_fetch_state(
        &self,
        to: NodeId,
        snapshot: SnapshotId,
        part: u32,
        out: &mut Effects<Pbft>,
    ) {
        let Some(digests) = self.checkpoints.snapshots.get(&snapshot) else { return };
        if digests.after(part).is_some() {
            out.push(Effect::Snapshot(Order::Fetch { to, snapshot, part }));
        }
    }

    pub(super) fn on_state_part(&mut self, from: NodeId, sent: StatePart, out: &mut Effects<Pbft>) {
        let StatePart { part, bytes, rest } = sent;
        let Some((snapshot, _)) = self.next_part().filter(|(_, next)| *next == part) else {
            return self.retry.patience.on_late_answer();
        };
        if self.transfer.digests.last() != Some(&part_digest(&bytes, rest)) {
            return;
        }
        self.transfer.digests.push(rest);
        self.transfer.has_advanced = true;
        out.push(Effect::Snapshot(Order::Store { from, snapshot, part, bytes }));
    }

    pub(super) fn on_snapshot_report(&mut self, report: Report, out: &mut Effects<Pbft>) {
        match report {
            Report::Saved(saved) | Report::Stored { whole: Some(saved), .. } => {
                self.on_saved(&saved, out)
            }
            Report::Stored { from, next, whole: None, .. } => {
                // After an error the host begins again.
                self.transfer.digests.truncate(next as usize + 1);
                if next > 0 {
                    self.fetch_next_part(from, out);
                }
            }
            Report::Fetched { to, snapshot, part, bytes: Some(bytes) } => {
                self.on_part_read(to, snapshot, part, bytes, out)
            }
            Report::Fetched { snapshot, bytes: None, .. } => {
                self.checkpoints.snapshots.remove(&snapshot);
                self.checkpoints.saving.retain(|saving| *saving != Sequence(snapshot.term));
            }
            Report::Failed => self.checkpoints.saving.clear(),
            Report::Lost => {
                self.checkpoints.host_state = HostState::Lost;
                self.checkpoints.snapshots.clear();
                self.checkpoints.saving.clear();
            }
        }
    }

    /// Begins to compute the digest of a snapshot that is on the disk.
    fn on_saved(&mut self, saved: &Saved, out: &mut Effects<Pbft>) {
        let checkpoints = &mut self.checkpoints;
        match checkpoints.stable.checkpoint().filter(|stable| stable.snapshot.term == saved.id.term)
        {
            // There are two snapshots of this position, and the host may have loaded the wrong one.
            Some(stable) if stable.snapshot != saved.id => checkpoints.host_state = HostState::Lost,
            Some(_) if checkpoints.host_state == HostState::Loading => {
                checkpoints.host_state = HostState::Present
            }
            Some(_) | None => {}
        }
        checkpoints.snapshots.entry(saved.id).or_insert_with(|| PartDigests::new(saved.parts));
        self.hash_next_part(saved.id, out);
        self.execute(out);
    }

    fn hash_next_part(&mut self, snapshot: SnapshotId, out: &mut Effects<Pbft>) {
        match self.checkpoints.snapshots.get(&snapshot).and_then(PartDigests::missing) {
            Some(part) => {
                out.push(Effect::Snapshot(Order::Fetch { to: self.config.id(), snapshot, part }))
            }
            None => self.on_snapshot_hashed(snapshot, out),
        }
    }

    /// Handles a part that the host has read for a peer, or for this replica's digest.
    fn on_part_read(
        &mut self,
        to: NodeId,
        snapshot: SnapshotId,
        part: u32,
        bytes: Bytes,
        out: &mut Effects<Pbft>,
    ) {
        let Some(digests) = self.checkpoints.snapshots.get_mut(&snapshot) else { return };
        if to != self.config.id() {
            if let Some(rest) = digests.after(part) {
                self.send(to, Message::StatePart(StatePart { part, bytes, rest }), out);
            }
        } else if digests.missing() == Some(part) {
            digests.add(&bytes);
            self.hash_next_part(snapshot, out);
        }
    }
}
