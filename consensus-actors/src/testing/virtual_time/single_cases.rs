//! Tests of single cases that random faults rarely cause.

use std::{
    collections::BTreeMap,
    future::IntoFuture,
    rc::Rc,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
    time::Duration,
};

use actix::{Actor, Addr};
use bytes::Bytes;
use consensus_core::{
    Decided, GroupId, Index, NodeId, Outcome, Ticket, WallTime,
    client::{Attempt, Attempted, Request},
    codec::Encode,
    identity,
    journal::MemoryDisk,
    replica::{Body, Envelope, Replica as Restored},
    server::{self, ProtocolInput, ProtocolOutput},
    sorted::SortedMap,
};
use tokio::{
    sync::oneshot,
    task::{JoinHandle, spawn_local},
    time::{sleep, timeout},
};

use super::{
    name_list::{Commands, NameList, Note, Queries, Standing},
    paused,
    random::Random,
    world::{RunningNode, World},
};
use crate::{
    base::{
        clock::{NodeClock, TimeSource},
        error::{Code, Result},
        sync::lock,
    },
    config::constants::COMMAND_BYTES_MAX,
    group::{
        replica::{
            Mail, Origin, ProtocolHandle, Replica, ReplicaContext, ReplicaHandle, ReplicaHost,
        },
        status::GroupStatus,
    },
    net::transport::{Dialer, Disks, FailureDetector, Features, Links, PeerTable, Reports},
    replicated::client::Client,
    storage::snapshots::{Archive, SnapshotDisk, SnapshotDisks},
    surroundings::{Surroundings, Workers, network::NoNetwork},
    testing::memory_cluster::NoStore,
};

/// Starts a cluster of three nodes and waits for a leader. Returns the cluster, the leader and a
/// follower.
pub(super) async fn three_nodes() -> (Rc<World>, u64, u64) {
    start_cluster(World::new(3, Random::new(0))).await
}

pub(super) async fn start_cluster(world: Rc<World>) -> (Rc<World>, u64, u64) {
    for node in world.ids() {
        world.start(node).await;
    }
    loop {
        sleep(Duration::from_secs(1)).await;
        if let Some(leader) = world.leader() {
            let follower = world.ids().into_iter().find(|node| *node != leader);
            return (world, leader, follower.expect("there are three"));
        }
    }
}

/// Stops all nodes, so that their tasks end.
pub(super) fn stop_all(world: &World) {
    world.ids().into_iter().for_each(|node| world.crash(node, false));
}

fn command(name: u64, padding: usize) -> Commands {
    Commands::Note(Note { name, padding: "x".repeat(padding) })
}

pub(super) async fn add_name(node: &RunningNode, name: u64) -> Standing {
    node.client.apply(&command(name, 0)).deadline("30s").await.expect("the cluster serves")
}

// Goal: a node with a fast clock gives no entry of the log a later time than the leader's clock.
// Otherwise the sessions and keys of all clients would expire.
#[test]
fn fast_clock_of_a_follower_changes_no_timestamp() {
    paused(async {
        let (world, leader, follower) = three_nodes().await;
        world.set_wall(follower, 30 * 24 * 3_600 * 1_000);
        let node = world.running_node(follower).expect("the node is running");
        for name in 1..10 {
            let added = add_name(&node, name).await;
            assert!(added.now <= world.wall(leader).0, "the time in the log is ahead");
        }
        stop_all(&world);
    });
}

// Goal: a request that is too large for a client is also refused from a peer, and one that fits is
// accepted.
// Method: the leader's replica receives two requests as from a peer, which differ only in length.
#[test]
fn oversized_request_of_a_peer_is_refused() {
    paused(async {
        let (world, leader, follower) = three_nodes().await;
        let node = world.running_node(leader).expect("the node is running");
        let from = NodeId::new(follower).expect("ids count from 1");
        for (name, padding) in [(1, COMMAND_BYTES_MAX + 2_048), (2, 2_048)] {
            let encoded = rmp_serde::to_vec_named(&command(name, padding)).expect("it encodes");
            let key = Bytes::copy_from_slice(&[name as u8]);
            let body = Body::Keyed { key, digest: u128::from(name), command: encoded.into() };
            let envelope = Envelope { at: WallTime(0), body };
            let request = Request::Propose(envelope.encoded().into());
            let attempted = Attempted { attempt: Attempt(name), request };
            node.client.addr().do_send(Mail::Requests(Origin::Peer(from), vec![attempted]));
        }
        sleep(Duration::from_secs(20)).await;
        for state in world.states().await {
            assert_eq!(state.names(), [2]);
        }
        assert!(world.ids().into_iter().all(|node| world.running_node(node).is_some()));
        stop_all(&world);
    });
}

