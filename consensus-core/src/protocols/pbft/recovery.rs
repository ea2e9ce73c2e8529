//! Restores a replica from its records, and writes again what it needs of old ones.

use bytes::Bytes;

use super::{
    Pbft,
    checkpoints::HostState,
    config::Config,
    epoch_proof::{EpochProof, Succession},
    key_history::KeyHistory,
    keyring::Keyring,
    message::{Commit, CommitProof, PrePrepare, Prepare, Sequence, Signed, View},
    record::Record,
    state::State,
    transition::{PACKED, Transition, succession_in},
    wire::KEYRING_TAGS,
};
use crate::{
    base::{codec::Decode, time::Time},
    contract::{
        error::RecoverError,
        process::{Effect, Effects, Token},
    },
};

/// Returns the keyring that an encoded record names as its replica's, if it is such a record.
pub fn keyring_in_record(history: &KeyHistory, record: &Bytes) -> Option<Keyring> {
    // Most records are batches, which are not worth decoding.
    if !KEYRING_TAGS.contains(record.first()?) {
        return None;
    }
    let record = Record::decode_all(record.clone()).ok()?;
    if let Record::Keyring(digest) = record {
        return history.find(digest).map(|keyring| keyring.without_clients());
    }
    Some(succession_in(&record)?.proofs.pop()?.next)
}

impl State {
    /// Restores the state. The decisions after the stable checkpoint are executed again later.
    pub(super) fn recover(
        config: Config,
        now: Time,
        records: impl IntoIterator<Item = (Token, Record)>,
    ) -> Result<Self, RecoverError> {
        let mut state = Self::blank(config, now);
        let records = Vec::from_iter(records);
        // Records before the first one that names a keyring are left over from a compaction. They
        // may be of an earlier epoch.
        let names_keyring = |(_, record): &(Token, Record)| {
            matches!(record, Record::Keyring(_)) || succession_in(record).is_some()
        };
        let leftover_count = records.iter().position(names_keyring).unwrap_or(0);
        for (token, record) in records.into_iter().skip(leftover_count) {
            state.records.last = token;
            state.restore(record)?;
        }
        state.records.durable = state.records.last;
        state.reset_to_stable();
        state.on_keys_changed();
        if !state.is_voter() {
            return Ok(state);
        }
        // Signatures are deterministic, so these are the votes that the replica has sent.
        let config = &state.config;
        for slot in state.slots.values_mut() {
            if let Some(proposed) = &slot.accepted
                && proposed.signer != config.id()
            {
                slot.add_prepare(config.sign(Prepare(proposed.body)));
            }
            if let Some(proof) = &slot.prepared {
                slot.add_commit(config.sign(Commit(proof.pre_prepare.body)));
            }
        }
        Ok(state)
    }

    /// Enters the epoch that the proofs lead to, unless the node's keys know none of their keyrings.
    fn restore_epoch(&mut self, succession: Succession) -> Result<(), RecoverError> {
        let history = self.config.history();
        let is_listed = |proof: &EpochProof| {
            history.find(proof.previous.digest()).is_some()
                || history.find(proof.next.digest()).is_some()
        };
        if !succession.proofs.iter().any(is_listed) {
            return Err(RecoverError::OtherKeys);
        }
        self.set_epoch(succession);
        Ok(())
    }

    /// Restores a record. It may repeat an earlier one.
    fn restore(&mut self, record: Record) -> Result<(), RecoverError> {
        match record {
            Record::Keyring(digest) if digest == self.config.keyring().digest() => {}
            Record::Keyring(digest) => {
                let keyring = self.config.history().find(digest).cloned();
                self.set_keyring(keyring.as_deref().ok_or(RecoverError::OtherKeys)?);
            }
            Record::Batch(PACKED, batch) => match Transition::unpack(&batch) {
                Some(Transition::Succession(succession)) => self.restore_epoch(succession)?,
                Some(Transition::Stop(stop)) => {
                    self.changes.stops.insert(stop.digest(), stop);
                    self.changes.restart_timer(self.now);
                }
                Some(Transition::Approval(_)) | None => {}
            },
            Record::Batch(sequence, batch) => {
                self.batches.entry(sequence).or_default().insert(batch.digest(), batch);
            }
            Record::Accepted(proposed) => self.restore_accepted(proposed),
            Record::Prepared(proof) => {
                if let Some(slot) = self.slot(proof.pre_prepare.body.sequence) {
                    slot.prepared = Some(proof);
                }
            }
            Record::Decided(proof) => {
                if let Some(proposal) = proof.proposal() {
                    self.decisions.insert(proposal.sequence, proof);
                }
            }
            Record::Checkpoint(own) => self.checkpoints.keep_vote(own),
            Record::ViewChange(own) => {
                self.set_view(own.body.view);
                self.view_changes.insert(self.config.id(), own);
            }
            Record::NewView(new_view) if self.awaits(new_view.body.view) => {
                self.set_new_view(&new_view);
                for proposed in new_view.body.pre_prepares {
                    self.restore_accepted(proposed);
                }
            }
            Record::NewView(_) => {}
            Record::Watermark(proof) => self.set_watermark(proof),
            Record::Stable(proof) => {
                self.set_stable(proof);
                self.checkpoints.host_state = HostState::Loading;
            }
            Record::Evidence(evidence) => self.keep_evidence(evidence),
        }
        Ok(())
    }

