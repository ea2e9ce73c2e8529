//! The faults of machines and links, for the simulation of a service and the search over whole nodes.
//!
//! A [`Fault`] is a kind. Drawing its victims and its strength gives [`Outage`]s, which know how to
//! begin and to end. The simulations decide only which kind strikes when, and for how long.

mod outage;

use std::{rc::Rc, time::Duration};

pub(crate) use self::outage::Outage;
#[cfg(test)]
pub(crate) use self::outage::{end_all_faults, start_if_stopped};
use super::{
    disk::PlannedFailure,
    machines::{Machines, is_client},
    network::{Odds, PartitionMode},
    random::Random,
};

const HOUR_MS: u64 = 3_600_000;

/// The greatest error of a wall clock, in milliseconds. It is too small for sessions and keys to
/// expire, so if one does, there is a bug.
pub(crate) const CLOCK_ERROR_MAX: u64 = 6 * HOUR_MS;

/// The least and the greatest rate of a slow link, in bytes a second.
pub(crate) const SLOW_RATES: (u64, u64) = (12_000, 40_000);

/// Nodes that faults can strike.
pub(crate) trait Cluster {
    fn machines(&self) -> &Machines;

    /// Returns the nodes that are meant to run.
    fn nodes(&self) -> Vec<u64>;

    /// Returns the unit of delays.
    fn election_timeout(&self) -> Duration;

    /// Returns a node whose loss is the most likely to show a bug, such as a leader.
    fn busy_node(&self, random: &mut Random) -> Option<u64>;

    /// Starts a node that is not running.
    fn restart(self: &Rc<Self>, node: u64);

    /// Adds a line to the report of the run.
    fn report_fault(&self, text: String);

    /// Draws a time between two limits, which are in thousandths of an election timeout.
    fn draw_time(&self, least: u64, most: u64, random: &mut Random) -> Duration {
        self.election_timeout() * random.between(least, most) as u32 / 1_000
    }
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Crash,
    PowerLoss,
    AllCrash,
    /// Half of the nodes are down, so the directory has no majority, but some regions may have one.
    HalfCrash,
    /// A busy node crashes, or seldom all nodes do.
    BusyNodeCrash,
    /// A node goes down while all others run.
    LongAbsence,
    Pause,

    LeaderIsolated,
    /// A node loses most of its links, or all of them.
    NodeCutOff,
    Split,
    OneWay,
    /// The link between a leader and one other node is cut.
    OneLink,
    /// Frames are lost and delayed.
    BadNetwork,
    /// Frames are only delayed.
    LateFrames,
    /// The links of one node carry few bytes a second.
    SlowLink,
    /// A connection is reset, perhaps in the middle of a frame.
    Cut,

    BadDisk(PlannedFailure),
    /// One disk is full, or all are. The power may fail before there is room again.
    FullDisk,
    /// One disk is full, and then has room again.
    OneFullDisk,
    SlowDisk,
    /// A disk takes several election timeouts for each sync.
    StalledDisk,

    /// A clock is wrong by up to [`CLOCK_ERROR_MAX`].
    ClockJump,
    /// A clock is wrong by up to an hour.
    SmallClockJump,
    AllClocksAhead,
}

impl Fault {
    /// Draws the details of a fault, and counts it. It strikes `node`, unless it chooses its own
    /// victims. The result is empty if the fault does not strike now.
    pub(crate) fn draw(
        self,
        cluster: &impl Cluster,
        node: u64,
        random: &mut Random,
    ) -> Vec<Outage> {
        Draw { cluster, node, random }.outages(self)
    }
}

/// What the details of one fault are drawn from.
struct Draw<'a, C> {
    cluster: &'a C,
    node: u64,
    random: &'a mut Random,
}

