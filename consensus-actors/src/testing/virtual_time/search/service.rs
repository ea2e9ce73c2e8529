//! One cluster that runs the program: its nodes, and how each is configured and started.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use consensus_core::Status;

use super::{
    containment::{self, program::Fields},
    mistakes::settings::{self, WrongSetting},
    model::{Key, Model},
    observer::{self, Observer},
    owners::Owners,
    partitions::history::History,
    plan::{COMMAND_BYTES, LEAN_HEARTBEAT, LONG_KEY_BYTES, Plan},
    program::{self, FAMILIES, Handles, Release, SharedOutside},
    rest::eventually,
    trips::Agency,
};
pub(super) use crate::testing::virtual_time::node_id;
use crate::{
    api::builder::NodeBuilder,
    config::{Size, placement::Placement, protocols::Protocol, sharding::Sharding, table},
    net::keys::Keys,
    node::{Node, Shared, health::readiness::unready_reason},
    replicated::client::Client,
    saga::Sagas,
    testing::virtual_time::{
        faults::Cluster,
        machines::{Machines, Process},
        name_list::NameList,
        network::address,
        platform::spawn,
        random::Random,
    },
};

/// The room for regions on a small node.
pub(super) const SMALL_CAPACITY: u64 = 30_000;

/// The length of a lean node's journal files. It is short, so that a full disk is noticed, and still
/// longer than what a follower may lack.
const LEAN_SEGMENT_BYTES: u64 = 128 << 10;

/// What the operator has configured for one node.
#[derive(Clone, Debug)]
pub(super) struct Setup {
    /// The nodes that it asks to join. Empty for a founder.
    pub(super) join: Vec<u64>,
    pub(super) sharding: Sharding,
    pub(super) release: Release,
    pub(super) wrong_setting: Option<WrongSetting>,
    /// Whether the small node of the plan has been given as much room as the others.
    pub(super) has_raised_capacity: bool,
}

/// A node whose program has hosted everything.
#[derive(Clone)]
pub(super) struct Host {
    pub(super) id: u64,
    pub(super) process: Process,
    pub(super) handles: Handles,
}

impl Host {
    pub(super) fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.process.node.shared)
    }

    /// Runs a request in the node's process. Returns `None` if that ends first.
    pub(super) async fn try_ask<T: 'static>(
        &self,
        request: impl AsyncFnOnce(Arc<Shared>) -> T + 'static,
    ) -> Option<T> {
        let shared = self.shared();
        self.process.run(async move { request(shared).await }).await
    }

    pub(super) async fn ask<T: 'static>(
        &self,
        request: impl AsyncFnOnce(Arc<Shared>) -> T + 'static,
    ) -> T {
        self.try_ask(request).await.expect("the node runs")
    }

    pub(super) fn names(&self) -> Client<NameList> {
        self.handles.names.clone().expect("the plan has the list of names")
    }

    pub(super) fn fields(&self) -> Fields {
        self.handles.fields.clone().expect("the plan has bad calls")
    }

    pub(super) fn sagas(&self) -> Sagas {
        self.handles.sagas.clone().expect("the plan has sagas")
    }

    pub(super) fn is_ready(&self) -> bool {
        unready_reason(&self.shared(), None).is_none()
    }
}

pub(super) struct Service {
    pub(super) plan: Rc<Plan>,
    pub(super) machines: Rc<Machines>,
    pub(super) model: Rc<RefCell<Model>>,
    pub(super) tills: Rc<RefCell<History>>,
    pub(super) outside: SharedOutside,
    pub(super) agency: Agency,
    pub(super) observer: RefCell<Observer>,
    /// The keys, if the plan has them.
    pub(super) owners: RefCell<Owners>,
    /// How many clusters have come before this one.
    pub(super) generation: u64,
    founders: Vec<u64>,
    /// The id of the next new node. No id is used twice, not even in another cluster.
    next_id: Cell<u64>,
    /// Whether a machine with data was lost, and has not been replaced yet.
    pub(super) lacks_disk: Cell<bool>,
    /// Whether nodes may start with another build after a crash. A group stops if all of its
    /// replicas do that.
    pub(super) is_update_disorderly: Cell<bool>,
    /// The release of the node that was started last. A new cluster hosts the same groups.
    latest_release: Cell<Release>,
    /// The nodes that are meant to run.
    setups: RefCell<BTreeMap<u64, Setup>>,
    hosts: RefCell<BTreeMap<u64, Host>>,
}

