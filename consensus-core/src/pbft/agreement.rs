//! Proposals and votes: how a batch gets its position.

use super::{
    Pbft,
    evidence::Evidence,
    message::{Batch, Commit, Message, PrePrepare, Prepare, Sequence, Signed},
    mutant::Mutant,
    record::Record,
    state::{OwnVote, State},
};
use crate::{
    process::{Effects, Token},
    time::{Time, WallTime},
};

impl State {
    /// Returns the wall clock at this time; `None` if the host has not told it.
    pub(super) fn wall_time(&self, now: Time) -> Option<WallTime> {
        self.clock.map(|(at, wall)| wall + now.since(at))
    }

    /// Returns whether a new batch is one that a correct primary proposes now.
    fn is_acceptable(&self, batch: &Batch, now: Time) -> bool {
        let Batch { time, requests } = batch;
        let error = self.wall_time(now).map(|own| own.since(*time).max(time.since(own)));
        let is_in_time = error.is_some_and(|error| error <= self.config.clock_error_max);
        let mut digests: Vec<_> = requests.iter().map(|request| request.digest()).collect();
        digests.sort_unstable();
        digests.dedup();
        let has_valid_time = is_in_time || self.config.has_bug(Mutant::TimeUnchecked);
        let has_valid_requests = requests.iter().all(|it| self.config.is_valid_request(it))
            || self.config.has_bug(Mutant::RequestsUnchecked);
        (1..=self.config.batch_requests_max).contains(&requests.len())
            && digests.len() == requests.len()
            && has_valid_time
            && has_valid_requests
    }

    /// Handles a proposal of the primary. Only backups of a view that has begun call this.
    pub(super) fn on_pre_prepare(
        &mut self,
        now: Time,
        (proposed, batch): (Signed<PrePrepare>, Option<Batch>),
        out: &mut Effects<Pbft>,
    ) {
        let PrePrepare { view, sequence, digest } = proposed.body;
        if proposed.signer != self.primary()
            || view != self.view
            || !self.config.is_signed(&proposed)
        {
            return;
        }
        let Some(slot) = self.slot(sequence) else { return };
        if let Some(accepted) = &slot.accepted {
            if accepted.body.digest == digest {
                return;
            }
            let evidence = Evidence::PrePrepares(accepted.clone(), proposed.clone());
            self.accuse(evidence);
            if !self.config.has_bug(Mutant::SecondProposalAccepted) {
                return;
            }
        }
        let Some(batch) = batch.filter(|batch| batch.digest() == digest) else { return };
        if !self.is_acceptable(&batch, now) {
            tracing::warn!(?sequence, "the primary has proposed an invalid batch");
            return;
        }
        self.batches.insert(digest, batch.clone());
        let token = self.persist(Record::Accepted(proposed.clone(), Some(batch)), out);
        self.accept(&proposed, Some(token), out);
    }

    /// Accepts a proposal, and votes for it unless this replica has made it.
    pub(super) fn accept(
        &mut self,
        proposed: &Signed<PrePrepare>,
        after: Option<Token>,
        out: &mut Effects<Pbft>,
    ) {
        // The proposal is the vote of the replica that has made it.
        let is_own = proposed.signer == self.config.id();
        let vote = (!is_own).then(|| self.config.sign(Prepare(proposed.body)));
        let Some(slot) = self.slot(proposed.body.sequence) else { return };
        slot.accepted = Some(proposed.clone());
        if let Some(vote) = vote {
            slot.add_prepare(vote.clone());
            let after = after.filter(|_| !self.config.has_bug(Mutant::PrepareNotDurable));
            self.send_all(&Message::Prepare(vote), after, out);
        }
        self.check_prepared(proposed.body.sequence, out);
    }

    /// Counts the vote of a backup.
    pub(super) fn on_prepare(&mut self, vote: Signed<Prepare>, out: &mut Effects<Pbft>) {
        let PrePrepare { view, sequence, .. } = vote.body.0;
        // The proposal is the vote of the primary (PBFT-P02).
        let is_backup = vote.signer != self.config.primary(view);
        if !is_backup || view < self.view || !self.config.is_signed(&vote) {
            return;
        }
        let Some(slot) = self.slot(sequence) else { return };
        if let Some(evidence) = slot.add_prepare(vote) {
            self.accuse(evidence);
        }
        self.check_prepared(sequence, out);
    }

    /// Votes for the decision of an accepted proposal once a quorum has accepted it.
    pub(super) fn check_prepared(&mut self, sequence: Sequence, out: &mut Effects<Pbft>) {
        let needed = self.config.quorum() - 1;
        let needed = needed - usize::from(self.config.has_bug(Mutant::PrepareQuorumOffByOne));
        let view = self.view;
        let Some(slot) = self.slots.get_mut(&sequence) else { return };
        if slot.prepared_in() == Some(view) {
            return;
        }
        let Some(proof) = slot.prove_prepared(needed) else { return };
        slot.prepared = Some(proof.clone());
        let vote = self.config.sign(Commit(proof.pre_prepare.body));
        let token = self.persist(Record::Prepared(proof), out);
        self.count_when_durable(token, OwnVote::Commit(vote.clone()));
        let after = Some(token).filter(|_| !self.config.has_bug(Mutant::CommitNotDurable));
        self.send_all(&Message::Commit(vote), after, out);
    }

    /// Counts a vote for a decision.
    pub(super) fn on_commit(&mut self, vote: Signed<Commit>, out: &mut Effects<Pbft>) {
        if self.config.is_signed(&vote) {
            self.count_commit(vote, out);
        }
    }

    pub(super) fn count_commit(&mut self, vote: Signed<Commit>, out: &mut Effects<Pbft>) {
        let sequence = vote.body.0.sequence;
        let Some(slot) = self.slot(sequence) else { return };
        if let Some(evidence) = slot.add_commit(vote) {
            self.accuse(evidence);
        }
        self.check_decided(sequence, out);
    }

    /// Executes a batch once a quorum has voted for its decision.
    pub(super) fn check_decided(&mut self, sequence: Sequence, out: &mut Effects<Pbft>) {
        let needed = self.config.quorum();
        let needed = needed - usize::from(self.config.has_bug(Mutant::CommitQuorumOffByOne));
        let Some(slot) = self.slots.get_mut(&sequence) else { return };
        if slot.decided.is_some() {
            return;
        }
        let Some(proof) = slot.prove_decided(needed) else { return };
        slot.decided = Some(proof.clone());
        self.persist(Record::Decided(proof, None), out);
        self.execute(out);
    }
}
