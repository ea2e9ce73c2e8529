//! Calls that end or block the nodes that run them, under a supervisor that restarts those nodes.

use std::rc::Rc;

use tokio::{task::JoinHandle, time::sleep};

use super::run;
use crate::{
    base::{error::Code, runtime::join_all},
    config::{protocols::Protocol, sharding::Sharding},
    group::status::HANGS_IN_CALL,
    node::{health::readiness::unready_reason, regions::splitting::split_region},
    testing::virtual_time::{
        bad_calls::{Harm, Trap, remove_traps, set_trap, strike_count},
        faults::Cluster,
        machines::client_machine,
        network::address,
        platform::spawn,
        random::Random,
        search::{
            containment::{
                callers::{Fate, Note, Way, call_on, check_innocent_serves, fate_of},
                patience,
                program::{FieldClient, MINES},
                runbook::{
                    Supervisor, check_recovered, clear_quarantine, hangs, held_groups, mend,
                    skip_entry_if_needed,
                },
                warm_up,
            },
            divergence::groups,
            new_cluster,
            operator::Operator,
            plan::Plan,
            rest::{await_service, eventually, served, within},
            service::{Host, Service},
        },
    },
};

/// The only group of mines, unless they are sharded.
const GROUP: &str = "mines.1-of-1";

const BAD: Note = Note::command("mine", 10);

/// Another call with the key and the name of the bad one.
const REPEAT: Note = Note::command("mine", 11);

/// So often a call ends each node before its replica holds.
const DEATHS: usize = 3;

fn plan(protocol: Protocol) -> Plan {
    let nodes = if protocol == Protocol::Pbft { 4 } else { 3 };
    Plan { protocol, has_bad_calls: true, has_name_list: false, ..Plan::lean(nodes) }
}

fn supervised(plan: Plan, scenario: impl AsyncFnOnce(&Rc<Service>) + 'static) {
    run(plan, async |service, _| {
        let _supervisor = Supervisor::start(&service);
        warm_up(&service).await;
        scenario(&service).await;
    });
}

fn harm_all(note: Note, harm: Harm) {
    set_trap(note.id, Trap { harm, only_on: None });
}

fn start_caller(service: &Rc<Service>, note: Note) -> JoinHandle<Fate> {
    let service = Rc::clone(service);
    spawn(async move { note.settle(&service, 0).await })
}

fn strike_counts(service: &Service) -> Vec<usize> {
    service.nodes().into_iter().map(strike_count).collect()
}

async fn await_recovery(service: &Service) {
    within(patience(service), "the recovery", async || check_recovered(service).await).await;
}

/// Waits until the answer to a note has come and all replicas serve, and checks its effect.
async fn expect_fate(service: &Service, note: Note, caller: JoinHandle<Fate>, fate: Fate) {
    assert_eq!(caller.await.expect("the caller gets an answer"), fate, "{note:?}");
    await_recovery(service).await;
    note.check(service, fate).await;
}

/// Waits until all these nodes run and pass a test.
async fn await_all(service: &Service, nodes: &[u64], what: &str, test: impl Fn(&Host) -> bool) {
    within(patience(service), what, async || {
        let fails = |node: &&u64| !service.host(**node).is_some_and(|host| test(&host));
        nodes.iter().find(fails).map_or(Ok(()), |node| Err(format!("node {node} is missing")))
    })
    .await;
}

/// Checks that only the mines are out of service, on these nodes and in their answers to probes.
async fn check_only_mines_are_blocked(service: &Service, nodes: &[u64]) {
    for node in nodes {
        let shared = service.running(*node).shared();
        assert_eq!(unready_reason(&shared, None), None, "node {node} leaves its load balancer");
        assert!(unready_reason(&shared, Some(MINES)).is_some(), "the mines seem to serve");
    }
    check_innocent_serves(service, 1).await;
}

/// Waits until these nodes hold, and checks that they go on holding.
async fn check_group_waits(service: &Service, nodes: &[u64]) {
    let holds = |host: &Host| !held_groups(host).is_empty();
    await_all(service, nodes, "the holds", holds).await;
    let strikes = strike_counts(service);
    sleep(8 * service.election_timeout()).await;
    assert!(nodes.iter().all(|node| holds(&service.running(*node))), "the group goes on");
    assert_eq!(strike_counts(service), strikes);
    check_only_mines_are_blocked(service, nodes).await;
}