impl Service {
    /// Starts the first cluster of a run.
    pub(super) fn found(plan: Plan, machines: Rc<Machines>, random: Random) -> Rc<Self> {
        let release = Release {
            protocol: plan.protocol,
            is_outdated: plan.begins_outdated,
            has_eventual_family: plan.has_eventual_family,
            has_epaxos_group: false,
            has_later_group: false,
            lacks_family: false,
            keeps_people: false,
            lacks_trips: false,
            converts_states: false,
            converts_meters: false,
            change: None,
            is_on_disk: false,
        };
        let sharding = plan.sharding;
        let first = Self {
            founders: Vec::from_iter(1..=plan.nodes),
            next_id: Cell::new(plan.nodes + 1),
            plan: Rc::new(plan),
            agency: Agency::open(&machines, random),
            machines,
            model: Rc::default(),
            tills: Rc::default(),
            outside: SharedOutside::default(),
            observer: RefCell::default(),
            owners: RefCell::default(),
            generation: 0,
            lacks_disk: Cell::new(false),
            is_update_disorderly: Cell::new(false),
            latest_release: Cell::new(release),
            setups: RefCell::default(),
            hosts: RefCell::default(),
        };
        first.start_founders(sharding, &Owners::default(), |_| {})
    }

    /// Starts a new cluster with the current release. `prepare` fills the disk of each founder.
    pub(super) fn found_successor(
        &self,
        plan: Plan,
        sharding: Sharding,
        prepare: impl Fn(u64),
    ) -> Rc<Self> {
        let release =
            Release { is_outdated: false, lacks_family: false, ..self.latest_release.get() };
        self.tills.borrow_mut().begin_new_cluster(self.plan.ending);
        let successor = Self {
            founders: (0..self.plan.nodes.min(4)).map(|_| self.new_id()).collect(),
            next_id: self.next_id.clone(),
            plan: Rc::new(plan),
            machines: Rc::clone(&self.machines),
            model: Rc::clone(&self.model),
            tills: Rc::clone(&self.tills),
            outside: Arc::clone(&self.outside),
            // Restored trips may be at earlier steps, which the old agency would refuse.
            agency: Agency::open(&self.machines, Random::new(self.machines.moment())),
            observer: RefCell::default(),
            owners: RefCell::default(),
            generation: self.generation + 1,
            lacks_disk: Cell::new(false),
            is_update_disorderly: Cell::new(false),
            latest_release: Cell::new(release),
            setups: RefCell::default(),
            hosts: RefCell::default(),
        };
        successor.start_founders(sharding, &self.owners.borrow(), prepare)
    }

    fn start_founders(
        self,
        sharding: Sharding,
        earlier: &Owners,
        prepare: impl Fn(u64),
    ) -> Rc<Self> {
        let setup = Setup {
            join: Vec::new(),
            sharding,
            release: self.latest_release.get(),
            wrong_setting: None,
            has_raised_capacity: false,
        };
        self.owners.replace(Owners::new(&self.founders, earlier));
        let service = Rc::new(self);
        super::unsettled::follow(&service);
        for node in service.founders.iter().copied() {
            service.machines.add(node);
            service.machines.set_wall(node, service.plan.first_clock_error_ms);
            prepare(node);
            if service.plan.lacks_memory && node == service.founders[0] {
                service.machines.limit_memory(node);
            }
            let mut setup = setup.clone();
            setup.release.is_on_disk = service.plan.storage_memory.is_some() && node % 4 != 3;
            service.setups.borrow_mut().insert(node, setup);
            service.start(node);
        }
        if !service.plan.is_lean {
            spawn(observer::run(Rc::downgrade(&service)));
        }
        service
    }

    fn new_id(&self) -> u64 {
        self.next_id.replace(self.next_id.get() + 1)
    }

