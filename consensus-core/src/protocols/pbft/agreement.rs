//! Proposals and votes: how a batch gets its position (section 4.2).

use super::{
    Pbft,
    evidence::Evidence,
    message::{Commit, CommitProof, Message, PrePrepare, Prepare, Sequence, Signed},
    mutant::Mutant,
    record::Record,
    request::Batch,
    state::State,
};
use crate::contract::process::Effects;

impl State {
    /// Handles a proposal of the primary. Only backups of a view that has begun call this.
    pub(super) fn on_pre_prepare(
        &mut self,
        proposed: Signed<PrePrepare>,
        batch: Option<Batch>,
        out: &mut Effects<Pbft>,
    ) {
        let PrePrepare { view, sequence, digest } = proposed.body;
        let accepted = self.accepted(sequence);
        if proposed.signer != self.primary()
            || view != self.view
            || !self.is_in_window(sequence)
            || accepted.is_some_and(|accepted| accepted.body == proposed.body)
            || !self.config.is_signed(&proposed)
        {
            return;
        }
        if let Some(accepted) = accepted {
            self.on_evidence(Evidence::PrePrepares(accepted.clone(), proposed.clone()), out);
            if !self.config.has_bug(Mutant::SecondProposalAccepted) {
                return;
            }
        }
        if !self.changes.stops.contains_key(&digest) {
            let Some(batch) = batch else { return };
            if batch.digest() != digest || !self.is_valid_batch(&batch) {
                return;
            }
            self.store_batch(sequence, digest, batch, out);
        }
        self.persist(Record::Accepted(proposed.clone()), out);
        self.accept(&proposed, out);
        // The decision may have arrived before the batch.
        self.execute(out);
    }

    fn accepted(&self, sequence: Sequence) -> Option<&Signed<PrePrepare>> {
        self.slots.get(&sequence)?.accepted.as_ref()
    }

    /// Accepts a proposal that has a record. A backup votes for it.
    pub(super) fn accept(&mut self, proposed: &Signed<PrePrepare>, out: &mut Effects<Pbft>) {
        let vote = (!self.is_primary()).then(|| self.config.sign(Prepare(proposed.body)));
        let now = self.now;
        let Some(slot) = self.slot(proposed.body.sequence) else { return };
        slot.accepted = Some(proposed.clone());
        slot.accepted_at = now;
        if let Some(vote) = vote {
            slot.add_prepare(vote.clone());
            self.send_all(&Message::Prepare(vote), out);
        }
        self.check_prepared(proposed.body.sequence, out);
    }

    /// Counts the vote of a backup.
    pub(super) fn on_prepare(&mut self, vote: Signed<Prepare>, out: &mut Effects<Pbft>) {
        let PrePrepare { view, sequence, digest } = vote.body.0;
        // A vote that adds nothing is not worth the verification of its signature.
        let is_redundant = self.slots.get(&sequence).is_some_and(|slot| {
            let is_prepared =
                slot.prepared.as_ref().is_some_and(|proof| proof.pre_prepare.body == vote.body.0);
            let (known_prepare, _) = slot.votes_of(vote.signer);
            known_prepare.map_or(is_prepared, |known| known.body == vote.body)
        });
        // The proposal is the vote of the primary (PBFT-P02).
        let is_backup = vote.signer != self.config.primary(view);
        let is_current = view >= self.view && self.is_in_window(sequence);
        if is_redundant || !is_backup || !is_current || !self.config.is_signed(&vote) {
            return;
        }
        // If the voter has another proposal, the two together prove that the primary is faulty.
        if let Some(accepted) = self.accepted(sequence)
            && accepted.body.view == view
            && accepted.body.digest != digest
            && vote.signer != self.config.id()
        {
            self.send(vote.signer, Message::PrePrepare(accepted.clone(), None), out);
        }
        if let Some(evidence) = self.slot(sequence).and_then(|slot| slot.add_prepare(vote)) {
            self.on_evidence(evidence, out);
        }
        self.check_prepared(sequence, out);
    }

    /// Votes for the decision of an accepted proposal once a quorum has accepted it (PBFT-P03).
    pub(super) fn check_prepared(&mut self, sequence: Sequence, out: &mut Effects<Pbft>) {
        let needed = self.config.quorum() - 1;
        let Some(slot) = self.slots.get_mut(&sequence) else { return };
        if slot.prepared_in() == Some(self.view) {
            return;
        }
        let Some(proof) = slot.prove_prepared(needed) else { return };
        slot.prepared = Some(proof.clone());
        let vote = self.config.sign(Commit(proof.pre_prepare.body));
        let token = self.persist(Record::Prepared(proof), out);
        self.records.commits.push_back((token, vote.clone()));
        self.send_all(&Message::Commit(vote), out);
    }

    /// Counts a vote for a decision.
    pub(super) fn on_commit(&mut self, vote: Signed<Commit>, out: &mut Effects<Pbft>) {
        let PrePrepare { sequence, digest, .. } = vote.body.0;
        let known = self.slots.get(&sequence).and_then(|slot| slot.votes_of(vote.signer).1);
        let is_decided = self.decided(sequence) == Some(digest);
        let is_redundant = known.map_or(is_decided, |known| known.body == vote.body);
        if !is_redundant && self.is_in_window(sequence) && self.config.is_signed(&vote) {
            self.count_commit(vote, out);
        }
    }

    /// Executes a batch once a quorum has voted for its decision.
    pub(super) fn count_commit(&mut self, vote: Signed<Commit>, out: &mut Effects<Pbft>) {
        let sequence = vote.body.0.sequence;
        if let Some(evidence) = self.slot(sequence).and_then(|slot| slot.add_commit(vote)) {
            self.on_evidence(evidence, out);
        }
        self.check_decided(sequence, out);
    }

    pub(super) fn check_decided(&mut self, sequence: Sequence, out: &mut Effects<Pbft>) {
        let needed = self.config.quorum();
        let is_open = sequence > self.executed && !self.decisions.contains_key(&sequence);
        if !is_open {
            return;
        }
        let Some(slot) = self.slots.get(&sequence) else { return };
        let Some(proof) = slot.prove_decided(needed) else { return };
        self.adapt_timeout(self.now.since(slot.accepted_at));
        self.store_decision(sequence, proof, out);
        // A replica between views accepts no proposal, so the batch will not come by itself.
        if !self.has_begun() {
            self.fetch_missing_batch(sequence, out);
        }
        self.execute(out);
    }

    pub(super) fn store_decision(
        &mut self,
        sequence: Sequence,
        proof: CommitProof,
        out: &mut Effects<Pbft>,
    ) {
        self.decisions.insert(sequence, proof.clone());
        self.persist(Record::Decided(proof), out);
    }
}
