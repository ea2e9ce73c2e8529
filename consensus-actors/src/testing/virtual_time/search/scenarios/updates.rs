//! Releases of a program that add fields, change them, convert the state, or drop a group.
//!
//! Most scenarios host their groups themselves, after each start of a node.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use consensus_actors::{Code, eventual::LastWrite, prelude::*};
use consensus_core::{
    WallTime,
    divergence::Verdict,
    transaction::{Call, TransactionCommand, TransactionId},
};
use tokio::time::sleep;

use super::run;
use crate::{
    config::protocols::Protocol,
    node::operations::membership::changes,
    testing::virtual_time::{
        faults::Cluster,
        name_list::command,
        network::Odds,
        platform::spawn,
        search::{
            aftermath::{JOURNAL_FILES_MAX, journal_files, parked_files},
            divergence::{groups, repair, send},
            meters::{METERS, operation},
            operator::{Operator, removal},
            plan::Plan,
            program::{Ledger, LedgerClient, Page},
            rest::{check_releases, eventually, findings_on, within},
            service::Service,
        },
    },
};

const ORDER: &str = "order";

#[derive(Clone, Default, Serialize, Deserialize, Deterministic)]
struct OldParcel {
    items: u64,
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "Order")]
struct OldOrder {
    parcel: OldParcel,
}

#[replicated]
impl OldOrder {
    #[command]
    fn pack(&mut self) {
        self.parcel.items += 1;
    }

    #[command]
    fn annotate(&mut self) {}

    #[command(tx)]
    fn pay(&mut self) {}
}

#[derive(Clone, Default, Serialize, Deserialize, Deterministic)]
struct Parcel {
    items: u64,
    #[serde(default)]
    weight: u64,
}

/// Each command writes to a new field, whatever version the group uses.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(version = 2)]
struct Order {
    parcel: Parcel,
    #[serde(default)]
    notes: u64,
    #[serde(default)]
    is_paid: bool,
}

#[replicated]
impl Order {
    #[command]
    fn pack(&mut self) {
        self.parcel.items += 1;
        self.parcel.weight += 1;
    }

    #[command]
    fn annotate(&mut self) {
        self.notes += 1;
    }

    #[command(tx)]
    fn pay(&mut self) {
        self.is_paid = true;
    }
}

/// Runs a part of the program on a node, once that has started.
async fn on_node<T: 'static>(
    service: &Service,
    node: u64,
    work: impl AsyncFnOnce(Node) -> T + 'static,
) -> T {
    let host = service.await_host(node).await;
    let node = host.handles.node.clone();
    host.process.run(async move { work(node).await }).await.expect("the node runs")
}

/// Waits until `doctor` reports a problem with these words. Returns all problems.
async fn await_finding(service: &Service, words: &str) -> Vec<String> {
    let host = service.await_host(1).await;
    within(Duration::from_secs(30), "the finding", async || {
        let findings = findings_on(&host).await;
        let problems = Vec::from_iter(findings.into_iter().map(|finding| finding.problem));
        let is_found = problems.iter().any(|problem| problem.contains(words));
        if is_found { Ok(problems) } else { Err(problems.join("; ")) }
    })
    .await
}

async fn host_old_order(service: &Service) {
    for node in service.nodes() {
        let hosted = on_node(service, node, async |node| node.host::<OldOrder>(ORDER).await);
        hosted.await.expect("the group is new");
    }
    call_order(service, "pack").await;
}

async fn update_order(service: &Rc<Service>, node: u64) {
    let group = groups(&service.running(node), ORDER).remove(0);
    eventually("a snapshot", async || {
        group.read_index().await.map_err(|error| error.to_string())?;
        group.take_snapshot().await.map_err(|error| error.to_string())
    })
    .await;
    service.reconfigure(node, |_| {}).await;
    let hosted = on_node(service, node, async |node| node.host::<Order>(ORDER).await);
    hosted.await.expect("the release reads the data");
}

async fn call_order(service: &Service, name: &str) {
    send(&service.running(1), ORDER, operation(None, name, &[])).await.expect("the group serves");
}

// Goal: a node learns the releases of its peers although it hosts a group long after its start.
// Method: it crashes and has the same release, so the peers have no reason to report theirs again.
#[test]
fn late_group_knows_the_releases_of_its_peers() {
    run(Plan::lean(3), async |service, _| {
        host_old_order(&service).await;
        update_order(&service, 1).await;
        sleep(Duration::from_secs(3)).await;
        service.machines.crash(1, false);
        service.restart(1);
        sleep(Duration::from_secs(3)).await;
        let hosted = on_node(&service, 1, async |node| node.host::<Order>(ORDER).await);
        hosted.await.expect("the release reads the data");

        let host = service.running(1);
        within(Duration::from_secs(10), "the reports", async || check_releases(&host)).await;
        let members = groups(&host, ORDER).remove(0).log.status.release().members;
        let versions = members.values().flatten().map(|versions| versions.program);
        assert_eq!(Vec::from_iter(versions), [2, 1, 1]);
    });
}

