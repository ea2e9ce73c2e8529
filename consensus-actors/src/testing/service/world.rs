//! The state of one run, and how its nodes start and end.

use std::{
    any::Any,
    cell::{Cell, OnceCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    future::{pending, poll_fn},
    pin::pin,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use consensus_core::NodeId;
use tokio::{
    task::LocalSet,
    time::{sleep, timeout},
};

use super::{
    choices::Choices,
    commands::{AppliedCommands, Invariant},
    hooks::OpenCalls,
    options::Allowed,
    outboxes::Outboxes,
    programs::{Program, Programs},
    run::{Failure, Plan, Start},
    storm::Storm,
    story::{Line, Story, Subject},
};
use crate::{
    base::{
        error::{Code, Error},
        runtime::join_all,
        simulation::as_program,
    },
    config::protocols::Protocol,
    net::keys::Keys,
    node::{Node, Shared},
    surroundings::Limits,
    testing::simulator::{
        machines::{Machines, Process},
        network::address,
        platform::spawn,
        random::Random,
    },
};

/// After this time, a process whose start function has failed is started again.
const RESTART_AFTER: Duration = Duration::from_secs(1);

/// The peers of a process that has ended notice that within this time.
const DOWNTIME_MIN: Duration = Duration::from_millis(50);

const SNAPSHOT_TIME_MAX: Duration = Duration::from_secs(1);

pub(super) struct World {
    pub(super) plan: Plan,
    pub(super) machines: Machines,
    pub(super) programs: Programs,
    pub(super) choices: RefCell<Choices>,
    pub(super) story: Story,
    pub(super) storm: Storm,
    pub(super) outboxes: Outboxes,
    pub(super) open_calls: RefCell<OpenCalls>,
    pub(super) applied: RefCell<AppliedCommands>,
    pub(super) invariants: RefCell<Vec<Invariant>>,
    /// Counts the steps and calls of the programs, so that `advance` notices the end of a sleep.
    pub(super) activity: Cell<u64>,
    /// The number of the next call of the test's callers.
    pub(super) next_call: Cell<u64>,
    /// The best result of those calls: `Ok` if any has succeeded.
    pub(super) best_result: RefCell<Option<Result<(), String>>>,
    /// Whether all nodes have started once, so that the test is running.
    pub(super) has_begun: Cell<bool>,
    /// The nodes that run the second release.
    pub(super) updated: RefCell<BTreeSet<u64>>,
    /// What `settle` or `advance` is waiting for, or nothing.
    pub(super) current_wait: RefCell<String>,
    pub(super) failure: RefCell<Option<Failure>>,
    /// What may be a mistake of the program, but may also be intended.
    pub(super) warnings: RefCell<BTreeSet<String>>,
    start: Start,
    hosts: RefCell<BTreeMap<u64, Rc<Host>>>,
}

/// A process that runs the user's program.
pub(super) struct Host {
    pub(super) id: u64,
    pub(super) process: Process,
    pub(super) program: Program,
    /// The tasks of the program's main thread. They are dropped with the process.
    pub(super) local_tasks: Weak<LocalSet>,
    /// What the start function has returned.
    pub(super) handles: OnceCell<Rc<dyn Any>>,
    /// How many callers are in the middle of a call here.
    pub(super) busy_callers: Cell<usize>,
}

impl Host {
    pub(super) fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.process.node.shared)
    }

    /// Saves the states of all groups. A run is too short for them to do that by themselves.
    pub(super) async fn take_snapshots(&self) {
        let groups = self.shared().groups.all().into_values();
        let with_state = groups.filter(|group| group.has_replica());
        let saving = join_all(with_state.map(|group| group.take_snapshot()));
        timeout(SNAPSHOT_TIME_MAX, saving).await.ok();
    }

    pub(super) fn typed_handles<H: 'static>(&self) -> Rc<H> {
        let handles = self.handles.get().expect("the start function has returned");
        Rc::clone(handles).downcast().expect("the test and the start function agree on the type")
    }
}

impl World {
    pub(super) fn new(plan: Plan, start: Start) -> Rc<Self> {
        let mut choices = Choices::new(plan.seed, &plan.options.faults, plan.left_out.clone());
        let machines = Machines::new(choices.stream(b"machines"));
        (1..=plan.options.nodes).for_each(|node| machines.add(node));
        Rc::new(Self {
            plan,
            machines,
            programs: Programs::default(),
            choices: RefCell::new(choices),
            story: Story::default(),
            storm: Storm::default(),
            outboxes: Outboxes::default(),
            open_calls: RefCell::default(),
            applied: RefCell::default(),
            invariants: RefCell::default(),
            activity: Cell::new(0),
            next_call: Cell::new(0),
            best_result: RefCell::default(),
            has_begun: Cell::new(false),
            updated: RefCell::default(),
            current_wait: RefCell::default(),
            failure: RefCell::default(),
            warnings: RefCell::default(),
            start,
            hosts: RefCell::default(),
        })
    }

    pub(super) fn nodes(&self) -> Vec<u64> {
        (1..=self.plan.options.nodes).collect()
    }

    /// Returns the process of a node, unless it is down.
    pub(super) fn live_host(&self, node: u64) -> Option<Rc<Host>> {
        let host = self.hosts.borrow().get(&node).cloned();
        host.filter(|host| !host.process.run_state.has_ended())
    }

    /// Returns the process of a node, if its start function has returned.
    pub(super) fn started_host(&self, node: u64) -> Option<Rc<Host>> {
        self.live_host(node).filter(|host| host.handles.get().is_some())
    }

    pub(super) fn hosts(&self) -> Vec<Rc<Host>> {
        self.nodes().into_iter().filter_map(|node| self.started_host(node)).collect()
    }

