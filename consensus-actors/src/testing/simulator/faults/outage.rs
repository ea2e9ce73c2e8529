//! How each fault begins, ends and reads in a report. Nothing here is random.

use std::{rc::Rc, time::Duration};

use super::Cluster;
use crate::testing::simulator::{
    disk::PlannedFailure,
    network::{Odds, PartitionMode},
};

/// A fault with all its details.
#[derive(Clone, Debug)]
pub(crate) enum Outage {
    Crash { node: u64, loses_power: bool },
    Pause { node: u64 },
    Partition { side: Vec<u64>, others: Vec<u64>, is_one_way: bool, mode: PartitionMode },
    BadNetwork(Odds),
    SlowLink { node: u64, rate: u64 },
    Reset { node: u64, other: u64, tears_frame: bool },
    BadDisk { node: u64, failure: PlannedFailure, operations: u64 },
    FullDisk { node: u64, ends_in_power_loss: bool },
    SlowDisk { node: u64, sync_delay: Duration },
    WrongClock { node: u64, error_ms: i64 },
}

impl Outage {
    /// Returns the loss of all links between a node and the other nodes.
    pub(crate) fn isolation(cluster: &impl Cluster, node: u64) -> Self {
        let mut others = cluster.nodes();
        others.retain(|other| *other != node);
        Self::Partition { side: vec![node], others, is_one_way: false, mode: PartitionMode::Lose }
    }

    /// Begins the outage, and reports it. Only a pause ends by itself after `duration`. The others
    /// last until [`Self::end`].
    pub(crate) fn begin(&self, cluster: &impl Cluster, duration: Duration) {
        cluster.report_fault(self.describe(duration));
        let machines = cluster.machines();
        let network = &machines.network;
        match *self {
            Self::Crash { node, loses_power } => machines.crash(node, loses_power),
            Self::Pause { node } => {
                if let Some(process) = machines.process(node) {
                    process.run_state.pause(duration);
                }
            }
            Self::Partition { ref side, ref others, is_one_way, mode } => {
                for one in side {
                    for other in others {
                        network.partition(&[(*one, *other)], mode);
                        if !is_one_way {
                            network.partition(&[(*other, *one)], mode);
                        }
                    }
                }
            }
            Self::BadNetwork(odds) => network.set_odds(odds),
            Self::SlowLink { node, rate } => network.set_rate(node, Some(rate)),
            Self::Reset { node, other, tears_frame: true } => network.cut_within_frame(node, other),
            Self::Reset { node, other, tears_frame: false } => network.cut(node, other),
            Self::BadDisk { node, failure, operations } => {
                machines.disk(node).plan_failure(failure, operations);
            }
            Self::FullDisk { node, .. } => machines.disk(node).set_full(true),
            Self::SlowDisk { node, sync_delay } => machines.disk(node).set_sync_delay(sync_delay),
            Self::WrongClock { node, error_ms } => machines.set_wall(node, error_ms),
        }
    }

    /// Ends the outage. The end of a partition heals all links.
    pub(crate) fn end(&self, cluster: &Rc<impl Cluster>) {
        let machines = cluster.machines();
        match *self {
            Self::Crash { node, .. } => start_if_stopped(cluster, node, false),
            Self::Partition { .. } => machines.network.heal(),
            Self::BadNetwork(_) => machines.network.set_odds(Odds::default()),
            Self::SlowLink { node, .. } => machines.network.set_rate(node, None),
            Self::FullDisk { node, ends_in_power_loss } => {
                if ends_in_power_loss {
                    // Everything that did not fit is lost.
                    machines.crash(node, true);
                }
                machines.disk(node).set_full(false);
            }
            Self::SlowDisk { node, .. } => machines.disk(node).set_sync_delay(Duration::ZERO),
            Self::WrongClock { node, .. } => machines.set_wall(node, 0),
            Self::Pause { .. } | Self::Reset { .. } | Self::BadDisk { .. } => {}
        }
    }

    fn describe(&self, duration: Duration) -> String {
        match self {
            Self::Crash { node, loses_power: true } => format!("n{node} loses its power"),
            Self::Crash { node, loses_power: false } => format!("n{node} crashes"),
            Self::Pause { node } => format!("n{node} pauses for {duration:?}"),
            Self::Partition { side, others, is_one_way: true, .. } => {
                format!("the nodes {side:?} cannot send to the nodes {others:?}")
            }
            Self::Partition { side, others, is_one_way: false, .. } => match side.as_slice() {
                [node] => format!("n{node} is cut off from the nodes {others:?}"),
                _ => format!("the nodes {side:?} are cut off from the nodes {others:?}"),
            },
            Self::BadNetwork(Odds { loss: 0, .. }) => format!("links are slow for {duration:?}"),
            Self::BadNetwork(_) => format!("links lose and delay frames for {duration:?}"),
            Self::SlowLink { node, rate } => format!("the links of n{node} carry {rate} bytes/s"),
            Self::Reset { node, other, .. } => format!("n{node} loses its connection to n{other}"),
            Self::BadDisk { node, failure, .. } => format!("{failure:?} is planned for n{node}"),
            Self::FullDisk { node, .. } => format!("the disk of n{node} is full for {duration:?}"),
            Self::SlowDisk { node, .. } => format!("the disk of n{node} is slow for {duration:?}"),
            Self::WrongClock { node, error_ms } => {
                format!("the clock of n{node} is off by {error_ms} ms")
            }
        }
    }
}

/// Ends all faults but wrong clocks, and starts all nodes that are not running.
pub(crate) fn end_all_faults(cluster: &Rc<impl Cluster>) {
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
        start_if_stopped(cluster, node, true);
    }
}

pub(crate) fn start_if_stopped(cluster: &Rc<impl Cluster>, node: u64, loses_power: bool) {
    if cluster.nodes().contains(&node) && cluster.machines().process(node).is_none() {
        cluster.machines().crash(node, loses_power);
        cluster.restart(node);
    }
}
