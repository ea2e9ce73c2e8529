//! Membership changes, as the leader carries them out: by a command that ends the ballot.
//!
//! ```text
//!   slots  ..  i-2   i-1 |   i    |  i+1    i+2  ..
//!              decided by C_old   |  decided by C_new, in a ballot of era i
//!                         stop: C_new
//! ```
//!
//! The configuration that is chosen in slot i applies to all later slots. A leader that proposes it
//! proposes nothing after it in the same ballot. Once the configuration is chosen, the leader
//! begins a ballot of the new era. So each slot has one configuration, and there are no joint ones
//! (L. Lamport, D. Malkhi, L. Zhou, "Stoppable Paxos", 2008; "Reconfiguring a State Machine",
//! 2010).

use std::collections::{BTreeSet, VecDeque};

use super::{leading::Leading, state::State};
use crate::{
    base::time::Time,
    contract::{
        error::SubmitError,
        log::Index,
        membership::{
            Membership,
            change::{Change, ChangeError, ChangeProgress, WaitingChanges},
            voters::NodeId,
        },
        process::{Effect, Effects, Submission, Ticket},
    },
    protocols::multi_paxos::{Message, Role, Value},
};

/// For how many election timeouts a leader still sends heartbeats to removed members. A leader that
/// is no longer a voter steps down after the same time at the latest.
const NOTIFY_REMOVED_TIMEOUTS: u32 = 4;

/// The state of a member, from its answers to heartbeats.
#[derive(Clone, Copy, Debug)]
pub(super) struct Follower {
    last_answer: Time,
    /// Its node knows all chosen values up to here.
    known: Index,
    /// Its node has a durable snapshot of the slots up to here.
    base: Index,
}

/// A leader's state for requested membership changes.
#[derive(Clone, Debug, Default)]
pub(super) struct Changes {
    /// Requests that wait for a configuration with the requested change.
    waiting: WaitingChanges,
    /// From then on a member that has not answered counts as down. Before, a live member may not
    /// have had time to answer this leader.
    members_known_from: Time,
    /// Recently removed members. They get heartbeats until `notify_removed_until`, so that they
    /// learn about their removal.
    removed_members: BTreeSet<NodeId>,
    notify_removed_until: Time,
    /// The latest time at which this leader steps down, if it is no longer a voter.
    steps_down_at: Option<Time>,
}

/// Commands that wait until a configuration is chosen.
#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    list: VecDeque<Submission>,
    bytes: usize,
}

/// The unfinished work of a leader, for its next ballot under a new configuration.
#[derive(Clone, Debug, Default)]
pub(super) struct Handoff {
    pub(super) queue: Queue,
    pub(super) changes: Changes,
}

impl Queue {
    /// Returns the number of waiting commands, and their size in bytes.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.list.len(), self.bytes)
    }

    /// Adds a command.
    pub(super) fn push(&mut self, submission: Submission) {
        self.bytes += submission.command.len();
        self.list.push_back(submission);
    }

    /// Takes all commands.
    pub(super) fn drain(&mut self) -> Vec<Submission> {
        self.bytes = 0;
        self.list.drain(..).collect()
    }
}

impl Handoff {
    /// Queues commands while there is space.
    pub(super) fn on_submit(
        &mut self,
        state: &State,
        submissions: Vec<Submission>,
        out: &mut Effects<Role>,
    ) {
        let limit = state.config.proposals_max();
        for submission in submissions {
            let (count, bytes) = self.queue.size();
            if count < limit && bytes < state.config.proposals_bytes_max() {
                self.queue.push(submission);
            } else {
                let ticket = submission.ticket;
                let error = SubmitError::Busy { limit };
                out.push(Effect::Answer { ticket, error });
            }
        }
    }

    /// Answers all waiting requests with an error, since this node does not lead any more. The
    /// commands were never proposed, so clients can safely repeat them.
    pub(super) fn retire(mut self, state: &State, out: &mut Effects<Role>) {
        state.refuse(self.queue.drain().into_iter().map(|submission| submission.ticket), out);
        for ticket in self.changes.waiting.drain() {
            out.push(Effect::Answer { ticket, error: SubmitError::LeadershipLost });
        }
    }
}

impl State {
    /// Gives up leadership between two configurations.
    pub(super) fn abandon_handoff(&mut self, handoff: Handoff, out: &mut Effects<Role>) {
        if self.leader == Some(self.config.id()) {
            self.follow(None, out);
        }
        handoff.retire(self, out);
    }
}

impl Changes {
    /// Continues in a new ballot. From `members_known_from` on members that have not answered count
    /// as down.
    pub(super) fn with_members_known_from(self, members_known_from: Time) -> Self {
        Self { members_known_from, ..self }
    }