async fn force_failure(service: &Service) {
    eventually("`skip-entry`", async || {
        skip_entry_if_needed(service).await.then_some(()).ok_or_else(|| "it fails".to_owned())
    })
    .await;
}

// Goal: a call that ends all nodes fails alone. Its repeats end no node, other commands of its key
// run, and so does the call itself once the quarantine is cleared.
// Method: an external client outlives the nodes. It sends one batch, without idempotency keys.
#[test]
fn deadly_call_fails_alone() {
    let on_disk = Plan { storage_memory: Some(1 << 20), ..plan(Protocol::Raft) };
    for plan in [plan(Protocol::Raft), plan(Protocol::MultiPaxos), plan(Protocol::Zab), on_disk] {
        supervised(plan, async |service| {
            service.machines.add(client_machine(0));
            let addresses = service.nodes().into_iter().map(|node| address(node).to_string());
            let connecting = FieldClient::connect(addresses, MINES);
            let surroundings = service.machines.surroundings(client_machine(0));
            let mines = connecting.within(surroundings).family().await.expect("all nodes run");
            harm_all(BAD, Harm::EndsNode);
            let notes = [Note::command("ash", 2), BAD, Note::command("yew", 3)];
            let fates = join_all(notes.into_iter().map(async |note| {
                let answer = mines.at(note.key).note(note.id).deadline(patience(service)).await;
                fate_of(answer).expect("the group gets past the call")
            }));
            let fates = fates.await;
            assert_eq!(fates, [Fate::Applied, Fate::Quarantined, Fate::Applied]);
            await_recovery(service).await;
            for (note, fate) in notes.into_iter().zip(fates) {
                note.check(service, fate).await;
            }

            assert_eq!(BAD.settle(service, 0).await, Fate::Quarantined);
            assert_eq!(strike_counts(service), [DEATHS; 3]);
            let repair = mines.at(BAD.key).note_safely(4).deadline(patience(service));
            repair.await.expect("other commands of the key run");

            remove_traps();
            served("`quarantine clear`", async || clear_quarantine(&service.running(1)).await)
                .await;
            expect_fate(service, BAD, start_caller(service, BAD), Fate::Applied).await;
        });
    }
}

// Goal: two deadly calls both fail, in one batch and in neighbouring entries.
// Method: calls that begin on one node share a batch.
#[test]
fn two_deadly_calls_fail() {
    for firsts in [[0, 0, 0], [0, 1, 1]] {
        supervised(plan(Protocol::Raft), async move |service| {
            let notes = [BAD, Note::command("pit", 20), Note::command("yew", 3)];
            notes[..2].iter().for_each(|note| harm_all(*note, Harm::EndsNode));
            let calls = notes.into_iter().zip(firsts);
            let fates = join_all(calls.map(|(note, first)| note.settle(service, first))).await;
            assert_eq!(fates, [Fate::Quarantined, Fate::Quarantined, Fate::Applied]);
            await_recovery(service).await;
            for (note, fate) in notes.into_iter().zip(fates) {
                note.check(service, fate).await;
            }
            assert!(strike_counts(service).iter().all(|count| *count <= 2 * DEATHS));
        });
    }
}

// Goal: a deadly trial fails its whole transaction. A deadly timer or message becomes a dead letter.
#[test]
fn deadly_trial_timer_and_message_fail() {
    let cases = [
        (Way::Transaction, Fate::Quarantined, 0),
        (Way::Timer, Fate::Applied, 1),
        (Way::Message, Fate::Applied, 1),
    ];
    for (way, told, letter_count) in cases {
        supervised(plan(Protocol::Raft), async move |service| {
            let note = Note { way, ..BAD };
            harm_all(note, Harm::EndsNode);
            assert_eq!(note.settle(service, 0).await, told);
            await_all(service, &[1, 2, 3], "the deaths", |host| strike_count(host.id) > 0).await;
            await_recovery(service).await;
            note.check(service, Fate::Quarantined).await;
            assert_eq!(REPEAT.settle(service, 0).await, Fate::Quarantined);
            assert_eq!(strike_counts(service), [DEATHS; 3]);
            let group = groups(&service.running(1), MINES).remove(0);
            let letters = group.ask_replica(|host| host.effect_report().dead_letters).await;
            assert_eq!(letters, Some(letter_count), "{way:?}");
        });
    }
}

