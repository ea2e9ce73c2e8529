//! Lost messages: each replica tells the others from time to time what it has, and they answer with
//! what it lacks.

use std::{mem, time::Duration};

use super::{
    Pbft,
    keys::Digest,
    message::{Decision, Message, PrePrepare, Progress, Sequence},
    request::{Batch, REQUEST_BYTES_MAX},
    state::State,
};
use crate::{
    base::{patience::Patience, time::Time},
    contract::{membership::voters::NodeId, process::Effects},
};

/// A replica that waits for nothing tells its progress once in so many retries.
const IDLE_RETRIES: u64 = 8;

/// The pause between two retries is a heartbeat interval, doubled at most so often.
const PAUSE_DOUBLINGS_MAX: u32 = 4;

/// The maximum number of decisions in a message. Their verification must not take long.
const DECISIONS_MAX: usize = 64;

#[derive(Clone, Debug, Default)]
pub(super) struct RetryTimer {
    due: Time,
    count: u64,
    /// The last executed position at the last retry.
    executed: Sequence,
    /// When requests may be sent again.
    requests_due: Time,
    /// When a replica that catches up has last asked all others, and what it had executed then.
    asked_at: Time,
    asked_after: Sequence,
    pub(super) patience: Patience,
}

impl RetryTimer {
    /// Makes a retry due now.
    pub(super) fn restart(&mut self, now: Time) {
        self.due = now;
        self.patience = Patience::default();
    }
}

impl State {
    /// Repeats what may have been lost, if a retry is due (PBFT-P10).
    pub(super) fn on_tick(&mut self, out: &mut Effects<Pbft>) {
        if self.now < self.retry.due {
            return;
        }
        self.retry.due = self.now + self.retry_pause();
        if self.retry.count == 0 {
            self.resume_after_restart(out);
        }
        let is_stalled = mem::replace(&mut self.retry.executed, self.executed) == self.executed;
        let next = self.executed.next();
        let waits = !self.pool.is_empty()
            || self.slots.range(next..).any(|(_, slot)| slot.accepted.is_some());
        let is_changing =
            !self.changes.stops.is_empty() || self.is_in_joint_phase() || self.waits_to_join();
        let lags = !self.has_begun() || self.executed < self.low_position() || is_changing;
        if !self.awaits_slow_answers() {
            self.retry.asked_at = self.now;
            self.retry.asked_after = self.executed;
            let is_idle_turn = self.retry.count.is_multiple_of(IDLE_RETRIES);
            if waits && is_stalled || lags || is_idle_turn {
                self.send_all(&Message::Progress(self.progress()), out);
            }
            self.fetch_missing_batch(next, out);
            self.retry_transfer(is_stalled, out);
        }
        self.retry.count += 1;
        self.repeat_requests(out);
        self.retry_stop_checkpoint(out);
        self.review_change(out);
    }

    /// Returns the pause between two retries. It grows with the timeout, because each retry makes all
    /// peers repeat messages. In an overloaded group, these would crowd out the new ones.
    fn retry_pause(&self) -> Duration {
        // A replica that catches up has its own way to notice a slow link.
        let is_idle = self.has_begun() && self.pool.is_empty();
        if is_idle || self.is_far_behind() {
            return self.config.log.heartbeat;
        }
        let doublings = self.suspicion.failed_views.min(PAUSE_DOUBLINGS_MAX);
        self.config.log.heartbeat * (1 << doublings)
    }

    fn is_far_behind(&self) -> bool {
        self.executed < self.watermark.sequence().max(self.checkpoints.latest.sequence())
    }

    /// Returns whether this replica catches up over a slow link, and must not ask again yet. A
    /// faulty replica can pretend such a link, which delays the repeat of a lost request by seconds.
    fn awaits_slow_answers(&mut self) -> bool {
        if !self.is_far_behind() {
            self.retry.patience = Patience::default();
        }
        self.now < self.retry.asked_at + self.retry.patience.extra(self.config.log.heartbeat)
    }

    pub(super) fn fetch_missing_batch(&self, sequence: Sequence, out: &mut Effects<Pbft>) {
        if let Some(digest) = self.missing_batch(sequence) {
            self.send_all(&Message::FetchBatch(sequence, digest), out);
        }
    }

    /// Returns the digest of the batch that is decided at a position, if this replica lacks it.
    fn missing_batch(&self, sequence: Sequence) -> Option<Digest> {
        let digest = self.decided(sequence)?;
        let is_known =
            self.batch(sequence, digest).is_some() || self.changes.stops.contains_key(&digest);
        (!is_known).then_some(digest)
    }

    fn progress(&self) -> Progress {
        Progress {
            view: self.view,
            has_begun: self.has_begun(),
            executed: self.executed,
            watermark: self.watermark.sequence(),
            stable: self.checkpoints.latest.sequence(),
        }
    }

    /// Sends this replica's late request to all replicas, so that they watch the primary, too. The
    /// late request of another client goes to the primary, which may never have got it.
    fn repeat_requests(&mut self, out: &mut Effects<Pbft>) {
        let pause = self.config.request_timeout() / 4;
        if self.now < self.retry.requests_due {
            return;
        }
        let late =
            self.calls.in_flight.as_ref().filter(|sent| self.now.since(sent.signed_at) >= pause);
        let local_request = late.map(|sent| &sent.request);
        let remote_request =
            self.pool.overdue(self.now, pause).filter(|request| Some(*request) != local_request);
        if let Some(request) = local_request {
            self.send_all(&Message::Request(request.clone()), out);
        }
        if let Some(request) = remote_request {
            self.send_to_primary(request, out);
        }
        if local_request.is_some() || remote_request.is_some() {
            self.retry.requests_due = self.now + pause;
        }
    }

