//! The phase in which the operator deploys a careless release (`program.rs`), with and without
//! crashes. It must be refused or harmless: no result that a caller was given may change
//! (`payers.rs`), and the cluster must serve again when the operator follows the nodes' advice.

mod payers;
pub(super) mod program;
mod scenarios;

use std::{rc::Rc, time::Duration};

use tokio::time::{Instant, sleep};

use self::{
    payers::Payers,
    program::{Change, PURSES},
};
use super::{
    divergence::groups,
    service::{Service, node_id},
    storm::Storm,
};
use crate::{
    group::hosted::Group,
    testing::virtual_time::{
        faults::{Cluster, end_all_faults},
        platform::spawn,
        random::Random,
    },
};

/// For how many election timeouts the operator waits for a node to become ready.
const PATIENCE_TIMEOUTS: u32 = 20;

const STORM: Duration = Duration::from_secs(16);

/// How the operator ends a node for its update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Gracefully,
    ByCrash,
    /// All nodes crash at once, and are updated while they are down.
    AllByCrash,
}

pub(super) async fn play(service: &Rc<Service>, change: Change, random: &mut Random) {
    tracing::info!(target: "phase", "the operator deploys the release {change:?}");
    let payers = Payers::start(service, random).await;
    sleep(service.draw_time(1_000, 3_000, random)).await;
    let has_faults = !service.plan.faults.is_empty() && random.chance(330);
    let mut storm = Storm::new(service, random.fork());
    let storm = has_faults.then(|| spawn(async move { storm.rage(STORM).await }));

    let stop = random.pick(&[Stop::Gracefully, Stop::Gracefully, Stop::ByCrash, Stop::AllByCrash]);
    let is_orderly = stop == Stop::Gracefully && !has_faults;
    service.is_update_disorderly.set(!is_orderly);
    let is_deployed = deploy(service, change, stop, random).await;
    if let Some(storm) = storm {
        storm.await.expect("the storm ends");
        end_all_faults(service);
        service.level_clocks();
    }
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
    service.is_update_disorderly.set(false);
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
        let had_purses = has_purses(service, node);
        if stop == Stop::ByCrash {
            service.machines.crash(node, random.chance(500));
        }
        install(service, node, Some(change)).await;
        if stop == Stop::AllByCrash {
            continue;
        }
        let is_ready = await_ready(service, &[node]).await;
        // Only a replica compares its program with the group's record.
        let must_refuse = change.is_unsafe() && had_purses && has_purses(service, node);
        assert!(!(is_ready && must_refuse), "node {node} is ready with an unsafe release");
        is_deployed &= is_ready;
        if !is_ready && !is_stubborn {
            break;
        }
        sleep(service.draw_time(0, 1_000, random)).await;
    }
    if stop == Stop::AllByCrash {
        return await_ready(service, &service.nodes()).await;
    }
    is_deployed
}

/// Returns whether a node runs, and has the state of some purses.
fn has_purses(service: &Service, node: u64) -> bool {
    let Some(host) = service.host(node) else { return false };
    let is_witness = |group: &Group| group.status().membership.is_witness(node_id(node));
    groups(&host, PURSES).iter().any(|group| group.has_replica() && !is_witness(group))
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
    let until = Instant::now() + service.election_timeout() * PATIENCE_TIMEOUTS;
    let is_ready = |node: &u64| service.host(*node).is_some_and(|host| host.is_ready());
    while !nodes.iter().all(is_ready) {
        if Instant::now() >= until {
            return false;
        }
        sleep(Duration::from_millis(200)).await;
    }
    true
}
