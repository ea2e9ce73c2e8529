//! The leader, phase 2: takes commands, assigns a slot to each, and decides which slots are chosen
//! (3).

use std::collections::{BTreeSet, VecDeque};

use super::{
    Next,
    batches::Batches,
    changes::{Changes, Follower, Handoff, Queue},
    preparing::Elected,
    progress::Progress,
    state::State,
};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        error::SubmitError,
        log::Index,
        membership::{Membership, voters::NodeId},
        process::{Effect, Effects, Submission, Ticket},
    },
    protocols::{
        leadership::{HeartbeatRounds, ReadRounds},
        multi_paxos::{Ballot, Message, Role, Value},
    },
    state::replica::GroupCommand,
};

/// The state of a proposer that leads.
#[derive(Clone, Debug)]
pub(super) struct Leading {
    ballot: Ballot,
    pub(super) batches: Batches,
    pub(super) progress: SortedMap<NodeId, Progress>,
    /// The first slot with a value of this leader's own. Once all slots up to here are chosen, so
    /// is every value that earlier leaders may have chosen.
    pub(super) first_own_slot: Index,
    /// The tickets of this ballot's commands that are not chosen yet, by ascending slot.
    tickets: VecDeque<(Index, Ticket)>,
    /// The configuration that this ballot has proposed in its last slot, if any. Nothing is
    /// proposed after it in this ballot.
    pub(super) next_configuration: Option<Membership>,
    pub(super) configuration_slot: Index,
    /// Commands that wait for the next ballot, under that configuration.
    pub(super) queue: Queue,
    pub(super) changes: Changes,
    pub(super) followers: SortedMap<NodeId, Follower>,

    pub(super) reads: ReadRounds,
    /// The times at which rounds of heartbeats began, and until when acceptors refuse other
    /// ballots.
    pub(super) rounds: HeartbeatRounds,
    pub(super) promised: SortedMap<NodeId, Time>,
    /// Whether this leader has told another node to campaign. Acceptors do not refuse that
    /// campaign, so there is no lease.
    pub(super) is_lease_void: bool,
    /// Until then this leader starts no transfer of leadership by itself.
    pub(super) no_transfer_until: Time,
    /// Since when this node's disk is full.
    pub(super) full_since: Option<Time>,
    heartbeat_due: Time,
    /// The number of heartbeat intervals so far. Additional heartbeats for reads do not count.
    interval: u64,
    interval_due: Time,
    /// The last chosen slot at the last tick. A later one is not announced yet.
    chosen_at_tick: Index,
    /// The acceptors that have answered since the last check.
    answered: BTreeSet<NodeId>,
    quorum_check_due: Time,
}

impl Leading {
    /// Becomes the leader. It proposes again the values that may have been chosen, then a no-op. If
    /// the last of these values is a configuration, nothing follows it.
    pub(super) fn begin(
        elected: Elected,
        handoff: Handoff,
        state: &mut State,
        now: Time,
        out: &mut Effects<Role>,
    ) -> Self {
        let Elected { ballot, known, values } = elected;
        let mut batches = Batches::begin(known);
        let bytes_max = state.config.accept_bytes_max();
        let next_configuration = values.last().and_then(Value::membership).cloned();
        batches.push(values, bytes_max);
        if next_configuration.is_none() {
            batches.push(vec![Value::NoOp], bytes_max);
        }
        let first_own_slot = batches.last();
        let Handoff { mut queue, changes } = handoff;
        let changes = changes.with_members_known_from(now + state.config.election_timeout());
        let waiting = queue.drain();
        let acceptors = state.config.acceptors();
        let begin = |node| (node, Progress::begin(state.config.acceptor(node), known.next()));
        let mut leading = Self {
            ballot,
            batches,
            progress: acceptors.map(begin).collect(),
            first_own_slot,
            tickets: VecDeque::new(),
            next_configuration,
            configuration_slot: first_own_slot,
            queue,
            changes,
            followers: SortedMap::new(),
            reads: ReadRounds::default(),
            rounds: HeartbeatRounds::default(),
            promised: SortedMap::new(),
            is_lease_void: false,
            no_transfer_until: now,
            full_since: None,
            heartbeat_due: now,
            interval: 0,
            interval_due: now + state.config.heartbeat(),
            chosen_at_tick: known,
            answered: BTreeSet::new(),
            quorum_check_due: now + state.config.election_timeout(),
        };
        state.become_leader(ballot, out);
        leading.broadcast_heartbeat(state, now, out);
        leading.propose(state, out);
        if !waiting.is_empty() {
            leading.on_submit(state, waiting, out);
        }
        leading
    }

