//! What a restored cluster must keep of the old one, and how the old one yields to it.

use std::{rc::Rc, time::Duration};

use consensus_core::{effects::EffectCommand, saga::SagaId};
use tokio::time::sleep;

use super::{
    lean::{add_name, add_name_once, on_three_nodes},
    run,
};
use crate::{
    config::protocols::Protocol,
    group::calls::call::Call,
    node::{data_directory::seed::format::Reader, operations::backup::restore::restore},
    replicated::client::Client,
    testing::virtual_time::{
        Inspect,
        faults::Cluster,
        machines::{DATA, client_machine},
        name_list::{NameList, command},
        random::Random,
        search::{
            operator::Operator,
            plan::Plan,
            rest::served,
            service::{Service, node_id},
            trips::EmptySaga,
        },
    },
};

/// The group that is created after the backup.
const LATE: &str = "late";

async fn save_backup(service: &Rc<Service>) -> Vec<u8> {
    let mut operator = Operator::new(service, Random::new(0));
    served("a backup", async || operator.save_backup().await).await;
    operator.last_backup().await.bytes
}

/// Starts a cluster of this name from a backup. The old nodes keep running.
async fn restore_as(old: &Service, backup: &[u8], cluster: &'static str) -> Rc<Service> {
    let workstation = client_machine(old.nodes()[0]);
    old.machines.add(workstation);
    let surroundings = old.machines.surroundings(workstation);
    let parts = Reader::new(backup).expect("it is a backup");
    restore(parts, Some(cluster.to_owned()), &surroundings, &surroundings.path(DATA))
        .expect("a saved backup can be restored");
    let restored = old.machines.disk(workstation);
    let fill = |founder| old.machines.disk(founder).copy_from(&restored);
    let new =
        old.found_successor(Plan { cluster, ..Plan::clone(&old.plan) }, old.plan.sharding, fill);
    for node in new.nodes() {
        new.await_host(node).await;
    }
    new
}

/// Restores a new backup of a cluster under the same name.
async fn restore_beside(old: &Rc<Service>) -> Rc<Service> {
    restore_as(old, &save_backup(old).await, old.plan.cluster).await
}

fn give_up(service: &Service) {
    service.nodes().into_iter().for_each(|node| service.give_up(node));
}

/// Adds a voter, and returns its id.
async fn add_voter(service: &Rc<Service>) -> u64 {
    Operator::new(service, Random::new(0)).add_voter().await;
    *service.nodes().last().expect("it was added")
}

/// Gives the address of an old node to a node of the new cluster, and waits until the other old
/// nodes have called it.
async fn replace_machine(old: &Service, node: u64, heir: u64) {
    old.machines.crash(node, false);
    old.give_up(node);
    old.machines.network.pass_address_on(node, heir);
    sleep(Duration::from_secs(15)).await;
}

fn assert_yields(service: &Service, node: u64) {
    let refused = service.running(node).shared().check_membership();
    let error = refused.expect_err("the old node serves");
    assert!(error.message().contains("a later restore or recovery"), "{error}");
}

async fn host_late_group(service: &Service, node: u64) -> Client<NameList> {
    let process = service.await_host(node).await.process;
    let node = process.node.clone();
    let hosted = process.run(async move { node.host::<NameList>(LATE).await }).await;
    hosted.expect("the node runs").expect("the name is free")
}

async fn deploy_late_group(service: &Service) -> Client<NameList> {
    let mut clients = Vec::new();
    for node in service.nodes() {
        clients.push(host_late_group(service, node).await);
    }
    clients.swap_remove(0)
}

/// Returns the index that a command sees on the client's node, and a new fencing token.
async fn draw_numbers(late: &Client<NameList>) -> [u64; 2] {
    late.apply(&command(1, 0)).deadline("60s").await.expect("the group serves");
    let claim = Call::<u64>::of_effect_command(late.sink(), &EffectCommand::Claim("lock".into()));
    let token = claim.deadline("60s").await.expect("the group serves");
    sleep(Duration::from_secs(2)).await;
    let state: Option<NameList> = late.addr().send(Inspect::default()).await.expect("it runs");
    [state.expect("it has its state").index, token]
}

fn assert_higher(later: [u64; 2], earlier: [u64; 2]) {
    let are_higher = later[0] > earlier[0] && later[1] > earlier[1];
    assert!(are_higher, "the numbers fall from {earlier:?} to {later:?}");
}

