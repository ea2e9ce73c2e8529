//! The run of a lean cluster. Its time is cheap, so it goes through many more faults in a row than
//! a cluster with the whole program.

use std::{rc::Rc, time::Duration};

use super::{
    callers::Callers,
    mistakes::settings,
    name_calls::{NameCaller, check_recovery},
    rest::check_names_and_trips,
    service::Service,
    storm::Storm,
    successes::check_margin,
};
use crate::testing::virtual_time::{
    faults::{Cluster, end_all_faults},
    random::Random,
};

const STORM: Duration = Duration::from_secs(600);

pub(super) async fn play(service: &Rc<Service>, random: &mut Random) {
    tracing::info!(target: "phase", "faults come and go");
    let callers = Callers::start(service, random.fork());
    Storm::new(service, random.fork()).rage(STORM).await;
    tracing::info!(target: "phase", "all faults end");
    end_all_faults(service);
    callers.stop().await;
    check_recovery(service).await;

    check_without_minorities(service).await;
    check_margin(service).await;

    tracing::info!(target: "phase", "the network splits while some nodes have wrong settings");
    settings::split_at_random(service, random).await;

    tracing::info!(target: "phase", "all nodes lose their power");
    service.nodes().into_iter().for_each(|node| service.machines.crash(node, true));
    end_all_faults(service);
    check_names_and_trips(service, random).await;
    service.machines.count("long run");
}

/// Checks that the cluster answers without any minority that an election can spare. So each node's
/// disk and vote are needed once.
async fn check_without_minorities(service: &Rc<Service>) {
    let mut nodes = service.nodes();
    let needed = service.plan.quorums.map_or(nodes.len() / 2 + 1, |(phase1, _)| phase1 as usize);
    for _ in 0..nodes.len() {
        nodes.rotate_left(1);
        let minority = &nodes[..nodes.len() - needed];
        tracing::info!(target: "phase", "the nodes {minority:?} are away");
        minority.iter().for_each(|node| service.machines.crash(*node, false));
        let added = NameCaller::on(service, &service.hosts()[0]).add().await;
        assert_eq!(added, Some(Ok(())), "the cluster does not serve without {minority:?}");
        end_all_faults(service);
        check_recovery(service).await;
    }
}