    /// Starts a node on a new machine, where it waits to be added. Returns its id.
    pub(super) fn start_new_node(self: &Rc<Self>, setup: Setup) -> u64 {
        self.start_successor_of(None, setup)
    }

    /// Starts a new node, which is to replace the member `leaving` if there is one.
    pub(super) fn start_successor_of(self: &Rc<Self>, leaving: Option<u64>, setup: Setup) -> u64 {
        let node = self.new_id();
        if self.has_keys() {
            self.owners.borrow_mut().change(leaving, Some(node));
            self.owners.borrow_mut().hand_out(node);
        }
        self.machines.add(node);
        let join = self.nodes();
        self.setups.borrow_mut().insert(node, Setup { join, ..setup });
        self.start(node);
        node
    }

    /// Switches a node off for good.
    pub(super) fn give_up(&self, node: u64) {
        self.setups.borrow_mut().remove(&node);
        self.hosts.borrow_mut().remove(&node);
        self.machines.crash(node, true);
    }

    pub(super) fn setup(&self, node: u64) -> Setup {
        self.setups.borrow()[&node].clone()
    }

    /// Stops a node gracefully, changes its configuration, and starts it again.
    pub(super) async fn reconfigure(self: &Rc<Self>, node: u64, change: impl FnOnce(&mut Setup)) {
        if let Some(process) = self.machines.process(node) {
            let stopping = process.node.clone();
            process.run(async move { stopping.shutdown().await }).await;
        }
        self.machines.crash(node, false);
        change(self.setups.borrow_mut().get_mut(&node).expect("the node is meant to run"));
        self.start(node);
    }

    fn start(self: &Rc<Self>, id: u64) {
        let setup = self.setup(id);
        self.latest_release.set(setup.release);
        let keys = self.has_keys().then(|| self.keys_of(id));
        if self.plan.next_release.is_some() {
            self.machines
                .install(id, if setup.release.change.is_some() { "next" } else { "first" });
        }
        let limits = self.plan.limits(setup.release.is_outdated);
        let builder =
            settings::configure(self.configure(id, &setup), &self.plan, setup.wrong_setting);
        let Some(process) = self.machines.launch(id, builder, limits, keys) else {
            return;
        };
        let hosting = program::host(
            process.node.clone(),
            Rc::clone(&self.plan),
            setup.release,
            Arc::clone(&self.outside),
            self.agency.clone(),
        );
        // A program that joins does some work of its own first, so its node answers before it hosts.
        let delay = if setup.join.is_empty() { Duration::ZERO } else { Duration::from_millis(300) };
        let hosted = process.run(async move {
            tokio::time::sleep(delay).await;
            hosting.await
        });
        let service = Rc::clone(self);
        spawn(async move {
            match hosted.await {
                Some(Ok(handles)) => {
                    service.hosts.borrow_mut().insert(id, Host { id, process, handles });
                }
                Some(Err(error)) => {
                    let is_excused = service.machines.disk(id).is_full()
                        || service.machines.disk(id).has_failed()
                        || process.node.shared.request_gate.is_closed();
                    assert!(is_excused, "the program on node {id} ends: {error}");
                    tracing::info!(target: "fault", "the program on node {id} ends: {error}");
                    process.run_state.end_run(false);
                }
                None => {}
            }
        });
    }

    /// Returns the node that lies or has lied, as long as it is meant to run.
    pub(super) fn liar(&self) -> Option<u64> {
        self.plan.liar.filter(|liar| self.nodes().contains(liar))
    }

    /// Returns the founder that begins with little room for regions.
    pub(super) fn small_node(&self) -> Option<u64> {
        self.founders.last().copied().filter(|_| self.plan.has_small_node)
    }

    pub(super) fn has_keys(&self) -> bool {
        self.plan.has_keys()
    }

    /// Returns the keys for PBFT on the disk of a node.
    pub(super) fn keys_of(&self, node: u64) -> Keys {
        self.owners.borrow().keys_of(node)
    }

