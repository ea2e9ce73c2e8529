//! A change of the members or their keys, from the owners' approvals to the stop.
//!
//! 1. An owner approves the next keyring by adding it to the [`KeyHistory`] of their node.
//! 2. An operator requests the change on any node. The rotation of a key needs no request.
//! 3. A stop cannot be taken back, and the group serves again only when a quorum has signed one
//!    snapshot. So a replica first takes part in a checkpoint on *trial*.
//! 4. It then signs an [`Approval`]. This makes the other approving replicas do the same.
//! 5. The approvals of a quorum are a [`Stop`]. The primary must propose it, or is replaced.
//!
//! So faulty replicas alone can neither cause nor prevent a change. `epochs.rs` describes what
//! follows the stop.

use std::{sync::Arc, time::Duration};

use super::{
    Pbft,
    epoch_proof::Stop,
    key_history::{KeyHistory, next_keyring},
    keyring::Keyring,
    keys::Digest,
    message::{Approval, Message, Signed},
    record::Record,
    state::State,
    transition::{PACKED, Transition},
};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        error::SubmitError,
        membership::{
            change::{Change, ChangeError, ChangeProgress},
            voters::NodeId,
        },
        process::{Effects, Ticket},
    },
};

/// For so many request timeouts after a replica has signed a checkpoint, it counts as the trial.
const TRIAL_TIMEOUTS: u32 = 10;

/// The progress of a change within the present epoch.
#[derive(Clone, Debug, Default)]
pub(super) struct Changes {
    /// Whether an operator has requested the approved change, here or on another node.
    is_requested: bool,
    /// The approvals of the keyring that this node's owner has approved.
    approvals: SortedMap<NodeId, Signed<Approval>>,
    /// The valid stops, by their digests. There are several only if owners have changed their minds.
    pub(super) stops: SortedMap<Digest, Stop>,
    /// Since when the present primary has had time to propose a stop.
    stop_due_since: Time,
    /// The next keyring, once a stop is executed.
    pub(super) successor: Option<Keyring>,
}

impl Changes {
    /// Gives the primary the full time again.
    pub(super) fn restart_timer(&mut self, now: Time) {
        self.stop_due_since = now;
    }
}

impl State {
    /// Returns the keyring that this node's owner approves as the next one.
    pub fn approved(&self) -> Option<&Arc<Keyring>> {
        if !self.config.byzantine.is_history_approved {
            return None;
        }
        let present = self.config.keyring();
        let history = self.config.history();
        next_keyring(history, present)
    }

    /// Takes the keys that the node's owner has put in place of the former ones.
    pub(super) fn on_keys(&mut self, history: KeyHistory) {
        let approved_before = self.approved().map(|keyring| keyring.digest());
        self.config.set_history(history);
        if self.approved().map(|keyring| keyring.digest()) != approved_before {
            self.changes.is_requested = false;
            self.changes.approvals.clear();
        }
        self.on_keys_changed();
    }

    pub(super) fn on_change(&mut self, ticket: Ticket, change: Change, out: &mut Effects<Pbft>) {
        let progress = self.begin_change(&change);
        self.epochs.waiting.answer_or_wait(ticket, change, progress, out);
        self.review_change(out);
    }

    fn begin_change(&mut self, change: &Change) -> Result<ChangeProgress, SubmitError> {
        let present = self.membership();
        if change.is_done(&present) {
            return Ok(ChangeProgress::Done);
        }
        if change.is_done(&present.after_joint()) {
            return Ok(ChangeProgress::UnderWay);
        }
        if present.is_joint() {
            return Err(ChangeError::Underway.into());
        }
        if !self.is_voter() {
            return Err(SubmitError::NotLeader { leader: None });
        }
        let wanted = change.apply_at_once(&present)?;
        let is_approved = |next: &Arc<Keyring>| next.replicas().eq(wanted.members());
        if !self.approved().is_some_and(is_approved) {
            return Err(ChangeError::NotApproved.into());
        }
        self.changes.is_requested = true;
        Ok(ChangeProgress::UnderWay)
    }

