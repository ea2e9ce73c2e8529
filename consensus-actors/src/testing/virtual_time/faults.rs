//! Faults of a cluster: crashes, network partitions, bad disks, wrong clocks, and paused nodes.

use std::{rc::Rc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    disk::PlannedFailure,
    machines::{Machines, is_client},
    network::{Odds, PartitionMode},
    random::Random,
};

/// Nodes that faults can strike.
pub(super) trait Cluster {
    /// The unit of the lengths of faults.
    const ELECTION_TIMEOUT: Duration;

    fn machines(&self) -> &Machines;

    /// Returns the nodes that are meant to run.
    fn nodes(&self) -> Vec<u64>;

    /// Returns a node that leads some group.
    fn a_leader(&self, random: &mut Random) -> Option<u64>;

    /// Starts a node that is not running.
    async fn restart(self: &Rc<Self>, node: u64);
}

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Crash,
    PowerLoss,
    AllCrash,
    BadDisk(PlannedFailure),
    LeaderIsolated,
    Split,
    OneWay,
    BadNetwork,
    Cut,
    FullDisk,
    SlowDisk,
    ClockJump,
    Pause,
    /// A node is down for as long as the other faults last.
    LongAbsence,
    /// Half of the nodes are down, so the directory has no majority, but some regions may have one.
    HalfCrash,
    /// The link between a leader and one other node is cut.
    OneLink,
    /// The links of one node are slow.
    SlowLink,
    /// A disk takes several election timeouts for each sync.
    StalledDisk,
    /// All clocks are ahead, and are corrected later.
    AllClocksAhead,
}

/// The faults for which the tests of a single group are made.
const OF_ONE_GROUP: [Fault; 16] = [
    Fault::Crash,
    Fault::PowerLoss,
    Fault::AllCrash,
    Fault::BadDisk(PlannedFailure::FailedWrite),
    Fault::BadDisk(PlannedFailure::FailedSync),
    Fault::BadDisk(PlannedFailure::PowerBeforeSync),
    Fault::BadDisk(PlannedFailure::PowerAfterSync),
    Fault::LeaderIsolated,
    Fault::Split,
    Fault::OneWay,
    Fault::BadNetwork,
    Fault::Cut,
    Fault::FullDisk,
    Fault::SlowDisk,
    Fault::ClockJump,
    Fault::Pause,
];

impl Fault {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        OF_ONE_GROUP.into_iter().chain([
            Self::LongAbsence,
            Self::HalfCrash,
            Self::OneLink,
            Self::SlowLink,
            Self::StalledDisk,
            Self::AllClocksAhead,
        ])
    }
}

/// How a fault ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Start(u64),
    Heal,
    GoodNetwork,
    FastLinks(u64),
    Room(u64),
    /// The power fails while the disk is full. Everything that did not fit is lost.
    PowerLoss(u64),
    RoomForAll,
    AllLosePower,
    FastDisk(u64),
    RightClocks,
}

/// The greatest error of a wall clock. It is too small for sessions and keys to expire, so if one
/// does, there is a bug.
pub(super) const CLOCK_ERROR_MAX: u64 = 6 * 3_600 * 1_000;

/// The least and the greatest rate of a slow link, in bytes a second.
pub(super) const SLOW_RATES: (u64, u64) = (12_000, 40_000);

/// How long a cluster with one group has faults.
const FAULTS_LAST: Duration = Duration::from_secs(600);

/// Causes random faults for ten minutes, and then ends all of them.
pub(super) async fn inject_faults(cluster: &Rc<impl Cluster>, mut random: Random) {
    // Each run has only some kinds of faults, since one kind can hide the effects of another.
    let kinds = OF_ONE_GROUP.into_iter().filter(|_| random.chance(600)).collect();
    Faults::new(cluster, kinds, random).rage(FAULTS_LAST).await;
    end_all_faults(cluster).await;
}

