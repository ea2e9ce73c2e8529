//! Discovery: the winner of an election chooses an epoch, and has a quorum accept it.

use std::hash::{Hash, Hasher};

use super::{Message, Standing, State, Vote, Zab, Zxid};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        membership::voters::NodeId,
        process::Effects,
        quorum::{Tally, Verdict},
    },
};

/// How many election timeouts discovery may take. It has four messages and two syncs in a row.
const DISCOVERY_TIMEOUTS: u32 = 3;

#[derive(Clone, Debug)]
pub(super) struct Discovery {
    pub(super) vote: Vote,
    /// The accepted epoch of each follower.
    epochs: SortedMap<NodeId, u64>,
    /// Whether this node has chosen and accepted the new epoch.
    pub(super) has_epoch: bool,
    /// The last zxid of each follower that has acknowledged it.
    pub(super) histories: SortedMap<NodeId, Zxid>,
    tally: Tally,
    sends_at: Time,
    ends_at: Time,
}

impl Discovery {
    /// Begins discovery, which fails unless it is complete by `ends_at`. The winning `vote` is kept
    /// to announce the win, and to decide who gives way if the election has had two winners.
    pub(super) fn new(state: &State, now: Time, vote: Vote) -> Self {
        Self {
            vote,
            epochs: SortedMap::new(),
            has_epoch: false,
            histories: SortedMap::new(),
            tally: Tally::default(),
            sends_at: now,
            ends_at: now + state.log.config().election_timeout() * DISCOVERY_TIMEOUTS,
        }
    }

    pub(super) fn fingerprint(&self, out: &mut impl Hasher) {
        (self.vote, &self.epochs, self.has_epoch, &self.histories).hash(out);
        self.tally.fingerprint(&|node| node, out);
    }

    /// Notes a follower's accepted epoch, and sends it the new one if that is chosen already.
    ///
    /// `advance` chooses the new epoch above all those noted, once a quorum has reported.
    pub(super) fn on_follower_info(
        &mut self,
        state: &State,
        from: NodeId,
        epoch: u64,
        out: &mut Effects<Zab>,
    ) {
        self.epochs.insert(from, epoch);
        if self.has_epoch {
            self.ask(state, from, out);
        }
    }

    /// Notes where a follower's history ends, and counts it for or against this node's epoch.
    pub(super) fn on_ack_epoch(&mut self, state: &State, from: NodeId, last: Zxid, counts: bool) {
        // A later history may have committed entries that this node lacks.
        let is_covered = last <= state.last();
        self.tally.count(from, counts && is_covered);
        self.histories.insert(from, last);
    }

    /// Chooses the new epoch once a quorum has reported its accepted ones. It is above all of them,
    /// and so above that of any earlier established leader. Requests may be lost, so they are
    /// repeated in each heartbeat interval.
    ///
    /// Returns `Won` once a quorum has accepted the epoch, so that synchronization can begin.
    /// `Lost` calls for a new election: time is up, this node cannot lead, or too many answers do
    /// not count.
    pub(super) fn advance(
        &mut self,
        state: &mut State,
        now: Time,
        out: &mut Effects<Zab>,
    ) -> Verdict {
        let could_lead = state.own_vote(false).is_some();
        if now >= self.ends_at || !could_lead {
            return Verdict::Lost;
        }
        let is_known = |node| node == state.id() || self.epochs.contains_key(&node);
        if !self.has_epoch && state.log.membership().reached_by_majority(is_known) {
            let latest_epoch = self.epochs.values().copied().fold(state.epoch(), u64::max);
            state.accept_epoch(latest_epoch + 1, Some(state.id()), out);
            self.has_epoch = true;
            self.sends_at = now;
        }
        if now >= self.sends_at {
            self.sends_at = now + state.log.config().heartbeat();
            for voter in state.log.other_voters() {
                self.ask(state, voter, out);
            }
        }
        // Like that of a follower, this node's acceptance counts only once it is durable.
        if !self.has_epoch || !state.log.is_term_durable() {
            return Verdict::Pending;
        }
        self.tally.count(state.id(), true);
        state.log.membership().verdict(&self.tally)
    }

    /// Asks a node for its next step: to accept the new epoch, or first to follow this node.
    fn ask(&self, state: &State, node: NodeId, out: &mut Effects<Zab>) {
        if self.has_epoch && self.epochs.contains_key(&node) {
            state.promise(node, Message::NewEpoch { epoch: state.epoch(), has_quorum: false }, out);
        } else {
            state.notify(node, Standing::Leading(self.vote), out);
        }
    }
}
