//! What a change of members reports must be true, also if the operator makes mistakes.

use std::{collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};

use consensus_actors::{Code, Result, eventual::Level};
use consensus_core::replica::{FRAMEWORK_VERSION, Versions};
use tokio::time::{sleep, timeout};

use super::{await_regions, lean::add_name, run, settings::doctor_at_once};
use crate::{
    answers::{Change, GroupState},
    base::{known_bugs::KnownBug, runtime::join_all},
    config::{protocols::Protocol, sharding::Sharding},
    group::status::ReleaseStatus,
    node::{
        Shared,
        health::status::describe_node,
        operations::membership::{
            changes,
            request::{MemberRole, MembershipRequest},
        },
        regions::{drain_and_move::move_replica, summary::describe_regions},
    },
    testing::virtual_time::{
        faults::Cluster,
        machines::client_machine,
        network::{PartitionMode, address},
        platform::spawn,
        random::Random,
        search::{
            absence::replace_running_node,
            callers,
            divergence::update,
            operator::{Action, Operator, addition, removal, replacement},
            plan::Plan,
            program::{Errand, FAMILIES, NAMES, PageClient},
            rest::{await_service, eventually},
            service::{SMALL_CAPACITY, Service, node_id},
        },
    },
};

/// Runs a scenario without callers, once the cluster has its directory.
fn operate(
    plan: Plan,
    scenario: impl AsyncFnOnce(&Rc<Service>, &mut Operator, &mut Random) + 'static,
) {
    run(plan, async |service, mut random| {
        eventually("the directory", async || {
            let state = service.running(1).shared().directory.as_ref().and_then(|own| own.state());
            state.filter(|state| state.is_complete()).ok_or_else(|| "it is incomplete".to_owned())
        })
        .await;
        let mut operator = Operator::new(&service, random.fork());
        scenario(&service, &mut operator, &mut random).await;
    });
}

fn eventual_plan(nodes: u64) -> Plan {
    Plan { has_eventual_family: true, keys: 0, ..Plan::calm(nodes) }
}

fn page_on(service: &Service, node: u64) -> PageClient {
    service.running(node).handles.pages.expect("the plan has pages").at("home".to_owned())
}

/// Returns an external client of a page that has no visits yet. It calls `node` first.
async fn connect_to_page(service: &Service, node: u64) -> PageClient {
    let machine = client_machine(1);
    service.machines.add(machine);
    let connecting = PageClient::connect([address(node).to_string()], "pages");
    let pages = connecting.within(service.machines.surroundings(machine)).family().await;
    pages.expect("the node accepts clients").at("news".to_owned())
}

async fn preview(service: &Service, change: MembershipRequest) -> Result<String> {
    let host = service.running(1);
    Ok(host.ask(async move |node| changes::preview(&node, &change, None).await).await?.effect)
}

async fn request_at(service: &Service, node: u64, change: &MembershipRequest) -> Result<Change> {
    let change = change.clone();
    let timeout = Duration::from_millis(200);
    let host = service.running(node);
    host.ask(async move |node| changes::carry_out(&node, &change, None, timeout).await).await
}

/// Repeats a request at one node until it is done, as the command line does.
async fn complete_at(service: &Service, node: u64, change: &MembershipRequest) {
    eventually("a change of members", async || {
        let progress =
            request_at(service, node, change).await.map_err(|error| error.to_string())?;
        if progress.done { Ok(()) } else { Err(progress.effect) }
    })
    .await;
}

// Goal: while one replica of an eventual family is down, another one can be replaced.
// Method: the old node is destroyed at the answer, and the two that are left must be a quorum.
#[test]
fn eventual_node_is_replaced_while_another_is_down() {
    operate(eventual_plan(3), async |service, operator, random| {
        service.machines.crash(3, false);
        page_on(service, 1).visit().write(Level::Quorum).await.expect("two nodes run");
        replace_running_node(operator, random).await;
        let visit = page_on(service, 4).visit().write(Level::Quorum).deadline("200ms");
        assert_eq!(visit.await.expect("two nodes run"), 2);
    });
}

