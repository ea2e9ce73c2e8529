//! How a leader counts the promises of its voters (dissertation 6.4.1). `lease.rs` describes
//! leases.

use std::time::Duration;

use super::{leader::Leader, mutant::Mutant, state::State};
use crate::{members::NodeId, time::Time};

impl Leader {
    /// Gives the heartbeats that are about to be sent a new round, and records the time of that
    /// round. Only with leases, which count from the time when a heartbeat was sent.
    pub(super) fn start_lease_round(&mut self, state: &mut State, now: Time) {
        let Some(length) = state.promise() else { return };
        if self.reads.round() <= state.lease.rounds.latest() {
            self.reads.advance();
        }
        state.lease.rounds.begin(self.reads.round(), now, length);
    }

    /// Records the promise in a voter's answer to the heartbeats of `round`.
    pub(super) fn on_promise(
        &self,
        state: &mut State,
        now: Time,
        (voter, round, promise): (NodeId, u64, Option<Duration>),
    ) {
        let blind = state.has_bug(Mutant::LeaseCountsUnpromised);
        let promise = promise.or_else(|| state.promise().filter(|_| blind));
        // The shorter of the two declared lengths applies.
        let (Some(own), Some(theirs)) = (state.promise(), promise) else { return };
        let Some(sent) = state.lease.rounds.began(round) else { return };
        let from = if state.has_bug(Mutant::LeaseTimedAtAnswer) { now } else { sent };
        let until = state.lease.promised.entry(voter).or_default();
        *until = (*until).max(from + own.min(theirs));
    }

    /// Tells whether the leader may answer lease reads without contacting other nodes.
    pub(super) fn can_answer_from_lease(&self, state: &State, now: Time) -> bool {
        let last = self.check_quorum.last_check(state.config.election_timeout());
        let now = if state.has_bug(Mutant::LeaseCheckedByTimer) { last } else { now };
        state.holds_lease(now)
    }
}