    pub(super) fn shared(&self) -> Vec<Arc<Shared>> {
        self.hosts().iter().map(|host| host.shared()).collect()
    }

    pub(super) fn any_host(&self, random: &mut Random) -> Option<Rc<Host>> {
        let mut nodes = self.nodes();
        random.shuffle(&mut nodes);
        nodes.into_iter().find_map(|node| self.started_host(node))
    }

    pub(super) fn stream(&self, subject: &str) -> Random {
        self.choices.borrow_mut().stream(subject.as_bytes())
    }

    pub(super) fn allows(&self, what: Allowed) -> bool {
        self.plan.options.allowed.contains(&what)
    }

    /// Returns the time since the start of the run, as the program sees it.
    pub(super) fn elapsed(&self) -> Duration {
        Duration::from_millis(self.machines.moment()) + self.programs.skipped.get()
    }

    /// Adds a line to the story that concerns no single state.
    pub(super) fn record(&self, source: &str, text: impl Into<String>) {
        self.story.add(Line::new(self.elapsed(), source, text.into()));
    }

    /// Fails the run at the end of this turn, unless it has failed already.
    pub(super) fn fail(&self, kind: &str, message: String, subject: Option<Subject>) {
        let failure = Failure { kind: kind.to_owned(), message, subject };
        self.failure.borrow_mut().get_or_insert(failure);
        self.programs.turn_wanted.notify_one();
    }

    /// Runs a future of the simulation that the test awaits.
    pub(super) async fn as_framework<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|cx| self.programs.run_as_framework(|| work.as_mut().poll(cx))).await
    }

    /// Starts a node that may have ended only a moment ago, unless it is running.
    pub(super) async fn restart_node(self: &Rc<Self>, id: u64) {
        if self.live_host(id).is_none() {
            sleep(DOWNTIME_MIN).await;
            self.start_node(id);
        }
    }

    /// Starts the process of a node, unless it is running.
    pub(super) fn start_node(self: &Rc<Self>, id: u64) {
        if self.live_host(id).is_some() {
            return;
        }
        self.machines.crash(id, false);
        let Some(process) = self.launch(id) else { return };
        if self.has_begun.get() {
            self.record("cluster", format!("n{id} starts"));
        }
        let local_tasks = Rc::new(LocalSet::new());
        let host = Rc::new(Host {
            id,
            program: self.programs.start(Some(Arc::clone(&process.run_state))),
            process: process.clone(),
            local_tasks: Rc::downgrade(&local_tasks),
            handles: OnceCell::new(),
            busy_callers: Cell::new(0),
        });
        self.hosts.borrow_mut().insert(id, Rc::clone(&host));
        let main = Rc::clone(self).run_main(host);
        // The task goes on without its handle.
        drop(process.run(as_program("main", async move { local_tasks.run_until(main).await })));
    }

    fn launch(&self, id: u64) -> Option<Process> {
        let options = &self.plan.options;
        let mut builder = (options.configure)(Node::builder().found_if_empty());
        builder = builder.cluster("simulated").listen(address(id).to_string());
        for node in self.nodes() {
            builder = builder.peer(node, address(node).to_string());
        }
        if let Some(protocol) = self.plan.protocol {
            builder = builder.protocol(protocol);
        }
        let ids = Vec::from_iter(self.nodes().into_iter().filter_map(NodeId::new));
        let has_keys = options.has_keys || self.plan.protocol == Some(Protocol::Pbft);
        let keys = has_keys.then(|| Keys::in_process(ids[id as usize - 1], &ids));
        self.machines.launch(id, builder, Limits::REAL, keys)
    }

    /// Does what the `main` of the program does: it calls the start function, and then waits.
    async fn run_main(self: Rc<Self>, host: Rc<Host>) {
        let is_updated = self.updated.borrow().contains(&host.id);
        match (self.start)(host.process.node.clone(), is_updated).await {
            Ok(handles) => {
                host.process.node.shared.finish_hosting();
                host.handles.set(handles).ok();
            }
            Err(error) => self.on_failed_start(host.id, &error),
        }
        pending().await
    }

    fn on_failed_start(self: &Rc<Self>, node: u64, error: &Error) {
        let message = format!("the start function fails on n{node}: {error}");
        if !self.has_begun.get() || error.code() == Code::Config {
            return self.fail("start", message, None);
        }
        // A fault may have caused the error. A real process would end, and be started again.
        self.record("cluster", message);
        let world = Rc::clone(self);
        spawn(async move {
            world.machines.crash(node, false);
            sleep(RESTART_AFTER).await;
            world.start_node(node);
        });
    }

    /// Stops the next node with the first release gracefully, and starts the second release there.
    /// Returns whether there was such a node.
    pub(super) async fn update_next_node(self: &Rc<Self>) -> bool {
        let next = self.nodes().into_iter().find(|node| !self.updated.borrow().contains(node));
        let Some(node) = next.filter(|_| self.plan.options.has_update) else { return false };
        self.record("operator", format!("updates n{node}"));
        self.updated.borrow_mut().insert(node);
        if let Some(host) = self.live_host(node) {
            // The new release must read both the snapshots and the logs of the old one.
            if self.stream("update").chance(700) {
                host.take_snapshots().await;
            }
            let stopping = host.process.node.clone();
            host.process.run(async move { stopping.shutdown().await }).await;
        }
        self.machines.crash(node, false);
        self.restart_node(node).await;
        true
    }

    /// Ends all processes, and drops the program's values, which may refer to this world.
    pub(super) fn switch_off(&self) {
        self.machines.switch_off();
        self.hosts.take();
        self.invariants.take();
    }
}