    /// Returns the ballot.
    pub(super) fn ballot(&self) -> Ballot {
        self.ballot
    }

    /// Returns the last slot in which it has proposed a value.
    pub(super) fn last(&self) -> Index {
        self.batches.last()
    }

    /// Returns the slot up to which all slots are chosen.
    pub(super) fn chosen(&self) -> Index {
        self.batches.chosen()
    }

    pub(super) fn on_tick(
        &mut self,
        state: &mut State,
        now: Time,
        out: &mut Effects<Role>,
    ) -> Next {
        // If it steps down, it waits for a whole election timeout like any follower.
        state.reset_election_timer(now);
        if !self.has_quorum_support(state, now) {
            // The others may have elected another leader, and requests to this one would wait in
            // vain.
            return Next::Follow;
        }
        if now >= self.interval_due {
            self.interval_due = now + state.config.heartbeat();
            self.interval += 1;
            for progress in self.progress.values_mut() {
                let at = (self.ballot, self.interval);
                progress.send_again(at, &self.batches, &state.config, out);
                progress.send(at, &self.batches, &state.config, out);
            }
        }
        self.manage_transfer(state, now, out);
        self.advance_changes(state, now, out);
        if self.must_step_down(now) {
            self.order_successor_to_campaign(state, now, out);
            return Next::Follow;
        }
        let has_risen = self.chosen_at_tick < self.chosen();
        self.chosen_at_tick = self.chosen();
        self.announce_last_slot(state, has_risen, out);
        if self.is_heartbeat_due(now) {
            self.broadcast_heartbeat(state, now, out);
        }
        Next::Stay
    }

    /// Takes commands while there is space in the window.
    pub(super) fn on_submit(
        &mut self,
        state: &State,
        submissions: Vec<Submission>,
        out: &mut Effects<Role>,
    ) {
        let limit = state.config.proposals_max();
        let mut slot = self.batches.last();
        let mut values = Vec::with_capacity(submissions.len());
        let mut bytes = 0;
        for Submission { ticket, command } in submissions {
            let (waiting, waiting_bytes) = self.queue.size();
            let taken = self.batches.bytes() + bytes + waiting_bytes;
            let has_room =
                self.tickets.len() + waiting < limit && taken < state.config.proposals_bytes_max();
            let refusal = if state.storage_full {
                Some(SubmitError::StorageFull)
            } else if let Some(to) = state.transfers_to() {
                Some(SubmitError::Transferring { to })
            } else {
                let is_busy = state.behind || !has_room;
                (is_busy && !GroupCommand::frees_something(&command))
                    .then_some(SubmitError::Busy { limit })
            };
            if let Some(error) = refusal {
                out.push(Effect::Answer { ticket, error });
                continue;
            }
            // The new configuration decides the slots that follow, in another ballot.
            if self.next_configuration.is_some() {
                self.queue.push(Submission { ticket, command });
                continue;
            }
            slot = slot.next();
            // Earlier slots may already have a chosen value (MPX-P04).
            assert!(slot > self.first_own_slot, "new commands come after earlier slots");
            bytes += command.len();
            self.tickets.push_back((slot, ticket));
            values.push(Value::Command(command));
        }
        if !values.is_empty() {
            self.batches.push(values, state.config.accept_bytes_max());
            self.propose(state, out);
        }
    }

    pub(super) fn on_accepted(
        &mut self,
        state: &mut State,
        now: Time,
        from: NodeId,
        first: Index,
        last: Index,
        out: &mut Effects<Role>,
    ) {
        let Some(progress) = self.progress.get_mut(&from) else { return };
        if last > self.batches.last() {
            tracing::error!(%from, %last, "an acceptor reports slots that were never proposed");
            return;
        }
        progress.on_accepted(first, last, self.interval);
        progress.note_message(now);
        self.answered.insert(from);
        self.batches.accept(from, first, last);
        self.choose(state, now, out);
        self.announce_last_slot(state, false, out);
        let at = (self.ballot, self.interval);
        if let Some(progress) = self.progress.get_mut(&from) {
            progress.send(at, &self.batches, &state.config, out);
        }
    }

