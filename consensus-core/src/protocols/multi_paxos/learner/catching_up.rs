//! Catching up: a learner that lacks chosen values requests them from other learners. They answer
//! with the values, or with a snapshot if they have discarded them.

use std::time::Duration;

use super::Learner;
use crate::{
    base::{patience::Patience, time::Time},
    contract::{
        log::Index,
        membership::voters::NodeId,
        process::{Effect, Effects},
    },
    protocols::multi_paxos::{Message, Role, Value, Values},
};

/// What a learner lacks, and when it asks for it.
#[derive(Clone, Debug, Default)]
pub(super) struct CatchUp {
    /// The last slot that is known to be chosen.
    wanted: Index,
    /// When to send the next request; `None` if no slot is known to be missing.
    ask_at: Option<Time>,
    /// The number of requests in a row without a useful answer.
    unanswered_asks: usize,
    pub(super) patience: Patience,
}

impl CatchUp {
    /// Notes that slots up to here are chosen.
    pub(super) fn want(&mut self, upto: Index) {
        self.wanted = self.wanted.max(upto);
    }

    /// Notes that slots up to `chosen` are known.
    pub(super) fn progress(&mut self, chosen: Index, now: Time) {
        self.unanswered_asks = 0;
        let is_behind = chosen < self.wanted;
        self.ask_at = if is_behind { self.ask_at.map(|at| at.max(now)) } else { None };
    }
}

impl Learner {
    /// Requests missing slots from other learners. It waits a little first, since the values may
    /// already be in flight.
    pub(super) fn catch_up(&mut self, now: Time, out: &mut Effects<Role>) {
        let lacks = self.catch_up.wanted > self.chosen || self.snapshots.is_lost();
        let lacks = lacks || self.has_lost_leader(now);
        if !lacks || self.behind {
            self.catch_up.ask_at = None;
            self.catch_up.patience = Patience::default();
            return;
        }
        if self.is_fetching(now) {
            return;
        }
        let pause = self.config.heartbeat();
        let due = *self.catch_up.ask_at.get_or_insert(now + pause / 2);
        if now < due {
            return;
        }
        self.catch_up.ask_at = Some(now + pause + self.extra_wait());
        if let Some(other) = self.next_to_ask() {
            self.ask(other, out);
        }
        self.catch_up.unanswered_asks += 1;
    }

    /// Returns how much longer than usual an answer may take, because the link is slow.
    pub(super) fn extra_wait(&self) -> Duration {
        self.catch_up.patience.extra(self.config.heartbeat())
    }

    /// Returns whether this node is not a voter and receives nothing from a leader. Perhaps it has
    /// become the only voter without knowing it. Then no other node can campaign and tell it.
    fn has_lost_leader(&self, now: Time) -> bool {
        !self.membership.is_voter(self.config.id())
            && now.since(self.last_leader_report) >= 2 * self.config.election_timeout()
    }

    /// Returns the node to ask: first the leader that knows most, then the other nodes in turn.
    fn next_to_ask(&self) -> Option<NodeId> {
        let own = self.config.id();
        let knows = self.watermarks.highest_with_ballot();
        let leader = knows.map(|(ballot, _)| ballot.node).filter(|node| *node != own);
        // Includes the leader, since all other known members may be gone.
        let others: Vec<NodeId> =
            self.membership.members().chain(leader).filter(|node| *node != own).collect();
        if leader.is_some() && self.catch_up.unanswered_asks == 0 {
            return leader;
        }
        // After each request without an answer, the next node has its turn.
        others.get(self.catch_up.unanswered_asks % others.len().max(1)).copied()
    }

    fn ask(&self, other: NodeId, out: &mut Effects<Role>) {
        let first = self.chosen.next();
        let state = self.snapshots.is_lost();
        let message = Message::Learn { first, state };
        out.push(Effect::Send { to: self.config.learner(other), message, after: None });
    }

    /// Sends another learner the chosen values from `first` on, or offers a snapshot.
    pub(super) fn on_learn(
        &mut self,
        now: Time,
        from: NodeId,
        first: Index,
        state: bool,
        out: &mut Effects<Role>,
    ) {
        if self.snapshots.is_lost() {
            return;
        }
        if state || first <= self.slots.base() {
            return self.offer(now, from, first, out);
        }
        let values = self.values_from(first);
        let message = Message::Learned { first, values, chosen: self.chosen };
        out.push(Effect::Send { to: self.config.learner(from), message, after: None });
    }

    /// Returns the chosen values from `first` on that fit into a message.
    fn values_from(&self, first: Index) -> Values {
        let mut values = Vec::new();
        let mut bytes = 0;
        let bytes_max = self.config.accept_bytes_max();
        for run in self.slots.from(first) {
            for (slot, value) in (run.first.0..).zip(run.values()) {
                if slot > self.chosen.0 || bytes >= bytes_max {
                    return values.into();
                }
                bytes += value.size() + Value::BESIDES_COMMAND;
                values.push(value.clone());
            }
        }
        values.into()
    }

    /// Handles chosen values from another learner, and requests more if there are more.
    pub(super) fn on_learned(
        &mut self,
        now: Time,
        from: NodeId,
        first: Index,
        values: Values,
        chosen: Index,
        out: &mut Effects<Role>,
    ) {
        if self.behind || self.snapshots.is_lost() {
            return;
        }
        let before = self.chosen;
        if first <= before && !values.is_empty() {
            self.catch_up.patience.on_late_answer();
        }
        self.learn(now, first, values, out);
        // The values themselves are certain. `chosen` is only a claim, and leads to more requests.
        if chosen.0 < u64::MAX {
            self.catch_up.want(chosen);
        }
        if self.chosen > before {
            if chosen > self.chosen && from != self.config.id() {
                self.catch_up.ask_at = Some(now + self.config.heartbeat() + self.extra_wait());
                self.ask(from, out);
            } else {
                self.report_progress(out);
            }
        }
    }
}
