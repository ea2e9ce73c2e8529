//! All nodes of a cluster, with their disks, clocks and network, on one thread.

mod skewed;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    io,
    marker::PhantomData,
    pin::Pin,
    rc::Rc,
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use actix::{Actor, Handler, Message};
use consensus_core::{
    CommitToken, GroupId, NodeId, StateMachine, Status, WallTime, identity,
    journal::{self, Journal, JournalId, Recovered},
    sorted::SortedMap,
};
use skewed::SkewedClock;
use tokio::{sync::oneshot, task::LocalSet, time::Instant};

use super::{
    disk::TestDisk,
    history::History,
    name_list::{NameList, greeting},
    network::{NodeRun, TestNetwork, address},
    random::{Random, Trace},
    run_state::RunState,
    tally::Tally,
};
use crate::{
    base::{
        clock::{NodeClock, TimeSource},
        sync::lock,
        workers::Workers,
    },
    config::{Size, placement::Placement, protocols::Protocol, table::APPEND_BYTES_MAX},
    group::{calls::pending_call::CallSender, replica::Replica},
    net::transport::{
        DiskCheck, Disks, FailureDetector, Features, Identity, Links, Peer, PeerTable, Reports,
        Store,
    },
    node::{
        Node,
        launch::{NodeDeps, assemble},
    },
    replicated::client::{Client, remote, remote::ConnectionTask},
    storage::{
        journal::{JournalActor, NodeDisk, Records},
        snapshots::{Archive, SnapshotDisks},
    },
    testing::memory_cluster::shared_disk::snapshot_disks,
};

/// The name of the group that every node hosts.
pub(super) const GROUP: &str = "name_list";

/// Long, so that few events happen in a minute.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_millis(5_000);
const HEARTBEAT: Duration = Duration::from_millis(1_500);
pub(super) const TICK: Duration = Duration::from_millis(250);

/// The network numbers of external clients start here, above those of all nodes.
const CLIENTS: u64 = 100;

/// Short, so that new segments are needed and a full disk is noticed. Still longer than what a
/// follower may lack.
const SEGMENT_BYTES: usize = 128 << 10;

/// A cluster under test.
pub(super) struct World {
    pub(super) network: TestNetwork,
    pub(super) history: RefCell<History>,
    pub(super) tally: RefCell<Tally>,
    /// The token of the last acknowledged command, and how many commands there were including that
    /// one.
    pub(super) token: Cell<Option<(CommitToken, u64)>>,
    /// Whether callers have to stop.
    pub(super) over: Cell<bool>,
    /// The protocol of the groups on nodes that are started from now on.
    pub(super) protocol: Cell<Protocol>,
    /// Whether nodes that are started from now on keep leases.
    pub(super) lease: Cell<bool>,
    /// The group whose leader [`World::leader`] returns.
    pub(super) watched_group: Cell<&'static str>,
    /// Additional work of nodes that are started from now on.
    pub(super) work: RefCell<Option<Work>>,
    began: Instant,
    random: RefCell<Random>,
    nodes: RefCell<BTreeMap<u64, NodeSlot>>,
    clients: RefCell<Vec<u64>>,
}

/// Additional work of a node, on its own threads.
pub(super) type Work = Rc<dyn Fn(Node) -> Pin<Box<dyn Future<Output = ()>>>>;

/// The parts of a node that remain when it crashes.
struct NodeSlot {
    /// They survive a crash. A group takes a snapshot when the journal needs room.
    snapshots: SnapshotDisks,
    disk: TestDisk,
    calendar: Arc<SkewedClock>,
    known: Arc<Mutex<SortedMap<NodeId, Peer>>>,
    disks: Option<Disks>,
    generation: u64,
    running: Option<RunningNode>,
}

/// A node that is running, or that has crashed and was not cleaned up yet.
#[derive(Clone)]
pub(super) struct RunningNode {
    pub(super) run_state: Arc<RunState>,
    pub(super) client: Client<NameList>,
    pub(super) node: Node,
}

/// Returns an external client, as the network knows it.
pub(super) fn client(number: u64) -> NodeRun {
    NodeRun { node: CLIENTS + number, generation: 1 }
}

/// Tells whether an end of a connection is an external client.
pub(super) fn is_client(end: u64) -> bool {
    end >= CLIENTS
}

/// The client that a caller uses.
#[derive(Clone)]
pub(super) struct CallTarget {
    pub(super) client: Client<NameList>,
    /// The node that the caller crashes with. `None` for an external client.
    pub(super) run_state: Option<Arc<RunState>>,
}

impl From<RunningNode> for CallTarget {
    fn from(RunningNode { client, run_state, .. }: RunningNode) -> Self {
        Self { client, run_state: Some(run_state) }
    }
}