// Goal: a deadly sink stops ending nodes, and its message waits for the mended program.
// Method: only the leader runs a sink. So the deaths stop once a node leads that refuses it.
#[test]
fn deadly_sink_stops_ending_nodes() {
    supervised(plan(Protocol::Raft), async |service| {
        let note = Note { way: Way::Sink, ..BAD };
        harm_all(note, Harm::EndsNode);
        assert_eq!(note.settle(service, 0).await, Fate::Applied);
        within(patience(service), "the last death", async || {
            let before = strike_counts(service);
            sleep(10 * service.election_timeout()).await;
            let is_calm = before.contains(&DEATHS) && strike_counts(service) == before;
            is_calm.then_some(()).ok_or_else(|| format!("the deaths were {before:?}"))
        })
        .await;
        assert!(strike_counts(service).iter().all(|count| *count <= DEATHS));
        assert_eq!(note.effect_counts(service, 1).await, [0]);
        check_innocent_serves(service, 1).await;

        for node in service.nodes() {
            mend(service, node).await;
            service.await_host(node).await;
        }
        within(patience(service), "the delivery", async || {
            let counts = note.effect_counts(service, 1).await;
            (counts == [1]).then_some(()).ok_or_else(|| format!("the effects are {counts:?}"))
        })
        .await;
    });
}

// Goal: an endless call ends each node once, one after the other, and then fails. Until then, the
// nodes are ready and serve the other groups.
#[test]
fn endless_call_fails() {
    supervised(plan(Protocol::Raft), async |service| {
        harm_all(BAD, Harm::NeverReturns);
        let caller = start_caller(service, BAD);
        await_all(service, &[1, 2, 3], "the hangs", hangs).await;
        check_only_mines_are_blocked(service, &[1, 2, 3]).await;
        let is_restarted = |host: &Host| service.machines.start_count(host.id) > 1;
        for node in [1, 2] {
            await_all(service, &[node], "a restart", is_restarted).await;
            assert!(hangs(&service.running(node + 1)), "two nodes end together");
        }
        expect_fate(service, BAD, caller, Fate::Quarantined).await;
        assert_eq!(strike_counts(service), [1; 3]);
    });
}

// Goal: a call that harms only one node does not fail. That node is unready, since the others
// serve, and then fetches a snapshot.
#[test]
fn replica_gets_past_its_own_fault() {
    let cases = [
        (Protocol::Raft, Harm::EndsNode, false),
        (Protocol::Raft, Harm::NeverReturns, true),
        (Protocol::MultiPaxos, Harm::EndsNode, true),
        (Protocol::Zab, Harm::NeverReturns, false),
    ];
    for (protocol, harm, is_leader) in cases {
        supervised(plan(protocol), async move |service| {
            let leader = service.await_leader(GROUP).await;
            let victim = if is_leader { leader } else { service.others(leader)[0] };
            set_trap(BAD.id, Trap { harm, only_on: Some(victim) });
            let caller = start_caller(service, BAD);
            if harm == Harm::NeverReturns {
                await_all(service, &[victim], "the hang", hangs).await;
                let reason = unready_reason(&service.running(victim).shared(), None);
                assert!(reason.is_some_and(|reason| reason.contains(HANGS_IN_CALL)));
            }
            expect_fate(service, BAD, caller, Fate::Applied).await;
            assert_eq!(strike_count(victim), if harm == Harm::EndsNode { DEATHS } else { 1 });
            assert_eq!(REPEAT.settle(service, 0).await, Fate::Applied);
            await_service(service).await;
        });
    }
}

// Goal: a group waits for an absent member, which may have answered the caller. If that member has
// lost its power, it no longer knows, and only the operator can fail the call.
#[test]
fn group_waits_for_an_absent_member() {
    for loses_power in [false, true] {
        supervised(plan(Protocol::Raft), async move |service| {
            service.machines.crash(3, loses_power);
            harm_all(BAD, Harm::EndsNode);
            let caller = start_caller(service, BAD);
            check_group_waits(service, &[1, 2]).await;
            service.restart(3);
            if loses_power {
                check_group_waits(service, &[1, 2, 3]).await;
                force_failure(service).await;
            }
            expect_fate(service, BAD, caller, Fate::Quarantined).await;
        });
    }
}