// Goal: a running node that is removed takes no write at the level `one` with it.
// Method: it is called all the time, and is cut off as soon as a peer has its removal.
#[test]
fn removed_eventual_node_hands_over_all_writes() {
    operate(eventual_plan(3), async |service, _, _| {
        let cluster = Rc::clone(service);
        let writer = spawn(async move {
            let page = page_on(&cluster, 3);
            let mut acknowledged = 0;
            loop {
                let members = cluster.status(1, "pages").expect("it is hosted").membership;
                let is_removed = members.is_retired(node_id(3));
                if is_removed {
                    let links = [(1, 3), (2, 3), (3, 1), (3, 2)];
                    cluster.machines.network.partition(&links, PartitionMode::Lose);
                }
                acknowledged += i64::from(page.visit().write(Level::One).await.is_ok());
                if is_removed {
                    return acknowledged;
                }
                sleep(Duration::from_millis(1)).await;
            }
        });
        complete_at(service, 1, &removal(3)).await;
        let acknowledged = writer.await.expect("the writer ends");
        let stored = page_on(service, 1).visits().read(Level::All).await.expect("both run");
        assert!(
            acknowledged > 0 && stored >= acknowledged,
            "{stored} of {acknowledged} writes are left"
        );
    });
}

// Goal: a hand-over waits for a node that may be restarting. If that node is lost, its successor
// gets a vote in eventual groups, although the node was only a learner there by then.
#[test]
fn node_is_replaced_after_an_abandoned_removal() {
    operate(eventual_plan(3), async |service, operator, _| {
        while service.status(1, "pages").expect("it is hosted").membership.is_voter(node_id(3)) {
            assert!(!request_at(service, 1, &removal(3)).await.expect("it is allowed").done);
        }
        service.give_up(3);
        for _ in 0..20 {
            assert!(!request_at(service, 1, &removal(3)).await.expect("it is allowed").done);
        }
        operator.replace(3, 1).await;
    });
}

/// Replaces a running node by one with a slow link, and waits at the old node.
fn replace_by_slow_node(protocol: Protocol) {
    operate(Plan { protocol, ..Plan::lean(4) }, async |service, operator, _| {
        for name in 1..=20 {
            add_name(&service.running(1), name).await;
        }
        let change = operator.prepare_change(Action::ReplaceRunning, 1).expect("it is allowed");
        if service.has_keys() {
            super::super::owners::approve_everywhere(service);
        }
        service.await_host(5).await;
        service.machines.network.set_rate(5, Some(8_000));
        complete_at(service, 1, &change).await;
        assert!(service.running(5).is_ready(), "the new node does not serve");
        service.give_up(1);
        service.give_up(2);
        add_name(&service.running(5), 21).await;
    });
}

// Goal: when `replace` is done, the new node serves, and the group survives one more failure.
#[test]
fn new_node_serves_when_its_replacement_is_done() {
    for protocol in
        [Protocol::Raft, Protocol::MultiPaxos, Protocol::Zab, Protocol::EPaxos, Protocol::Pbft]
    {
        replace_by_slow_node(protocol);
    }
}

// Goal: the only node can be replaced although one group is much slower to copy than the others,
// and its successor then knows that it was removed.
#[test]
fn only_node_is_replaced_over_a_slow_link() {
    operate(Plan { keys: 1, ..Plan::calm(1) }, async |service, operator, _| {
        let key = service.keys()[0];
        callers::grow(service, &service.running(1), key, 200_000).await;
        let change = operator.prepare_change(Action::ReplaceRunning, 1).expect("it is allowed");
        service.await_host(2).await;
        service.machines.network.set_rate(2, Some(50_000));
        complete_at(service, 1, &change).await;
        service.give_up(1);
        let account = callers::account(service, &service.running(2).handles.families, key);
        account.end().await.expect("the new node serves alone");
        let peers = service.running(2).shared().identity.peer_table.peers();
        assert!(peers.get(&node_id(1)).is_some_and(|peer| peer.removed), "{peers:?}");
    });
}

