//! Checkpoints: a quorum confirms a state, and all before it can be forgotten.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Pbft,
    evidence::Evidence,
    keys::Digest,
    message::{Checkpoint, Message, Sequence, Signed, StableCheckpoint},
    mutant::Mutant,
    record::Record,
    state::{OwnVote, State},
};
use crate::{
    process::{Effect, Effects},
    snapshot::Order,
};

impl State {
    /// Signs the digest of this replica's state after a position.
    pub(super) fn sign_checkpoint(
        &mut self,
        sequence: Sequence,
        state: Digest,
        out: &mut Effects<Pbft>,
    ) {
        let Some((index, time)) = self.unsaved.remove(&sequence) else { return };
        if sequence <= self.stable.sequence() {
            return;
        }
        let checkpoint = self.config.sign(Checkpoint { sequence, index, time, state });
        let token = self.persist(Record::Checkpoint(checkpoint.clone()), out);
        self.count_when_durable(token, OwnVote::Checkpoint(checkpoint.clone()));
        self.send_all(&Message::Checkpoint(checkpoint), Some(token), out);
    }

    pub(super) fn on_checkpoint(&mut self, vote: Signed<Checkpoint>, out: &mut Effects<Pbft>) {
        if self.config.is_signed(&vote) {
            self.count_checkpoint(vote, out);
        }
    }

    /// Counts a checkpoint. Only those within the window are kept.
    pub(super) fn count_checkpoint(&mut self, vote: Signed<Checkpoint>, out: &mut Effects<Pbft>) {
        let sequence = vote.body.sequence;
        let ahead = sequence.0.saturating_sub(self.stable.sequence().0);
        let is_expected = sequence.0.is_multiple_of(self.config.checkpoint_every)
            && (1..=self.config.window()).contains(&ahead);
        if !is_expected {
            return;
        }
        let votes = self.checkpoints.entry(sequence).or_default();
        let known = votes.entry(vote.signer).or_insert_with(|| vote.clone());
        if known.body != vote.body {
            let evidence = Evidence::Checkpoints(known.clone(), vote);
            self.accuse(evidence);
            return;
        }
        let equal: Vec<_> =
            votes.values().filter(|other| other.body == vote.body).cloned().collect();
        let needed = match self.config.has_bug(Mutant::CheckpointOfOne) {
            true => 1,
            false => self.config.quorum(),
        };
        if equal.len() >= needed {
            self.on_stable(StableCheckpoint { checkpoints: equal }, out);
        }
    }

    /// Makes a proven checkpoint the stable one, if this replica has the same state.
    pub(super) fn on_stable(&mut self, proof: StableCheckpoint, out: &mut Effects<Pbft>) {
        let Some(proven) = proof.checkpoint().copied() else { return };
        let own = self.checkpoints.get(&proven.sequence);
        let own = own.and_then(|votes| votes.get(&self.config.id())).map(|vote| vote.body);
        match own {
            Some(own) if own == proven => {}
            Some(_) => {
                tracing::error!(sequence = ?proven.sequence, "this replica's state is wrong");
                return;
            }
            None => return self.lag_behind(proof),
        }
        self.adopt_stable(proof, out);
    }

    /// Forgets what is before a checkpoint whose state this replica has.
    pub(super) fn adopt_stable(&mut self, proof: StableCheckpoint, out: &mut Effects<Pbft>) {
        let sequence = proof.sequence();
        if sequence <= self.stable.sequence() {
            return;
        }
        self.stable = proof;
        self.checkpoints = self.checkpoints.split_off(&sequence.next());
        self.unsaved = self.unsaved.split_off(&sequence.next());
        self.saved = self.saved.split_off(&sequence);
        let used = self.saved.get(&sequence).copied().into_iter().collect();
        out.push(Effect::Snapshot(Order::Prune { used }));
        self.forget_old_slots();
        self.write_retained(out);
    }

    /// Forgets what is before the stable checkpoint. The last decisions are kept for replicas that
    /// are slightly slower.
    pub(super) fn forget_old_slots(&mut self) {
        let stable = self.stable.sequence();
        let kept = Sequence(stable.0.saturating_sub(self.config.window()) + 1);
        self.slots = self.slots.split_off(&kept);
        for slot in self.slots.range_mut(..=stable).map(|(_, slot)| slot) {
            (slot.accepted, slot.prepared) = (None, None);
        }
        let used: BTreeSet<Digest> = self
            .slots
            .values()
            .flat_map(|slot| {
                let accepted = slot.accepted.as_ref().map(|it| it.body.digest);
                let prepared = slot.prepared.as_ref().map(|it| it.pre_prepare.body.digest);
                let decided = slot.decided.as_ref().and_then(|it| it.proposal());
                accepted.into_iter().chain(prepared).chain(decided.map(|it| it.digest))
            })
            .collect();
        self.batches.retain(|digest, _| used.contains(digest));
    }

    /// Writes again what is needed from old records, so that the host can remove them.
    fn write_retained(&mut self, out: &mut Effects<Pbft>) {
        let first = self.persist(Record::Stable(self.stable.clone()), out);
        if let Some(new_view) = self.new_view.clone() {
            self.persist(Record::NewView(new_view), out);
        }
        let own_change = self.view_changes.get(&self.config.id());
        if let Some(change) = own_change.filter(|it| it.body.view >= self.view).cloned() {
            self.persist(Record::ViewChange(change), out);
        }
        let own = |votes: &BTreeMap<_, Signed<Checkpoint>>| votes.get(&self.config.id()).cloned();
        let checkpoints: Vec<_> = self.checkpoints.values().filter_map(own).collect();
        for checkpoint in checkpoints {
            self.persist(Record::Checkpoint(checkpoint), out);
        }
        let open = self.slots.range(self.stable.sequence().next()..);
        let slots: Vec<_> = open.map(|(_, slot)| slot.clone()).collect();
        for slot in slots {
            if let Some(accepted) = slot.accepted {
                let batch = self.batches.get(&accepted.body.digest).cloned();
                self.persist(Record::Accepted(accepted, batch), out);
            }
            if let Some(proof) = slot.prepared {
                self.persist(Record::Prepared(proof), out);
            }
            if let Some(proof) = slot.decided {
                let digest = proof.proposal().map(|proposal| proposal.digest);
                let batch = digest.and_then(|digest| self.batches.get(&digest)).cloned();
                self.persist(Record::Decided(proof, batch), out);
            }
        }
        let last = self.persist(Record::Retained, out);
        self.records.compaction = Some((last, first));
    }
}