    /// Notes which slots are chosen, and notifies the node's learner.
    pub(super) fn choose(&mut self, state: &mut State, now: Time, out: &mut Effects<Role>) {
        let before = self.chosen();
        let own = state.config.id();
        let missed = self.batches.choose(state.config.quorums().accept(), own);
        let upto = self.chosen();
        if upto == before {
            return;
        }
        let to = state.config.learner(own);
        let mut tickets = Vec::new();
        while let Some(ticket) = self.tickets.pop_front_if(|(slot, _)| *slot <= upto) {
            tickets.push(ticket);
        }
        // Tickets first: if a command is applied before its ticket is known, no client gets the
        // result.
        let message = Message::Settled { ballot: self.ballot, upto, tickets };
        out.push(Effect::Send { to, message, after: None });
        // The node's own acceptor may have accepted nothing, if its disk is full. Then the learner
        // has the values from no other source yet.
        for (first, values) in missed {
            let message = Message::Learned { first, values, chosen: upto };
            out.push(Effect::Send { to, message, after: None });
        }
        if self.is_over() {
            // Removed members get this information from no other node.
            self.broadcast_heartbeat(state, now, out);
        }
        self.advance_reads(state, now, out);
        self.advance_changes(state, now, out);
        if self.batches.is_empty() {
            self.send_campaign_now(state, out);
        }
    }

    /// Tells the members that all slots are chosen. It waits for a tick, because a further command
    /// often comes first, and its Accept says that too. An acceptor is told once it has the values.
    /// A learner is told only when that `is_new`, and then requests them.
    fn announce_last_slot(&mut self, state: &State, is_new: bool, out: &mut Effects<Role>) {
        let chosen = self.chosen_at_tick;
        if !state.config.announces_commits() || chosen < self.last() {
            return;
        }
        for member in state.config.membership().members() {
            let is_due = match self.progress.get_mut(&member) {
                Some(progress) => progress.note_announcement(chosen),
                None => is_new,
            };
            if is_due && member != state.config.id() {
                let round = self.rounds.latest();
                let message = Message::Heartbeat { ballot: self.ballot, round, chosen };
                out.push(Effect::Send { to: state.config.acceptor(member), message, after: None });
            }
        }
    }

    /// Returns whether this ballot is over: the configuration in its last slot is chosen.
    pub(super) fn is_over(&self) -> bool {
        self.next_configuration.is_some() && self.chosen() >= self.configuration_slot
    }

    /// Returns whether the next heartbeat is due.
    pub(super) fn is_heartbeat_due(&self, now: Time) -> bool {
        now >= self.heartbeat_due
    }

    /// Sends each acceptor the values that it has not been sent yet.
    pub(super) fn propose(&mut self, state: &State, out: &mut Effects<Role>) {
        for progress in self.progress.values_mut() {
            progress.send((self.ballot, self.interval), &self.batches, &state.config, out);
        }
    }

    /// Sends a heartbeat to all members, as a new round.
    pub(super) fn broadcast_heartbeat(
        &mut self,
        state: &State,
        now: Time,
        out: &mut Effects<Role>,
    ) {
        if self.reads.round() <= self.rounds.latest() {
            self.reads.advance();
        }
        let round = self.reads.round();
        self.rounds.begin(round, now, state.config.election_timeout());
        self.heartbeat_due = now + state.config.heartbeat();
        let ballot = self.ballot;
        let chosen = self.chosen();
        let members: BTreeSet<NodeId> =
            state.config.membership().members().chain(self.changes.removed_members()).collect();
        for member in members {
            let message = Message::Heartbeat { ballot, round, chosen };
            out.push(Effect::Send { to: state.config.acceptor(member), message, after: None });
        }
    }

    /// Notes a message from an acceptor.
    pub(super) fn note_message(&mut self, from: NodeId, now: Time) -> Option<&mut Progress> {
        let progress = self.progress.get_mut(&from)?;
        progress.note_message(now);
        self.answered.insert(from);
        Some(progress)
    }

    /// Checks once per election timeout whether enough acceptors answer. Without them nothing can
    /// be chosen.
    fn has_quorum_support(&mut self, state: &State, now: Time) -> bool {
        if now < self.quorum_check_due {
            return true;
        }
        self.quorum_check_due = now + state.config.election_timeout();
        std::mem::take(&mut self.answered).len() >= state.config.quorums().accept()
    }

    /// Steps down. A later leader may still choose the values that are not chosen yet, so their
    /// outcome is unknown.
    pub(super) fn retire(mut self, state: &mut State, now: Time, out: &mut Effects<Role>) {
        if state.leader == Some(state.config.id()) {
            state.follow(None, out);
        }
        state.reset_election_timer(now);
        let queue = std::mem::take(&mut self.queue);
        let changes = std::mem::take(&mut self.changes);
        Handoff { queue, changes }.retire(state, out);
        self.end(state, out);
    }

    /// Answers all open requests.
    pub(super) fn end(mut self, state: &mut State, out: &mut Effects<Role>) {
        state.note_round(self.ballot.round);
        for (_, ticket) in self.tickets.drain(..) {
            out.push(Effect::Answer { ticket, error: SubmitError::LeadershipLost });
        }
        state.refuse(self.reads.drain(), out);
    }
}