    /// Returns whether two nodes can talk directly. With keys, each must know the other's. Only
    /// under PBFT does a node learn them without its owner.
    pub(super) fn connects(&self, one: u64, other: u64) -> bool {
        let knows = |node: u64, peer: u64| {
            let Some(host) = self.host(node) else { return true };
            let shared = host.shared();
            let Some(auth) = &shared.identity.auth else { return true };
            let keys = auth.keys();
            keys.history.keyrings().iter().any(|keyring| keyring.replica(node_id(peer)).is_some())
        };
        let have_keys = || knows(one, other) && knows(other, one);
        self.machines.network.connects(one, other)
            && (self.plan.protocol == Protocol::Pbft || have_keys())
    }

    fn configure(&self, node: u64, setup: &Setup) -> NodeBuilder {
        let plan = &self.plan;
        let mut builder = Node::builder()
            .found_if_empty()
            .cluster(plan.cluster)
            .listen(address(node).to_string());
        let founders = match setup.wrong_setting {
            Some(WrongSetting::Founders(founders)) => Some(founders),
            Some(_) | None => setup.join.is_empty().then_some(&self.founders[..]),
        };
        if let Some(founders) = founders {
            for founder in founders {
                builder = builder.peer(*founder, address(*founder).to_string());
            }
        } else {
            builder = builder.join(setup.join.iter().map(|peer| address(*peer).to_string()));
        }
        if plan.has_zones {
            builder = builder.set(&table::ZONE, zone_of(node));
        }
        // The roles share one actor in some runs of a node, and have an actor each in others.
        let are_roles_apart = (node + self.machines.start_count(node)).is_multiple_of(3);
        if plan.protocol == Protocol::MultiPaxos && are_roles_apart {
            builder = builder.placement(Placement::Apart);
        }
        builder = builder
            .protocol(plan.protocol)
            .lease(plan.has_leases)
            .election_timeout(plan.election_timeout());
        if let Some(bottlenecks) = plan.bottlenecks {
            return builder
                .set(&table::GROUPS, plan.groups)
                .set_unchecked(&table::PROPOSALS_MAX, bottlenecks.proposals_max)
                .set_unchecked(&table::JOURNAL_SEGMENT, Size(4 << 20));
        }
        if plan.is_lean {
            return builder
                .heartbeat(LEAN_HEARTBEAT)
                .set_unchecked(&table::JOURNAL_SEGMENT, Size(LEAN_SEGMENT_BYTES))
                // A batch of entries that is proposed again must also fit into a segment.
                .set(&table::APPEND_BYTES_MAX, Size(LEAN_SEGMENT_BYTES / 4));
        }
        self.configure_whole_program(builder, node, setup)
    }

    /// Adds the settings of a cluster that is not lean.
    fn configure_whole_program(
        &self,
        mut builder: NodeBuilder,
        node: u64,
        setup: &Setup,
    ) -> NodeBuilder {
        let plan = &self.plan;
        if let Some(bytes) = plan.storage_memory {
            builder = builder.set(&table::STORAGE_MEMORY, Size(bytes));
        }
        // Frequent digests would hide that the replicas are not compared right after an update.
        if !plan.has_meters {
            builder = builder.set(&table::DIGEST_EVERY, Duration::from_secs(10));
        }
        if plan.has_bad_calls {
            builder = builder.set(&table::CALL_TIME_MAX, containment::CALL_TIME_MAX);
        }
        let is_small = self.small_node() == Some(node) && !setup.has_raised_capacity;
        let command = COMMAND_BYTES as u64;
        builder
            .decisions_protocol(plan.decisions)
            .threads(plan.threads)
            .set(&table::SHARDING, setup.sharding)
            .set(&table::GROUPS, plan.groups)
            .set(&table::SNAPSHOT_EVERY, plan.snapshot_every)
            // Nodes differ in this while an operator changes it.
            .set(&table::CLOCK_SLEW, if node.is_multiple_of(3) { 0 } else { 50 })
            .set_unchecked(&table::SNAPSHOT_BYTES, Size(8 * command))
            .set_unchecked(&table::JOURNAL_SEGMENT, Size(plan.segment_bytes()))
            .set_unchecked(&table::APPEND_BYTES_MAX, Size(command))
            .set_unchecked(&table::APPEND_WINDOW_BYTES, Size(8 * command))
            .set_unchecked(&table::IDEMPOTENCY_KEYS_MAX, plan.idempotency_keys_max)
            .set_unchecked(
                &table::REGIONS_CAPACITY,
                Size(if is_small { SMALL_CAPACITY } else { 1 << 30 }),
            )
            .set_unchecked(&table::REGIONS_SPLIT_BYTES, Size(plan.split_bytes))
            .set_unchecked(&table::REGIONS_MERGE_AFTER, plan.merge_after)
            .set_unchecked(&table::REGIONS_DEAD_AFTER, plan.dead_after)
            .set_unchecked(&table::REGIONS_LINGER, Duration::from_secs(12))
    }

