//! A node is away while the cluster changes, and then the cluster comes to depend on it.
//!
//! Independent random faults seldom line up like this, although real outages do: the node that was
//! down for maintenance is started again because others have failed.

use std::{rc::Rc, time::Duration};

use consensus_core::regions::root_of;
use tokio::time::sleep;

use super::{
    callers,
    observer::await_hand_over,
    operator::{Action, Operator},
    rest::within,
    service::Service,
};
use crate::{
    node::{operations::membership::request::MemberRole, regions::summary::describe_regions},
    testing::virtual_time::{
        faults::{Cluster, Outage},
        network::PartitionMode,
        random::Random,
    },
};

/// By how much a state grows. A slow link needs 8 to 25 seconds for it.
pub(super) const GROWTH_BYTES: usize = 300_000;

/// What happens while the node is away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missed {
    /// A region is split. Then only a majority of its replicas is left, and the directory has none.
    Split,
    /// A state grows. The node returns over a slow link.
    Growth,
    /// Two voters are added, as far as the protocol allows. Then all nodes that the absent one
    /// knows fail.
    NewVoters,
    /// A learner is added. Then all voters fail.
    Learner,
    /// The node returns, but its disk fills up before it has caught up.
    Room,
    /// The disk of a leader fills up. Its group then needs the node that returns.
    FullLeader,
    /// The link between two other nodes is cut, and the node stays away.
    CutLink,
    /// Another node is replaced while it runs.
    Replacement,
}

/// Ends all other faults, and plays an absence. Its faults are still there when this returns.
pub(super) async fn play(
    service: &Rc<Service>,
    missed: Missed,
    operator: &mut Operator,
    random: &mut Random,
) {
    tracing::info!(target: "phase", "a node misses this: {missed:?}");
    operator.return_to_normal().await;
    let former_nodes = service.nodes();
    // Several protocols give the node with the lowest id a special part.
    let absent = if random.chance(400) { former_nodes[0] } else { random.pick(&former_nodes) };
    crash(service, &[absent]);
    service.machines.count("absence during a change");
    sleep(Duration::from_secs(3)).await;
    match missed {
        Missed::Split => {
            if !lose_directory_during_split(service, absent, operator, random).await {
                return;
            }
        }
        Missed::Growth => {
            let host = service.any_host(random).expect("the other nodes run");
            callers::grow(service, &host, random.pick(&service.keys()), GROWTH_BYTES).await;
            let rate_min = service.plan.link_rate_min(host.shared().groups.all().len());
            let rate = random.between(rate_min, 3 * rate_min);
            tracing::info!(target: "fault", "slow link [{absent}]");
            service.machines.network.set_rate(absent, Some(rate));
        }
        Missed::NewVoters => {
            let free_places = service.plan.protocol.voters_max().saturating_sub(former_nodes.len());
            for _ in 0..free_places.min(2) {
                operator.add(MemberRole::Voter).await;
            }
            sleep(Duration::from_secs(3)).await;
            crash(service, &former_nodes);
        }
        Missed::FullLeader => fill_disk_of_leader(service, random).await,
        Missed::CutLink => return cut_link_between_running_nodes(service, random),
        Missed::Replacement => replace_running_node(operator, random).await,
        Missed::Room => {
            service.restart(absent);
            sleep(Duration::from_millis(random.between(10, 500))).await;
            tracing::info!(target: "fault", "node {absent} has returned, and its disk is full");
            return service.machines.disk(absent).set_full(true);
        }
        Missed::Learner => {
            operator.add(MemberRole::Learner).await;
            sleep(Duration::from_secs(3)).await;
            return crash(service, &former_nodes);
        }
    }
    tracing::info!(target: "fault", "node {absent} returns");
    service.restart(absent);
}

/// Fills the disk of the node that leads the group of some key, and uses up the room in its journal.
async fn fill_disk_of_leader(service: &Rc<Service>, random: &mut Random) {
    let key = random.pick(&service.keys());
    let group = service.observer.borrow().owner(key);
    let Some(leader) = service.leader(&group).and_then(|leader| service.host(leader)) else {
        return;
    };
    tracing::info!(target: "fault", "the disk of node {}, which leads {group}, is full", leader.id);
    service.machines.count("disk of a leader filled");
    service.machines.disk(leader.id).set_full(true);
    for _ in 0..2 {
        callers::fill_journals(service, &leader, key).await;
    }
}

/// A third node may then hear a quorum that is not connected within itself.
fn cut_link_between_running_nodes(service: &Service, random: &mut Random) {
    let mut hosts = service.hosts();
    random.shuffle(&mut hosts);
    let [one, other, ..] = &hosts[..] else { return };
    let cut = Outage::Partition {
        side: vec![one.id],
        others: vec![other.id],
        is_one_way: false,
        mode: PartitionMode::Lose,
    };
    service.machines.count("link cut during an absence");
    cut.begin(service, Duration::MAX);
}

/// The replacement must not need the absent node, since all others are up.
pub(super) async fn replace_running_node(operator: &mut Operator, random: &mut Random) {
    // A witness has no data to copy, and a family that is being sharded waits for all nodes.
    if !operator.non_voters.is_empty() || operator.is_sharded() {
        return;
    }
    let old = operator.service.any_host(random).expect("the other nodes run").id;
    operator.prepare_change(Action::ReplaceRunning, old);
    let limit = Duration::from_secs(30);
    within(limit, "a replacement during an absence", async || operator.continue_change().await)
        .await;
}

/// Begins a split, and crashes all but two nodes of a region during it or soon after it. Returns
/// whether the absent node is to return.
async fn lose_directory_during_split(
    service: &Rc<Service>,
    absent: u64,
    operator: &mut Operator,
    random: &mut Random,
) -> bool {
    let action = operator.begin_last_action();
    let is_interrupted = random.chance(400);
    let pause = if !is_interrupted {
        8_000
    } else if random.chance(500) {
        await_hand_over(service).await;
        random.between(0, 20)
    } else {
        random.between(10, 400)
    };
    sleep(Duration::from_millis(pause)).await;
    let host = service.any_host(random).expect("the other nodes run");
    let regions = describe_regions(&host.shared(), None).regions;
    let newest = regions.into_iter().max_by_key(|region| root_of(&region.name).1);
    let mut kept = newest.map(|region| region.nodes).unwrap_or_default();
    kept.retain(|node| *node != absent && service.nodes().contains(node));
    random.shuffle(&mut kept);
    kept.truncate(2);
    let others = Vec::from_iter(service.nodes().into_iter().filter(|node| !kept.contains(node)));
    crash(service, &others);
    // After a restart, a node has no state of the directory until that has a majority again.
    if random.chance(500) {
        crash(service, &kept);
        for node in kept {
            service.restart(node);
        }
    }
    action.await;
    // With fewer nodes, its return would give the directory a majority.
    service.nodes().len() >= 6 && random.chance(700)
}

fn crash(service: &Service, nodes: &[u64]) {
    tracing::info!(target: "fault", "crash {nodes:?}");
    nodes.iter().for_each(|node| service.machines.crash(*node, false));
}
