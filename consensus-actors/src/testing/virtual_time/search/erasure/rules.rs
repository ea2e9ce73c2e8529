//! A fixed sequence for each rule of erasure, and the bug that it must find.

use std::{rc::Rc, time::Duration};

use tokio::time::sleep;

use super::{PEOPLE, check_files, erase, erase_and_check, key_of, lose_power, people};
use crate::{
    answers::HandOverState,
    base::{error::Result, known_bugs::ErasureBug},
    config::{protocols::Protocol, sharding::Sharding},
    node::{
        operations::erasure::ErasureScope,
        regions::splitting::{merge_region, split_region},
    },
    testing::virtual_time::{
        faults::Cluster,
        search::{
            archives::station::{SCHEDULE, Station},
            callers::Work,
            known_bugs::found_bugs,
            mistakes::settings::{WrongSetting, restart_with},
            new_cluster::restore,
            operator::Operator,
            plan::Plan,
            program::Errand,
            rest::{await_service, eventually},
            scenarios::run,
            service::Service,
        },
    },
};

const GONE: [u64; 6] = [1, 2, 3, 4, 5, 6];

fn calm_plan(protocol: Protocol) -> Plan {
    let nodes = if protocol.is_byzantine() { 4 } else { 3 };
    Plan {
        protocol,
        has_people: true,
        keys: 2,
        work: vec![Work::Note],
        snapshot_every: 10_000,
        ..Plan::calm(nodes)
    }
}

fn raft() -> Plan {
    calm_plan(Protocol::Raft)
}

fn one_node_on_disk() -> Plan {
    Plan { nodes: 1, storage_memory: Some(400_000), ..raft() }
}

/// Runs a scenario once the journal and a snapshot of each node have the addresses of some persons.
fn play(plan: Plan, scenario: impl AsyncFnOnce(&Rc<Service>, &mut Operator) + 'static) {
    run(plan, async |service, random| {
        await_service(&service).await;
        for person in GONE.into_iter().chain([0]) {
            people(&service).register(person).await.unwrap();
        }
        for host in service.hosts() {
            let group = host.shared().catalog.group_or_family(PEOPLE).unwrap();
            group.read_index().await.unwrap();
            group.take_snapshot().await.unwrap();
        }
        scenario(&service, &mut Operator::new(&service, random)).await;
    });
}

async fn forget_all(service: &Service) {
    for person in GONE {
        people(service).forget(person).await.unwrap();
    }
}

fn erase_and_add_a_node(plan: Plan) {
    play(plan, async |service, operator| {
        forget_all(service).await;
        erase_and_check(operator, &GONE).await.unwrap();
        operator.add_voter().await;
        lose_power(service, &GONE).await;
    });
}

// Goal: under each protocol, no file has an erased value, nor does a node that is added later get one.
#[test]
fn values_are_erased() {
    for protocol in
        [Protocol::Raft, Protocol::MultiPaxos, Protocol::Zab, Protocol::EPaxos, Protocol::Pbft]
    {
        erase_and_add_a_node(calm_plan(protocol));
    }
}

// Goal: the same holds on disk, with the entries of an index.
#[test]
fn rows_are_erased() {
    erase_and_add_a_node(one_node_on_disk());
}

// Goal: a stored reply is erased after its lifetime, although a merge has put it behind a younger one.
#[test]
fn merge_does_not_prolong_a_reply() {
    const HALF_A_LIFETIME: Duration = Duration::from_secs(13 * 3_600);
    for storage_memory in [None, Some(400_000)] {
        let plan = Plan { nodes: 1, sharding: Sharding::Range, storage_memory, ..raft() };
        play(plan, async |service, operator| {
            let node = service.hosts()[0].shared();
            let split = async || split_region(&node, PEOPLE, Some("4")).await;
            eventually("a split", async || done(split().await)).await;
            for idempotency_key in ["old", "young"] {
                for person in GONE {
                    let moving = people(service).persons.at(key_of(person));
                    moving.relocate(String::new()).key(idempotency_key).await.unwrap();
                }
                if idempotency_key == "young" {
                    let names = node.groups.all().keys().cloned().collect::<Vec<_>>();
                    let region =
                        names.iter().find(|name| name.starts_with("people.1-of-1.")).unwrap();
                    eventually("a merge", async || done(merge_region(&node, region).await)).await;
                }
                service.machines.skip(HALF_A_LIFETIME);
                sleep(Duration::from_secs(3)).await;
            }
            erase_and_check(operator, &GONE).await.unwrap();
        });
    }
}