    fn restore_accepted(&mut self, proposed: Signed<PrePrepare>) {
        if proposed.body.view == self.view
            && let Some(slot) = self.slot(proposed.body.sequence)
        {
            slot.accepted = Some(proposed);
        }
    }

    /// Does what the restored records allow without any message.
    pub(super) fn resume_after_restart(&mut self, out: &mut Effects<Pbft>) {
        let is_voter = self.is_voter();
        let open: Vec<Sequence> = self.slots.keys().copied().collect();
        for sequence in open.into_iter().filter(|_| is_voter) {
            self.check_prepared(sequence, out);
            self.check_decided(sequence, out);
        }
        self.execute(out);
    }

    /// Executes the decided batches of a stopped replica, and returns their entries.
    pub(super) fn execute_stored(&mut self) -> Vec<Option<Bytes>> {
        let mut out = Effects::default();
        self.execute(&mut out);
        let mut commands = Vec::new();
        for effect in out.drain() {
            if let Effect::Apply(entries) = effect {
                commands.extend(entries.into_iter().map(|entry| entry.command));
            }
        }
        commands
    }

    /// Counts what a stopped replica has prepared in `view` as decided. A caller gets its answer
    /// before the decision is durable, so the disks may have an acknowledged batch only as prepared.
    ///
    /// These proofs have a single vote, so the state must not take part in the protocol afterwards.
    pub(super) fn take_prepared_as_decided(&mut self, view: View) {
        let proofs = self.slots.values().filter_map(|slot| slot.prepared.as_ref());
        for proposal in proofs.map(|proof| proof.pre_prepare.body) {
            if proposal.view == view {
                let commits = vec![self.config.sign(Commit(proposal))];
                self.decisions.entry(proposal.sequence).or_insert(CommitProof { commits });
            }
        }
    }

    /// Writes again what is needed from old records, so that the host can remove them.
    pub(super) fn write_retained(&mut self, out: &mut Effects<Pbft>) {
        let id = self.config.id();
        let after = self.stable().sequence().next();
        let mut records =
            vec![Record::Stable(self.stable().clone()), Record::Watermark(self.watermark.clone())];
        if self.has_begun() {
            records.extend(self.new_view.clone().map(Record::NewView));
        } else {
            records.extend(self.view_changes.get(&id).cloned().map(Record::ViewChange));
        }
        records.extend(self.checkpoints.votes_of(id).last().cloned().map(Record::Checkpoint));
        let stops = self.changes.stops.values().cloned();
        records.extend(stops.map(|stop| Transition::Stop(stop).into()));
        records.extend(self.evidence().cloned().map(Record::Evidence));
        for (sequence, batches) in self.batches.range(after..) {
            records.extend(batches.values().map(|batch| Record::Batch(*sequence, batch.clone())));
        }
        for slot in self.slots.values() {
            records.extend(slot.accepted.clone().map(Record::Accepted));
            records.extend(slot.prepared.clone().map(Record::Prepared));
        }
        for (_, proof) in self.decisions.range(after..) {
            records.push(Record::Decided(proof.clone()));
        }
        let succession = self.succession();
        let keyring = Record::Keyring(self.config.keyring().digest());
        let epoch = succession.map_or(keyring, |proven| Transition::Succession(proven).into());
        let first = self.persist(epoch, out);
        for record in records {
            self.persist(record, out);
        }
        self.records.compaction = Some((self.records.last, first));
    }
}