    /// Returns the recently removed members.
    pub(super) fn removed_members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.removed_members.iter().copied()
    }
}

impl Leading {
    /// Begins a change, or waits for the end of an equivalent one that is under way.
    pub(super) fn on_change(
        &mut self,
        state: &mut State,
        now: Time,
        (ticket, change): (Ticket, Change),
        out: &mut Effects<Role>,
    ) {
        let begun = self.begin_change(state, now, &change, out);
        self.changes.waiting.answer_or_wait(ticket, change, begun, out);
    }

    fn begin_change(
        &mut self,
        state: &mut State,
        now: Time,
        change: &Change,
        out: &mut Effects<Role>,
    ) -> Result<ChangeProgress, SubmitError> {
        if state.storage_full {
            return Err(SubmitError::StorageFull);
        }
        if let Some(to) = state.transfers_to() {
            return Err(SubmitError::Transferring { to });
        }
        if let Some(next) = &self.next_configuration {
            // A repeated request is not a new change.
            let same = change.is_done(next);
            return if same {
                Ok(ChangeProgress::UnderWay)
            } else {
                Err(ChangeError::Underway.into())
            };
        }
        if self.chosen() < self.first_own_slot {
            return Err(ChangeError::NotReady.into());
        }
        let present = state.config.membership().clone();
        if change.is_done(&present) {
            let is_done = self.has_durable_quorum(state);
            return Ok(if is_done { ChangeProgress::Done } else { ChangeProgress::UnderWay });
        }
        let target = change.apply(&present)?;
        if target == present {
            return Ok(ChangeProgress::UnderWay);
        }
        if !self.has_durable_quorum(state) {
            return Err(ChangeError::Underway.into());
        }
        let is_early = now < self.changes.members_known_from;
        self.check_change(state, now, &present, &target)
            .map_err(|error| error.unless_early(is_early))?;
        self.configure(state, target, out);
        Ok(ChangeProgress::UnderWay)
    }

    /// Checks that the group can decide under `target`: the sizes of the quorums fit, new voters
    /// have caught up, and enough voters answer.
    fn check_change(
        &self,
        state: &State,
        now: Time,
        present: &Membership,
        target: &Membership,
    ) -> Result<(), ChangeError> {
        if target.members().any(|node| target.is_witness(node)) {
            return Err(ChangeError::NoWitnesses);
        }
        if present.voters() == target.voters() {
            return Ok(());
        }
        let voters = target.voters().voters().len();
        let quorums = state.config.quorums_of(target).map_err(|_| {
            let (prepare, accept) = state.config.quorum_sizes(target);
            ChangeError::QuorumSizes { voters, prepare, accept }
        })?;
        for node in target.voters().voters().filter(|node| !present.is_voter(*node)) {
            if !self.has_caught_up(state, now, node) {
                let matched = self.known_by(node).0;
                let last = self.chosen().0;
                return Err(ChangeError::CatchingUp { node, matched, last });
            }
        }
        let is_reachable = |node: NodeId| {
            node == state.config.id() || self.has_answered_recently(state, now, node)
        };
        let heard = target.voters().voters().filter(|node| is_reachable(*node)).count();
        if heard < quorums.prepare().max(quorums.accept()) {
            return Err(ChangeError::NoMajority { voters, heard });
        }
        Ok(())
    }

    /// Notes the progress that a member reports.
    pub(super) fn on_follower(&mut self, now: Time, from: NodeId, known: Index, base: Index) {
        let fresh = Follower { last_answer: now, known, base };
        let follower = self.followers.entry(from).or_insert(fresh);
        follower.last_answer = now;
        follower.known = follower.known.max(known);
        follower.base = follower.base.max(base);
    }

    /// Returns, for each other member, the slot up to which it knows all chosen values.
    pub(super) fn known(&self, state: &State) -> impl Iterator<Item = (NodeId, Index)> {
        let own = state.config.id();
        let others = state.config.membership().members().filter(move |node| *node != own);
        others.map(|node| (node, self.known_by(node)))
    }

    /// Returns the slot up to which a member knows all chosen values.
    pub(super) fn known_by(&self, node: NodeId) -> Index {
        self.followers.get(&node).map_or(Index::ZERO, |follower| follower.known)
    }

    fn has_answered_recently(&self, state: &State, now: Time, node: NodeId) -> bool {
        let time_limit = state.config.election_timeout();
        self.followers.get(&node).is_some_and(|follower| now < follower.last_answer + time_limit)
    }

    /// Returns whether a learner is alive and lacks so few slots that it may become a voter.
    fn has_caught_up(&self, state: &State, now: Time, learner: NodeId) -> bool {
        let slack = state.config.catch_up_slack();
        let is_close = self.known_by(learner).0.saturating_add(slack) >= self.chosen().0;
        is_close && self.has_answered_recently(state, now, learner)
    }

