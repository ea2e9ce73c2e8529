//! Replicas that diverge, and their repair.

use std::rc::Rc;

use bytes::Bytes;
use consensus_core::{
    GroupId, WallTime,
    replica::Mutant,
    transaction::{Call, TransactionCommand, TransactionId, TransactionKey},
};

use super::run;
use crate::{
    base::known_bugs::KnownBug,
    config::{protocols::Protocol, sharding::Sharding},
    node::operations::repair::check_whole_family,
    testing::virtual_time::search::{
        divergence::{check_repair, compare, groups, query_replica, repair, send, split, update},
        meters::{DRIFTER, METERS, ODD_NODE, operation},
        plan::Plan,
        service::{Host, Service},
    },
};

const NEVER: WallTime = WallTime(u64::MAX / 2);

/// Lets node 1 differ from the others, and repairs the replicas from `source`.
fn diverge_and_repair(plan: Plan, source: u64) {
    run(plan, async move |service, mut random| {
        update(&service, 1).await;
        check_repair(&service, source, &mut random).await;
    });
}

fn on_disk() -> Plan {
    Plan { storage_memory: Some(1 << 20), ..Plan::with_meters(3) }
}

// Goal: the replica that was outvoted, and has stopped, can be the right one.
#[test]
fn minority_repairs_the_majority() {
    diverge_and_repair(Plan::with_meters(3), 1);
}

// Goal: regions on disk are compared right after the update, and are repaired.
#[test]
fn regions_on_disk_are_repaired() {
    diverge_and_repair(Plan { sharding: Sharding::Range, ..on_disk() }, 3);
}

// Goal: replicas that order the commands of different keys differently are repaired.
#[test]
fn replicas_without_a_leader_are_repaired() {
    diverge_and_repair(Plan { protocol: Protocol::EPaxos, ..Plan::with_meters(3) }, 2);
}

#[test]
#[should_panic(expected = "no replica sees a difference")]
fn difference_would_go_unnoticed_without_a_comparison() {
    KnownBug::put_back(Some(KnownBug::OfCore(Mutant::UpdateNotCompared)));
    run(on_disk(), async |service, _| update(&service, 1).await);
}

// Goal: no node of a PBFT group chooses the state of the others.
#[test]
fn repair_is_refused_under_pbft() {
    run(Plan { protocol: Protocol::Pbft, ..Plan::with_meters(4) }, async |service, _| {
        let refusal = repair(&service.running(1), METERS, 1).await.unwrap_err();
        assert!(refusal.contains("under pbft"), "{refusal}");
    });
}

async fn drift(service: &Service) {
    let drifted = send(&service.running(1), DRIFTER, operation(None, "drift", &[])).await;
    drifted.expect("the cluster serves");
}

/// Returns the nodes whose replica of the drifter has the odd state.
async fn odd_nodes(service: &Rc<Service>) -> Vec<u64> {
    let mut nodes = Vec::new();
    for host in service.hosts() {
        let group = groups(&host, DRIFTER).remove(0);
        if query_replica(&group, operation(None, "is_odd", &[])).await == Some(true) {
            nodes.push(host.id);
        }
    }
    nodes
}

// Goal: a group without keys is repaired, and each replica saves the result.
#[test]
fn single_state_is_repaired() {
    run(Plan::with_meters(3), async |service, _| {
        drift(&service).await;
        let host = service.running(1);
        let compared = compare(&host, DRIFTER).await.expect("the cluster serves");
        assert_eq!(
            serde_json::to_value(&compared[0].keys).expect("it has plain values"),
            serde_json::json!([{"key": null, "variants": [
                {"nodes": [1, 2], "fields": {"is_odd": "false"}},
                {"nodes": [3], "fields": {"is_odd": "true"}},
            ]}])
        );
        let refusal = repair(&host, DRIFTER, 9).await.unwrap_err();
        assert!(refusal.contains("n9 has none of them"), "{refusal}");

        assert_eq!(repair(&host, DRIFTER, ODD_NODE).await, Ok(1));
        assert_eq!(odd_nodes(&service).await, [1, 2, 3]);
        for host in service.hosts() {
            let saved_bytes = groups(&host, DRIFTER)[0].log.status.snapshot_bytes();
            assert!(saved_bytes > 0, "node {} has no snapshot of the repaired state", host.id);
        }
    });
}

