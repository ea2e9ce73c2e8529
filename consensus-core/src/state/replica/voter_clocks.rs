//! The time with which commands are stamped. It is never later than the clocks of a majority of the
//! voters.
//!
//! If a leader used its own clock and that clock was wrong, the idempotency keys and sessions of
//! all clients could expire. So each node reports its clocks, and the node that stamps a command
//! uses the latest time that a majority of the voters has reached. Of three clocks that is the
//! middle one; of two, the slower one.
//!
//! * The clock reading of a peer is advanced by the monotonic time since it was received, also
//!   while the peer is down.
//! * A voter may have reported no reading, because it was always down. It
//!   counts as the slowest known clock. If no other voter has reported a reading, this node's own
//!   clock is used.
//! * Witnesses vote, so their clocks count. The clocks of learners do not.
//! * With one or two voters, no majority is right if one clock is wrong. In such groups, a clock
//!   that is set forward while its node runs counts as if it had not been changed. If it stays so
//!   for [`SETTLED`], the leader advances the time in the log with an entry that makes no key or
//!   session older.
//! * If the time in the log is already ahead of the clocks, it advances more slowly until they have
//!   caught up, by default at half their speed. So it never stops, and nothing expires early.

use std::time::Duration;

#[cfg(feature = "mutants")]
use super::wrong;
use crate::{
    base::{
        bug_switch::{Bugs, mutant},
        sorted::SortedMap,
        time::{Time, WallTime},
    },
    contract::membership::{Membership, voters::NodeId},
    state::mutant::Mutant,
};

/// How long clocks that were set forward must stay so before a group of one or two voters uses
/// their time.
pub const SETTLED: Duration = Duration::from_secs(300);

/// The maximum by which time in the log may stay behind such clocks.
const BEHIND_MAX: Duration = Duration::from_secs(1);

/// The clocks of a node at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockReading {
    /// The wall clock.
    pub wall: WallTime,
    /// The wall clock at the start of the process, plus the monotonic time since then.
    pub steady: WallTime,
}

/// The clocks of a group's voters, as far as a node knows them.
#[derive(Clone, Debug)]
pub struct VoterClocks {
    node: NodeId,
    membership: Membership,
    peers: SortedMap<NodeId, Origins>,
    /// The time that the wall clocks of a majority have reached.
    walls: MajorityClock,
    /// The same without the changes of clocks that were set forward; `None` in groups of more than
    /// two voters.
    steady: Option<MajorityClock>,
    /// The last time that was returned, in nanoseconds, and when it was returned; `None` unless it
    /// is ahead of the clocks.
    ahead: Option<(i64, Time)>,
    /// By how many percent the time is slowed while it is ahead.
    slew: u8,
    /// The time by the wall clocks of a majority when the last time stamp was made.
    last_walls: WallTime,
    /// Since when time in the log has been behind clocks that were set forward.
    behind_since: Option<Time>,
    #[cfg_attr(not(feature = "mutants"), expect(dead_code))]
    bugs: Bugs<Mutant>,
}

/// The time that a clock showed when this host's monotonic clock started, in nanoseconds since
/// 1970.
type Origin = i64;

/// The number of nanoseconds in a millisecond.
const NANOSECONDS: i64 = 1_000_000;

/// The origins of a node's clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Origins {
    wall: Origin,
    /// The lower one of the origins of the steady clock and the wall clock.
    steady: Origin,
}

impl Origins {
    fn new(reading: ClockReading, at: Time) -> Self {
        let origin = |shown| since_1970(shown).saturating_sub(nanoseconds(at));
        let wall = origin(reading.wall);
        let steady = origin(reading.steady);
        Self { wall, steady: steady.min(wall) }
    }
}

/// The time that a majority of the voters has reached, as a function of this node's own clock: the
/// own clock's time, limited to the range from `earliest` to `latest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MajorityClock {
    earliest: Origin,
    latest: Origin,
}

impl MajorityClock {
    /// Uses this node's own clock without a limit.
    const OWN: Self = Self { earliest: Origin::MIN, latest: Origin::MAX };

    fn with_own(self, own: Origin) -> Origin {
        own.clamp(self.earliest, self.latest)
    }
}

impl VoterClocks {
    pub(crate) const DEFAULT_SLEW: u8 = 50;