/// Ends all faults but wrong clocks, and starts all nodes that are not running.
pub(super) async fn end_all_faults(cluster: &Rc<impl Cluster>) {
    let machines = cluster.machines();
    machines.network.heal();
    machines.network.set_odds(Odds::default());
    for node in cluster.nodes() {
        machines.network.set_rate(node, None);
        let disk = machines.disk(node);
        disk.set_full(false);
        disk.set_sync_delay(Duration::ZERO);
        disk.set_congested(false);
        disk.cancel_failure();
    }
    for node in cluster.nodes() {
        start_if_stopped(cluster, node, true).await;
    }
}

pub(super) async fn start_if_stopped(cluster: &Rc<impl Cluster>, node: u64, loses_power: bool) {
    if cluster.nodes().contains(&node) && cluster.machines().process(node).is_none() {
        cluster.machines().crash(node, loses_power);
        cluster.restart(node).await;
    }
}

/// The faults that a cluster has at present.
pub(super) struct Faults<C> {
    cluster: Rc<C>,
    kinds: Vec<Fault>,
    random: Random,
    ends: Vec<(Instant, End)>,
}

impl<C: Cluster> Faults<C> {
    pub(super) fn new(cluster: &Rc<C>, kinds: Vec<Fault>, random: Random) -> Self {
        Self { cluster: Rc::clone(cluster), kinds, random, ends: Vec::new() }
    }

    /// Begins and ends random faults for some time. The last ones go on.
    pub(super) async fn rage(&mut self, duration: Duration) {
        let until = Instant::now() + duration;
        while Instant::now() < until {
            sleep(self.election_timeouts(100, 1_200)).await;
            for node in self.cluster.nodes() {
                let is_start_planned = self.ends.iter().any(|(_, end)| *end == End::Start(node));
                if self.machines().process(node).is_none() && !is_start_planned {
                    let loses_power = self.random.chance(500);
                    self.machines().crash(node, loses_power);
                    let due = Instant::now() + self.election_timeouts(0, 3_000);
                    self.ends.push((due, End::Start(node)));
                }
            }
            let now = Instant::now();
            let due = Vec::from_iter(self.ends.extract_if(.., |(due, _)| *due <= now));
            for (_, end) in due {
                self.end(end).await;
            }
            if self.random.chance(600) {
                self.strike();
            }
        }
    }

    /// Begins one fault of a random kind.
    pub(super) fn strike(&mut self) {
        if self.kinds.is_empty() {
            return;
        }
        let fault = self.random.pick(&self.kinds);
        let lasts = match fault {
            Fault::LongAbsence => self.election_timeouts(10_000, 40_000),
            // A node needs some time to notice these.
            Fault::FullDisk | Fault::SlowLink if self.kinds.contains(&Fault::LongAbsence) => {
                self.election_timeouts(200, 30_000)
            }
            _ => self.election_timeouts(200, 5_000),
        };
        let ends = self.begin(fault);
        self.ends.extend(ends.into_iter().map(|end| (Instant::now() + lasts, end)));
    }

    /// Lets the present faults last. Only those end that would let progress depend on luck: lost
    /// frames, planned crashes, and clocks that are all ahead. Some nodes that are down come back,
    /// also over slow links, and have to catch up under the remaining faults.
    pub(super) async fn freeze(&mut self) {
        self.end(End::GoodNetwork).await;
        self.machines().network.cut_both_ways();
        if self.ends.iter().any(|(_, end)| *end == End::RightClocks) {
            self.end(End::RightClocks).await;
        }
        for node in self.cluster.nodes() {
            self.machines().disk(node).cancel_failure();
            if self.machines().process(node).is_none() && self.random.chance(400) {
                if self.kinds.contains(&Fault::SlowLink) && self.random.chance(700) {
                    self.slow_down(node);
                }
                self.end(End::Start(node)).await;
            }
        }
    }

    fn machines(&self) -> &Machines {
        self.cluster.machines()
    }

    /// Draws a time between two limits, which are in thousandths of an election timeout.
    fn election_timeouts(&mut self, least: u64, most: u64) -> Duration {
        C::ELECTION_TIMEOUT * self.random.between(least, most) as u32 / 1_000
    }

