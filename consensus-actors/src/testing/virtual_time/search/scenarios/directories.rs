//! Nodes that start on the wrong data directories: empty ones, or those from before a recovery.

use std::{io, rc::Rc, time::Duration};

use consensus_core::GroupId;
use tokio::time::sleep;

use super::{
    lean::{add_name, add_name_once, on_three_nodes},
    run,
};
use crate::{
    config::protocols::Protocol,
    node::operations::backup::recover::{Recovery, Survivor},
    testing::{
        simulator::disk::TestDisk,
        virtual_time::{
            faults::Cluster,
            machines::{DATA, client_machine},
            random::Random,
            search::{
                mistakes::settings::WrongSetting, plan::Plan, program::NAMES, service::Service,
            },
        },
    },
};

fn empty_disk() -> TestDisk {
    TestDisk::new(Random::new(0))
}

/// Stops a node, and exchanges the content of its disk. Returns the former content.
fn swap_disk(service: &Service, node: u64, content: &TestDisk) -> TestDisk {
    service.machines.crash(node, false);
    let former = empty_disk();
    former.copy_from(&service.machines.disk(node));
    service.machines.disk(node).copy_from(content);
    former
}

fn plan_recovery(service: &Service, nodes: &[u64]) -> io::Result<Recovery> {
    let open = |node: &u64| {
        service.machines.crash(*node, false);
        let data = service.machines.surroundings(*node).path(DATA);
        Survivor::open(&data, |_| Ok(None)).expect("the directory can be read")
    };
    Recovery::plan(nodes.iter().map(open).collect())
}

/// Stops a node, and returns a disk with the directory that `recover` makes from its data.
fn recover_from(service: &Service, node: u64) -> TestDisk {
    let recovery = plan_recovery(service, &[node]).expect("one disk is of one cluster");
    let workstation = client_machine(node);
    service.machines.add(workstation);
    let surroundings = service.machines.surroundings(workstation);
    recovery.write_seed(&surroundings, &surroundings.path(DATA)).expect("the seed is written");
    service.machines.disk(workstation)
}

async fn start_together(service: &Rc<Service>, nodes: [u64; 2]) {
    for node in nodes {
        service.restart(node);
    }
    for node in nodes {
        service.await_host(node).await;
    }
}

async fn assert_refuses(service: &Service, node: u64, words: &str) {
    let added = add_name_once(&service.running(node), 99).await;
    let error = added.expect_err("a second cluster serves");
    assert!(error.message().contains(words), "{error}");
}

// Goal: two nodes with empty disks found no second cluster, even if the node that has refused them
// goes down. One of them serves again with its former disk, although the other has met the empty one.
#[test]
fn wiped_majority_founds_no_second_cluster() {
    on_three_nodes(async |service, _, _| {
        add_name(&service.running(1), 1).await;
        let former = swap_disk(&service, 2, &empty_disk());
        swap_disk(&service, 3, &empty_disk());
        start_together(&service, [2, 3]).await;
        assert_refuses(&service, 2, "another data directory").await;
        service.machines.crash(1, false);
        assert_refuses(&service, 3, "another data directory").await;

        swap_disk(&service, 2, &former);
        start_together(&service, [1, 2]).await;
        assert_eq!(add_name(&service.running(2), 2).await.length, 2);
    });
}

// Goal: a majority that was given up does not serve beside the recovered cluster when it returns.
// Method: in the second round, the old cluster is itself a recovered one.
#[test]
fn old_majority_yields_to_the_recovered_cluster() {
    on_three_nodes(async |mut old, _, _| {
        add_name(&old.running(1), 1).await;
        for name in [2, 3] {
            sleep(Duration::from_secs(5)).await;
            let [survivor, second, third] = old.nodes()[..] else { panic!("there are three") };
            old.machines.crash(second, true);
            old.machines.crash(third, true);
            let recovered = recover_from(&old, survivor);
            let fill = |founder| old.machines.disk(founder).copy_from(&recovered);
            let new = old.found_successor(Plan::lean(3), old.plan.sharding, fill);
            let heir = new.await_host(new.nodes()[0]).await;
            new.machines.network.pass_address_on(survivor, heir.id);
            assert_eq!(add_name(&heir, name).await.length, name);

            start_together(&old, [second, third]).await;
            assert_refuses(&old, second, "a later restore or recovery").await;
            old.nodes().into_iter().for_each(|node| old.give_up(node));
            old = new;
        }
    });
}

/// Starts node 1 on a wrong disk. The others must serve, also after both have restarted.
async fn assert_others_outlast(service: &Rc<Service>, wrong: &TestDisk) {
    swap_disk(service, 1, wrong);
    service.bring_back(1).await;
    sleep(Duration::from_secs(15)).await;
    add_name(&service.running(2), 10).await;
    service.machines.crash(2, false);
    service.machines.crash(3, false);
    start_together(service, [2, 3]).await;
    add_name(&service.running(2), 11).await;
    service.running(2).shared().check_membership().expect("the node takes calls over HTTP");
}

// Goal: a single node that is restored by mistake does not stop its cluster.
#[test]
fn cluster_outlasts_one_restored_node() {
    on_three_nodes(async |service, _, _| {
        add_name(&service.running(1), 1).await;
        assert_others_outlast(&service, &recover_from(&service, 1)).await;
    });
}

// Goal: a node on the disk of an earlier installation, which remembers other directories of its
// peers, does not stop them.
#[test]
fn cluster_outlasts_a_disk_of_an_earlier_installation() {
    on_three_nodes(async |service, _, _| {
        add_name(&service.running(1), 1).await;
        let [earlier, ..] = [1, 2, 3].map(|node| swap_disk(&service, node, &empty_disk()));
        service.restart(1);
        start_together(&service, [2, 3]).await;
        add_name(&service.running(2), 2).await;
        assert_others_outlast(&service, &earlier).await;
    });
}

