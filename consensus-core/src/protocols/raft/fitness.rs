//! Whether a replica is fit to lead: its priority, its disk, and whether its process is about to
//! end.
//!
//! A replica is unfit while its disk has been writing the same record for an election timeout, and
//! once its process is about to end. Its answers to heartbeats contain its priority, or state that
//! it is unfit. An unfit replica does not campaign. A leader transfers leadership on its own when
//! its disk stalls, or to a follower of higher priority that has answered for ten election
//! timeouts. If all followers are slow too, it bears with its disk for longer.
//!
//! Fitness does not affect safety. Priorities only change election timeouts, and a transfer
//! (`raft/transfer.rs`) is an election that the leader tells a follower to start. One part of
//! transfers does affect safety: voters give up their loyalty to the leader for such an election. A
//! leader that cancelled a transfer therefore holds no lease until it has committed an entry that
//! it appended after the order to campaign.

use std::time::Duration;

use super::{Raft, config::Config, state::State};
use crate::{
    base::time::Time,
    contract::process::{Effects, Ticket, Token},
    protocols::leadership::election_timeouts,
};

/// If all disks are slow, an election takes long and gains nothing. So a leader then gives up its
/// office only after so many election timeouts.
pub(super) const HUNG_TIMEOUTS: u32 = 4;

/// After a write of a quarter of an election timeout, a disk counts as slow for so many timeouts.
const SLOW_TIMEOUTS: u32 = 10;

/// A follower that has not answered after `SLOW_AFTER` intervals is slow for `SLOW_INTERVALS`.
const SLOW_AFTER: u32 = 2;
const SLOW_INTERVALS: u32 = 100;

/// A leader's memory of whether a follower has lately been late, because of its link or its disk.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Slowness {
    intervals_left: u32,
}

impl Slowness {
    pub(super) fn is_slow(self) -> bool {
        self.intervals_left > 0
    }

    pub(super) fn on_interval(&mut self, intervals_waited: u32) {
        self.intervals_left = self.intervals_left.saturating_sub(1);
        if intervals_waited >= SLOW_AFTER {
            self.intervals_left = SLOW_INTERVALS;
        }
    }
}

/// It only delays a transfer, so an exhaustive search need not tell its values apart.
impl std::hash::Hash for Slowness {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}

/// The reasons why a replica is unfit to lead.
#[derive(Clone, Debug, Default)]
pub(super) struct Fitness {
    /// Whether the process is about to end.
    resigned: bool,
    /// The record that the disk is writing, if any.
    pending: Option<PendingWrite>,
    /// Until this time, the disk counts as slow.
    slow_until: Time,
    /// The read round of the last heartbeat.
    last_round: u64,
}

/// A record that is being written.
#[derive(Clone, Copy, Debug)]
struct PendingWrite {
    token: Token,
    checked_at: Time,
    duration: Duration,
}

impl State {
    /// Measures how long the disk has been writing the same record.
    pub(super) fn track_disk_write(&mut self, now: Time) {
        let Some(token) = self.barrier() else {
            self.fitness.pending = None;
            return;
        };
        let fresh = PendingWrite { token, checked_at: now, duration: Duration::ZERO };
        let durable = self.durable();
        let pending = self.fitness.pending.filter(|pending| pending.token > durable);
        // If the process was paused, the pause does not count: the disk may have worked meanwhile.
        let longest = self.config.heartbeat();
        self.fitness.pending = Some(pending.map_or(fresh, |pending| {
            let passed = now.since(pending.checked_at).min(longest);
            PendingWrite { checked_at: now, duration: pending.duration + passed, ..pending }
        }));
        let timeout = self.config.election_timeout();
        if self.has_disk_stalled_for(timeout / 4) {
            self.fitness.slow_until = now + timeout * SLOW_TIMEOUTS;
        }
    }

    pub(super) fn is_disk_slow(&self, now: Time) -> bool {
        now < self.fitness.slow_until
    }

    /// Notes the read round of a heartbeat. Returns whether reads wait for the answer, and a slow
    /// disk would hold it back.
    pub(super) fn note_round(&mut self, now: Time, round: u64) -> bool {
        let is_new = round > std::mem::replace(&mut self.fitness.last_round, round);
        is_new && self.is_disk_slow(now)
    }

    /// Returns how much longer a leader waits for answers to its heartbeats. Those wait for the
    /// disks of the followers, which are probably slow if this disk is and their nodes are up.
    pub(super) fn grace_for_slow_disks(&self, now: Time) -> Duration {
        let are_disks_slow = self.is_disk_slow(now)
            && self.membership().reached_by_majority(|node| self.is_present(node));
        let timeouts = if are_disks_slow { HUNG_TIMEOUTS - 1 } else { 0 };
        self.config.election_timeout() * timeouts
    }

    /// Tells whether the disk has been writing the same record for an election timeout. A full disk
    /// does not count: the replica then refuses commands, but still serves reads.
    pub fn disk_stalls(&self) -> bool {
        self.has_disk_stalled_for(self.config.election_timeout())
    }

    pub(super) fn has_disk_stalled_for(&self, time: Duration) -> bool {
        let stalls = |pending: PendingWrite| pending.duration >= time;
        !self.storage_full() && self.fitness.pending.is_some_and(stalls)
    }

    /// Notes that the process is about to end. This replica no longer campaigns.
    pub(super) fn resign(&mut self) {
        self.fitness.resigned = true;
    }

    /// Notes that the process is about to end, on a replica that has no leadership to transfer.
    pub(super) fn on_resign(&mut self, ticket: Ticket, out: &mut Effects<Raft>) {
        self.resign();
        out.push(crate::contract::process::Effect::Done { ticket });
    }

    /// Returns the priority with which this replica would take over from a leader, or `None` while
    /// it is unfit. A replica with a full disk takes no commands, so it does not take over. It
    /// still campaigns if there is no leader, since reads need one, too.
    pub(crate) fn offered_priority(&self) -> Option<u8> {
        if self.storage_full() { None } else { self.effective_priority() }
    }

    /// Returns the priority with which this replica would lead, or `None` while it is unfit.
    pub(super) fn effective_priority(&self) -> Option<u8> {
        let unfit = self.fitness.resigned || self.disk_stalls();
        (!unfit).then_some(self.config.priority())
    }
}

impl Config {
    /// Returns the shortest time without a leader after which this replica campaigns, and the
    /// length of the random delay that is added. See
    /// [`Builder::priority`](super::Builder::priority).
    ///
    /// Priorities need pre-vote. Without pre-vote, a replica that cannot win still raises the term
    /// when it campaigns. If it always campaigns first, the replicas that could win are always one
    /// term behind.
    pub(super) fn election_timeouts(&self) -> (Duration, Duration) {
        if !self.pre_vote() {
            return (self.election_timeout(), self.election_timeout());
        }
        election_timeouts(self.election_timeout(), self.priority())
    }
}