// Goal: a caller on a witness learns that its saga has ended, although that node applies nothing.
#[test]
fn saga_is_awaited_on_a_witness() {
    operate(Plan::calm(3), async |service, operator, _| {
        let add = operator.start_joining(service.setup(1), MemberRole::Witness);
        operator.change_members(add).await;
        let sagas = service.await_host(4).await.sagas();
        let run = sagas.start(Errand { id: 1 }).await.expect("the cluster serves");
        let ended = timeout(Duration::from_secs(5), run.wait()).await.expect("the wait ends");
        ended.expect("the saga is known");
    });
}

// Goal: `add` is not done while the new node is down, although the groups need no answer from it.
#[test]
fn learner_that_is_down_is_not_added() {
    operate(Plan::lean(3), async |service, operator, _| {
        let add = operator.start_joining(service.setup(1), MemberRole::Learner);
        while !service.status(1, NAMES).expect("it is hosted").membership.is_member(node_id(4)) {
            request_at(service, 1, &add).await.expect("it is allowed");
        }
        service.machines.crash(4, false);
        for _ in 0..10 {
            let progress = request_at(service, 1, &add).await.expect("it is allowed");
            assert!(!progress.done, "the new node does not serve");
        }
        service.bring_back(4).await;
        operator.change_members(add).await;
    });
}

#[test]
#[should_panic(expected = "the new node does not serve")]
fn committed_change_is_no_proof_that_the_new_node_serves() {
    KnownBug::put_back(Some(KnownBug::DoneBeforeNodeServes));
    learner_that_is_down_is_not_added();
}

// Goal: the margin of a change, and the advice of `doctor`, follow `phase1`.
#[test]
fn margin_follows_flexible_quorums() {
    let plan = Plan { protocol: Protocol::MultiPaxos, quorums: Some((4, 2)), ..Plan::lean(5) };
    operate(plan, async |service, operator, _| {
        let effect = preview(service, removal(5)).await.expect("it is allowed");
        assert_eq!(effect, "removing n5 leaves 4 of 4: one more failure stops writes");

        service.machines.crash(4, false);
        sleep(service.plan.election_timeout() * 2).await;
        assert_eq!(preview(service, removal(5)).await.unwrap_err().code(), Code::NoMajority);

        operator.change_members(removal(4)).await;
        let findings = doctor_at_once(service, 1).await;
        assert!(findings.contains("needs all 4 voters"), "{findings}");
    });
}

// Goal: a region has three replicas, so it survives only one failure in a cluster of any size.
#[test]
fn margin_names_the_weakest_region() {
    operate(Plan { sharding: Sharding::Hash, keys: 1, ..Plan::calm(6) }, async |service, _, _| {
        let effect = preview(service, removal(6)).await.expect("it is allowed");
        assert!(effect.contains("has 3 of 3: it survives one more failure"), "{effect}");
    });
}

// Goal: a removal says so if the other nodes have filled up meanwhile, and ends once they have room.
#[test]
fn removal_names_a_later_lack_of_room() {
    let plan = Plan {
        sharding: Sharding::Hash,
        has_small_node: true,
        keys: 1,
        split_bytes: 1 << 20,
        ..Plan::calm(3)
    };
    operate(plan, async |service, operator, _| {
        operator.add_voter().await;
        await_regions(service, |list| !list.regions.is_empty()).await;
        for region in describe_regions(&service.running(1).shared(), None).regions {
            eventually("a move off the small node", async || {
                let name = region.name.clone();
                let request = async move |node: Arc<Shared>| {
                    move_replica(&node, &name, node_id(3), node_id(4), false).await
                };
                let moved =
                    service.running(2).ask(request).await.map_err(|error| error.to_string())?;
                if moved.done { Ok(()) } else { Err(moved.effect) }
            })
            .await;
        }
        operator.pause_any_driver(true).await;
        let begun = request_at(service, 2, &removal(1)).await.expect("the regions still fit");
        assert!(!begun.done);

        let too_much = 2 * SMALL_CAPACITY as usize;
        callers::grow(service, &service.running(2), service.keys()[0], too_much).await;
        await_regions(service, |list| list.regions.iter().any(|row| row.bytes > SMALL_CAPACITY))
            .await;
        operator.pause_any_driver(false).await;
        eventually("the reason", async || {
            let waiting = request_at(service, 2, &removal(1)).await.expect("the drain goes on");
            let has_reason = waiting.effect.contains("no other node has room");
            if has_reason { Ok(()) } else { Err(waiting.effect) }
        })
        .await;

        service.reconfigure(3, |setup| setup.has_raised_capacity = true).await;
        complete_at(service, 2, &removal(1)).await;
    });
}