    /// Signs this replica's approval if it is due, or asks for the checkpoint that must precede it.
    pub(super) fn review_change(&mut self, out: &mut Effects<Pbft>) {
        let Some(next) = self.approved().cloned() else { return };
        let is_rotation = next.replicas().eq(self.config.keyring().replicas());
        let is_due = (self.changes.is_requested || is_rotation)
            && self.is_voter()
            && !self.has_executed_stop()
            && !self.changes.approvals.contains_key(&self.config.id());
        if !is_due {
            return;
        }
        // The replicas that approve a rotation may be the only quorum after it.
        if is_rotation && self.config.history().secret_for(&next, self.config.id()).is_none() {
            return;
        }
        if self.has_passed_trial() {
            let approval = self.config.sign(Approval(next.digest()));
            self.send_all(&Transition::Approval(approval.clone()).into(), out);
            self.count_approval(approval, &next, out);
        } else if !self.checkpoints.awaits_votes(self.now, self.config.request_timeout()) {
            self.checkpoints.is_wanted = true;
        }
    }

    /// Returns whether this process has lately saved a snapshot, and a quorum agrees on a state.
    fn has_passed_trial(&self) -> bool {
        self.checkpoints.last_signed.is_some_and(|(sequence, signed_at)| {
            let is_recent =
                self.now.since(signed_at) <= self.config.request_timeout() * TRIAL_TIMEOUTS;
            // A slow replica may always sign a checkpoint that a later one has replaced already.
            let is_replaced = sequence < self.checkpoints.latest.sequence();
            is_recent && (sequence == self.stable().sequence() || is_replaced)
        })
    }

    pub(super) fn on_approval(&mut self, approval: Signed<Approval>, out: &mut Effects<Pbft>) {
        let Some(next) = self.approved().cloned() else { return };
        if approval.body.0 != next.digest()
            || approval.signer == self.config.id()
            || self.changes.approvals.contains_key(&approval.signer)
            || !self.config.is_signed(&approval)
        {
            return;
        }
        self.changes.is_requested = true;
        self.count_approval(approval, &next, out);
        self.review_change(out);
    }

    fn count_approval(
        &mut self,
        approval: Signed<Approval>,
        next: &Keyring,
        out: &mut Effects<Pbft>,
    ) {
        self.changes.approvals.insert(approval.signer, approval);
        if self.changes.approvals.len() == self.config.quorum() {
            let approvals = self.changes.approvals.values().cloned().collect();
            self.on_stop(Stop { next: next.without_clients(), approvals }, out);
        }
    }

    /// Keeps a valid stop, and passes it on. It counts even if this node's owner has not approved.
    pub(super) fn on_stop(&mut self, stop: Stop, out: &mut Effects<Pbft>) {
        if self.changes.stops.contains_key(&stop.digest()) || !self.config.proves_stop(&stop) {
            return;
        }
        if self.changes.stops.is_empty() {
            self.changes.restart_timer(self.now);
        }
        let packed = Transition::Stop(stop.clone()).pack();
        self.persist(Record::Batch(PACKED, packed.clone()), out);
        self.send_all(&Message::Batch(PACKED, packed), out);
        self.changes.stops.insert(stop.digest(), stop);
        // The decision may have arrived before the stop.
        self.execute(out);
    }

    /// Returns the digest of a stop that the primary must propose.
    pub(super) fn due_stop(&self) -> Option<Digest> {
        self.changes.stops.keys().next().copied().filter(|_| !self.has_executed_stop())
    }

    /// Returns whether a stop has waited this long for its execution.
    pub(super) fn is_stop_overdue(&self, timeout: Duration) -> bool {
        self.due_stop().is_some() && self.now.since(self.changes.stop_due_since) >= timeout
    }

    /// Repeats what this replica knows of a change.
    pub(super) fn send_change(&self, to: NodeId, out: &mut Effects<Pbft>) {
        if let Some(own) = self.changes.approvals.get(&self.config.id()) {
            self.send(to, Transition::Approval(own.clone()).into(), out);
        }
        for stop in self.changes.stops.values() {
            self.send(to, Transition::Stop(stop.clone()).into(), out);
        }
    }
}