/// Noon of some day.
const NOON: u64 = 1_700_000_000_000;

/// The store of a peer table that remains when the node crashes.
struct KeptPeers(Arc<Mutex<SortedMap<NodeId, Peer>>>);

impl Store for KeptPeers {
    fn store(&mut self, peers: &SortedMap<NodeId, Peer>) -> io::Result<()> {
        lock(&self.0).clone_from(peers);
        Ok(())
    }

    fn retire(&mut self, reason: &str) -> io::Result<()> {
        panic!("every node has its disk, and one is refused: {reason}")
    }
}

fn incarnation(node: u64) -> u128 {
    u128::from(node) << 64 | 7
}

/// Asks a replica for its state.
pub(crate) struct Inspect<S>(PhantomData<S>);

impl<S> Default for Inspect<S> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<S: Send + 'static> Message for Inspect<S> {
    type Result = Option<S>;
}

impl<S: StateMachine> Handler<Inspect<S>> for Replica<S> {
    type Result = Option<S>;

    fn handle(&mut self, _: Inspect<S>, _: &mut Self::Context) -> Option<S> {
        Some(self.host().replica().machine().typed::<S>().clone())
    }
}

impl World {
    /// Creates a cluster of `size` nodes. None of them is started.
    pub(super) fn new(size: u64, mut random: Random) -> Rc<Self> {
        let began = Instant::now();
        let slot = |random: &mut Random| NodeSlot {
            disk: TestDisk::new(random.fork()),
            calendar: Arc::new(SkewedClock::new(began)),
            snapshots: snapshot_disks(),
            known: Arc::default(),
            disks: None,
            generation: 0,
            running: None,
        };
        let nodes = (1..=size).map(|node| (node, slot(&mut random))).collect();
        Rc::new(Self {
            network: TestNetwork::new(random.fork()),
            history: RefCell::default(),
            tally: RefCell::default(),
            token: Cell::new(None),
            over: Cell::new(false),
            protocol: Cell::new(Protocol::Raft),
            lease: Cell::new(false),
            watched_group: Cell::new(GROUP),
            work: RefCell::default(),
            began,
            random: RefCell::new(random),
            nodes: RefCell::new(nodes),
            clients: RefCell::default(),
        })
    }

    /// Returns the ids of all nodes.
    pub(super) fn ids(&self) -> Vec<u64> {
        self.nodes.borrow().keys().copied().collect()
    }

    /// Returns all possible ends of connections: nodes and external clients.
    pub(super) fn endpoints(&self) -> Vec<u64> {
        self.ids().into_iter().chain(self.clients.borrow().iter().copied()).collect()
    }

    /// Returns a node if it is running.
    pub(super) fn running_node(&self, node: u64) -> Option<RunningNode> {
        let running = self.nodes.borrow()[&node].running.clone();
        running.filter(|running| !running.run_state.has_ended())
    }

    /// Returns the nodes that are not running.
    pub(super) fn stopped_nodes(&self) -> Vec<u64> {
        self.ids().into_iter().filter(|node| self.running_node(*node).is_none()).collect()
    }

    /// Returns the disk of a node.
    pub(super) fn disk(&self, node: u64) -> TestDisk {
        self.nodes.borrow()[&node].disk.clone()
    }

    /// Sets how many milliseconds a node's wall clock is fast.
    pub(super) fn set_wall(&self, node: u64, offset: i64) {
        self.nodes.borrow()[&node].calendar.offset.store(offset, Ordering::Relaxed);
    }

    /// Acts as if a node's machine had been suspended for this time. The node's runtime does not
    /// notice it.
    pub(super) fn suspend(&self, node: u64, lasts: Duration) {
        let suspended = &self.nodes.borrow()[&node].calendar.suspended;
        suspended.fetch_add(lasts.as_millis() as u64, Ordering::Relaxed);
    }

    /// Reads a node's wall clock.
    pub(super) fn wall(&self, node: u64) -> WallTime {
        self.nodes.borrow()[&node].calendar.wall()
    }