fn done(answer: Result<HandOverState>) -> Result<(), String> {
    let change = answer.map_err(|error| error.to_string())?;
    if change.done { Ok(()) } else { Err("it is under way".to_owned()) }
}

// Goal: an eventual group keeps neither the value nor the key of a deleted state.
#[test]
fn marks_of_deletes_are_erased() {
    for nodes in [1, 3] {
        erase_and_add_a_node(Plan { nodes, has_eventual_family: true, ..raft() });
    }
}

// Goal: a restored cluster erases its seed, and can start without it.
#[test]
fn seed_is_erased() {
    for plan in [raft(), one_node_on_disk(), calm_plan(Protocol::Pbft)] {
        play(plan, async |old, operator| {
            let service = restore(old, operator.last_backup().await);
            await_service(&service).await;
            forget_all(&service).await;
            let mut operator = Operator::new(&service, operator.random.fork());
            erase_and_check(&mut operator, &GONE).await.unwrap();
            lose_power(&service, &GONE).await;
        });
    }
}

// Goal: the entries that a node keeps for an archiver are erased, and the archiver goes on.
#[test]
fn spool_is_erased() {
    play(Plan { nodes: 1, ..raft() }, async |service, operator| {
        let station = Station::new(service);
        let _archiver = station.start(SCHEDULE);
        station.await_point().await;
        people(service).register(GONE[0]).await.unwrap();
        forget_all(service).await;
        sleep(Duration::from_secs(12)).await;
        erase_and_check(operator, &GONE).await.unwrap();
        station.await_point().await;
        lose_power(service, &GONE).await;
    });
}

// Goal: no erasure begins while a node is down, and one that has begun waits for it.
#[test]
fn erasure_needs_every_node() {
    play(raft(), async |service, operator| {
        service.machines.crash(3, false);
        sleep(Duration::from_secs(5)).await;
        forget_all(service).await;
        let refusal = erase(operator, None, ErasureScope::default()).await.unwrap_err();
        assert!(refusal.contains("n3 is down"), "{refusal}");
        let go_on = async {
            erase(operator, Some("7-settle".to_owned()), ErasureScope::default()).await.unwrap();
            check_files(service, &GONE);
        };
        tokio::join!(go_on, async {
            sleep(Duration::from_secs(30)).await;
            service.restart(3);
        });
    });
}

// Goal: a node that has only just started waits for its peers, and does not say that they are down.
#[test]
fn starting_node_waits_for_its_peers() {
    play(raft(), async |service, operator| {
        forget_all(service).await;
        for node in 1..=3 {
            service.machines.crash(node, false);
        }
        service.restart(1);
        let start_peers = async {
            sleep(Duration::from_secs(5)).await;
            service.restart(2);
            service.restart(3);
        };
        let (erased, ()) = tokio::join!(erase_and_check(operator, &GONE), start_peers);
        erased.unwrap();
    });
}

// Goal: a group that is not hosted is named, and keeps its data if it is skipped. Once it is hosted
// again, the file with its parked records is erased too.
#[test]
fn unhosted_group_is_not_overlooked() {
    play(Plan { nodes: 1, ..raft() }, async |service, operator| {
        forget_all(service).await;
        service.reconfigure(1, |setup| setup.release.lacks_family = true).await;
        service.await_host(1).await;
        let refusal = erase_and_check(operator, &GONE).await.unwrap_err();
        assert!(refusal.contains("which its program does not host"), "{refusal}");
        erase(operator, None, ErasureScope { skips_unhosted: true, history_age: None })
            .await
            .unwrap();

        service.reconfigure(1, |setup| setup.release.lacks_family = false).await;
        await_service(service).await;
        erase_and_check(operator, &GONE).await.unwrap();
        lose_power(service, &GONE).await;
    });
}