// Goal: a witness adds nothing to the margin of an eventual group, and no voter turns into one.
#[test]
fn margin_of_an_eventual_group_ignores_witnesses() {
    operate(eventual_plan(2), async |service, operator, _| {
        let add = operator.start_joining(service.setup(1), MemberRole::Witness);
        service.await_host(3).await;
        let effect = preview(service, add.clone()).await.expect("it is allowed");
        assert!(effect.contains("stops writes at the level `quorum` (in pages)"), "{effect}");
        operator.change_members(add).await;
        let findings = doctor_at_once(service, 1).await;
        assert!(findings.contains("a quorum of pages needs all 2 voters"), "{findings}");

        let mistaken = addition(2, MemberRole::Witness);
        let refusal = preview(service, mistaken).await.unwrap_err();
        assert!(refusal.to_string().contains("would drop its data"), "{refusal}");
    });
}

// Goal: the client of an eventual family leaves a witness, and each of its commands runs once.
#[test]
fn eventual_client_leaves_a_witness() {
    operate(eventual_plan(2), async |service, operator, _| {
        let add = operator.start_joining(service.setup(1), MemberRole::Witness);
        operator.change_members(add).await;
        let page = connect_to_page(service, 3).await;
        let totals = join_all((0..3).map(async |_| page.visit().await)).await;
        assert_eq!(totals, [Ok(1), Ok(2), Ok(3)]);
    });
}

// Goal: the client of an eventual family leaves a node whose disk is full.
#[test]
fn eventual_client_leaves_a_full_disk() {
    operate(eventual_plan(3), async |service, _, _| {
        service.machines.disk(3).set_full(true);
        let mut visits = 0;
        while page_on(service, 3).visit().await.err().map(|error| error.code())
            != Some(Code::StorageFull)
        {
            visits += 1;
            assert!(visits < 10_000, "the journal still has room");
        }
        assert_eq!(connect_to_page(service, 3).await.visit().await, Ok(1));
    });
}

// Goal: a node whose disk stalls is not blocked by the addition of a member.
#[test]
fn stalled_disk_blocks_no_actor_during_a_change() {
    operate(Plan { threads: 1, ..eventual_plan(3) }, async |service, operator, _| {
        sleep(Duration::from_secs(3)).await;
        service.machines.disk(3).set_sync_delay(Duration::from_secs(10));
        let add = operator.start_joining(service.setup(1), MemberRole::Learner);
        complete_at(service, 1, &add).await;
        let stalled = service.running(3);
        eventually("the first contact", async || {
            let peers = stalled.shared().identity.peer_table.peers();
            peers.get(&node_id(4)).and_then(|peer| peer.incarnation).ok_or_else(String::new)
        })
        .await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(stalled.process.run_state.paused_time(), Duration::ZERO);
    });
}