    /// Counts a fault, and writes it into the timeline.
    fn record(&self, what: &'static str, nodes: &[u64]) {
        self.machines().count(what);
        tracing::info!(target: "fault", "{what} {nodes:?}");
    }

    /// Starts a fault. Returns how to end it, if it does not end by itself.
    fn begin(&mut self, fault: Fault) -> Vec<End> {
        let node = self.random.pick(&self.cluster.nodes());
        match fault {
            Fault::Crash
            | Fault::PowerLoss
            | Fault::AllCrash
            | Fault::LongAbsence
            | Fault::HalfCrash => return self.crash(fault, node),
            Fault::BadDisk(failure) => {
                tracing::info!(target: "fault", "{failure:?} is planned [{node}]");
                self.cluster.machines().disk(node).plan_failure(failure, self.random.between(1, 8));
            }
            Fault::LeaderIsolated | Fault::Split | Fault::OneWay | Fault::OneLink => {
                return Vec::from_iter(self.partition(fault, node));
            }
            Fault::BadNetwork => {
                self.record("bad network", &[]);
                let odds = Odds {
                    loss: self.random.between(0, 150),
                    delay: self.random.between(0, 400),
                    delay_max: self.election_timeouts(2, 1_000).as_millis() as u64,
                };
                self.machines().network.set_odds(odds);
                return vec![End::GoodNetwork];
            }
            Fault::SlowLink => {
                self.slow_down(node);
                return vec![End::FastLinks(node)];
            }
            Fault::Cut => {
                let other = self.random.pick(&self.endpoints());
                if self.random.chance(500) {
                    self.machines().network.cut(node, other);
                } else if other != node {
                    self.machines().network.cut_within_frame(node, other);
                }
            }
            Fault::FullDisk | Fault::SlowDisk | Fault::StalledDisk => {
                return vec![self.impair_disk(fault, node)];
            }
            Fault::ClockJump => {
                let offset = self.random.between(0, 2 * CLOCK_ERROR_MAX);
                self.record("clock jump", &[node]);
                self.machines().set_wall(node, offset as i64 - CLOCK_ERROR_MAX as i64);
            }
            Fault::AllClocksAhead => {
                let offset = self.random.between(0, CLOCK_ERROR_MAX) as i64;
                self.record("all clocks ahead", &[]);
                self.cluster
                    .nodes()
                    .iter()
                    .for_each(|node| self.machines().set_wall(*node, offset));
                return vec![End::RightClocks];
            }
            Fault::Pause => {
                if let Some(process) = self.machines().process(node) {
                    self.record("pause", &[node]);
                    process.run_state.pause(self.election_timeouts(40, 1_800));
                }
            }
        }
        Vec::new()
    }

    fn crash(&mut self, fault: Fault, node: u64) -> Vec<End> {
        let mut all = self.cluster.nodes();
        let (what, victims) = match fault {
            // After this fault all logs are read again from their beginning. This takes time, so
            // the fault is made less often.
            Fault::AllCrash if self.random.chance(500) => return Vec::new(),
            Fault::AllCrash => ("crash of all nodes", all),
            Fault::HalfCrash => {
                self.random.shuffle(&mut all);
                all.truncate(all.len().div_ceil(2));
                ("crash of half the nodes", all)
            }
            _ if self.machines().process(node).is_none() => return Vec::new(),
            // Otherwise all nodes would soon be away.
            Fault::LongAbsence
                if all.iter().any(|node| self.machines().process(*node).is_none()) =>
            {
                return Vec::new();
            }
            Fault::LongAbsence => ("long absence", vec![node]),
            Fault::PowerLoss => ("power loss", vec![node]),
            _ => ("crash", vec![node]),
        };
        self.record(what, &victims);
        let loses_power = match fault {
            Fault::Crash => false,
            Fault::PowerLoss => true,
            _ => self.random.chance(500),
        };
        victims.iter().for_each(|node| self.machines().crash(*node, loses_power));
        // Any other node is started again after a short time.
        if fault == Fault::LongAbsence { vec![End::Start(node)] } else { Vec::new() }
    }

