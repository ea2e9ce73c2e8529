//! Lost messages: each replica tells the others from time to time what it has, and they answer with
//! what it lacks.

use super::{
    Pbft,
    message::{Message, Progress, Request, Sequence, StableCheckpoint, View},
    state::State,
};
use crate::{
    error::SubmitError,
    members::NodeId,
    process::{Effect, Effects, Submission, Token},
    time::Time,
};

/// A replica that waits for nothing tells its progress once in so many retries.
const IDLE_RETRIES: u64 = 8;

/// The maximum number of positions about which a replica is told at once.
const POSITIONS_MAX: usize = 32;

impl State {
    /// Returns whether the replica's view has begun.
    pub(super) fn has_begun(&self) -> bool {
        let begun = self.new_view.as_ref().map(|it| it.body.view).unwrap_or_default();
        self.view == begun
    }

    /// Signs and keeps the commands of this node's callers, and sends them to the primary.
    pub(super) fn on_submit(&mut self, submissions: Vec<Submission>, out: &mut Effects<Pbft>) {
        for Submission { ticket, command } in submissions {
            let request = self.config.sign_request(command);
            let limit = self.config.requests_max;
            if !self.requests.add(&request, Some(ticket), limit) {
                let error = SubmitError::Busy { limit };
                out.push(Effect::Answer { ticket, error });
            } else if !self.is_primary() {
                Self::send(self.primary(), Message::Request(request), None, out);
            }
        }
    }

    /// Keeps a client's request until it is executed, and watches that the primary proposes it.
    pub(super) fn on_request(&mut self, request: &Request) {
        if !self.requests.has(request) && self.config.is_valid_request(request) {
            self.requests.add(request, None, self.config.requests_max);
        }
    }

    /// Sends all waiting requests to the primary of a new view.
    pub(super) fn send_requests(&self, out: &mut Effects<Pbft>) {
        for (_, waiting) in self.requests.after(0).filter(|_| !self.is_primary()) {
            Self::send(self.primary(), Message::Request(waiting.request.clone()), None, out);
        }
    }

    /// Sends late requests again. Those of this node's callers go to all replicas, so that they
    /// watch the primary, too.
    fn repeat_requests(&mut self, out: &mut Effects<Pbft>) {
        for (request, is_own) in self.requests.take_late() {
            let message = Message::Request(request);
            match is_own {
                true => self.send_all(&message, None, out),
                false => Self::send(self.primary(), message, None, out),
            }
        }
    }

    /// Tells the others what this replica has.
    pub(super) fn retry(&mut self, now: Time, out: &mut Effects<Pbft>) {
        if now < self.next_retry {
            return;
        }
        self.next_retry = now + self.config.retry;
        self.retries += 1;
        let open: Vec<Sequence> =
            self.slots.range(self.executed.next()..).map(|(sequence, _)| *sequence).collect();
        for sequence in open.iter().copied() {
            self.check_prepared(sequence, out);
            self.check_decided(sequence, out);
        }
        self.execute(out);
        self.fetch_batch(out);
        self.continue_transfer(out);
        let waits = !open.is_empty() || !self.requests.is_empty() || !self.has_begun();
        if waits || self.retries.is_multiple_of(IDLE_RETRIES) {
            let progress = Progress {
                view: self.view,
                has_begun: self.has_begun(),
                executed: self.executed,
                stable: self.stable.sequence(),
            };
            self.send_all(&Message::Progress(progress), None, out);
        }
        if self.requests.has_waited(now, self.view_timeout() / 2) {
            self.repeat_requests(out);
        }
    }

    /// Returns the last record, if a message that is sent now must wait for it.
    fn last_record(&self) -> Option<Token> {
        Some(self.records.last).filter(|last| *last > self.records.durable)
    }

    /// Sends a replica what it lacks.
    pub(super) fn on_progress(&self, to: NodeId, theirs: Progress, out: &mut Effects<Pbft>) {
        if theirs.view < self.view || theirs.view == self.view && !theirs.has_begun {
            self.send_view(to, out);
        }
        if theirs.stable < self.stable.sequence() {
            Self::send(to, Message::Stable(self.stable.clone()), None, out);
        }
        for votes in self.checkpoints.range(theirs.stable.next()..).map(|(_, votes)| votes) {
            if let Some(own) = votes.get(&self.config.id()) {
                Self::send(to, Message::Checkpoint(own.clone()), None, out);
            }
        }
        let is_in_view = theirs.has_begun && theirs.view == self.view;
        for (sequence, slot) in self.slots.range(theirs.executed.next()..).take(POSITIONS_MAX) {
            let decided = slot.decided.as_ref().and_then(|proof| Some((proof, proof.proposal()?)));
            if let Some((proof, proposal)) = decided {
                let batch = self.batches.get(&proposal.digest).cloned();
                Self::send(to, Message::Decided(proof.clone(), batch), self.last_record(), out);
            } else if is_in_view {
                self.send_votes(to, *sequence, out);
            }
        }
    }

    /// Sends how the present view begins: the message of its primary, or this replica's wish.
    fn send_view(&self, to: NodeId, out: &mut Effects<Pbft>) {
        let after = self.last_record();
        if !self.has_begun() {
            if let Some(change) = self.view_changes.get(&self.config.id()) {
                Self::send(to, Message::ViewChange(change.clone()), after, out);
            }
        } else if let Some(new_view) = self.new_view.as_ref().filter(|_| self.view > View(0)) {
            Self::send(to, Message::NewView(new_view.clone()), after, out);
        }
    }

    fn send_votes(&self, to: NodeId, sequence: Sequence, out: &mut Effects<Pbft>) {
        let Some(slot) = self.slots.get(&sequence) else { return };
        let after = self.last_record();
        let own_proposal = slot.accepted.as_ref().filter(|it| it.signer == self.config.id());
        if let Some(proposed) = own_proposal {
            let batch = self.batches.get(&proposed.body.digest).cloned();
            Self::send(to, Message::PrePrepare(proposed.clone(), batch), after, out);
        }
        let (prepare, commit) = slot.votes_of(self.config.id());
        if let Some(vote) = prepare {
            Self::send(to, Message::Prepare(vote.clone()), after, out);
        }
        if let Some(vote) = commit {
            Self::send(to, Message::Commit(vote.clone()), after, out);
        }
    }

    /// Adopts a stable checkpoint that another replica proves.
    pub(super) fn on_stable_proof(&mut self, proof: StableCheckpoint, out: &mut Effects<Pbft>) {
        if proof.sequence() > self.stable.sequence() && self.config.proves_checkpoint(&proof) {
            self.on_stable(proof, out);
        }
    }
}