    /// Returns the time since the start of the test, in milliseconds.
    pub(super) fn moment(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    /// Counts something.
    pub(super) fn count(&self, what: &'static str) {
        self.tally.borrow_mut().add(what, 1);
    }

    /// Starts a node that is not running, with the data that its last run left. The node may crash
    /// during the start.
    pub(super) async fn start(&self, id: u64) {
        let (actors, journal_tasks) = (LocalSet::new(), LocalSet::new());
        let run_state = self.next_run(id);
        let Some(journal) = self.open_journal(&run_state) else { return };
        let (journal, recovered) = journal;
        let dying = Arc::clone(&run_state);
        let records = {
            let _of_its_own = journal_tasks.enter();
            JournalActor::new(journal, Box::new(move |_| dying.end_run(false))).launch_here()
        };
        let shared = {
            let _of_its_own = actors.enter();
            let node_deps = self.node_deps(&run_state, records, recovered);
            let listener = self.network.listen(run_state.node_run);
            assemble(node_deps, Some(listener)).expect("the journal is valid").0
        };
        let node = Node { shared: shared.into() };
        if let Some(work) = self.work.borrow().as_ref() {
            let _of_its_own = actors.enter();
            tokio::task::spawn_local(work(node.clone()));
        }
        tokio::task::spawn_local(Arc::clone(&run_state).run(actors, journal_tasks));
        let mut hosting = node.host::<NameList>(GROUP).protocol(self.protocol.get());
        if self.protocol.get() == Protocol::MultiPaxos {
            // The roles run on one thread, alternately in one actor and in three.
            let generation = self.slot(id, |slot| slot.generation);
            let places = [Placement::Together, Placement::Apart];
            hosting = hosting.placement(places[generation as usize % places.len()]);
        }
        match hosting.await {
            Ok(client) => self.slot(id, |slot| {
                slot.running = Some(RunningNode { run_state, client, node });
            }),
            Err(error) => {
                assert!(run_state.has_ended(), "node {id} does not host: {error}");
                self.settle_disk(id);
            }
        }
    }

    /// Hosts one more group on a node that is running.
    pub(super) async fn host(&self, node: u64, name: &str) -> Client<NameList> {
        let running = self.running_node(node).expect("only a running node can host a group");
        running.node.host::<NameList>(name).await.expect("the name is free")
    }

    /// Creates an external client, which has its own place in the network.
    pub(super) async fn connect(&self, number: u64) -> CallTarget {
        let (calls, called) = CallSender::new(Default::default());
        let (found, finding) = oneshot::channel();
        let node_run = client(number);
        self.clients.borrow_mut().push(node_run.node);
        let greeting = greeting(GROUP);
        let calendar = SkewedClock::new(self.began);
        let courier = ConnectionTask::new(remote::ClientConfig {
            name: GROUP.into(),
            group: GroupId::named(GROUP),
            seeds: self.ids().into_iter().map(|node| address(node).to_string()).collect(),
            seed: self.random.borrow_mut().next(),
            greeting,
            network: self.network.of(node_run),
            clock: NodeClock::start(Arc::new(calendar)),
            tick: TICK,
        });
        tokio::task::spawn_local(courier.run(called, (found, Duration::from_secs(60))));
        let found = finding.await.expect("the connection task is running");
        found.expect("a node accepts the client");
        CallTarget { client: Client::of_sink(calls), run_state: None }
    }

    fn slot<T>(&self, node: u64, act: impl FnOnce(&mut NodeSlot) -> T) -> T {
        act(self.nodes.borrow_mut().get_mut(&node).expect("the node is one of the cluster"))
    }

    fn next_run(&self, node: u64) -> Arc<RunState> {
        let generation = self.slot(node, |slot| {
            slot.generation += 1;
            slot.generation
        });
        RunState::new(NodeRun { node, generation }, self.network.clone())
    }

    /// Opens the journal of a node. Returns `None` if the node crashes while doing so.
    fn open_journal(&self, run_state: &Arc<RunState>) -> Option<(Journal<NodeDisk>, Recovered)> {
        let (node, disk) = (run_state.node_run.node, self.disk(run_state.node_run.node));
        let config = journal::Config::builder().segment_bytes(SEGMENT_BYTES).build();
        let config = config.expect("segments may be short");
        match Journal::open(
            disk.attach(Arc::clone(run_state)),
            JournalId(incarnation(node)),
            config,
        ) {
            Ok(opened) => Some(opened),
            Err(error) => {
                assert!(disk.has_failed(), "node {node} does not start: {error}");
                self.count("death at the start");
                run_state.end_run(true);
                self.settle_disk(node);
                None
            }
        }
    }

    fn settle_disk(&self, node: u64) {
        let machine = self.random.borrow_mut().chance(500);
        self.slot(node, |slot| slot.disk.apply_crash(machine));
    }

    fn node_deps(&self, run_state: &RunState, records: Records, recovered: Recovered) -> NodeDeps {
        let number = run_state.node_run.node;
        let builder = self.ids().into_iter().fold(Node::builder().id(number), |builder, peer| {
            builder.peer(peer, address(peer).to_string())
        });
        let builder = builder.election_timeout(ELECTION_TIMEOUT).heartbeat(HEARTBEAT);
        // A batch of entries that is proposed again must also fit into a segment.
        let builder = builder.set(&APPEND_BYTES_MAX, Size(SEGMENT_BYTES as u64 / 4));
        let builder = builder.lease(self.lease.get());
        let settings = builder.validate().expect("the settings are valid");
        let node = settings.id;
        let (known, calendar) =
            self.slot(number, |slot| (Arc::clone(&slot.known), Arc::clone(&slot.calendar)));
        let time = NodeClock::start(calendar);
        let mut peers = lock(&known).clone();
        for (peer, address) in settings.peers.iter().filter(|(peer, _)| **peer != node) {
            peers.entry(*peer).or_default().address.clone_from(address);
        }
        let peer_table = PeerTable::new(node, true, peers, Box::new(KeptPeers(known)));
        let (process, began) =
            (identity::Process(run_state.node_run.generation), records.durable());
        let own = identity::Greeting { process, began: began.load(Ordering::Acquire) };
        // What one run learnt about its peers' disks is known to the next run.
        let disks = self.slot(number, |slot| {
            let kept = slot.disks.as_ref().map(Disks::records).unwrap_or_default();
            slot.disks.insert(Disks::new(own, kept)).clone()
        });
        let identity = Identity {
            auth: None,
            seed_id: Default::default(),
            cluster: "paused".into(),
            node,
            incarnation: incarnation(number),
            address: settings.address.as_deref().map(Arc::from),
            peer_table,
            failure_detector: FailureDetector::new(ELECTION_TIMEOUT),
            features: Features::default(),
            reports: Reports::new(time.clone(), records.durable(), disks),
            disk_check: DiskCheck::new(ELECTION_TIMEOUT),
        };
        let mut drawn = self.random.borrow_mut().fork();
        let snapshots = self.slot(number, |slot| Arc::clone(&slot.snapshots));
        let workers: Workers = Arc::new(|job| job());
        NodeDeps {
            security: Arc::default(),
            seed: None,
            directory: None,
            earlier_groups: Vec::new(),
            data: None,
            founders: settings.founders(),
            join: Vec::new(),
            settings,
            identity,
            recovered,
            records,
            archive: Archive::new(snapshots, Arc::clone(&workers)).start(),
            workers,
            time,
            tick: TICK,
            network: self.network.of(run_state.node_run),
            links: Links::default(),
            draw: Box::new(move || Ok(drawn.next())),
            http: None,
        }
    }

    /// Ends the run of a node if there is one, and decides what is left on its disk. If the
    /// `machine` ended and not only the process, data that was not synced is lost.
    pub(super) fn crash(&self, node: u64, machine: bool) {
        if let Some(running) = self.slot(node, |slot| slot.running.take()) {
            // The peers of a machine without power receive nothing, not even the end of the
            // connection.
            running.run_state.end_run(machine);
            self.disk(node).apply_crash(machine);
        }
    }

    /// Returns the status of the group on a node, if the node is running.
    pub(super) fn status(&self, node: u64) -> Option<Status> {
        let running = self.running_node(node)?;
        let group = running.node.shared.group(self.watched_group.get()).ok()?;
        Some(group.status().1)
    }

    /// Informs the group on a running node that the node is about to end. Returns true once the
    /// node no longer leads.
    pub(super) async fn resign(&self, node: u64) -> bool {
        let group = self.running_node(node).and_then(|it| it.node.shared.group(GROUP).ok());
        group.expect("the node is running").resign().await.unwrap_or_default()
    }

    /// Returns the node that leads the latest term.
    pub(super) fn leader(&self) -> Option<u64> {
        let leads = |node: &u64| self.status(*node).filter(|status| status.role == "leader");
        let ids = self.ids().into_iter();
        ids.filter_map(|node| leads(&node).map(|status| (status.term, node))).max().map(|it| it.1)
    }

    /// Returns the states of all nodes that are running.
    pub(super) async fn states(&self) -> Vec<NameList> {
        let mut states = Vec::new();
        for node in self.ids() {
            let Some(running) = self.running_node(node) else { continue };
            states.extend(running.client.addr().send(Inspect::default()).await.ok().flatten());
        }
        states
    }

    /// Returns the hash of all that happened, and the counts of events.
    pub(super) fn seen(&self) -> (Trace, Tally) {
        let (mut trace, mut tally) = self.network.seen();
        for slot in self.nodes.borrow().values() {
            let (disk, counted) = slot.disk.seen();
            trace.note(&[disk.0], &[]);
            tally.merge(&counted);
        }
        let history = self.history.borrow();
        trace.note(&[history.trace().0], &[]);
        history.count(&mut tally);
        tally.merge(&self.tally.borrow());
        (trace, tally)
    }
}