// Goal: replicas on disk that hold still send their state to a member that is behind their logs.
// Without that member's promise, the call cannot fail.
#[test]
fn holders_on_disk_let_a_member_catch_up() {
    for protocol in [Protocol::Raft, Protocol::MultiPaxos, Protocol::Zab] {
        supervised(Plan { storage_memory: Some(2_000), ..plan(protocol) }, async |service| {
            service.machines.crash(3, false);
            assert_eq!(Note::command("ash", 2).settle(service, 0).await, Fate::Applied);
            sleep(service.election_timeout()).await;
            for host in service.hosts() {
                let group = groups(&host, MINES).remove(0);
                let saving = async move { group.take_snapshot().await };
                call_on(&host, saving).await.expect("a checkpoint is taken");
            }
            harm_all(BAD, Harm::EndsNode);
            let caller = start_caller(service, BAD);
            check_group_waits(service, &[1, 2]).await;
            service.restart(3);
            expect_fate(service, BAD, caller, Fate::Quarantined).await;
        });
    }
}

// Goal: a call that was acknowledged, and is deadly only in a replay, is not failed by the group.
// The operator can force that.
#[test]
fn only_the_operator_fails_a_finished_call() {
    supervised(plan(Protocol::Raft), async |service| {
        expect_fate(service, BAD, start_caller(service, BAD), Fate::Applied).await;
        harm_all(BAD, Harm::EndsNode);
        service.nodes().into_iter().for_each(|node| service.machines.crash(node, false));
        service.nodes().into_iter().for_each(|node| service.restart(node));
        check_group_waits(service, &[1, 2, 3]).await;
        force_failure(service).await;
        expect_fate(service, BAD, start_caller(service, BAD), Fate::Quarantined).await;
    });
}

// Goal: the quarantine follows its key into a new region, and into a restored cluster.
#[test]
fn split_and_restore_keep_the_quarantine() {
    supervised(Plan { sharding: Sharding::Range, ..plan(Protocol::Raft) }, async |service| {
        harm_all(BAD, Harm::EndsNode);
        expect_fate(service, BAD, start_caller(service, BAD), Fate::Quarantined).await;
        let host = service.running(1);
        eventually("a split", async || {
            match host.ask(async |node| split_region(&node, MINES, Some("m")).await).await {
                Ok(state) if state.done => Ok(()),
                Ok(_) => Err("it goes on".to_owned()),
                Err(error) => Err(error.to_string()),
            }
        })
        .await;
        assert_eq!(REPEAT.settle(service, 0).await, Fate::Quarantined);

        let mut operator = Operator::new(service, Random::new(0));
        served("a backup", async || operator.save_backup().await).await;
        let restored = new_cluster::restore(service, operator.last_backup().await);
        await_service(&restored).await;
        assert_eq!(REPEAT.settle(&restored, 0).await, Fate::Quarantined);
        BAD.check(&restored, Fate::Quarantined).await;
    });
}

// Goal: under PBFT and EPaxos, the replicas hold until the program is mended. Then the call runs once.
#[test]
fn pbft_and_epaxos_only_hold() {
    for protocol in [Protocol::Pbft, Protocol::EPaxos] {
        supervised(plan(protocol), async |service| {
            harm_all(BAD, Harm::EndsNode);
            let caller = start_caller(service, BAD);
            check_group_waits(service, &service.nodes()).await;
            for node in service.nodes() {
                mend(service, node).await;
                service.await_host(node).await;
            }
            expect_fate(service, BAD, caller, Fate::Applied).await;
        });
    }
}

// Goal: the peers do not run a query that hangs on one node. They let it wait, and refuse it once
// it has ended that node. They answer other queries.
#[test]
fn endless_query_does_not_travel() {
    supervised(plan(Protocol::Raft), async |service| {
        let leader = service.await_leader(GROUP).await;
        let victim = service.others(leader)[0];
        let ask = async |node, id| {
            let host = service.running(node);
            call_on(&host, host.fields().mines.at(BAD.key).has(id).deadline("2s")).await
        };
        harm_all(BAD, Harm::NeverReturns);
        ask(victim, BAD.id).await.expect_err("the query returns");
        assert_eq!(ask(leader, BAD.id).await.unwrap_err().code(), Code::Deadline);
        assert!(!ask(leader, REPEAT.id).await.expect("another query is answered"));

        await_recovery(service).await;
        sleep(service.election_timeout()).await;
        for peer in service.others(victim) {
            assert_eq!(ask(peer, BAD.id).await.unwrap_err().code(), Code::Quarantined);
            assert_eq!(strike_count(peer), 0);
        }
        assert_eq!(strike_count(victim), 1);
    });
}