// Goal: nodes learn each other's releases although the reports are lost and no connection ends.
// Method: all frames are lost while the nodes host a group, for too short a time to be noticed.
#[test]
fn lost_reports_of_releases_are_repeated() {
    run(Plan::lean(3), async |service, _| {
        service.machines.network.set_odds(Odds { loss: 1_000, ..Odds::default() });
        for node in service.nodes() {
            let hosted = on_node(&service, node, async |node| node.host::<OldOrder>(ORDER).await);
            hosted.await.expect("the group is new");
        }
        sleep(Duration::from_millis(20)).await;
        service.machines.network.set_odds(Odds::default());
        call_order(&service, "pack").await;

        for host in service.hosts() {
            eventually("the reports", async || check_releases(&host)).await;
        }
    });
}

// Goal: `doctor` names each new field that a command or a transaction has written to in vain.
#[test]
fn discarded_writes_are_reported() {
    run(Plan::lean(3), async |service, _| {
        host_old_order(&service).await;
        update_order(&service, 1).await;
        call_order(&service, "annotate").await;
        let problems = await_finding(&service, "new field `notes`").await;
        assert!(!problems.concat().contains("is_paid"), "no command has written to that field");

        let commit = TransactionCommand::Commit {
            id: TransactionId(1),
            expires: WallTime(u64::MAX / 2),
            waits: true,
            key: None,
            calls: vec![Call::Command(operation(None, "pay", &[]))],
            participants: Vec::new(),
            replies: Bytes::new(),
            procedure: None,
        };
        send(&service.running(1), ORDER, commit.to_request()).await.expect("the group serves");
        await_finding(&service, "new field `is_paid`").await;
    });
}

// Goal: replicas that differ in a new nested field notice that at the switch, and can be repaired.
#[test]
fn nested_field_is_compared_at_the_switch() {
    run(Plan::lean(3), async |service, _| {
        host_old_order(&service).await;
        update_order(&service, 1).await;
        call_order(&service, "pack").await;
        update_order(&service, 2).await;
        update_order(&service, 3).await;
        let host = service.running(1);
        let status = &groups(&host, ORDER).remove(0).log.status;
        within(Duration::from_secs(8), "the comparison", async || match status.comparison() {
            Some((_, Verdict::Diverged(_))) => Ok(()),
            _ => Err("no replica sees a difference".to_owned()),
        })
        .await;
        assert_eq!(repair(&host, ORDER, 1).await, Ok(1));
        assert!(!status.is_stopped());
    });
}

// Goal: after `snapshot save`, a new release applies no earlier command again, even after a crash.
#[test]
fn saved_snapshot_is_used_after_a_crash() {
    for protocol in [Protocol::Raft, Protocol::MultiPaxos, Protocol::EPaxos] {
        run(Plan { protocol, ..Plan::lean(3) }, async |service, _| {
            host_old_order(&service).await;
            service.machines.disk(1).set_sync_delay(Duration::from_millis(50));
            let group = groups(&service.running(1), ORDER).remove(0);
            group.read_index().await.expect("the group serves");
            // The record of the snapshot then has to wait for the sync of an entry.
            let keeping_journal_busy = async {
                loop {
                    send(&service.running(2), ORDER, operation(None, "annotate", &[])).await.ok();
                }
            };
            let saving = async {
                sleep(Duration::from_millis(200)).await;
                group.take_snapshot().await.expect("there is room");
            };
            tokio::select! {
                biased;
                () = saving => {}
                () = keeping_journal_busy => {}
            }
            service.machines.crash(1, true);
            service.restart(1);
            let hosted = on_node(&service, 1, async |node| node.host::<Order>(ORDER).await);
            hosted.await.expect("the release reads the data");

            update_order(&service, 2).await;
            update_order(&service, 3).await;
            let status = &groups(&service.running(1), ORDER).remove(0).log.status;
            let compared = async || status.comparison().ok_or_else(|| "none yet".to_owned());
            let (_, verdict) = eventually("the comparison", compared).await;
            assert_eq!(verdict, Verdict::Agrees, "the new release has applied a command again");
        });
    }
}

/// Updates all nodes to a release that converts the meters, once those have paused for a change.
/// Then follows the advice of `doctor` on the first `rolled_back` nodes.
async fn update_during_pause(service: &Rc<Service>, rolled_back: u64) {
    let group = groups(&service.running(1), METERS).remove(0);
    for node in service.nodes() {
        // No node saves its snapshot before the crash.
        service.machines.disk(node).set_sync_delay(Duration::from_millis(50));
    }
    let pause = async {
        while !group.log.status.is_paused_for_change() {
            // The file of the snapshot follows within a few milliseconds.
            sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), pause).await.expect("the group pauses");
    for node in service.nodes() {
        service.machines.crash(node, true);
        service.machines.disk(node).set_sync_delay(Duration::ZERO);
    }
    for node in service.nodes() {
        service.reconfigure(node, |setup| setup.release.converts_meters = true).await;
    }
    await_finding(service, "has paused for a change of members").await;

    for node in 1..=rolled_back {
        service.reconfigure(node, |setup| setup.release.converts_meters = false).await;
    }
    visit_meter(service).await;
}