// Goal: if a node is restarted, the leader's answer to a request of the former run is not taken for
// an answer to the new run.
// Method: both runs make the same kind of call, so that they could number their attempts alike. The
// leader lacks a majority until the second run, so it can answer the first request only then.
#[test]
fn response_to_an_earlier_run_is_ignored() {
    paused(async {
        let (world, leader, follower) = three_nodes().await;
        let third = world.ids().into_iter().find(|node| ![leader, follower].contains(node));
        world.crash(third.expect("there are three"), false);
        let former = world.running_node(follower).expect("the node is running");
        world.disk(follower).set_sync_delay(Duration::from_secs(60));
        let asking = spawn_local(async move { add_name_once(&former, 1).await });
        sleep(Duration::from_secs(1)).await;
        world.crash(follower, false);
        world.disk(follower).set_sync_delay(Duration::ZERO);
        let error = asking.await.expect("it ends").expect_err("its node has died");
        assert_eq!((error.code(), error.outcome()), (Code::Stopping, Outcome::Unknown));

        world.start(follower).await;
        let next = world.running_node(follower).expect("it was started");
        assert_eq!(add_name_once(&next, 2).await.expect("two of three serve").of, 2);
        sleep(Duration::from_secs(5)).await;
        for state in world.states().await {
            assert_eq!(state.names(), [1, 2], "the request of the earlier run was not applied");
        }
        stop_all(&world);
    });
}

pub(super) async fn add_name_once(node: &RunningNode, name: u64) -> Result<Standing> {
    let note = Note { name, padding: String::new() };
    node.client.command_once(&format!("key-{name}"), note).deadline("60s").await
}

// Goal: a node can host a hundred groups, which share its journal, links and clock. If the node
// crashes, all groups that it led continue.
#[test]
fn hundred_groups_go_on_without_a_node() {
    const GROUPS: usize = 100;
    paused(async {
        let (world, leader, follower) = three_nodes().await;
        let names: Vec<String> = (0..GROUPS).map(|number| format!("group-{number}")).collect();
        let mut clients = Vec::new();
        for name in &names {
            let mut of_all = BTreeMap::new();
            for node in world.ids() {
                of_all.insert(node, world.host(node, name).await);
            }
            clients.push(of_all);
        }
        let write_all = async |from: u64, name: u64| {
            let writing: Vec<_> = clients
                .iter()
                .map(|of_all| {
                    let client = of_all[&from].clone();
                    spawn_local(
                        async move { client.apply(&command(name, 0)).deadline("60s").await },
                    )
                })
                .collect();
            let mut lengths = Vec::new();
            for written in writing {
                lengths.push(written.await.expect("it ends").expect("the group serves").length);
            }
            lengths
        };
        assert_eq!(write_all(follower, 1).await, [1; GROUPS]);
        world.crash(leader, false);
        assert_eq!(write_all(follower, 2).await, [2; GROUPS]);
        stop_all(&world);
    });
}

// Goal: a group can be stopped on one node. Its calls there end, and all else goes on.
#[test]
fn stopped_group_leaves_the_others_running() {
    paused(async {
        let (world, _, follower) = three_nodes().await;
        let mut clients = BTreeMap::new();
        for node in world.ids() {
            clients.insert(node, world.host(node, "other").await);
        }
        let stopped = clients.remove(&follower).expect("it is hosted");
        stopped.apply(&command(1, 0)).deadline("60s").await.expect("the group serves");

        let running = world.running_node(follower).expect("the node is running");
        running.node.shared.groups.stop("other");
        let error = stopped.apply(&command(2, 0)).await.expect_err("the group has stopped");
        assert_eq!(error.code(), Code::Stopping);
        assert!(running.node.shared.groups.find("other").is_none());
        let again =
            running.node.host::<NameList>("other").await.expect_err("it would lack its log");
        assert!(again.message().contains("restart the node"), "{again}");

        let (_, elsewhere) = clients.pop_first().expect("two are left");
        assert_eq!(
            elsewhere.apply(&command(3, 0)).deadline("60s").await.expect("two serve").length,
            2
        );
        add_name(&running, 1).await;
        stop_all(&world);
    });
}

