//! Leases: while no other replica can be elected, the leader answers reads from its own state
//! (dissertation 6.4.1).
//!
//! For an election timeout after a message of its leader, a voter refuses its vote to other
//! candidates. With leases, its answer to each heartbeat states how long the leader may rely on
//! this. The leader counts that time from when it *sent* the heartbeat, since the answer may have
//! taken long. While the promises of a majority last, no other replica is elected, even if a later
//! term spreads meanwhile. The number of a heartbeat's round tells the leader when it was sent, so
//! messages contain no clock times.
//!
//! Two clocks never run at exactly the same rate. A lease is therefore shorter than the voters'
//! loyalty, by the configured limit on clock drift. Reads that must not depend on that limit should
//! be linearizable ones.
//!
//! A promise survives a restart of the voter: after a restart it refuses other candidates for an
//! election timeout (RAFT-P20). Voters do accept a candidate that the leader told to campaign, so
//! no lease is valid while such a campaign is possible (RAFT-P19, L4). The lease is checked for
//! each read, with a time that was read after the read arrived. An earlier or a periodic check
//! could answer from a lease that has expired since (RAFT-P18).
//!
//! How a leader counts the promises of its voters (dissertation 6.4.1). `lease.rs` describes
//! leases.

use std::time::Duration;

use super::{config::Config, leader::Leader, mutant::Mutant, state::State};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{log::Index, membership::voters::NodeId, read::ReadLevel},
    protocols::leadership::{HeartbeatRounds, lease_length},
};

/// The leader's record of its voters' promises. Empty until the replica leads.
#[derive(Clone, Debug, Default)]
pub(super) struct Lease {
    /// The first entry of the leader's term.
    noop: Index,
    pub(super) rounds: HeartbeatRounds,
    /// Until when each follower refuses its vote to others, by this replica's clock.
    pub(super) promised: SortedMap<NodeId, Time>,
}

impl Lease {
    /// Starts a leader's term with `noop` as its first entry.
    pub(super) fn begin(noop: Index) -> Self {
        Self { noop, ..Self::default() }
    }

    /// Forgets the promises of nodes that are no longer members.
    pub(super) fn retain_members(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.promised.retain(|node, _| is_member(*node));
    }
}

impl Config {
    /// Returns how long another member may rely on this replica to refuse other candidates, by
    /// that member's clock.
    fn lease_length(&self) -> Duration {
        let drift = self.clock_drift();
        lease_length(self.election_timeout(), drift)
    }
}

impl State {
    /// Returns how long a leader may rely on this voter to refuse other candidates, or
    /// `None` without leases.
    pub(super) fn promise(&self) -> Option<Duration> {
        self.config.lease().then(|| self.config.lease_length())
    }

    /// Returns until when no other replica can be elected, as far as this leader knows, or `None`
    /// if it cannot know. The time is in the past if voters have stopped answering.
    pub(super) fn lease_until(&self) -> Option<Time> {
        if !self.config.lease() || self.leader() != Some(self.id()) {
            return None;
        }
        // Until an entry of this term is committed, the commit index may be too low (RAFT-P16).
        if self.committed() < self.lease.noop {
            return None;
        }
        if self.may_be_succeeded() && !self.has_bug(Mutant::LeaseThroughTransfer) {
            return None;
        }
        let promised = &self.lease.promised;
        Some(self.quorum().reached(|node| {
            if node == self.id() {
                Time::MAX
            } else {
                promised.get(&node).copied().unwrap_or_default()
            }
        }))
    }

    /// Tells whether a lease may confirm reads of this level.
    pub(super) fn allows_lease(&self, level: ReadLevel) -> bool {
        match level {
            ReadLevel::Lease => true,
            ReadLevel::Linearizable | ReadLevel::Stale { .. } | ReadLevel::After { .. } => false,
        }
    }

    /// Tells whether no other replica can have been elected by `now`. `now` must not be earlier
    /// than the arrival of the read.
    pub(super) fn holds_lease(&self, now: Time) -> bool {
        self.lease_until().is_some_and(|until| now < until)
    }
}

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
        voter: NodeId,
        round: u64,
        promise: Option<Duration>,
    ) {
        // The shorter of the two declared lengths applies.
        let (Some(own), Some(theirs)) = (state.promise(), promise) else { return };
        let Some(sent) = state.lease.rounds.began(round) else { return };
        let until = state.lease.promised.entry(voter).or_default();
        *until = (*until).max(sent + own.min(theirs));
    }

    /// Tells whether the leader may answer lease reads without contacting other nodes.
    pub(super) fn can_answer_from_lease(&self, state: &State, now: Time) -> bool {
        state.holds_lease(now)
    }
}