    /// Sends a replica what it lacks.
    pub(super) fn on_progress(&self, to: NodeId, theirs: Progress, out: &mut Effects<Pbft>) {
        let id = self.config.id();
        self.send_epoch(to, theirs, out);
        self.send_change(to, out);
        if let Some(vote) = self.executed_votes.get(&id)
            && vote.body.0 > theirs.watermark
        {
            self.send(to, Message::Executed(vote.clone()), out);
        }
        let lacks_view = theirs.view < self.view || theirs.view == self.view && !theirs.has_begun;
        if lacks_view {
            self.send_view(to, theirs, out);
        }
        if theirs.stable < self.stable().sequence() && theirs.stable >= self.config.start() {
            self.send(to, Message::Stable(self.stable().clone()), out);
        }
        let checkpoint_votes = self.checkpoints.votes_of(id);
        for vote in checkpoint_votes.filter(|vote| vote.body.sequence() > theirs.stable) {
            self.send(to, Message::Checkpoint(vote.clone()), out);
        }
        self.on_fetch_decisions(to, theirs.executed, out);
        if theirs.has_begun && theirs.view == self.view {
            self.send_votes(to, theirs.executed.max(self.executed), out);
        }
    }

    /// Sends how the present view begins: the message of its primary, or else this replica's view
    /// change and its reasons. A faulty replica may have sent its statement to no other replica.
    fn send_view(&self, to: NodeId, theirs: Progress, out: &mut Effects<Pbft>) {
        if let Some(new_view) = &self.new_view
            && self.has_begun()
        {
            return self.send(to, Message::NewView(new_view.clone()), out);
        }
        for suspect in self.suspicion.wanting(theirs.view.next()) {
            self.send(to, Message::Suspect(suspect.clone()), out);
        }
        for change in self.view_changes.values() {
            let is_reason = theirs.view < self.view.min(change.body.view);
            if is_reason || change.signer == self.config.id() {
                self.send(to, Message::ViewChange(change.clone()), out);
            }
        }
    }

    fn send_votes(&self, to: NodeId, after: Sequence, out: &mut Effects<Pbft>) {
        for (sequence, slot) in self.slots.range(after.next()..) {
            let Some(proposed) = &slot.accepted else { continue };
            let has_voted = slot.votes_of(to).0.is_some_and(|vote| vote.body.0 == proposed.body);
            if self.is_primary() && !has_voted {
                let batch = self.batch(*sequence, proposed.body.digest).cloned();
                self.send(to, Message::PrePrepare(proposed.clone(), batch), out);
            }
            let (prepare, commit) = slot.votes_of(self.config.id());
            if let Some(prepare) = prepare {
                self.send(to, Message::Prepare(prepare.clone()), out);
            }
            if let Some(commit) = commit {
                self.send(to, Message::Commit(commit.clone()), out);
            }
        }
    }

    pub(super) fn on_fetch_decisions(
        &self,
        to: NodeId,
        mut after: Sequence,
        out: &mut Effects<Pbft>,
    ) {
        let mut decisions = Vec::new();
        let mut bytes = 0;
        while decisions.len() < DECISIONS_MAX
            && bytes < REQUEST_BYTES_MAX.min(self.config.log.append_bytes_max)
            && let Some(proof) = self.decisions.get(&after.next())
        {
            after = after.next();
            let batch = proof.proposal().and_then(|proposal| self.batch(after, proposal.digest));
            bytes += batch.map_or(0, Batch::size);
            decisions.push(Decision { proof: proof.clone(), batch: batch.cloned() });
        }
        if !decisions.is_empty() {
            self.send(to, Message::Decisions(decisions), out);
        }
    }

    /// Adopts decisions that this replica has missed, and asks for more while it lags.
    pub(super) fn on_decisions(
        &mut self,
        from: NodeId,
        decisions: Vec<Decision>,
        out: &mut Effects<Pbft>,
    ) {
        // All peers answer each request. Only an answer to an earlier request shows a slow link.
        let first = decisions.first().and_then(|decision| decision.proof.proposal());
        if first.is_some_and(|first| first.sequence <= self.retry.asked_after) {
            self.retry.patience.on_late_answer();
        }
        let before = self.executed;
        for Decision { proof, batch } in decisions.into_iter().take(DECISIONS_MAX) {
            let Some(PrePrepare { sequence, .. }) = proof.proposal().copied() else { break };
            if sequence > self.executed && !self.decisions.contains_key(&sequence) {
                if !self.config.proves_decision(&proof) {
                    break;
                }
                self.store_decision(sequence, proof, out);
            }
            if let Some(batch) = batch {
                self.on_batch(sequence, batch, out);
            }
        }
        self.execute(out);
        if self.executed > before && self.executed < self.watermark.sequence() {
            self.send(from, Message::FetchDecisions(self.executed), out);
        }
    }

    pub(super) fn on_fetch_batch(
        &self,
        to: NodeId,
        sequence: Sequence,
        digest: Digest,
        out: &mut Effects<Pbft>,
    ) {
        if let Some(batch) = self.batch(sequence, digest) {
            self.send(to, Message::Batch(sequence, batch.clone()), out);
        }
    }

    /// Stores a batch if it is the decided one.
    pub(super) fn on_batch(&mut self, sequence: Sequence, batch: Batch, out: &mut Effects<Pbft>) {
        let Some(digest) = self.missing_batch(sequence) else { return };
        if digest == batch.digest() {
            self.store_batch(sequence, digest, batch, out);
            self.execute(out);
        }
    }
}