    /// Returns whether a quorum of the present voters has all slots up to the present configuration
    /// in durable snapshots. Then the voters of earlier configurations are no longer needed for
    /// them.
    fn has_durable_quorum(&self, state: &State) -> bool {
        let keeps = |node: &NodeId| {
            self.followers.get(node).is_some_and(|follower| follower.base >= state.era())
        };
        let kept = state.config.acceptors().filter(keeps).count();
        state.era() == Index::ZERO || kept >= state.config.quorums().accept()
    }

    /// Proposes a configuration. From then on nothing is proposed after it in this ballot.
    fn configure(&mut self, state: &State, membership: Membership, out: &mut Effects<Role>) {
        tracing::info!(membership = membership.describe(), "proposes a membership change");
        assert!(self.next_configuration.is_none(), "one configuration is proposed at a time");
        let value = Value::Membership(membership.clone());
        self.batches.push(vec![value], state.config.accept_bytes_max());
        self.next_configuration = Some(membership);
        self.configuration_slot = self.batches.last();
        self.propose(state, out);
    }

    /// Continues the changes under way: answers waiting requests, stops heartbeats to removed
    /// members, and makes voters of learners that have caught up.
    pub(super) fn advance_changes(
        &mut self,
        state: &mut State,
        now: Time,
        out: &mut Effects<Role>,
    ) {
        if self.next_configuration.is_some() || self.chosen() < self.first_own_slot {
            return;
        }
        let membership = state.config.membership();
        let awaited = !self.changes.waiting.is_empty() || membership.joining().next().is_some();
        let has_durable_quorum = awaited && self.has_durable_quorum(state);
        if has_durable_quorum {
            self.changes.waiting.answer(membership, out);
        }
        if now >= self.changes.notify_removed_until {
            self.changes.removed_members.clear();
        }
        if self.changes.steps_down_at.is_none() && !state.config.is_acceptor(state.config.id()) {
            let time_limit = state.config.election_timeout() * NOTIFY_REMOVED_TIMEOUTS;
            self.changes.steps_down_at = Some(now + time_limit);
        }
        if has_durable_quorum {
            self.promote(state, now, out);
        }
    }

    /// Returns whether this leader must step down since it is no longer a voter: all requested
    /// changes are done, or they have taken too long.
    pub(super) fn must_step_down(&self, now: Time) -> bool {
        let done = self.changes.waiting.is_empty();
        self.changes.steps_down_at.is_some_and(|due| done || now >= due)
    }

    /// Makes voters of the learners that should vote and have caught up, in one change for all that
    /// are ready.
    fn promote(&mut self, state: &State, now: Time, out: &mut Effects<Role>) {
        let present = state.config.membership().clone();
        let ready = |node: &NodeId| self.has_caught_up(state, now, *node);
        let ready: BTreeSet<NodeId> =
            present.joining().map(|(node, _)| node).filter(ready).collect();
        if ready.is_empty() || state.transfers_to().is_some() || state.storage_full {
            return;
        }
        let Ok(target) = present.with_promoted(&ready) else { return };
        if self.check_change(state, now, &present, &target).is_ok() {
            self.configure(state, target, out);
        }
    }

    /// Tells the most suitable member to campaign, since this leader steps down.
    pub(super) fn order_successor_to_campaign(
        &mut self,
        state: &State,
        now: Time,
        out: &mut Effects<Role>,
    ) {
        self.broadcast_heartbeat(state, now, out);
        if let Some(successor) = self.best_successor(state, now) {
            let message = Message::TakeOver { ballot: self.ballot() };
            out.push(Effect::Send { to: state.config.proposer(successor), message, after: None });
        }
    }

    /// Ends the ballot after the configuration in its last slot. Returns the unfinished work for
    /// the ballot that this leader begins under that configuration.
    pub(super) fn end_for_reconfiguration(
        mut self,
        state: &mut State,
        now: Time,
        out: &mut Effects<Role>,
    ) -> Handoff {
        let mut changes = std::mem::take(&mut self.changes);
        let present = state.config.membership();
        let members = self.followers.keys().copied();
        let gone: Vec<NodeId> = members.filter(|node| !present.is_member(*node)).collect();
        if !gone.is_empty() {
            changes.removed_members.extend(gone);
            let period = state.config.election_timeout() * NOTIFY_REMOVED_TIMEOUTS;
            changes.notify_removed_until = now + period;
        }
        let queue = std::mem::take(&mut self.queue);
        self.end(state, out);
        Handoff { queue, changes }
    }
}
