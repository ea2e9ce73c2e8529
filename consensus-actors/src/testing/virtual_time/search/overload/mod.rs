//! The run of a cluster on a busy or slow day. It checks `docs/failures.md#overload`.
//!
//! Virtual time has no processor that could be the limit, so links, disks and locks are. The
//! cluster has the real timing and the real limits, and runs the program in `market.rs`.

pub(super) mod callers;
pub(super) mod fairness;
pub(super) mod hangs;
pub(super) mod market;
pub(super) mod rates;

use std::{env, rc::Rc, time::Duration};

use self::callers::Load;
use super::{plan::Plan, service::Service};
use crate::{
    config::protocols::Protocol,
    testing::virtual_time::{faults::Cluster, random::Random},
};

/// What a node lets each group start before it has learned its limit.
const FIRST_WINDOW_BYTES: u64 = 16 << 10;

/// What limits the cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bottlenecks {
    /// In bytes a second.
    pub(super) link_rate: u64,
    pub(super) sync_delay: Duration,
    pub(super) proposals_max: u64,
}

impl Bottlenecks {
    pub(super) const USUAL: Self =
        Self { link_rate: 100_000, sync_delay: Duration::from_millis(20), proposals_max: 16_384 };

    pub(super) fn choose(protocol: Protocol, random: &mut Random) -> Self {
        // Under EPaxos, an entry waits for its owner's sync and then for that of a peer.
        let sync_ms_max = if protocol.is_leaderless() { 20 } else { 40 };
        Self {
            link_rate: random.between(60_000, 300_000),
            sync_delay: Duration::from_millis(random.between(5, 40).min(sync_ms_max)),
            ..Self::USUAL
        }
    }

    pub(super) fn plan(self) -> Plan {
        Plan { bottlenecks: Some(self), has_name_list: false, groups: 2, ..Plan::lean(3) }
    }
}

pub(super) fn slow_down(service: &Service) {
    let bottlenecks = service.plan.bottlenecks.expect("the plan is one of overload");
    for node in service.nodes() {
        service.machines.network.set_rate(node, Some(bottlenecks.link_rate));
        service.machines.disk(node).set_sync_delay(bottlenecks.sync_delay);
    }
}

/// Speeds up the links that cannot carry the first windows of all groups and nodes in a second.
/// On those, `docs/failures.md#overload` promises no times after a sudden overload.
fn make_room_for_first_windows(service: &Service) {
    let plan = &service.plan;
    let bottlenecks = plan.bottlenecks.expect("the plan is one of overload");
    let rate = bottlenecks.link_rate.max(plan.groups * plan.nodes * FIRST_WINDOW_BYTES);
    for node in service.nodes() {
        service.machines.network.set_rate(node, Some(rate));
    }
}

/// Returns the load that `NODE_LOAD` names. The run then checks only the rates of that load.
fn chosen_load() -> Option<Load> {
    let name = env::var("NODE_LOAD").ok()?;
    let load = Load::ALL.into_iter().find(|load| format!("{load:?}").starts_with(&name));
    Some(load.expect("NODE_LOAD names one of `Load::ALL`, such as Commands"))
}

pub(super) async fn play(service: &Rc<Service>, random: &mut Random) {
    slow_down(service);
    service.machines.count("overload");
    if let Some(load) = chosen_load() {
        return rates::check(service, load).await;
    }
    rates::check(service, random.pick(&Load::ALL)).await;
    fairness::check_reads(service).await;
    fairness::check_payout(service).await;
    fairness::check_repeats(service).await;
    // Once a database has hung for a second, each node starts four windows of its transactions.
    make_room_for_first_windows(service);
    hangs::check(service).await;
    slow_down(service);
    fairness::check_abandoned(service).await;
}
