//! Membership changes, as the leader carries them out (dissertation 4).
//!
//! ```text
//!             appended, decided by both halves        appended, decided by the new voters
//!   C_old ------------------------------> C_old,new ------------------------------> C_new
//! ```
//!
//! Each configuration takes effect when it is appended to the log. Only one change runs at a time.
//! None starts before the leader has committed an entry of its own term, so that it knows of
//! changes that an earlier leader started (RAFT-P13). A new leader with a joint configuration in
//! its log completes the change: the joint configuration contains the target (RAFT-P31). A change
//! that keeps the same voters takes one step, since the same majorities decide before and after it.

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
    time::Duration,
};

#[cfg(feature = "mutants")]
use super::wrong;
use super::{Raft, leader::Leader, message::Payload, state::State};
use crate::{
    base::{bug_switch::mutant, time::Time},
    contract::{
        error::SubmitError,
        membership::{
            Membership,
            change::{Change, ChangeError, ChangeProgress, WaitingChanges},
            voters::NodeId,
        },
        process::{Effects, Ticket},
    },
};

/// The leader's state of requested membership changes.
#[derive(Clone, Debug)]
pub(super) struct Changes {
    /// The requests that wait until a configuration with the requested change is committed.
    waiting: WaitingChanges,
    /// From this time on, a member without an answer counts as down. Before it, a running member
    /// may not have had the time to answer this leader.
    members_known_from: Time,
    /// Until when removed members are still sent messages, so that they learn of their removal.
    notify_removed_until: Option<Time>,
    /// When this leader steps down, since it was removed or is no longer a voter.
    steps_down_at: Option<Time>,
    /// Whether nothing is left to do until the next request.
    at_rest: bool,
}

/// For how many election timeouts a leader keeps sending to removed members.
const NOTIFY_REMOVED_TIMEOUTS: u32 = 4;

impl Changes {
    /// Starts the state of a new leader. All running members answer it within `period`.
    pub(super) fn begin(now: Time, period: Duration) -> Self {
        let members_known_from = now + period;
        Self {
            waiting: WaitingChanges::default(),
            members_known_from,
            notify_removed_until: None,
            steps_down_at: None,
            at_rest: false,
        }
    }

    /// Tells whether nothing is left to do until the next request.
    pub(super) fn is_at_rest(&self) -> bool {
        self.at_rest
    }

    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        let Self {
            waiting,
            notify_removed_until,
            steps_down_at,
            members_known_from: _,
            at_rest: _,
        } = self;
        // The tickets are enough to tell states apart: the requested changes themselves are in the
        // log.
        let tickets: Vec<Ticket> = waiting.tickets().collect();
        (tickets, notify_removed_until.is_some(), steps_down_at.is_some()).hash(out);
    }

    /// Takes the tickets of all waiting requests, since this replica no longer leads.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = Ticket> {
        self.waiting.drain()
    }

    /// Tells whether the leader must step down now.
    pub(super) fn must_step_down(&self, now: Time) -> bool {
        self.steps_down_at.is_some_and(|due| now >= due)
    }
}

impl Leader {
    /// Starts a change, or waits for the running change if that has the same result.
    pub(super) fn on_change(
        &mut self,
        state: &mut State,
        now: Time,
        ticket: Ticket,
        change: Change,
        out: &mut Effects<Raft>,
    ) {
        let begun = self.begin_change(state, now, &change, out);
        self.changes.waiting.answer_or_wait(ticket, change, begun, out);
    }

    fn begin_change(
        &mut self,
        state: &mut State,
        now: Time,
        change: &Change,
        out: &mut Effects<Raft>,
    ) -> Result<ChangeProgress, SubmitError> {
        if state.storage_full() {
            return Err(SubmitError::StorageFull);
        }
        if let Some(to) = state.transfers_to() {
            return Err(SubmitError::Transferring { to });
        }
        let present = state.membership().clone();
        if !self.is_settled(state) {
            // A repeated request for the running change is not another change.
            let same = change.is_done(&present.after_joint());
            return if same {
                Ok(ChangeProgress::UnderWay)
            } else {
                Err(ChangeError::Underway.into())
            };
        }
        self.changes.at_rest = false;
        if change.is_done(&present) {
            return Ok(ChangeProgress::Done);
        }
        if state.committed() < self.noop() {
            return Err(ChangeError::NotReady.into());
        }
        let target = change.apply(&present)?;
        if target == present {
            return Ok(ChangeProgress::UnderWay);
        }
        let is_early = now < self.changes.members_known_from;
        self.check_change(state, now, &present, &target)
            .map_err(|error| error.unless_early(is_early))?;
        self.configure(state, Self::toward(state, &target), out);
        Ok(ChangeProgress::UnderWay)
    }

    /// Tells whether the latest configuration is committed and not joint.
    fn is_settled(&self, state: &State) -> bool {
        state.membership_index() <= state.committed() && !state.membership().is_joint()
    }

