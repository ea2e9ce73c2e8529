//! A cluster whose nodes host one group, the [`NameList`], and what its callers have seen.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    marker::PhantomData,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use actix::{Handler, Message};
use consensus_core::{CommitToken, GroupId, StateMachine, Status};
use tokio::sync::oneshot;

use super::{
    faults::Cluster,
    history::History,
    machines::{Machines, client_machine},
    name_list::{NameList, greeting},
    network::{NodeRun, address},
    random::{Random, Trace},
    run_state::RunState,
    tally::Tally,
};
use crate::{
    base::clock::NodeClock,
    config::{
        Size,
        placement::Placement,
        protocols::Protocol,
        table::{APPEND_BYTES_MAX, JOURNAL_SEGMENT},
    },
    group::{calls::pending_call::CallSender, replica::Replica},
    net::transport::Dialer,
    node::Node,
    replicated::client::{Client, remote, remote::ConnectionTask},
    surroundings::Limits,
};

/// The name of the group that every node hosts.
pub(super) const GROUP: &str = "name_list";

/// Long, so that few events happen in a minute.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_millis(5_000);
const HEARTBEAT: Duration = Duration::from_millis(1_500);
pub(super) const TICK: Duration = Duration::from_millis(250);

/// Short, so that new segments are needed and a full disk is noticed. Still longer than what a
/// follower may lack.
const SEGMENT_BYTES: u64 = 128 << 10;

/// A cluster under test.
pub(super) struct World {
    machines: Machines,
    pub(super) history: RefCell<History>,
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
    size: u64,
    /// The nodes that host the group, or that have crashed since.
    hosts: RefCell<BTreeMap<u64, RunningNode>>,
}

impl std::ops::Deref for World {
    type Target = Machines;

    fn deref(&self) -> &Machines {
        &self.machines
    }
}

/// Additional work of a node, on its own threads.
pub(super) type Work = Rc<dyn Fn(Node) -> Pin<Box<dyn Future<Output = ()>>>>;

/// A node that is running, or that has crashed and was not cleaned up yet.
#[derive(Clone)]
pub(super) struct RunningNode {
    pub(super) run_state: Arc<RunState>,
    pub(super) client: Client<NameList>,
    pub(super) node: Node,
}

/// Returns an external client, as the network knows it.
pub(super) fn client(number: u64) -> NodeRun {
    NodeRun { node: client_machine(number), generation: 1 }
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
    pub(super) fn new(size: u64, random: Random) -> Rc<Self> {
        let machines = Machines::new(random);
        for node in 1..=size {
            machines.add(node);
        }
        Rc::new(Self {
            machines,
            history: RefCell::default(),
            token: Cell::new(None),
            over: Cell::new(false),
            protocol: Cell::new(Protocol::Raft),
            lease: Cell::new(false),
            watched_group: Cell::new(GROUP),
            work: RefCell::default(),
            size,
            hosts: RefCell::default(),
        })
    }

    /// Returns the ids of all nodes.
    pub(super) fn ids(&self) -> Vec<u64> {
        (1..=self.size).collect()
    }

    /// Returns a node if it is running.
    pub(super) fn running_node(&self, node: u64) -> Option<RunningNode> {
        let running = self.hosts.borrow().get(&node).cloned();
        running.filter(|running| !running.run_state.has_ended())
    }

    /// Starts a node that is not running, with the data that its last run left. The node may crash
    /// during the start.
    pub(super) async fn start(&self, id: u64) {
        let builder = self
            .ids()
            .into_iter()
            .fold(Node::builder(), |builder, peer| builder.peer(peer, address(peer).to_string()));
        let builder = builder
            .cluster("paused")
            .election_timeout(ELECTION_TIMEOUT)
            .heartbeat(HEARTBEAT)
            .lease(self.lease.get())
            .set_unchecked(&JOURNAL_SEGMENT, Size(SEGMENT_BYTES))
            // A batch of entries that is proposed again must also fit into a segment.
            .set(&APPEND_BYTES_MAX, Size(SEGMENT_BYTES / 4));
        let limits = Limits { tick_max: TICK, ..Limits::REAL };
        let Some(process) = self.launch(id, builder, limits, None) else { return };
        if let Some(work) = self.work.borrow().as_ref() {
            drop(process.run(work(process.node.clone())));
        }
        let mut hosting = process.node.host::<NameList>(GROUP).protocol(self.protocol.get());
        if self.protocol.get() == Protocol::MultiPaxos {
            // The roles run on one thread, alternately in one actor and in three.
            let places = [Placement::Together, Placement::Apart];
            let generation = process.run_state.node_run.generation;
            hosting = hosting.placement(places[generation as usize % places.len()]);
        }
        match process.run(hosting.into_future()).await {
            Some(hosted) => {
                let client =
                    hosted.unwrap_or_else(|error| panic!("node {id} does not host: {error}"));
                let running =
                    RunningNode { run_state: process.run_state, client, node: process.node };
                self.hosts.borrow_mut().insert(id, running);
            }
            None => self.crash(id, false),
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
        self.add(client_machine(number));
        let surroundings = self.surroundings(client_machine(number));
        let courier = ConnectionTask::new(remote::ClientConfig {
            name: GROUP.into(),
            group: GroupId::named(GROUP),
            seeds: self.ids().into_iter().map(|node| address(node).to_string()).collect(),
            seed: surroundings.platform.random().expect("it is simulated"),
            greeting: greeting(GROUP),
            network: Dialer::new(surroundings.network, None),
            clock: NodeClock::start(surroundings.clocks),
            tick: TICK,
        });
        tokio::task::spawn_local(courier.run(called, (found, Duration::from_secs(60))));
        let found = finding.await.expect("the connection task is running");
        found.expect("a node accepts the client");
        CallTarget { client: Client::of_sink(calls), run_state: None }
    }

    /// Returns the status of the group on a node, if the node is running.
    pub(super) fn status(&self, node: u64) -> Option<Status> {
        let running = self.running_node(node)?;
        let group = running.node.shared.catalog.group(self.watched_group.get()).ok()?;
        Some(group.status())
    }

    /// Informs the group on a running node that the node is about to end. Returns true once the
    /// node no longer leads.
    pub(super) async fn resign(&self, node: u64) -> bool {
        let group = self
            .running_node(node)
            .and_then(|running| running.node.shared.catalog.group(GROUP).ok());
        group.expect("the node is running").resign().await.unwrap_or_default()
    }

    /// Returns the node that leads the latest term.
    pub(super) fn leader(&self) -> Option<u64> {
        let leads = |node: &u64| self.status(*node).filter(|status| status.role == "leader");
        let ids = self.ids().into_iter();
        ids.filter_map(|node| leads(&node).map(|status| (status.term, node)))
            .max()
            .map(|(_, node)| node)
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
        let (mut trace, mut tally) = self.machines.seen();
        let history = self.history.borrow();
        trace.note(&[history.trace().0], &[]);
        history.count(&mut tally);
        (trace, tally)
    }
}

impl Cluster for World {
    const ELECTION_TIMEOUT: Duration = ELECTION_TIMEOUT;

    fn machines(&self) -> &Machines {
        &self.machines
    }

    fn nodes(&self) -> Vec<u64> {
        self.ids()
    }

    fn a_leader(&self, _: &mut Random) -> Option<u64> {
        self.leader()
    }

    async fn restart(self: &Rc<Self>, node: u64) {
        self.start(node).await;
    }
}