fn check_numbers_of_late_group(plan: Plan) {
    run(plan, async |old, _| {
        let backup = save_backup(&old).await;
        let late = deploy_late_group(&old).await;
        draw_numbers(&late).await;
        let of_old = draw_numbers(&late).await;
        let new = restore_as(&old, &backup, old.plan.cluster).await;
        give_up(&old);
        let of_new = draw_numbers(&deploy_late_group(&new).await).await;
        assert_higher(of_new, of_old);

        let restarted = new.nodes()[1];
        let group = new.running(restarted).shared().groups.find(LATE).expect("it is hosted");
        group.take_snapshot().await.expect("there is room");
        new.machines.crash(restarted, false);
        new.restart(restarted);
        assert_higher(draw_numbers(&host_late_group(&new, restarted).await).await, of_new);
    });
}

// Goal: the indexes and fencing tokens of a group that the backup lacks continue above those of the
// old cluster, from the first command on, and on a replica that starts from a snapshot.
#[test]
fn late_group_continues_its_numbers() {
    check_numbers_of_late_group(Plan::lean(3));
    check_numbers_of_late_group(Plan { protocol: Protocol::EPaxos, ..Plan::lean(3) });
}

#[test]
fn late_group_continues_its_numbers_under_pbft() {
    check_numbers_of_late_group(Plan { protocol: Protocol::Pbft, ..Plan::lean(4) });
}

async fn pay_once(service: &Service, node: u64) -> SagaId {
    let sagas = service.await_host(node).await.sagas();
    let start = async || sagas.start_once("payment", EmptySaga).await;
    let run = served("the start of a saga", start).await;
    run.wait().await.expect("the cluster serves");
    run.id()
}

// Goal: `start_once` finds a saga from before two restores under other names, on a founder and on a
// node that has joined.
#[test]
fn renamed_cluster_knows_its_sagas() {
    run(Plan { has_trips: true, has_name_list: false, ..Plan::lean(3) }, async |mut service, _| {
        let first = pay_once(&service, 1).await;
        for name in ["second", "third"] {
            let renamed = restore_as(&service, &save_backup(&service).await, name).await;
            give_up(&service);
            service = renamed;
        }
        for node in [service.nodes()[0], add_voter(&service).await] {
            assert_eq!(pay_once(&service, node).await, first, "the saga runs twice");
        }
    });
}

// Goal: a running cluster outlasts a trial restore on one of its three machines. Its last node
// yields when the restored cluster has the second machine too.
#[test]
fn running_node_yields_only_to_a_majority() {
    on_three_nodes(async |old, _, _| {
        let heirs = restore_beside(&old).await.nodes();
        replace_machine(&old, 3, heirs[0]).await;
        add_name(&old.running(1), 1).await;
        old.running(1).shared().check_membership().expect("a trial stops no cluster");
        replace_machine(&old, 2, heirs[1]).await;
        assert_yields(&old, 1);
    });
}

// Goal: a node that has joined a restored cluster yields to the next restore when it comes back.
#[test]
fn joined_node_yields_to_a_later_restore() {
    on_three_nodes(async |first, _, _| {
        let old = restore_beside(&first).await;
        give_up(&first);
        let joined = add_voter(&old).await;
        let new = restore_beside(&old).await;
        old.nodes().into_iter().for_each(|node| old.machines.crash(node, false));
        replace_machine(&old, old.nodes()[0], new.nodes()[0]).await;
        old.bring_back(joined).await;
        sleep(Duration::from_secs(5)).await;
        assert_yields(&old, joined);
    });
}

// Goal: a process whose machine was reset to a snapshot with its memory takes no further part, even
// after a restart. The other nodes go on.
// Method: a process cannot be copied. So a peer gets the report that the lost future would have
// sent, and their connections break.
#[test]
fn resumed_machine_is_excluded() {
    on_three_nodes(async |service, leader, resumed| {
        add_name(&service.running(resumed), 1).await;
        let batches = service.running(resumed).shared().identity.reports.own().journal;
        let witness = service.running(leader).shared();
        witness.identity.reports.disks().record_report(node_id(resumed), batches + 1);
        service.machines.network.cut(leader, resumed);
        sleep(Duration::from_secs(2)).await;
        for name in [2, 3] {
            let added = add_name_once(&service.running(resumed), 99).await;
            added.expect_err("the resumed node serves");
            let standing = service.running(resumed).shared().check_membership();
            let error = standing.expect_err("it is excluded");
            assert!(error.message().contains("an earlier snapshot of its machine"), "{error}");
            assert_eq!(add_name(&service.running(leader), name).await.length, name);
            service.machines.crash(resumed, false);
            service.bring_back(resumed).await;
        }
    });
}