    fn impair_disk(&mut self, fault: Fault, node: u64) -> End {
        if fault != Fault::FullDisk {
            let (what, delay) = match fault {
                Fault::StalledDisk => ("disk stalled", self.election_timeouts(2_000, 6_000)),
                _ => ("disk slow", self.election_timeouts(4, 300)),
            };
            self.record(what, &[node]);
            self.machines().disk(node).set_sync_delay(delay);
            return End::FastDisk(node);
        }
        if self.random.chance(300) {
            self.record("all disks filled", &[]);
            self.cluster.nodes().iter().for_each(|node| self.machines().disk(*node).set_full(true));
            return self.random.pick(&[End::RoomForAll, End::AllLosePower]);
        }
        self.record("disk filled", &[node]);
        self.machines().disk(node).set_full(true);
        self.random.pick(&[End::Room(node), End::PowerLoss(node)])
    }

    fn slow_down(&mut self, node: u64) {
        let rate = self.random.between(SLOW_RATES.0, SLOW_RATES.1);
        self.record("slow link", &[node]);
        self.machines().network.set_rate(node, Some(rate));
    }

    /// Returns all possible ends of connections: nodes and external clients.
    fn endpoints(&self) -> Vec<u64> {
        self.cluster.nodes().into_iter().chain(self.machines().clients()).collect()
    }

    fn partition(&mut self, fault: Fault, node: u64) -> Option<End> {
        let mut side = self.endpoints();
        // Some clients are isolated together with the leader. They use it for as long as it
        // considers itself the leader.
        side.retain(|end| match fault {
            Fault::LeaderIsolated => is_client(*end) && self.random.chance(500),
            Fault::OneLink => false,
            _ => self.random.chance(500),
        });
        if matches!(fault, Fault::LeaderIsolated | Fault::OneLink) {
            side.push(self.cluster.a_leader(&mut self.random)?);
        }
        let mut others = if fault == Fault::OneLink { vec![node] } else { self.endpoints() };
        others.retain(|end| !side.contains(end));
        let mut pairs = Vec::new();
        for one in &side {
            for other in &others {
                pairs.push((*one, *other));
                if fault != Fault::OneWay {
                    pairs.push((*other, *one));
                }
            }
        }
        match fault {
            Fault::LeaderIsolated => self.record("leader isolated", &side),
            Fault::OneWay => self.record("parted one way", &side),
            Fault::OneLink => self.record("one link cut", &[side, others].concat()),
            _ => self.record("split", &side),
        }
        let mode = self.random.pick(&[PartitionMode::Lose, PartitionMode::Hold]);
        self.machines().network.partition(&pairs, mode);
        Some(End::Heal)
    }

    async fn end(&self, end: End) {
        tracing::info!(target: "fault", "ends with {end:?}");
        let machines = self.machines();
        let nodes = match end {
            End::Room(node) | End::PowerLoss(node) => vec![node],
            _ => self.cluster.nodes(),
        };
        match end {
            End::Start(node) => start_if_stopped(&self.cluster, node, false).await,
            End::Heal => machines.network.heal(),
            End::GoodNetwork => machines.network.set_odds(Odds::default()),
            End::FastLinks(node) => machines.network.set_rate(node, None),
            End::Room(_) | End::RoomForAll => {
                nodes.into_iter().for_each(|node| machines.disk(node).set_full(false));
            }
            End::PowerLoss(_) | End::AllLosePower => {
                for node in nodes {
                    machines.crash(node, true);
                    machines.disk(node).set_full(false);
                }
            }
            End::FastDisk(node) => machines.disk(node).set_sync_delay(Duration::ZERO),
            End::RightClocks => nodes.into_iter().for_each(|node| machines.set_wall(node, 0)),
        }
    }
}
