//! The callers of the keyspace in a cluster without faults, and the bugs that their check must find.

use std::time::Duration;

use consensus_core::replica::Mutant;
use tokio::time::sleep;

use super::{
    Operation, PARTITIONS, mirror::Mirror, moments::read_moment, program::SHOPS, tills_of,
};
use crate::{
    base::known_bugs::KnownBug,
    config::sharding::Sharding,
    testing::virtual_time::search::{
        callers::Callers, model::Key, plan::Plan, rest, scenarios::run, service::Host,
    },
};

fn call_while_regions_split() {
    let plan = Plan {
        has_keyspace: true,
        sharding: Sharding::Hash,
        storage_memory: Some(30_000),
        work: Vec::new(),
        ..Plan::calm(3)
    };
    run(plan, async |service, random| {
        rest::await_service(&service).await;
        Callers::during(&service, random, sleep(Duration::from_secs(15))).await;
        super::check(&service).await;
    });
}

// Goal: procedures and transactions have one serial order, in memory and on disk.
#[test]
fn procedures_are_serializable() {
    call_while_regions_split();
}

#[test]
#[should_panic(expected = "two operations have the position")]
fn procedure_that_ignores_locks_is_found() {
    KnownBug::put_back(Some(KnownBug::OfCore(Mutant::ProcedureIgnoresLocks)));
    call_while_regions_split();
}

/// Lets a coordinator that leads no group crash while the decision of its transaction is being
/// stored, and then reads a moment.
fn read_moment_after_crash_of_coordinator() {
    let plan = Plan { has_keyspace: true, groups: 4, work: Vec::new(), ..Plan::calm(5) };
    run(plan, async |service, mut random| {
        rest::await_service(&service).await;
        let tills = Vec::from_iter(PARTITIONS.map(|partition| tills_of(partition)[0]));
        let hosts = service.hosts();
        let group_of = |till: &Key| {
            let partition = till.family.to_string();
            hosts[0].shared().catalog.group_of(SHOPS, Some(&partition)).unwrap().name.clone()
        };
        let groups = Vec::from_iter(tills.iter().map(group_of));
        assert!(groups.iter().any(|group| *group != groups[0]), "the tills are in one group");
        let leads_none =
            |host: &&Host| groups.iter().all(|group| service.leader(group) != Some(host.id));
        let coordinator = hosts.iter().find(leads_none).expect("there are more nodes than groups");
        let note = async || {
            let id = service.tills.borrow_mut().begin(&tills);
            let notes = Operation::Notes(tills.clone()).run(coordinator.shops(), id, false);
            coordinator.process.run(notes).await
        };
        // This opens the sessions, so that the next entries are those of a transaction.
        note().await.unwrap().unwrap();
        sleep(Duration::from_secs(2)).await;

        let last_index = |group: &String| {
            hosts.iter().map(|host| service.status(host.id, group).map(|status| status.last)).max()
        };
        let before = Vec::from_iter(groups.iter().map(|group| (group, last_index(group))));
        for host in &hosts {
            service.machines.disk(host.id).set_sync_delay(Duration::from_millis(10));
        }
        let decision_sent = async {
            while before.iter().any(|(group, index)| last_index(group) == *index) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            biased;
            () = decision_sent => service.machines.crash(coordinator.id, false),
            noted = note() => panic!("the transaction has ended: {noted:?}"),
        }
        sleep(Duration::from_millis(50)).await;
        assert!(
            read_moment(&service, &mut Mirror::new(false), &mut random).await,
            "no moment was read"
        );
        service.bring_back(coordinator.id).await;
        super::check(&service).await;
    });
}

// Goal: no moment has half of a transaction.
#[test]
fn moment_waits_for_transactions() {
    read_moment_after_crash_of_coordinator();
}

#[test]
#[should_panic(expected = "no serial order")]
fn moment_with_half_a_transaction_is_found() {
    KnownBug::put_back(Some(KnownBug::MomentIgnoresDoubt));
    read_moment_after_crash_of_coordinator();
}