// Goal: the status has the versions of the present members, so that `doctor` blames no removed node.
#[test]
fn versions_are_those_of_the_present_members() {
    operate(Plan::lean(3), async |service, operator, _| {
        operator.replace(3, 1).await;
        eventually("the versions", async || {
            let status = service.running(1).ask(async |node| describe_node(&node)).await;
            let nodes = Vec::from_iter(status.groups[0].versions.keys().copied());
            if nodes == [1, 2, 4] { Ok(()) } else { Err(format!("{nodes:?}")) }
        })
        .await;
    });
}

// Goal: a node of the previous release may join until the groups have switched, and not afterwards.
#[test]
fn outdated_node_cannot_join_after_the_switch() {
    operate(Plan { begins_outdated: true, ..eventual_plan(1) }, async |service, operator, _| {
        let add = operator.start_joining(service.setup(1), MemberRole::Voter);
        service.await_host(2).await;
        preview(service, add.clone()).await.expect("both have the same release");
        service.reconfigure(1, |setup| setup.release.is_outdated = false).await;
        service.await_host(1).await;
        eventually("the switch", async || {
            let status = service.running(1).ask(async |node| describe_node(&node)).await;
            let has_switched =
                |group: &GroupState| group.framework_version == Some(FRAMEWORK_VERSION);
            status.groups.iter().all(has_switched).then_some(()).ok_or_else(String::new)
        })
        .await;
        let refusal = preview(service, add).await.expect_err("it is refused");
        assert_eq!(refusal.code(), Code::CannotJoin);
        assert!(refusal.message().contains("an earlier release"), "{refusal}");
    });
}

// Goal: `add --learner` of a voter does not claim that the node is a learner.
#[test]
fn voter_is_not_reported_as_a_learner() {
    operate(Plan::lean(3), async |service, _, _| {
        let add = addition(2, MemberRole::Learner);
        let effect = preview(service, add).await.expect("it is harmless");
        assert_eq!(effect, format!("n2 stays a voter of {NAMES}; `demote` makes it a learner"));
    });
}

// Goal: `replace` after `remove` is refused, and its advice works.
#[test]
fn removed_node_is_not_replaced() {
    operate(Plan::lean(3), async |service, operator, _| {
        operator.change_members(removal(3)).await;
        let add = operator.start_joining(service.setup(1), MemberRole::Voter);
        let replace = replacement(3, 4);
        let refusal = request_at(service, 1, &replace).await.err().expect("it is refused");
        assert!(refusal.to_string().contains("`add 4`"), "{refusal}");
        operator.change_members(add).await;
    });
}

// Goal: during an update that adds a family, a node without that family removes no member.
#[test]
fn node_that_lacks_a_group_refuses_a_removal() {
    operate(Plan { keys: 0, ..Plan::calm(4) }, async |service, _, _| {
        service.reconfigure(1, |setup| setup.release.lacks_family = true).await;
        await_service(service).await;
        let refusal = request_at(service, 1, &removal(4)).await.err().expect("it is refused");
        assert!(refusal.to_string().contains("send the request to n2"), "{refusal}");
        let progress = request_at(service, 2, &removal(4)).await.expect("it is allowed");
        assert!(progress.groups.iter().flatten().any(|part| part.group == "right.1-of-1"));
    });
}

// Goal: a family that no node has hosted during a replacement follows it when that is repeated.
#[test]
fn soak_family_that_returns_follows_a_repeated_change() {
    operate(Plan::calm(3), async |service, operator, _| {
        for node in service.nodes() {
            service.reconfigure(node, |setup| setup.release.lacks_family = true).await;
        }
        operator.replace(3, 1).await;
        for node in service.nodes() {
            service.reconfigure(node, |setup| setup.release.lacks_family = false).await;
        }
        service.await_host(4).await;
        complete_at(service, 1, &operator.past_changes[0]).await;
        await_service(service).await;
    });
}

// Goal: if each node is asked at the same time to remove itself, all groups keep the same node.
// Method: it is a race, so it runs in several clusters, whose groups have different leaders.
#[test]
fn simultaneous_removals_take_turns() {
    (2..=8).for_each(remove_all_at_once);
}