    /// Checks that the group can commit under `target`: all new voters have caught up, and a
    /// majority answers (RAFT-P24).
    fn check_change(
        &self,
        state: &State,
        now: Time,
        present: &Membership,
        target: &Membership,
    ) -> Result<(), ChangeError> {
        if present.voters() == target.voters() && !target.is_witness(state.id()) {
            return Ok(());
        }
        if target.is_witness(state.id()) {
            return Err(ChangeError::WitnessLeads { node: state.id() });
        }
        for node in target.voters().voters().filter(|node| !present.is_voter(*node)) {
            if !self.has_caught_up(state, now, node) {
                let matched = self.matched(node).0;
                let last = state.log.last_index().0;
                return Err(ChangeError::CatchingUp { node, matched, last });
            }
        }
        let is_reachable = |node: NodeId| {
            node == state.id() || self.transfer_candidates.has_answered_recently(state, now, node)
        };
        let heard = target.voters().voters().filter(|node| is_reachable(*node)).count();
        if heard < target.voters().majority() {
            return Err(ChangeError::NoMajority { voters: target.voters().voters().len(), heard });
        }
        Ok(())
    }

    /// Returns the next configuration on the way to `target`.
    fn toward(state: &State, target: &Membership) -> Membership {
        mutant! { if let Some(next) = wrong::joint_skipped(state, target) { return next } }
        state.membership().next_toward(target)
    }

    /// Tells whether a learner answers and lacks few enough entries to become a voter.
    fn has_caught_up(&self, state: &State, now: Time, learner: NodeId) -> bool {
        let slack = state.config.catch_up_slack();
        let is_close = self.matched(learner).0.saturating_add(slack) >= state.log.last_index().0;
        is_close && self.transfer_candidates.has_answered_recently(state, now, learner)
    }

    /// Appends a configuration, which takes effect at once, and starts to replicate to new members.
    fn configure(&mut self, state: &mut State, membership: Membership, out: &mut Effects<Raft>) {
        tracing::info!(membership = membership.describe(), "proposes a membership change");
        self.changes.at_rest = false;
        self.append(state, vec![Payload::Membership(membership)], out);
        self.add_progress(state, out);
    }

    /// Continues a running change: leaves a committed joint configuration, answers waiting
    /// requests, and makes learners voters once they have caught up.
    pub(super) fn advance_changes(
        &mut self,
        state: &mut State,
        now: Time,
        out: &mut Effects<Raft>,
    ) {
        if self.changes.at_rest {
            return;
        }
        let at = state.membership_index();
        let is_committed = at <= state.committed();
        if !is_committed || state.committed() < self.noop() {
            return;
        }
        if state.membership().is_joint() {
            // Both halves have committed the joint configuration. Every later leader completes the
            // change (RAFT-P31, R15).
            let left = state.membership().after_joint();
            self.configure(state, left, out);
            return;
        }
        self.changes.waiting.answer(state.membership(), out);
        self.drop_removed_members(state, now, out);
        self.promote(state, now, out);
        let Changes { waiting, notify_removed_until, steps_down_at, .. } = &self.changes;
        let is_promoting = !self.is_settled(state);
        let waits =
            is_promoting || !waiting.is_empty() || state.membership().joining().next().is_some();
        self.changes.at_rest = !waits && notify_removed_until.is_none() && steps_down_at.is_none();
    }

    /// Stops replicating to removed members after a delay, and schedules this leader's own
    /// resignation if it was removed.
    fn drop_removed_members(&mut self, state: &mut State, now: Time, out: &mut Effects<Raft>) {
        let timeout = state.config.election_timeout();
        match self.changes.notify_removed_until {
            Some(until) if now < until => {}
            Some(_) => {
                self.changes.notify_removed_until = None;
                self.remove_progress(state);
            }
            None if self.progress().any(|(peer, _)| !state.membership().is_member(peer)) => {
                self.changes.notify_removed_until = Some(now + timeout * NOTIFY_REMOVED_TIMEOUTS);
            }
            None => {}
        }
        if self.changes.steps_down_at.is_none() && !state.membership().is_voter(state.id()) {
            // The followers must learn that the removal is committed before this leader steps down
            // (RAFT-P33).
            self.changes.steps_down_at = Some(now + state.config.heartbeat());
            self.broadcast_heartbeat(state, now, out);
        }
    }

    /// Makes learners voters that are to vote and have caught up, all that are ready in one change.
    fn promote(&mut self, state: &mut State, now: Time, out: &mut Effects<Raft>) {
        let present = state.membership().clone();
        let ready = |node: &NodeId| self.has_caught_up(state, now, *node);
        let ready: BTreeSet<NodeId> =
            present.joining().map(|(node, _)| node).filter(ready).collect();
        if ready.is_empty() || state.transfers_to().is_some() {
            return;
        }
        let Ok(target) = present.with_promoted(&ready) else { return };
        if self.check_change(state, now, &present, &target).is_ok() {
            self.configure(state, Self::toward(state, &target), out);
        }
    }
}
