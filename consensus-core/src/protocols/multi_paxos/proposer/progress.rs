//! The messages that a leader has sent to one acceptor, and the answers.

use std::collections::VecDeque;

use super::batches::{Batch, Batches};
use crate::{
    base::{
        patience::{Patience, heartbeats_to_carry},
        time::Time,
    },
    contract::{
        log::Index,
        process::{Address, Effect, Effects},
    },
    protocols::multi_paxos::{Ballot, Config, Message, Role},
};

/// After how many heartbeat intervals an unanswered Accept is treated as lost.
const LOST_AFTER: u64 = 2;

/// The leader waits longer if many bytes are unanswered or answers were late, by at most so much.
const EXTRA_INTERVALS_MAX: u32 = 8;

/// A leader's view of one acceptor.
#[derive(Clone, Debug)]
pub(super) struct Progress {
    to: Address,
    /// The first slot that was not sent yet.
    next: Index,
    /// The unanswered Accepts, in the order in which they were sent.
    unanswered: VecDeque<UnansweredAccept>,
    unanswered_bytes: usize,
    /// The last heartbeat interval in which it answered the oldest of those. While such answers
    /// come, the other Accepts are queued rather than lost, and copies of them would lengthen the
    /// queue.
    advanced_in: u64,
    patience: Patience,
    /// The last slot that it is known to have accepted.
    accepted: Index,
    /// The last slot of which it was told, outside of the regular heartbeats, that it is chosen.
    announced: Index,
    /// The latest round of heartbeats that it has answered.
    round: u64,
    /// When its last message arrived.
    last_message: Option<Time>,
}

#[derive(Clone, Debug)]
struct UnansweredAccept {
    first: Index,
    last: Index,
    bytes: usize,
    /// The heartbeat interval in which it was sent.
    interval: u64,
}

impl Progress {
    pub(super) fn begin(to: Address, next: Index) -> Self {
        Self {
            to,
            next,
            unanswered: VecDeque::new(),
            unanswered_bytes: 0,
            advanced_in: 0,
            patience: Patience::default(),
            accepted: Index::ZERO,
            announced: Index::ZERO,
            round: 0,
            last_message: None,
        }
    }

    /// Returns the latest round of heartbeats that it has answered.
    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// Returns the last slot that it is known to have accepted.
    pub(super) fn accepted(&self) -> Index {
        self.accepted
    }

    /// Returns whether it has accepted the slot `chosen` and must be told of it, and notes that.
    pub(super) fn note_announcement(&mut self, chosen: Index) -> bool {
        self.accepted >= chosen && std::mem::replace(&mut self.announced, chosen) < chosen
    }

    /// Returns when its last message arrived.
    pub(super) fn last_message(&self) -> Option<Time> {
        self.last_message
    }

    /// Notes that a message has arrived.
    pub(super) fn note_message(&mut self, now: Time) {
        self.last_message = Some(now);
    }

    /// Notes that it has answered a round of heartbeats.
    pub(super) fn on_round(&mut self, round: u64) {
        self.round = self.round.max(round);
    }

    /// Notes that it has accepted the slots from `first` to `last`.
    pub(super) fn on_accepted(&mut self, first: Index, last: Index, interval: u64) {
        self.accepted = self.accepted.max(last);
        // Usually this is the oldest one, so the search ends at once.
        let at = self.unanswered.iter().position(|sent| sent.first >= first && sent.last <= last);
        let Some(answered) = at.and_then(|at| self.unanswered.remove(at)) else {
            return self.patience.on_late_answer();
        };
        self.unanswered_bytes -= answered.bytes;
        if at == Some(0) {
            self.advanced_in = interval;
        }
        if answered.interval == interval && self.unanswered.is_empty() {
            self.patience = Patience::default();
        }
    }

    /// Sends the values that were not sent yet, while there is space in the window.
    pub(super) fn send(
        &mut self,
        (ballot, interval): (Ballot, u64),
        batches: &Batches,
        config: &Config,
        out: &mut Effects<Role>,
    ) {
        // Chosen slots are not sent any more: the acceptor's learner requests them from other
        // nodes.
        let from = self.next.max(batches.chosen().next());
        for batch in batches.from(from) {
            if !self.has_room(config) {
                return;
            }
            self.propose(ballot, interval, batch, batches.chosen(), out);
        }
    }

    /// Sends values again that have been unanswered for too long and are not chosen.
    pub(super) fn send_again(
        &mut self,
        (ballot, interval): (Ballot, u64),
        batches: &Batches,
        config: &Config,
        out: &mut Effects<Role>,
    ) {
        let for_size = heartbeats_to_carry(self.unanswered_bytes);
        let extra = for_size.max(self.patience.extra_heartbeats());
        let lost_after = LOST_AFTER + u64::from(extra.min(EXTRA_INTERVALS_MAX));
        let advanced_in = self.advanced_in;
        let late = |unanswered: &mut UnansweredAccept| {
            if unanswered.last <= batches.chosen() {
                // It is not sent again, and only has to leave the window.
                return unanswered.interval + LOST_AFTER <= interval;
            }
            unanswered.interval.max(advanced_in) + lost_after <= interval
        };
        while let Some(unanswered) = self.unanswered.pop_front_if(late) {
            self.unanswered_bytes -= unanswered.bytes;
            if let Some(batch) = batches.unchosen(unanswered.first, config.quorums().accept()) {
                self.propose(ballot, interval, batch, batches.chosen(), out);
            }
        }
    }

    fn propose(
        &mut self,
        ballot: Ballot,
        interval: u64,
        batch: &Batch,
        chosen: Index,
        out: &mut Effects<Role>,
    ) {
        let Batch { first, last, values, bytes, .. } = batch;
        let first = *first;
        let last = *last;
        let bytes = *bytes;
        let values = values.clone();
        self.next = self.next.max(last.next());
        self.unanswered.push_back(UnansweredAccept { first, last, bytes, interval });
        self.unanswered_bytes += bytes;
        let message = Message::Accept { ballot, first, values, chosen };
        out.push(Effect::Send { to: self.to, message, after: None });
    }

    fn has_room(&self, config: &Config) -> bool {
        self.unanswered.len() < config.accept_window()
            && self.unanswered_bytes < config.accept_window_bytes()
    }
}