fn remove_all_at_once(groups: u64) {
    operate(Plan { groups, keys: 0, ..Plan::calm(3) }, async |service, _, _| {
        let remove_itself = |node| async move {
            for _ in 0..10 {
                request_at(service, node, &removal(node)).await.ok();
            }
        };
        join_all((1..=3).map(remove_itself)).await;

        // A removed node may not have learned of the later changes.
        let last_voters = |group: &str| {
            let views = (1..=3).filter_map(|node| service.status(node, group));
            let voters = views.map(|status| Vec::from_iter(status.membership.voters().voters()));
            voters.min_by_key(Vec::len).expect("the group is hosted")
        };
        let groups = service.running(1).shared().groups.on_all_nodes();
        let kept = BTreeSet::from_iter(groups.keys().map(|group| last_voters(group)));
        assert_eq!(kept.len(), 1, "the groups keep different nodes: {kept:?}");
        assert!(kept.iter().all(|voters| voters.len() == 1), "{kept:?}");
    });
}

// Goal: a voter that `phase1` and `phase2` do not allow is refused before it becomes a learner.
#[test]
fn voter_that_does_not_fit_the_quorums_is_refused() {
    let plan = Plan { protocol: Protocol::MultiPaxos, quorums: Some((3, 1)), ..Plan::lean(3) };
    operate(plan, async |service, _, _| {
        let new = service.start_new_node(service.setup(1));
        service.await_host(new).await;
        let refusal = preview(service, addition(new, MemberRole::Voter)).await.unwrap_err();
        assert_eq!(refusal.code(), Code::BadChange, "{refusal}");
        preview(service, addition(new, MemberRole::Learner)).await.expect("a learner has no vote");
    });
}

// Goal: a replica that has diverged does not count as one that keeps the group serving.
#[test]
fn healthy_replica_stays_beside_a_diverged_one() {
    run(Plan::with_meters(3), async |service, _| {
        update(&service, 1).await;
        let refusal = preview(&service, removal(3)).await.expect_err("one healthy replica is left");
        assert_eq!(refusal.code(), Code::NoMajority, "{refusal}");
        preview(&service, removal(1)).await.expect("two healthy replicas stay");
    });
}

// Goal: a node whose disk stalls is not taken for a healthy one, although it answers its peers.
// Method: Multi-Paxos, whose roles do not notice a stall themselves.
#[test]
fn healthy_node_stays_beside_a_stalled_disk() {
    operate(Plan { protocol: Protocol::MultiPaxos, ..Plan::lean(3) }, async |service, _, _| {
        service.machines.disk(3).set_sync_delay(Duration::from_secs(120));
        // The first write keeps the disk busy, and the second one has to wait.
        for name in 1..=2 {
            add_name(&service.running(1), name).await;
            sleep(Duration::from_secs(10)).await;
        }
        let refusal = preview(service, removal(2)).await.expect_err("one healthy disk is left");
        assert_eq!(refusal.code(), Code::NoMajority, "{refusal}");
        preview(service, removal(3)).await.expect("two healthy disks stay");
        assert!(!service.running(3).is_ready());
        let findings = doctor_at_once(service, 1).await;
        assert!(findings.contains("the disk of node 3 stalls"), "{findings}");

        service.machines.disk(3).set_sync_delay(Duration::ZERO);
        sleep(Duration::from_secs(120)).await;
        assert!(service.running(3).is_ready());
        preview(service, removal(2)).await.expect("the disk has recovered");
    });
}

// Goal: a stalled disk does not count for the margin although no group has written to it.
#[test]
fn stall_of_an_idle_disk_is_found() {
    operate(Plan::lean(3), async |service, _, _| {
        sleep(Duration::from_secs(10)).await;
        service.machines.disk(3).set_sync_delay(Duration::from_secs(20));
        // A simulated disk delays what follows a sync, so the first probe still ends in time.
        preview(service, removal(3)).await.expect("two healthy disks stay");
        let refusal = preview(service, removal(2)).await.expect_err("one healthy disk is left");
        assert_eq!(refusal.code(), Code::NoMajority, "{refusal}");

        service.machines.disk(3).set_sync_delay(Duration::ZERO);
        sleep(Duration::from_secs(60)).await;
        preview(service, removal(2)).await.expect("the disk has recovered");
    });
}

