//! The run in which the operator deploys a careless release (`program.rs`), with and without
//! crashes. It must be refused or harmless: no result that a caller was given may change
//! (`payers.rs`), and the cluster must serve again when the operator follows the nodes' advice.

mod payers;
pub(super) mod program;
mod scenarios;

use std::{rc::Rc, time::Duration};

use tokio::time::{Instant, sleep};

use self::{payers::Payers, program::Change};
use super::{
    plan::Plan,
    service::Service,
    storm::{FAULTS, Storm},
};
use crate::{
    config::{protocols::Protocol, sharding::Sharding},
    testing::virtual_time::{
        faults::{Cluster, end_all_faults},
        platform::spawn,
        random::Random,
    },
};

/// How long the operator waits for a node to become ready.
const PATIENCE: Duration = Duration::from_secs(60);

const STORM: Duration = Duration::from_secs(120);

/// How the operator ends a node for its update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Gracefully,
    ByCrash,
    /// All nodes crash at once, and are updated while they are down.
    AllByCrash,
}

pub(super) fn choose_plan(protocol: Protocol, random: &mut Random) -> Plan {
    let has_leader = !protocol.is_leaderless();
    let is_sharded = has_leader && random.chance(250);
    let nodes = if is_sharded { 3 } else { random.pick(&[1, 3, 3, 3, 5]) };
    let share_of_faults = if nodes == 1 { 0 } else { random.pick(&[0, 0, 200]) };
    Plan {
        protocol,
        next_release: Some(random.pick(&Change::ALL)),
        has_name_list: false,
        sharding: if is_sharded { Sharding::Hash } else { Sharding::Fixed },
        storage_memory: (has_leader && random.chance(250)).then_some(1 << 20),
        lacks_memory: random.chance(150),
        faults: FAULTS.into_iter().filter(|_| random.chance(share_of_faults)).collect(),
        ..Plan::lean(nodes)
    }
}

pub(super) async fn play(service: &Rc<Service>, change: Change, random: &mut Random) {
    let payers = Payers::start(service, random).await;
    sleep(Duration::from_secs(random.between(5, 15))).await;
    let has_faults = !service.plan.faults.is_empty();
    let mut storm = Storm::new(service, random.fork());
    let storm = has_faults.then(|| spawn(async move { storm.rage(STORM).await }));

    let stop = random.pick(&[Stop::Gracefully, Stop::Gracefully, Stop::ByCrash, Stop::AllByCrash]);
    let is_deployed = deploy(service, change, stop, random).await;
    if let Some(storm) = storm {
        storm.await.expect("the storm ends");
        end_all_faults(service);
        service.level_clocks();
    }
    let is_orderly = stop == Stop::Gracefully && !has_faults;
    if is_orderly && change == Change::Harmless {
        assert!(is_deployed, "a harmless release is refused");
        assert_eq!(payers.failed_calls.get(), 0, "calls fail during a harmless update");
    }

    // A group that has switched to a new version has no way back.
    let goes_on = change == Change::EarlyField || (!change.is_unsafe() && random.chance(500));
    let (wanted, other) = if goes_on { (Some(change), None) } else { (None, Some(change)) };
    if !run_everywhere(service, wanted).await {
        assert!(!is_orderly && !change.is_unsafe(), "the cluster does not serve again");
        tracing::info!(target: "operator", "starts the other build once, as the nodes advise");
        run_everywhere(service, other).await;
        assert!(run_everywhere(service, wanted).await, "the nodes' advice does not help");
    }
    payers.finish(service).await;
    service.machines.count("careless release deployed");
}

/// Updates the nodes. Returns whether each has become ready. Some operators go on if one does not.
async fn deploy(service: &Rc<Service>, change: Change, stop: Stop, random: &mut Random) -> bool {
    let mut nodes = service.nodes();
    random.shuffle(&mut nodes);
    if stop == Stop::AllByCrash {
        nodes.iter().for_each(|node| service.machines.crash(*node, false));
    }
    let is_stubborn = stop == Stop::AllByCrash || random.chance(300);
    let mut is_deployed = true;
    for node in nodes {
        if stop == Stop::ByCrash {
            service.machines.crash(node, random.chance(500));
        }
        install(service, node, Some(change)).await;
        if stop == Stop::AllByCrash {
            continue;
        }
        let is_ready = await_ready(service, &[node]).await;
        assert!(!is_ready || !change.is_unsafe(), "node {node} is ready with an unsafe release");
        is_deployed &= is_ready;
        if !is_ready && !is_stubborn {
            break;
        }
        sleep(Duration::from_millis(random.between(0, 5_000))).await;
    }
    if stop == Stop::AllByCrash {
        return await_ready(service, &service.nodes()).await;
    }
    is_deployed
}

async fn install(service: &Rc<Service>, node: u64, change: Option<Change>) {
    tracing::info!(target: "operator", "starts node {node} with the release {change:?}");
    service.reconfigure(node, |setup| setup.release.change = change).await;
}

/// Gives all nodes one release, in turn. Returns whether they then are ready.
async fn run_everywhere(service: &Rc<Service>, change: Option<Change>) -> bool {
    for node in service.nodes() {
        if service.setup(node).release.change != change {
            install(service, node, change).await;
            await_ready(service, &[node]).await;
        }
    }
    await_ready(service, &service.nodes()).await
}

async fn await_ready(service: &Service, nodes: &[u64]) -> bool {
    let until = Instant::now() + PATIENCE;
    let is_ready = |node: &u64| service.host(*node).is_some_and(|host| host.is_ready());
    while !nodes.iter().all(is_ready) {
        if Instant::now() >= until {
            return false;
        }
        sleep(Duration::from_millis(200)).await;
    }
    true
}