async fn visit_meter(service: &Service) {
    let visit = operation(Some("key"), "visit", &[]);
    send(&service.await_host(1).await, METERS, visit).await.expect("the group serves");
}

// Goal: `doctor` says how an EPaxos group gets out of a pause that a conversion keeps from ending.
#[test]
fn paused_epaxos_group_has_a_way_out() {
    run(Plan { protocol: Protocol::EPaxos, ..Plan::with_meters(4) }, async |service, _| {
        visit_meter(&service).await;
        sleep(Duration::from_secs(3)).await;
        let host = service.running(1);
        let shared = host.shared();
        let change = removal(4);
        let patience = Duration::from_secs(30);
        let remove = async move { changes::carry_out(&shared, &change, None, patience).await };
        spawn(async move { drop(host.process.run(remove).await) });
        update_during_pause(&service, 1).await;
    });
}

// Goal: the same holds under PBFT, where a quorum must sign the snapshot.
#[test]
fn paused_pbft_group_has_a_way_out() {
    run(Plan { protocol: Protocol::Pbft, ..Plan::with_meters(4) }, async |service, mut random| {
        visit_meter(&service).await;
        sleep(Duration::from_secs(3)).await;
        Operator::new(&service, random.fork()).rotate_key(2);
        update_during_pause(&service, 3).await;
    });
}

async fn host_ledger(service: &Service) -> LedgerClient {
    let hosted = on_node(service, 1, async |node| node.host::<Ledger>("dropped").await);
    hosted.await.expect("the node can read the records")
}

/// Writes until the journal of the only node has removed all files that it has now.
async fn turn_journal_over(service: &Service) {
    let host = service.await_host(1).await;
    let first_files = journal_files(service, 1);
    for name in 0.. {
        let files = journal_files(service, 1);
        if files.iter().all(|file| !first_files.contains(file)) {
            return;
        }
        assert!(files.len() < JOURNAL_FILES_MAX, "the journal keeps growing");
        host.names().apply(&command(name, 24 << 10)).await.expect("the node serves");
        sleep(Duration::from_millis(20)).await;
    }
}

// Goal: the journal stays small after the program has dropped a group, which loses nothing.
// Method: a single node, since peers would make up for a loss. It loses its power after each step.
#[test]
fn dropped_group_leaves_the_journal_and_returns() {
    run(Plan::lean(1), async |service, _| {
        let lose_power = || {
            service.machines.crash(1, true);
            service.restart(1);
        };
        for token in 1..=2 {
            let previous = host_ledger(&service).await.sign(token).await;
            assert_eq!(previous.expect("the node serves"), token - 1);
            lose_power();
            turn_journal_over(&service).await;
            turn_journal_over(&service).await;
            // The group comes back once without a restart, and once after one.
            if token == 2 {
                lose_power();
            }
        }
        assert_eq!(host_ledger(&service).await.sign(3).await.expect("the node serves"), 2);
        turn_journal_over(&service).await;
        lose_power();
        assert_eq!(host_ledger(&service).await.latest().await.expect("the node serves"), 3);
        assert!(parked_files(&service, 1).is_empty());
    });
}

/// A release of [`Page`] in which the visits are no counter.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "Page", protocol = eventual, keyed = String)]
struct RetypedPage {
    visits: LastWrite<i64>,
    editor: LastWrite<u64>,
}

#[replicated]
impl RetypedPage {
    #[command]
    fn visit(&mut self, cx: &mut Cx) {
        self.visits.set(cx, 1);
    }
}

// Goal: a node refuses an eventual state with a retyped field, and keeps the data.
#[test]
fn retyped_field_is_refused() {
    run(Plan::lean(1), async |service, _| {
        let visit = async |node: Node| {
            let pages =
                node.family::<Page>("pages").each(|group| group.protocol(Protocol::Eventual));
            pages.await?.at("home").visit().await
        };
        assert_eq!(on_node(&service, 1, visit).await.expect("the node serves"), 1);
        service.reconfigure(1, |_| {}).await;
        let retyped = on_node(&service, 1, async |node| {
            let pages = node.family::<RetypedPage>("pages");
            pages.each(|group| group.protocol(Protocol::Eventual)).await.map(drop)
        });
        let refusal = retyped.await.expect_err("the visits are hidden");
        assert_eq!(refusal.code(), Code::Config);
        assert!(refusal.to_string().contains("`visits` is stored as `Counter`"), "{refusal}");

        service.reconfigure(1, |_| {}).await;
        assert_eq!(on_node(&service, 1, visit).await.expect("the node serves"), 2);
    });
}