// Goal: a node that joins does not take an early state of the directory for the current one. Its
// first backup would then leave out each sharded family, as if that had no data yet.
// Method: it reads from its start on, so that another node answers before it has applied the log.
// That takes a rare order of messages, so the node joins at many moments.
#[test]
fn joining_node_reads_the_current_directory() {
    for sync_millis in [0, 20, 100] {
        for pause_millis in (0..100).step_by(13) {
            let pause = Duration::from_millis(pause_millis);
            read_directory_during_join(pause, Duration::from_millis(sync_millis));
        }
    }
}

fn read_directory_during_join(pause: Duration, sync_delay: Duration) {
    run(Plan { sharding: Sharding::Range, ..Plan::calm(3) }, async move |service, random| {
        sleep(pause).await;
        let mut operator = Operator::new(&service, random);
        let addition = operator.start_joining(service.setup(1), MemberRole::Learner);
        let joiner = service.await_host(4).await;
        service.machines.disk(joiner.id).set_sync_delay(sync_delay);

        let directory = joiner.shared().directory.clone().expect("the node has a disk");
        let first_read = joiner.process.run(async move {
            loop {
                if let Ok(state) = directory.current_state().await {
                    return state;
                }
                sleep(Duration::from_millis(1)).await;
            }
        });
        let (state, ()) = tokio::join!(first_read, operator.change_members(addition));
        let state = state.expect("the node runs");
        assert!(state.regions().has_family(FAMILIES[0]), "the directory lacks a family");
    });
}

// Goal: a refusal is final, also if its node has just joined and does not know the groups' versions.
// A group with an earlier release cannot keep it, and its caller still learns of it.
#[test]
fn node_without_versions_stores_a_refusal() {
    for begins_outdated in [false, true] {
        let plan = Plan { begins_outdated, keys: 1, ..Plan::calm(1) };
        run(plan, async move |service, _| {
            let host = &service.hosts()[0];
            let families = &host.handles.families;
            let payer = families[0].at(service.text_of(service.keys()[0]));
            payer.touch(1).await.unwrap();
            payer.touch(2).await.unwrap();
            for group in host.shared().groups.all().values() {
                let status = &group.log.status;
                status.set_release(ReleaseStatus { versions: Versions::FIRST, ..status.release() });
            }
            let pay = async || {
                let transaction = families[0].transaction().call(payer.change_if_covered(3, 0));
                transaction.key("once").commit().await.map(drop).map_err(|error| error.code())
            };
            assert_eq!(pay().await, Err(Code::Refused));
            payer.touch(4).await.unwrap();
            assert_eq!(pay().await.is_ok(), begins_outdated);
        });
    }
}

// Goal: a node that has joined under Multi-Paxos knows the members as soon as it has caught up after
// a restart. A change that is asked of it would otherwise be checked against the first members.
#[test]
fn restarted_node_knows_the_members_once_it_has_caught_up() {
    let plan = Plan { protocol: Protocol::MultiPaxos, ..Plan::calm(3) };
    operate(plan, async |service, operator, _| {
        operator.add_voter().await;
        // Each restart has another distance to the first tick.
        for _ in 0..10 {
            sleep(Duration::from_millis(1_013)).await;
            service.reconfigure(4, |_| {}).await;
            let process = service.machines.process(4).expect("the node runs");
            for _ in 0..1_000 {
                for (name, group) in process.node.shared.groups.on_all_nodes() {
                    let is_member = group.status().membership.is_member(node_id(4));
                    let has_caught_up = group.log.status.has_caught_up();
                    assert!(is_member || !has_caught_up, "{name} shows its first members");
                }
                sleep(Duration::from_millis(1)).await;
            }
        }
    });
}