impl<C: Cluster> Draw<'_, C> {
    fn outages(&mut self, fault: Fault) -> Vec<Outage> {
        let node = self.node;
        let is_down = |node| self.cluster.machines().process(node).is_none();
        match fault {
            Fault::Crash | Fault::PowerLoss | Fault::Pause if is_down(node) => Vec::new(),
            Fault::Crash => self.counted("crash", Outage::Crash { node, loses_power: false }),
            Fault::PowerLoss => {
                self.counted("power loss", Outage::Crash { node, loses_power: true })
            }
            // All logs are then read again, which takes time. So this fault strikes less often.
            Fault::AllCrash if self.random.chance(500) => Vec::new(),
            Fault::AllCrash => self.crash_together("crash of all nodes", self.cluster.nodes()),
            Fault::HalfCrash => self.crash_half(),
            Fault::BusyNodeCrash => self.crash_busy_node(),
            // Otherwise all nodes would soon be away.
            Fault::LongAbsence if self.cluster.nodes().into_iter().any(is_down) => Vec::new(),
            Fault::LongAbsence => self.crash_together("long absence", vec![node]),
            Fault::Pause => self.counted("pause", Outage::Pause { node }),

            Fault::LeaderIsolated => self.isolate_leader(),
            Fault::NodeCutOff => self.cut_node_off(),
            Fault::Split => self.split("split", false),
            Fault::OneWay => self.split("parted one way", true),
            Fault::OneLink => self.cut_one_link(),
            Fault::BadNetwork => {
                let loss = self.random.between(0, 150);
                let delay = self.random.between(0, 400);
                let delay_max = self.cluster.draw_time(2, 1_000, self.random).as_millis() as u64;
                self.counted("bad network", Outage::BadNetwork(Odds { loss, delay, delay_max }))
            }
            Fault::LateFrames => {
                let delay_max = self.cluster.draw_time(20, 400, self.random).as_millis() as u64;
                let odds = Odds { loss: 0, delay: 200, delay_max };
                self.counted("late frames", Outage::BadNetwork(odds))
            }
            Fault::SlowLink => {
                let rate = self.random.between(SLOW_RATES.0, SLOW_RATES.1);
                self.counted("slow link", Outage::SlowLink { node, rate })
            }
            // The network and the disks count these two, since they may never take effect.
            Fault::Cut => {
                let other = self.random.pick(&self.endpoints());
                let reset = Outage::Reset { node, other, tears_frame: self.random.chance(500) };
                Vec::from_iter((other != node).then_some(reset))
            }
            Fault::BadDisk(failure) => {
                vec![Outage::BadDisk { node, failure, operations: self.random.between(1, 8) }]
            }

            Fault::FullDisk => self.fill_disks(),
            Fault::OneFullDisk => {
                self.counted("disk filled", Outage::FullDisk { node, ends_in_power_loss: false })
            }
            Fault::SlowDisk => self.delay_syncs("disk slow", 10, 300),
            Fault::StalledDisk => self.delay_syncs("disk stalled", 2_000, 6_000),

            Fault::ClockJump => self.set_clock(CLOCK_ERROR_MAX),
            Fault::SmallClockJump => self.set_clock(HOUR_MS),
            Fault::AllClocksAhead => self.advance_all_clocks(),
        }
    }

    fn counted(&self, event: &'static str, outage: Outage) -> Vec<Outage> {
        self.cluster.machines().count(event);
        vec![outage]
    }

    fn crash_together(&mut self, event: &'static str, victims: Vec<u64>) -> Vec<Outage> {
        self.cluster.machines().count(event);
        let loses_power = self.random.chance(500);
        victims.into_iter().map(|node| Outage::Crash { node, loses_power }).collect()
    }

    fn crash_half(&mut self) -> Vec<Outage> {
        let mut victims = self.cluster.nodes();
        self.random.shuffle(&mut victims);
        victims.truncate(victims.len().div_ceil(2));
        self.crash_together("crash of half the nodes", victims)
    }

    fn crash_busy_node(&mut self) -> Vec<Outage> {
        self.cluster.machines().count("crash of a busy node");
        let victims = if self.random.chance(80) {
            self.cluster.nodes()
        } else {
            vec![self.cluster.busy_node(self.random).unwrap_or(self.node)]
        };
        let crash = |node| Outage::Crash { node, loses_power: self.random.chance(300) };
        victims.into_iter().map(crash).collect()
    }

    /// Returns all possible ends of connections: nodes and external clients.
    fn endpoints(&self) -> Vec<u64> {
        self.cluster.nodes().into_iter().chain(self.cluster.machines().clients()).collect()
    }

    fn isolate_leader(&mut self) -> Vec<Outage> {
        // Some clients are isolated together with the leader. They use it for as long as it
        // considers itself the leader.
        let mut side = self.endpoints();
        side.retain(|end| is_client(*end) && self.random.chance(500));
        let Some(leader) = self.cluster.busy_node(self.random) else { return Vec::new() };
        side.push(leader);
        self.partition("leader isolated", side, self.endpoints(), false)
    }

    fn cut_node_off(&mut self) -> Vec<Outage> {
        let mut others = self.cluster.nodes();
        others.retain(|other| *other != self.node && self.random.chance(850));
        self.partition("node cut off", vec![self.node], others, false)
    }

    fn split(&mut self, event: &'static str, is_one_way: bool) -> Vec<Outage> {
        let mut side = self.endpoints();
        side.retain(|_| self.random.chance(500));
        self.partition(event, side, self.endpoints(), is_one_way)
    }

    fn cut_one_link(&mut self) -> Vec<Outage> {
        let Some(leader) = self.cluster.busy_node(self.random) else { return Vec::new() };
        self.partition("one link cut", vec![leader], vec![self.node], false)
    }

    fn partition(
        &mut self,
        event: &'static str,
        side: Vec<u64>,
        mut others: Vec<u64>,
        is_one_way: bool,
    ) -> Vec<Outage> {
        others.retain(|end| !side.contains(end));
        let mode = self.random.pick(&[PartitionMode::Lose, PartitionMode::Hold]);
        self.counted(event, Outage::Partition { side, others, is_one_way, mode })
    }

    fn fill_disks(&mut self) -> Vec<Outage> {
        let (event, victims) = if self.random.chance(300) {
            ("all disks filled", self.cluster.nodes())
        } else {
            ("disk filled", vec![self.node])
        };
        self.cluster.machines().count(event);
        let ends_in_power_loss = self.random.chance(500);
        victims.into_iter().map(|node| Outage::FullDisk { node, ends_in_power_loss }).collect()
    }

    fn delay_syncs(&mut self, event: &'static str, least: u64, most: u64) -> Vec<Outage> {
        let sync_delay = self.cluster.draw_time(least, most, self.random);
        self.counted(event, Outage::SlowDisk { node: self.node, sync_delay })
    }

    fn set_clock(&mut self, error_max_ms: u64) -> Vec<Outage> {
        let error_ms = self.random.between(0, error_max_ms) as i64 * self.random.pick(&[-1, 1]);
        self.counted("clock jump", Outage::WrongClock { node: self.node, error_ms })
    }

    fn advance_all_clocks(&mut self) -> Vec<Outage> {
        self.cluster.machines().count("all clocks ahead");
        let error_ms = self.random.between(0, CLOCK_ERROR_MAX) as i64;
        self.cluster.nodes().into_iter().map(|node| Outage::WrongClock { node, error_ms }).collect()
    }
}
