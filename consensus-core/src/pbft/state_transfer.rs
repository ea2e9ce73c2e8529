//! The transfer of a state, for a replica that lacks decisions which the others have forgotten.
//!
//! The replica knows from a quorum which state is right, so it can take it from anyone.

use bytes::Bytes;

use super::{
    Pbft,
    keys::Digest,
    message::{Message, Sequence, StableCheckpoint},
    mutant::Mutant,
    state::State,
};
use crate::{
    members::NodeId,
    process::{Effect, Effects},
    snapshot::{Order, Report, Saved, SnapshotId},
};

/// The number of retries without progress after which a replica asks for a state, or asks another
/// replica.
const PATIENCE: u32 = 4;

/// A stable checkpoint that this replica has not reached, and the transfer of its state.
#[derive(Clone, Debug)]
pub(super) struct StateTransfer {
    target: StableCheckpoint,
    /// The replica that is asked, as a position in the proof.
    source: usize,
    /// The last executed position, and the next part, at the last progress.
    reached: (Sequence, u32),
    /// The number of retries since then.
    waited: u32,
    is_asking: bool,
}

impl StateTransfer {
    fn source(&self) -> Option<NodeId> {
        self.target.checkpoints.get(self.source).map(|checkpoint| checkpoint.signer)
    }
}

impl State {
    /// Remembers a checkpoint that this replica has not reached.
    pub(super) fn lag_behind(&mut self, target: StableCheckpoint) {
        let known = self.transfer.as_ref().map(|transfer| transfer.target.sequence());
        if known.is_some_and(|known| known >= target.sequence()) {
            return;
        }
        let reached = (self.executed, 0);
        let transfer = StateTransfer { target, source: 0, reached, waited: 0, is_asking: false };
        self.transfer = Some(transfer);
    }

    /// Asks for the state if the replica gets no further without it.
    pub(super) fn continue_transfer(&mut self, out: &mut Effects<Pbft>) {
        let (executed, own) = (self.executed, self.config.id());
        let Some(transfer) = &mut self.transfer else { return };
        if transfer.target.sequence() <= executed {
            self.transfer = None;
            return;
        }
        if executed > transfer.reached.0 {
            (transfer.reached, transfer.waited, transfer.is_asking) = ((executed, 0), 0, false);
        }
        transfer.waited += 1;
        if transfer.waited < PATIENCE {
            return;
        }
        (transfer.reached, transfer.waited, transfer.is_asking) = ((executed, 0), 0, true);
        transfer.source = (transfer.source + 1) % transfer.target.checkpoints.len().max(1);
        if transfer.source() != Some(own) {
            self.ask_for_part(out);
        }
    }

    fn ask_for_part(&self, out: &mut Effects<Pbft>) {
        let Some(transfer) = self.transfer.as_ref().filter(|transfer| transfer.is_asking) else {
            return;
        };
        let (sequence, part) = (transfer.target.sequence(), transfer.reached.1);
        if let Some(source) = transfer.source() {
            Self::send(source, Message::FetchState { sequence, part }, None, out);
        }
    }

    /// Reads a part of the state at the stable checkpoint for another replica.
    pub(super) fn on_fetch_state(
        &self,
        to: NodeId,
        (sequence, part): (Sequence, u32),
        out: &mut Effects<Pbft>,
    ) {
        if let Some(snapshot) = self.saved.get(&sequence).copied() {
            out.push(Effect::Snapshot(Order::Fetch { to, snapshot, part }));
        }
    }

    /// Stores a part if it is the next one.
    pub(super) fn on_state_part(
        &self,
        from: NodeId,
        (snapshot, part, bytes): (SnapshotId, u32, Bytes),
        out: &mut Effects<Pbft>,
    ) {
        let is_expected = self.transfer.as_ref().is_some_and(|transfer| {
            transfer.is_asking
                && transfer.source() == Some(from)
                && transfer.reached.1 == part
                && transfer.target.sequence().0 == snapshot.term
        });
        if is_expected {
            out.push(Effect::Snapshot(Order::Store { from, snapshot, part, bytes }));
        }
    }

    /// Handles what the host has read or stored.
    pub(super) fn on_snapshot_report(&mut self, report: Report, out: &mut Effects<Pbft>) {
        match report {
            Report::Fetched { to, snapshot, part, bytes: Some(bytes) } => {
                Self::send(to, Message::StatePart { snapshot, part, bytes }, None, out);
            }
            Report::Stored { from, next, whole: None, .. } => {
                let transfer = self.transfer.as_mut().filter(|it| it.source() == Some(from));
                if let Some(transfer) = transfer {
                    (transfer.reached.1, transfer.waited) = (next, 0);
                    self.ask_for_part(out);
                }
            }
            // The digest of a saved state comes with an input of its own.
            Report::Stored { whole: Some(_), .. } | Report::Saved(_) => {}
            // Another replica is asked later, or the next checkpoint is saved.
            Report::Fetched { bytes: None, .. } | Report::Failed | Report::Lost => {}
        }
    }

    /// Handles that the host has saved a state: this replica's own, or one of another replica.
    pub(super) fn on_state_saved(
        &mut self,
        (saved, digest): (&Saved, Digest),
        out: &mut Effects<Pbft>,
    ) {
        let sequence = Sequence(saved.cut.term);
        if sequence <= self.executed {
            self.saved.insert(sequence, saved.id);
            self.sign_checkpoint(sequence, digest, out);
            return;
        }
        let target = self.transfer.as_ref().map(|transfer| transfer.target.clone());
        let Some(target) = target.filter(|target| target.sequence() == sequence) else { return };
        let Some(proven) = target.checkpoint().copied() else { return };
        let is_right = proven.state == digest && proven.index == saved.id.index;
        if !is_right && !self.config.has_bug(Mutant::StateUnchecked) {
            tracing::warn!(?sequence, "another replica has sent a wrong state");
            return;
        }
        self.transfer = None;
        self.saved.insert(sequence, saved.id);
        out.push(Effect::Snapshot(Order::Restore(saved.id)));
        (self.executed, self.index, self.time) = (sequence, proven.index, proven.time);
        self.adopt_stable(target, out);
        self.execute(out);
    }
}