    /// Creates the clocks of `node` before it has received a reading from any peer.
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            membership: Membership::default(),
            peers: SortedMap::new(),
            walls: MajorityClock::OWN,
            steady: None,
            ahead: None,
            slew: Self::DEFAULT_SLEW,
            last_walls: WallTime::default(),
            behind_since: None,
            bugs: Bugs::default(),
        }
    }

    /// Enables a known bug, for tests that must detect it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn with_mutant(self, mutant: Mutant) -> Self {
        self.with_bugs(Bugs::only(mutant))
    }

    pub(crate) fn with_slew(self, percent: u8) -> Self {
        Self { slew: percent.min(Self::DEFAULT_SLEW), ..self }
    }

    pub(crate) fn with_bugs(self, bugs: Bugs<Mutant>) -> Self {
        Self { bugs, ..self }
    }

    /// Sets the voters, and the last clock reading of each peer with the time when it was received.
    ///
    /// Between two calls the clocks are assumed to run on. So a host calls this several times per
    /// election timeout, and when another node becomes leader.
    pub fn update(
        &mut self,
        membership: &Membership,
        readings: impl IntoIterator<Item = (NodeId, ClockReading, Time)>,
    ) {
        self.membership = membership.clone();
        let readings = readings.into_iter().filter(|(peer, ..)| membership.is_voter(*peer));
        self.peers =
            readings.map(|(peer, reading, at)| (peer, Origins::new(reading, at))).collect();
        self.peers.remove(&self.node);

        let halves = [membership.voters(), membership.outgoing()];
        let is_small = halves.iter().any(|half| (1..=2).contains(&half.voters().len()));
        self.walls = self.majority_clock(|origins| origins.wall);
        self.steady = is_small.then(|| self.majority_clock(|origins| origins.steady));
    }

    fn majority_clock(&self, of: impl Fn(&Origins) -> Origin) -> MajorityClock {
        if self.membership.voters().is_empty() {
            return MajorityClock::OWN;
        }
        // This node's own clock can move the result only within a fixed range. Its limits are the
        // results for the lowest and the highest possible own clock.
        let slowest = self.peers.values().map(&of).min();
        let reached = |own: Origin| {
            let votes = self.membership.is_voter(self.node);
            let unreported =
                slowest.map_or(own, |slowest| if votes { slowest.min(own) } else { slowest });
            self.membership.reached_by_majority(|voter| match self.peers.get(&voter) {
                Some(origins) => of(origins),
                None if voter == self.node => own,
                None => unreported,
            })
        };
        MajorityClock { earliest: reached(Origin::MIN), latest: reached(Origin::MAX) }
    }

    /// Returns the time with which to stamp a command at `now`; no command may have a later time.
    /// `own` is the reading of this node's clocks, and `log` is the time in the log.
    pub fn stamp(&mut self, now: Time, own: ClockReading, log: WallTime) -> WallTime {
        mutant! { if let Some(stamp) = wrong::own_clock_stamped(self.bugs, &own) { return stamp } }
        let own = Origins::new(own, now);
        let walls = self.walls.with_own(own.wall).saturating_add(nanoseconds(now));
        let shown = match self.steady {
            Some(steady) => steady.with_own(own.steady).saturating_add(nanoseconds(now)),
            None => walls,
        };
        let log = since_1970(log);
        if log <= shown {
            self.ahead = None;
            return wall_time(shown);
        }

        let (last, at) = self.ahead.unwrap_or((log, now));
        let passed = nanoseconds(now) - nanoseconds(at);
        // While the time is behind clocks that were set forward, it advances at full speed.
        let next = last.saturating_add(passed).min(walls);
        let slowed = (i128::from(passed) * i128::from(100 - self.slew) / 100) as i64;
        let next = next.max(last.saturating_add(slowed)).max(log);
        self.last_walls = wall_time(walls);
        self.ahead = Some((next, now));
        wall_time(next)
    }

    /// Counts on from the time in the log, instead of the last time stamp.
    pub(crate) fn count_from(&mut self, log: WallTime, now: Time) {
        self.ahead = Some((since_1970(log), now));
    }

    /// Returns whether the last time stamp was ahead of the clocks, because the log is.
    pub(crate) fn is_ahead(&self) -> bool {
        self.ahead.is_some()
    }

    /// Returns what the wall clocks showed at the last time stamp, if the log was ahead of them.
    pub(crate) fn walls_behind_log(&self) -> Option<WallTime> {
        self.ahead.map(|_| self.last_walls)
    }

    /// Returns whether the wall clocks of a majority of the voters have reached `time`.
    pub(crate) fn have_reached(&self, time: WallTime, now: Time, own: ClockReading) -> bool {
        let walls =
            self.walls.with_own(Origins::new(own, now).wall).saturating_add(nanoseconds(now));
        time <= wall_time(walls)
    }

    /// Returns the time to which the leader must [advance](super::GroupCommand::Advance) the log.
    /// `None` unless the group has one or two voters whose clocks were set forward [`SETTLED`] ago.
    ///
    /// The leader's host calls this regularly, with the same arguments as [`stamp`](Self::stamp).
    pub fn advance(&mut self, now: Time, own: ClockReading, log: WallTime) -> Option<WallTime> {
        let stamped = self.stamp(now, own, log);
        let walls =
            self.walls.with_own(Origins::new(own, now).wall).saturating_add(nanoseconds(now));
        let walls = wall_time(walls);
        if self.steady.is_none() || walls.since(stamped) <= BEHIND_MAX {
            self.behind_since = None;
            return None;
        }
        let since = *self.behind_since.get_or_insert(now);
        (now.since(since) >= SETTLED).then(|| {
            self.behind_since = None;
            walls
        })
    }
}

fn nanoseconds(time: Time) -> i64 {
    i64::try_from(time.since(Time::ZERO).as_nanos()).unwrap_or(i64::MAX)
}

/// Returns `time` in nanoseconds since 1970; a time after the year 2262 is limited to that year.
fn since_1970(time: WallTime) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX).saturating_mul(NANOSECONDS)
}

fn wall_time(nanoseconds: i64) -> WallTime {
    WallTime(u64::try_from(nanoseconds / NANOSECONDS).unwrap_or_default())
}