// Goal: an erasure is refused during a converting update.
#[test]
fn converting_update_refuses_an_erasure() {
    play(raft(), async |service, operator| {
        service.reconfigure(2, |setup| setup.release.converts_states = true).await;
        await_service(service).await;
        let refusal = erase(operator, None, ErasureScope::default()).await.unwrap_err();
        assert!(refusal.contains("is in an update that converts"), "{refusal}");
    });
}

// Goal: replies that have expired are erased, also in an idle group, and so are those that their
// caller has received. Method: many earlier keys keep the background work busy.
#[test]
fn stored_replies_are_erased() {
    play(one_node_on_disk(), async |service, operator| {
        restart_with(service, &[1], Some(WrongSetting::ShortKeyLifetime)).await;
        await_service(service).await;
        let persons = people(service).persons;
        for person in (2..30).rev() {
            persons.at(key_of(person)).relocate(String::new()).key("once").await.unwrap();
        }
        persons.at(key_of(1)).relocate(String::new()).await.unwrap();
        sleep(Duration::from_secs(2)).await;
        erase_and_check(operator, &GONE).await.unwrap();
    });
}

// Goal: a value is erased although the transaction that has overwritten it is not applied everywhere.
// Method: the coordinator loses its power as soon as it has acknowledged the transaction.
#[test]
fn erasure_waits_for_transactions() {
    play(Plan { nodes: 1, groups: 2, ..raft() }, async |service, operator| {
        let persons = people(service).persons;
        let calls = GONE.map(|person| persons.at(key_of(person)).clear());
        persons.transaction().calls(calls).commit().await.unwrap();
        service.machines.crash(1, true);
        service.restart(1);
        erase(operator, Some("7-settle".to_owned()), ErasureScope::default()).await.unwrap();
        check_files(service, &GONE);
    });
}

// Goal: events and ended sagas are dropped only on request, and only the old ones.
#[test]
fn old_history_is_dropped_on_request() {
    const DAY: Duration = Duration::from_secs(24 * 3_600);
    play(Plan { nodes: 1, ..raft() }, async |service, operator| {
        let host = service.await_host(1).await;
        let account = host.handles.families[0].at("k00");
        let make_history = async |id| {
            account.note(id).await.unwrap();
            let saga = host.sagas().start(Errand { id }).await.unwrap().id();
            sleep(Duration::from_secs(2)).await;
            saga
        };
        let oldest_event = async || {
            let mut events = host.handles.families[0].events().oldest().await.unwrap();
            events.try_next().await.unwrap().unwrap().value.unwrap().id
        };
        let old_saga = make_history(1).await;
        service.machines.skip(2 * DAY);
        sleep(Duration::from_secs(10)).await;
        let new_saga = make_history(2).await;

        erase(operator, None, ErasureScope::default()).await.unwrap();
        assert_eq!(oldest_event().await, 1);
        assert!(host.sagas().show(old_saga).await.is_ok());
        let scope = ErasureScope { skips_unhosted: false, history_age: Some(DAY) };
        erase(operator, None, scope).await.unwrap();
        assert_eq!(oldest_event().await, 2);
        assert!(host.sagas().show(old_saga).await.is_err());
        assert!(host.sagas().show(new_saga).await.is_ok());
    });
}

found_bugs! {
    OfErasure(ErasureBug);
    old_snapshot_is_found: SnapshotsKept in values_are_erased, "an erased address is in";
    old_journal_is_found: JournalKept in values_are_erased, "an erased address is in";
    free_pages_are_found: RowsNotRewritten in rows_are_erased, "an erased address is in";
}
