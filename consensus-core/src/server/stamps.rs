//! The time stamps of commands. They follow the clocks of a majority of the voters.

use std::time::Duration;

use super::{Effect, Effects, Event, Now, Server};
use crate::{
    base::time::{Time, WallTime},
    state::replica::{AnyReplica, GroupCommand, VoterClocks},
};

/// The time in the log has jumped if it is this far ahead of the latest time stamp.
const JUMP_MILLISECONDS: u64 = 100;

/// Under PBFT, the primary's clock alone can put the log so far ahead, by default.
const USUAL_LEAD_MAX: Duration = Duration::from_secs(10);

pub(super) struct Stamps {
    clocks: VoterClocks,
    /// How often the peers' reports are evaluated. Their readings are advanced in between.
    interval: Duration,
    due: Time,
    latest: WallTime,
    /// When the clocks were read for `latest`. All steps at that time share the reading.
    read_at: Time,
    /// Under PBFT, the time in the log from which the stamps were last counted.
    followed: WallTime,
}

impl Stamps {
    pub(super) fn new(clocks: VoterClocks, interval: Duration) -> Self {
        Self {
            clocks,
            interval,
            due: Time::ZERO,
            latest: WallTime::default(),
            read_at: Time::ZERO,
            followed: WallTime::default(),
        }
    }

    /// Returns the time stamp for commands.
    pub(super) fn latest(&self) -> WallTime {
        self.latest
    }

    /// Returns how much time has passed since `log` that only this process knows of. That is none
    /// while the stamps follow the clocks.
    pub(super) fn unlogged(&self, log: WallTime) -> Duration {
        if self.clocks.is_ahead() { self.latest.since(log) } else { Duration::ZERO }
    }

    /// Returns how long ago the clocks were read for the latest time stamp.
    pub(super) fn age(&self, now: Time) -> Duration {
        now.since(self.read_at)
    }

    /// Makes sure that the peers' reports are evaluated before the next time stamp. The leader of a
    /// new term has received reports from a majority.
    pub(super) fn expire(&mut self) {
        self.due = Time::ZERO;
    }

    /// Returns whether the latest time stamp can be used without reading the clocks again.
    #[inline]
    pub(super) fn is_current(&self, now: Time, log: WallTime) -> bool {
        now == self.read_at && now < self.due && log <= self.latest
    }

    /// Returns whether the clocks must be read although no command needs a time stamp.
    #[inline]
    pub(super) fn is_due(&self, now: Time, log: WallTime) -> bool {
        now >= self.due || log.0.saturating_sub(self.latest.0) > JUMP_MILLISECONDS
    }

    /// Lets the stamps count on from the time in the log, if that has changed.
    fn follow(&mut self, log: WallTime, now: Time) {
        if std::mem::replace(&mut self.followed, log) != log {
            self.clocks.count_from(log, now);
        }
    }

    /// Reads the clocks. Returns whether the time stamp may have jumped.
    pub(super) fn read(&mut self, Now { time, node }: Now<'_>, log: WallTime) -> bool {
        let is_due = time >= self.due;
        if is_due {
            self.clocks.update(&node.membership(), node.peer_clocks());
            self.due = time + self.interval;
        }
        // Under PBFT, the primary's clock may have moved the time in the log far ahead.
        let has_jumped = log > self.latest;
        self.latest = self.clocks.stamp(time, node.clocks(time), log);
        self.read_at = time;
        is_due || has_jumped
    }

    /// Returns whether the voters' clocks allow the time in the log to advance to `to`.
    pub(super) fn may_advance(&self, Now { time, node }: Now<'_>, to: WallTime) -> bool {
        self.clocks.have_reached(to, time, node.clocks(time))
    }

    /// Returns the time to which the leader must advance the log, if clocks were corrected.
    pub(super) fn due_advance(&mut self, now: Now<'_>, replica: &AnyReplica) -> Option<WallTime> {
        self.clocks.advance(now.time, now.node.clocks(now.time), replica.now())
    }
}

impl<C, R> Server<C, R> {
    /// Returns how far the time in the log is ahead of the clocks of a majority of the voters.
    pub fn log_time_lead(&self, now: Time) -> Duration {
        let Some(walls) = self.stamps.clocks.walls_behind_log() else { return Duration::ZERO };
        self.replica.now().since(walls + self.stamps.age(now))
    }

    /// Returns by how many percent the time in the log is slowed while it is ahead.
    pub fn log_time_slowdown(&self) -> u8 {
        let can_pass = self.trusts_peers() || self.replica.versions().vouches_for_time();
        if can_pass { self.config.clock_slew } else { 100 }
    }

    /// Returns whether the log is ahead of the clocks, and PBFT lets its time pass. The stamps are
    /// then only estimates of the time that the next entry will get.
    pub(super) fn is_time_vouched(&self, now: Time) -> bool {
        !self.trusts_peers()
            && self.replica.versions().vouches_for_time()
            && self.log_time_lead(now) > USUAL_LEAD_MAX
    }

    /// Returns the time stamp for commands. If clocks were corrected, a leader also proposes to
    /// advance the time in the log.
    #[inline]
    pub(super) fn stamp(&mut self, now: Now<'_>, out: &mut Effects<C, R>) -> WallTime {
        let log = self.replica.now();
        if self.stamps.is_current(now.time, log) {
            return self.stamps.latest();
        }
        if self.is_time_vouched(now.time) {
            self.stamps.follow(log, now.time);
        }
        let may_have_jumped = self.stamps.read(now, log);
        if may_have_jumped {
            out.push(Effect::Note(Event::VoterTime(self.stamps.latest())));
            if self.leads()
                && self.trusts_peers()
                && let Some(to) = self.stamps.due_advance(now, &self.replica)
            {
                out.push(Effect::Note(Event::TimeAdvanced));
                self.call_group(now.time, &GroupCommand::Advance { to });
            }
        }
        self.stamps.latest()
    }
}