    /// Sets all clocks to the same time, as an operator would after a fault of the clocks.
    pub(super) fn level_clocks(&self) {
        self.nodes().into_iter().for_each(|node| self.machines.set_wall(node, 0));
    }

    /// Returns a node if it runs and has hosted everything.
    pub(super) fn host(&self, node: u64) -> Option<Host> {
        let host = self.hosts.borrow().get(&node).cloned();
        host.filter(|host| !host.process.run_state.has_ended())
    }

    /// Waits until the program of a node has hosted everything.
    pub(super) async fn await_host(&self, node: u64) -> Host {
        let hosted = async || self.host(node).ok_or_else(|| "it is still hosting".to_owned());
        eventually(&format!("the start of node {node}"), hosted).await
    }

    pub(super) fn hosts(&self) -> Vec<Host> {
        self.nodes().into_iter().filter_map(|node| self.host(node)).collect()
    }

    pub(super) fn any_host(&self, random: &mut Random) -> Option<Host> {
        let mut hosts = self.hosts();
        random.shuffle(&mut hosts);
        hosts.pop()
    }

    pub(super) fn status(&self, node: u64, group: &str) -> Option<Status> {
        Some(self.host(node)?.shared().groups.find(group)?.status())
    }

    /// Returns the node that leads the latest term of a group.
    pub(super) fn leader(&self, group: &str) -> Option<u64> {
        let nodes = self.nodes().into_iter();
        let statuses = nodes.filter_map(|node| Some((node, self.status(node, group)?)));
        let leaders = statuses.filter(|(_, status)| status.role == "leader");
        leaders.max_by_key(|(_, status)| status.term).map(|(node, _)| node)
    }

    /// Returns the keys of both families.
    pub(super) fn keys(&self) -> Vec<Key> {
        let numbers = 0..self.plan.keys;
        let of_family = |family| numbers.clone().map(move |number| Key { family, number });
        (0..FAMILIES.len()).flat_map(of_family).collect()
    }

    /// Returns the text of a key. Long keys differ only at their end.
    pub(super) fn text_of(&self, key: Key) -> String {
        let width = if self.plan.has_long_keys { LONG_KEY_BYTES } else { 3 };
        format!("{}{:02}", "k".repeat(width - 2), key.number)
    }

    /// Returns the key of a family that has this text.
    pub(super) fn key_of(family: usize, text: &str) -> Key {
        let number = text.trim_start_matches('k').parse().expect("the program has no other keys");
        Key { family, number }
    }
}

/// Returns the zone of a node, for plans with zones.
pub(super) fn zone_of(node: u64) -> String {
    format!("zone-{}", node % 3)
}

impl Cluster for Service {
    fn machines(&self) -> &Machines {
        &self.machines
    }

    fn nodes(&self) -> Vec<u64> {
        self.setups.borrow().keys().copied().collect()
    }

    fn election_timeout(&self) -> Duration {
        self.plan.election_timeout()
    }

    /// Returns a node that leads some group.
    fn busy_node(&self, random: &mut Random) -> Option<u64> {
        let groups = Vec::from_iter(self.any_host(random)?.shared().groups.all().into_values());
        let leaders = Vec::from_iter(groups.iter().filter_map(|group| group.status().leader));
        (!leaders.is_empty()).then(|| random.pick(&leaders).number())
    }

    fn restart(self: &Rc<Self>, node: u64) {
        self.start(node);
    }

    fn report_fault(&self, text: String) {
        tracing::info!(target: "fault", "{text}");
    }
}