// Goal: if a peer loses power, the other nodes keep a connection on which nothing will ever arrive,
// not even its end. However many such connections there were, the next one is accepted.
#[test]
fn power_losses_use_up_no_connections() {
    paused(async {
        let (world, _, follower) = three_nodes().await;
        for _ in 0..80 {
            world.crash(follower, true);
            world.start(follower).await;
            sleep(Duration::from_secs(3)).await;
        }
        add_name(&world.running_node(follower).expect("it was started"), 1).await;
        stop_all(&world);
    });
}

/// A protocol that only records the tickets of reads, and whether the replica is behind.
#[derive(Default)]
struct Tickets(Mutex<Vec<Ticket>>, Mutex<Vec<bool>>);

impl ProtocolHandle for Tickets {
    fn has_inputs(&self) -> bool {
        false
    }

    fn pass(&self, input: ProtocolInput) {
        match input {
            ProtocolInput::Read(reads) => {
                lock(&self.0).extend(reads.iter().map(|read| read.ticket))
            }
            ProtocolInput::Behind(is_behind) => lock(&self.1).push(is_behind),
            _ => {}
        }
    }

    fn request_follower_progress(&self, _: oneshot::Sender<Vec<(NodeId, Index)>>) {}

    fn set_presence(&self, _: NodeId, _: bool) {}

    fn take_snapshot(&self) {}
}

/// A calendar that always shows the same time.
struct FixedTime;

impl TimeSource for FixedTime {
    fn wall(&self) -> WallTime {
        WallTime(1)
    }
}

/// Starts a replica with this protocol and without other nodes.
fn start_replica(node: NodeId, protocol: &Arc<Tickets>) -> Addr<Replica<NameList>> {
    let snapshots: SnapshotDisks = Arc::new(|_| Ok(Box::new(MemoryDisk::new()) as SnapshotDisk));
    let workers: Workers = Arc::new(|job| job());
    let archive = Archive::new(snapshots, Arc::clone(&workers)).start();
    let clock = NodeClock::start(Arc::new(FixedTime));
    let kind = crate::group::hosted::HostedType::of::<NameList>();
    let context = ReplicaContext {
        groups: Default::default(),
        node,
        group: GroupId(1),
        name: "name_list".into(),
        protocol: Arc::clone(protocol) as Arc<dyn ProtocolHandle>,
        links: Links::default(),
        features: Features::default(),
        failure_detector: FailureDetector::new(Duration::MAX),
        network: Dialer::new(Arc::new(NoNetwork), None),
        surroundings: Surroundings::of_this_machine(),
        peer_table: PeerTable::new(node, true, SortedMap::new(), Box::new(NoStore)),
        kind,
        clock: clock.clone(),
        reports: Reports::new(clock.clone(), Arc::default(), disks()),
        group_status: Arc::new(GroupStatus::new(clock)),
        archive,
        workers,
        standby_workers: None,
        disk: None,
        storage: GroupId(0),
        family: None,
        thread_to_end: None,

        byzantine: None,
        data: None,

        metrics: None,
        write_pause: Arc::default(),
        recover: Box::new(drop),
        is_apart: false,
    };
    let config = server::Config::new(node, GroupId(1), Duration::from_secs(9));
    let host = ReplicaHost::boxed(context, config, kind.state.replica(GroupId(1)));
    (kind.launch)(host, None).address().expect("it has this type").clone()
}

/// Returns an entry that adds `name`, with `padding` bytes of padding.
pub(super) fn entry(name: u64, padding: usize) -> Bytes {
    let encoded = rmp_serde::to_vec_named(&command(name, padding)).expect("it encodes");
    let key = Bytes::from_static(b"key");
    let body = Body::Keyed { key, digest: 1, command: encoded.into() };
    Envelope { at: WallTime(1), body }.encoded().into()
}

/// Returns a decided entry that adds `name`.
fn decided(index: Index, name: u64) -> Decided {
    Decided { index, command: Some(entry(name, 0)), ticket: None }
}

