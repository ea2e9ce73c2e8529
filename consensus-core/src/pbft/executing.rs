//! Decided batches are executed in order, and what a replica lacks for that is fetched.

use super::{
    Pbft,
    message::{Batch, CommitProof, Message, PrePrepare},
    record::Record,
    state::State,
};
use crate::{
    log::Decided,
    process::{Effect, Effects},
    replica::Envelope,
    snapshot::{Cut, Order},
};

impl State {
    /// Executes the decided batches that follow.
    pub(super) fn execute(&mut self, out: &mut Effects<Pbft>) {
        while let Some(PrePrepare { digest, .. }) = self.next_decision() {
            let batch = match self.batches.get(&digest) {
                Some(batch) => Some(batch.clone()),
                None if digest == Batch::null() => None,
                None => return,
            };
            self.executed = self.executed.next();
            self.failed_views = 0;
            if let Some(batch) = batch {
                self.apply(&batch, out);
            }
            if self.executed.0.is_multiple_of(self.config.checkpoint_every) {
                self.take_checkpoint(out);
            }
        }
    }

    /// Returns the next proposal to execute, if it is decided.
    fn next_decision(&self) -> Option<PrePrepare> {
        self.slots.get(&self.executed.next())?.decided.as_ref()?.proposal().copied()
    }

    /// Passes the commands of a batch to the replica. They see the time that was agreed on, so a
    /// client cannot choose it.
    fn apply(&mut self, batch: &Batch, out: &mut Effects<Pbft>) {
        self.time = self.time.max(batch.time);
        let time = self.time;
        let commands = batch.requests.iter().map(|request| {
            self.index = self.index.next();
            let command = Some(Envelope::stamped(request.command.clone(), time));
            Decided { index: self.index, command, ticket: self.requests.remove(request) }
        });
        out.push(Effect::Apply(commands.collect()));
    }

    fn take_checkpoint(&mut self, out: &mut Effects<Pbft>) {
        self.unsaved.insert(self.executed, (self.index, self.time));
        let membership = self.config.membership();
        let cut = Cut { index: self.index, term: self.executed.0, membership };
        out.push(Effect::Snapshot(Order::Take(cut)));
    }

    /// Asks a replica for the batch of the next decision, if this one lacks it. Each call asks
    /// another replica that has voted for the batch.
    pub(super) fn fetch_batch(&self, out: &mut Effects<Pbft>) {
        let Some(PrePrepare { digest, .. }) = self.next_decision() else { return };
        let proof = self.slots.get(&self.executed.next()).and_then(|slot| slot.decided.as_ref());
        let voters = proof.into_iter().flat_map(|proof| &proof.commits).map(|vote| vote.signer);
        let voters: Vec<_> = voters.filter(|voter| *voter != self.config.id()).collect();
        let at = self.retries as usize % voters.len().max(1);
        if let Some(voter) = voters.get(at) {
            Self::send(*voter, Message::FetchBatch(digest), None, out);
        }
    }

    /// Stores a fetched batch, if it is the next one to execute.
    pub(super) fn on_batch(&mut self, batch: Batch, out: &mut Effects<Pbft>) {
        let digest = batch.digest();
        if self.next_decision().is_none_or(|proposal| proposal.digest != digest) {
            return;
        }
        let slot = self.slots.get(&self.executed.next());
        if let Some(proof) = slot.and_then(|slot| slot.decided.clone()) {
            self.persist(Record::Decided(proof, Some(batch.clone())), out);
        }
        self.batches.insert(digest, batch);
        self.execute(out);
    }

    /// Adopts a decision that this replica has missed.
    pub(super) fn on_decided(
        &mut self,
        (proof, batch): (CommitProof, Option<Batch>),
        out: &mut Effects<Pbft>,
    ) {
        let Some(PrePrepare { sequence, digest, .. }) = proof.proposal().copied() else { return };
        let is_new = sequence > self.executed
            && self.slot(sequence).is_some_and(|slot| slot.decided.is_none());
        if !is_new || !self.config.proves_decision(&proof) {
            return;
        }
        let batch = batch.filter(|batch| batch.digest() == digest);
        if let Some(batch) = &batch {
            self.batches.insert(digest, batch.clone());
        }
        if let Some(slot) = self.slot(sequence) {
            slot.decided = Some(proof.clone());
        }
        self.persist(Record::Decided(proof, batch), out);
        self.execute(out);
    }
}
