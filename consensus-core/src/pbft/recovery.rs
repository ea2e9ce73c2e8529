//! Restoring a replica from its records.

use super::{
    Role,
    backup::Backup,
    config::Config,
    message::{Batch, Commit, NewView, PrePrepare, Prepare, Signed, StableCheckpoint},
    primary::Primary,
    record::Record,
    state::State,
    view_changing::ViewChanging,
};
use crate::{process::Token, time::Time};

impl State {
    /// Restores the state, and the role in which the replica was. It executes the decisions after
    /// its stable checkpoint again.
    pub(super) fn recover(
        config: Config,
        now: Time,
        records: impl IntoIterator<Item = (Token, Record)>,
    ) -> (Self, Role) {
        let mut state = Self::blank(config, now);
        for (token, record) in records {
            state.records.last = token;
            state.restore(record);
        }
        state.records.durable = state.records.last;
        let role = state.restored_role();
        (state, role)
    }

    fn restore(&mut self, record: Record) {
        match record {
            Record::Accepted(proposed, batch) => {
                self.restore_batch(batch);
                if proposed.body.view == self.view && self.has_begun() {
                    self.restore_accepted(&proposed);
                }
            }
            Record::Prepared(proof) => {
                let proposal = proof.pre_prepare.body;
                let vote = self.config.sign(Commit(proposal));
                let Some(slot) = self.slot(proposal.sequence) else { return };
                if slot.prepared_in().is_none_or(|known| known < proposal.view) {
                    slot.prepared = Some(proof);
                    slot.add_commit(vote);
                }
            }
            Record::Decided(proof, batch) => {
                self.restore_batch(batch);
                let sequence = proof.proposal().map(|proposal| proposal.sequence);
                if let Some(slot) = sequence.and_then(|sequence| self.slot(sequence)) {
                    slot.decided = Some(proof);
                }
            }
            Record::Checkpoint(own) => {
                let votes = self.checkpoints.entry(own.body.sequence).or_default();
                votes.insert(self.config.id(), own);
            }
            Record::ViewChange(own) => {
                if own.body.view > self.view {
                    self.leave_view();
                    self.view = own.body.view;
                    self.view_changes.insert(self.config.id(), own);
                }
            }
            Record::NewView(new_view) => self.restore_view(new_view),
            Record::Stable(proof) => self.restore_stable(proof),
            Record::Retained => {}
        }
    }

    fn restore_batch(&mut self, batch: Option<Batch>) {
        if let Some(batch) = batch {
            self.batches.insert(batch.digest(), batch);
        }
    }

    fn restore_accepted(&mut self, proposed: &Signed<PrePrepare>) {
        let own =
            (proposed.signer != self.config.id()).then(|| self.config.sign(Prepare(proposed.body)));
        let Some(slot) = self.slot(proposed.body.sequence) else { return };
        slot.accepted = Some(proposed.clone());
        if let Some(vote) = own {
            slot.add_prepare(vote);
        }
    }

    fn restore_view(&mut self, new_view: Signed<NewView>) {
        let view = new_view.body.view;
        if view < self.view || view == self.view && self.has_begun() {
            return;
        }
        self.leave_view();
        self.view = view;
        self.view_changes.retain(|_, change| change.body.view > view);
        self.new_view = Some(new_view.clone());
        new_view.body.pre_prepares.iter().for_each(|proposed| self.restore_accepted(proposed));
    }

    fn restore_stable(&mut self, proof: StableCheckpoint) {
        let Some(checkpoint) = proof.checkpoint().copied() else { return };
        if checkpoint.sequence <= self.stable.sequence() {
            return;
        }
        (self.executed, self.index) = (checkpoint.sequence, checkpoint.index);
        self.time = checkpoint.time;
        self.stable = proof;
        self.checkpoints = self.checkpoints.split_off(&checkpoint.sequence.next());
        self.forget_old_slots();
    }

    fn restored_role(&self) -> Role {
        if !self.has_begun() {
            return ViewChanging::resume().into();
        }
        if !self.is_primary() {
            return Backup::new().into();
        }
        let accepted = self.slots.iter().filter(|(_, slot)| slot.accepted.is_some());
        let last = accepted.map(|(sequence, _)| *sequence).max();
        let changes = self.new_view.iter().flat_map(|new_view| &new_view.body.view_changes);
        let stable = changes.map(|change| change.body.stable.sequence()).max();
        let last = last.max(stable).max(Some(self.stable.sequence()));
        Primary::new(last.unwrap_or_default()).into()
    }
}