/// Starts a replica alone and sends it a read, which becomes ready at index 1. Checks that the read
/// waits.
async fn reading() -> (Addr<Replica<NameList>>, JoinHandle<Result<Standing>>) {
    let node = NodeId::new(1).expect("positive");
    let protocol = Arc::new(Tickets::default());
    let replica = start_replica(node, &protocol);
    let client = Client::from(replica.clone());
    replica.do_send(Mail::Outputs(vec![ProtocolOutput::Route { leader: Some(node) }]));
    let asking = spawn_local(async move { client.answer(&Queries::Standing { asked: 7 }).await });
    sleep(Duration::from_millis(1)).await;

    let ticket = lock(&protocol.0).pop().expect("the query came to the seat");
    replica.do_send(Mail::Outputs(vec![ProtocolOutput::ReadReady { ticket, at: Index(1) }]));
    sleep(Duration::from_secs(1)).await;
    assert!(!asking.is_finished(), "a read was answered before its index was applied");
    (replica, asking)
}

// Goal: a read that is ready at an index is answered when the entry at that index is applied, and
// not from an earlier state.
#[test]
fn read_waits_until_its_index_is_applied() {
    paused(async {
        let (replica, asking) = reading().await;
        let decided = decided(Index(1), 5);
        replica.do_send(Mail::Outputs(vec![ProtocolOutput::Apply(vec![decided].into_iter())]));
        assert_eq!(asking.await.expect("it ends").expect("it is answered").length, 1);
    });
}

// Goal: a read that is ready at an index is also answered if the replica reaches the index by a
// snapshot, and applies no entry after it.
#[test]
fn read_waits_until_its_index_is_restored() {
    paused(async {
        let (replica, asking) = reading().await;
        let mut restored = Restored::<NameList>::new(GroupId(1));
        restored.apply(&decided(Index(1), 5));
        ReplicaHandle::new(replica).on_restored()(Ok(Box::new(restored)));
        let answer = timeout(Duration::from_secs(1), asking).await.expect("it is not forgotten");
        assert_eq!(answer.expect("it ends").expect("it is answered").length, 1);
    });
}

// Goal: the queue of calls for a replica is limited. If it is full, a call is refused at once
// because there are too many. When the queued calls have been handled, there is room again.
#[test]
fn mailbox_of_a_replica_is_bounded() {
    const PLACES: usize = 8_192;
    paused(async {
        let node = NodeId::new(1).expect("positive");
        let client = Client::from(start_replica(node, &Arc::default()));
        let mut cx = Context::from_waker(Waker::noop());
        let mut ask = || {
            let mut asked = client.answer(&Queries::Standing { asked: 7 }).into_future();
            let answer = std::pin::Pin::new(&mut asked).poll(&mut cx);
            (asked, answer)
        };
        let waiting: Vec<_> = (0..PLACES).map(|_| ask()).collect();
        assert!(waiting.iter().all(|(_, answer)| answer.is_pending()));
        let Poll::Ready(Err(error)) = ask().1 else { panic!("there is no place left") };
        assert_eq!((error.code(), error.outcome()), (Code::Busy, Outcome::NotApplied));
        assert!(error.message().starts_with("8192 calls already wait"), "{error}");

        sleep(Duration::from_millis(1)).await;
        drop(waiting);
        assert!(ask().1.is_pending(), "all were looked at, and there is room");
    });
}

// Goal: a replica that has more to apply than it may reports this to its protocol. It also reports
// when it has caught up.
#[test]
fn backlog_of_a_replica_is_bounded() {
    const ENTRIES_MAX: u64 = 1 << 18;
    paused(async {
        let node = NodeId::new(1).expect("positive");
        let protocol = Arc::new(Tickets::default());
        let replica = start_replica(node, &protocol);
        let decided = |index| Decided { index: Index(index), command: None, ticket: None };
        let decide = |entries: std::ops::RangeInclusive<u64>| {
            let entries: Vec<_> = entries.map(decided).collect();
            replica.do_send(Mail::Outputs(vec![ProtocolOutput::Apply(entries.into_iter())]));
        };
        decide(1..=ENTRIES_MAX);
        sleep(Duration::from_millis(1)).await;
        assert!(lock(&protocol.1).is_empty(), "so many it may have");
        decide(ENTRIES_MAX + 1..=2 * ENTRIES_MAX + 1);
        sleep(Duration::from_millis(1)).await;
        assert_eq!(*lock(&protocol.1), [true, false]);
    });
}

/// Returns the disks of a node that knows nothing about the disks of others.
pub(super) fn disks() -> Disks {
    let own = identity::Greeting { process: identity::Process(1), began: 0 };
    Disks::new(own, SortedMap::new())
}