// Goal: `recover` does not mix the last good disk with one of an empty cluster, whose log may look
// newer. The order of the directories does not matter.
// Method: two nodes lose their disks while the third is down, so that no one refuses them.
#[test]
fn recover_refuses_the_disk_of_an_empty_second_cluster() {
    on_three_nodes(async |service, _, _| {
        add_name(&service.running(1), 1).await;
        service.machines.crash(1, false);
        swap_disk(&service, 2, &empty_disk());
        swap_disk(&service, 3, &empty_disk());
        start_together(&service, [2, 3]).await;
        add_name(&service.running(2), 2).await;
        for nodes in [[1, 2], [2, 1]] {
            let Err(error) = plan_recovery(&service, &nodes) else { panic!("the disks are mixed") };
            assert!(error.to_string().contains("different clusters"), "{error}");
        }
    });
}

/// Starts a node again on an empty disk, with these nodes in `peers`.
async fn wipe_and_found(service: &Rc<Service>, node: u64, founders: &'static [u64]) {
    swap_disk(service, node, &empty_disk());
    let wrong = Some(WrongSetting::Founders(founders));
    service.reconfigure(node, |setup| setup.wrong_setting = wrong).await;
}

// Goal: a node that has lost its disk, and starts without its peers, serves no empty state.
#[test]
fn wiped_node_does_not_serve_alone() {
    on_three_nodes(async |service, _, _| {
        add_name(&service.running(1), 1).await;
        wipe_and_found(&service, 3, &[3]).await;
        sleep(Duration::from_secs(20)).await;
        assert_refuses(&service, 3, "knows it with another data directory").await;
        assert_eq!(add_name(&service.running(1), 2).await.length, 2);
    });
}

// Goal: if an operator grows a cluster by a longer list in `peers`, the nodes with the data go on
// serving, and the empty ones serve nothing.
#[test]
fn longer_list_of_peers_founds_no_second_cluster() {
    on_three_nodes(async |service, _, _| {
        const ALL: &[u64] = &[1, 2, 3, 4, 5];
        add_name(&service.running(1), 1).await;
        wipe_and_found(&service, 3, ALL).await;
        service.start_new_node(service.setup(3));
        service.start_new_node(service.setup(3));
        sleep(Duration::from_secs(30)).await;
        assert_refuses(&service, 4, "further nodes use --join").await;
        assert_eq!(add_name(&service.running(1), 2).await.length, 2);
    });
}

// Goal: if only one initial node has got the recovered directory, the others serve no empty state.
#[test]
fn nodes_without_the_recovered_directory_serve_nothing() {
    on_three_nodes(async |old, _, _| {
        add_name(&old.running(1), 1).await;
        let recovered = recover_from(&old, 1);
        old.nodes().into_iter().for_each(|node| old.give_up(node));
        let fill = |founder| {
            if founder == 4 {
                old.machines.disk(founder).copy_from(&recovered);
            }
        };
        let new = old.found_successor(Plan::lean(3), old.plan.sharding, fill);
        sleep(Duration::from_secs(30)).await;
        assert_refuses(&new, 5, "give it a copy of the new data directory").await;
    });
}

// Goal: `recover` tells an older copy of a disk from the latest one, which alone has all its votes.
#[test]
fn recovery_notices_an_older_copy() {
    on_three_nodes(async |service, _, _| {
        add_name(&service.running(1), 1).await;
        let image = empty_disk();
        image.copy_from(&service.machines.disk(2));
        add_name(&service.running(1), 2).await;
        sleep(Duration::from_secs(10)).await;

        let are_outdated = || {
            let recovery = plan_recovery(&service, &[2, 3]).expect("the disks are of one cluster");
            Vec::from_iter(recovery.survivors.iter().map(|survivor| survivor.is_outdated))
        };
        assert_eq!(are_outdated(), [false, false]);
        swap_disk(&service, 2, &image);
        assert_eq!(are_outdated(), [true, false], "the image has a vote");
    });
}

// Goal: `recover` uses the votes of a Multi-Paxos replica that makes no usable copy by itself.
// Method: only the nodes 1 and 2 have the last command. Node 2 is lost, and the snapshot of node 1
// is damaged.
#[test]
fn recovery_uses_the_votes_of_an_unusable_copy() {
    run(Plan { protocol: Protocol::MultiPaxos, ..Plan::lean(3) }, async |service, _| {
        let names = GroupId::named(NAMES);
        let first_node = service.running(1);
        add_name(&first_node, 1).await;
        let group = first_node.shared().groups.find(NAMES).expect("it is hosted");
        group.take_snapshot().await.expect("the disk has room");
        sleep(Duration::from_secs(10)).await;
        service.machines.crash(3, false);
        add_name(&first_node, 2).await;
        let acknowledged = group.applied();

        service.machines.crash(1, false);
        let disk = service.machines.disk(1);
        let snapshots = format!("{DATA}/snapshots/{:016x}", names.0);
        for file in disk.list(&snapshots) {
            disk.overwrite(format!("{snapshots}/{file}"), 0, b"damaged");
        }
        let recovery = plan_recovery(&service, &[1, 3]).expect("the disks are of one cluster");
        assert!(recovery.survivors[0].groups[&names].is_err(), "the damage goes unnoticed");
        let copy = recovery.survivors[1].groups[&names].as_ref().expect("node 3 has a copy");
        assert!(copy.log.last() >= acknowledged, "an acknowledged command is lost");
    });
}
