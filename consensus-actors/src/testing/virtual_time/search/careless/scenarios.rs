//! Fixed sequences around a careless release, which the random search seldom reaches.

use std::{rc::Rc, time::Duration};

use consensus_core::client::Admin;
use tokio::time::sleep;

use super::{
    super::{divergence::groups, plan::Plan, scenarios::run, service::node_id},
    await_ready, install,
    payers::Payers,
    play,
    program::{Change, PURSES},
};
use crate::testing::virtual_time::{faults::Cluster, platform::spawn};

fn plan(change: Change) -> Plan {
    Plan { next_release: Some(change), ..Plan::lean(3) }
}

fn deploy_each_change(nodes: u64) {
    for change in Change::ALL {
        let plan = Plan { nodes, has_name_list: false, ..plan(change) };
        run(plan, async move |service, mut random| play(&service, change, &mut random).await);
    }
}

// Goal: each careless release is refused or harmless.
#[test]
fn careless_releases_change_no_result() {
    deploy_each_change(3);
}

// Goal: the same holds without a peer, which no cluster of the search lacks.
#[test]
fn soak_careless_releases_change_no_result_on_one_node() {
    deploy_each_change(1);
}

// Goal: a careless release stops only its own node, even if that has become the leader.
#[test]
fn updated_leader_hands_back_to_the_previous_release() {
    run(plan(Change::Fee), async |service, mut random| {
        assert!(await_ready(&service, &[1, 2, 3]).await);
        install(&service, 1, Some(Change::Fee)).await;
        assert!(await_ready(&service, &[1]).await, "no command has shown the change");
        let purses = groups(&service.running(1), PURSES).remove(0);
        purses.admin(Admin::Transfer { to: Some(node_id(1)) }, None).await.expect("it is a voter");

        Payers::start(&service, &mut random).await;
        sleep(Duration::from_secs(10)).await;
        let is_ready = [1, 2, 3].map(|node| service.running(node).is_ready());
        assert_eq!(is_ready, [false, true, true]);
    });
}

// Goal: a node of the previous release serves again under traffic, although the others have
// refused commands while it was away that it would have run. A rollback begins like that.
#[test]
fn previous_release_returns_under_traffic() {
    run(plan(Change::EarlyField), async |service, mut random| {
        let payers = Payers::start(&service, &mut random).await;
        service.machines.crash(3, false);
        for node in [1, 2] {
            install(&service, node, Some(Change::EarlyField)).await;
            assert!(await_ready(&service, &[node]).await);
        }
        let busy_payers = Rc::clone(&payers);
        let host = service.running(1);
        let traffic = spawn(async move {
            for _ in 0..1_500 {
                busy_payers.pay(&host, "pay").await;
                sleep(Duration::from_millis(10)).await;
            }
        });
        sleep(Duration::from_secs(2)).await;
        service.restart(3);
        sleep(Duration::from_secs(12)).await;
        assert!(service.running(3).is_ready(), "the previous release does not serve");
        traffic.await.expect("the traffic ends");
        payers.finish(&service).await;
    });
}

// Goal: the first checkpoint of a family on disk counts, although the node ends right after it.
#[test]
fn only_node_on_disk_is_updated_after_a_crash() {
    let next_release = Some(Change::Harmless);
    let plan = Plan { next_release, storage_memory: Some(1 << 20), ..Plan::lean(1) };
    run(plan, async move |service, mut random| {
        let payers = Payers::start(&service, &mut random).await;
        service.machines.crash(1, false);
        for release in [None, next_release] {
            install(&service, 1, release).await;
            assert!(await_ready(&service, &[1]).await, "{release:?} does not serve");
        }
        payers.finish(&service).await;
    });
}