/// Returns each table with the commands that make it differ, once the states do.
fn ways_to_spread() -> [(&'static str, Vec<Bytes>); 5] {
    let id = TransactionId(1);
    let calls = vec![Call::Command(operation(None, "vote", &[]))];
    let key = TransactionKey::claim(b"order", 0);
    let prepare = TransactionCommand::Prepare {
        reports_time: false,
        id,
        home: GroupId::named("elsewhere"),
        expires: NEVER,
        waits: true,
        calls: calls.clone(),
    };
    let begin = TransactionCommand::Begin { id, key: key.clone() };
    let commit = TransactionCommand::Commit {
        id,
        expires: NEVER,
        waits: true,
        key: Some(key),
        calls,
        participants: Vec::new(),
        replies: Bytes::new(),
        procedure: None,
    };
    [
        ("messages", vec![operation(None, "mail", &[])]),
        ("timers", vec![operation(None, "remind", &[])]),
        ("counters", vec![operation(None, "draw", &[])]),
        ("open transactions", vec![prepare.to_request()]),
        ("committed transactions", vec![begin.to_request(), commit.to_request()]),
    ]
}

// Goal: a repair changes nothing if more than the states differs, and names what that is.
#[test]
fn repair_is_refused_if_tables_differ() {
    for (table, commands) in ways_to_spread() {
        run(Plan::with_meters(3), async move |service, _| {
            drift(&service).await;
            let host = service.running(1);
            for command in commands {
                send(&host, DRIFTER, command).await.expect("the cluster serves");
            }
            let refusal = repair(&host, DRIFTER, 1).await.expect_err("the repair goes on");
            assert!(refusal.contains(&format!("differ in their {table},")), "{refusal}");
            assert_eq!(odd_nodes(&service).await, [ODD_NODE]);
        });
    }
}

// Goal: a repair that cannot vouch for all replicas is refused.
#[test]
fn repair_needs_all_members_with_one_release() {
    run(Plan::with_meters(3), async |service, _| {
        let leader = service.await_leader(&groups(&service.running(1), METERS)[0].name).await;
        let host = service.running(leader);
        let follower = service.others(leader)[0];
        service.reconfigure(follower, |setup| setup.release.converts_meters = true).await;
        super::rest::await_service(&service).await;
        let refusal = repair(&host, METERS, leader).await.unwrap_err();
        assert!(refusal.contains("run different releases"), "{refusal}");

        service.machines.crash(follower, false);
        let refusal = repair(&host, METERS, leader).await.unwrap_err();
        assert!(refusal.contains("does not answer"), "{refusal}");
    });
}

// Goal: a node without a replica of a region repairs it.
#[test]
fn node_without_a_replica_repairs() {
    run(Plan { sharding: Sharding::Range, ..Plan::with_meters(4) }, async |service, _| {
        update(&service, 2).await;
        let lacks_replica =
            |host: &Host| groups(host, METERS).iter().any(|group| !group.has_replica());
        let host = service.hosts().into_iter().find(lacks_replica).expect("three nodes have one");
        let mut replaced = 0;
        for group in groups(&host, METERS) {
            let source = group.status().membership.members().next().expect("it has members");
            replaced += repair(&host, &group.name, source.number()).await.expect("all nodes run");
        }
        assert!(replaced > 0);
        let compared = compare(&host, METERS).await.expect("all nodes run");
        assert!(compared.iter().all(|group| group.differing == 0), "{compared:?}");
    });
}

// Goal: a node that knows only the root of a split family does not take it for the whole family.
#[test]
fn repair_needs_all_regions() {
    run(Plan { sharding: Sharding::Range, ..Plan::with_meters(3) }, async |service, _| {
        let host = service.running(1);
        let only_root = groups(&host, METERS);
        split(&host).await;
        check_whole_family(&only_root).await.expect_err("a region is left out");
    });
}
