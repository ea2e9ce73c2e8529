//! [`ServiceSim`]: what a test can do with its simulated cluster.

use std::{
    any::Any, cell::Cell, fmt, marker::PhantomData, panic::Location, rc::Rc, time::Duration,
};

use consensus_core::{Keyed, StateMachine, WallTime};

use super::{
    callers::Calls,
    commands::Invariant,
    world::{Host, World},
};
use crate::{
    base::{duration::IntoDuration, error::Result},
    replicated::simulate::Generator,
    testing::pending_work::at_leader,
};

/// The longest time that a test may name. tokio's timers reach about twice as far.
const DURATION_MAX: Duration = Duration::from_secs(400 * 24 * 3_600);

/// A simulated cluster whose nodes all run a program. `H` is what its start function returns.
///
/// The test begins when all nodes are ready. Faults that disturb calls begin only in [`callers`] and
/// [`run_for`], so the test's own calls before these and after [`settle`] succeed.
///
/// Nodes have the ids from 1 on. A method panics if it gets another id, or a duration that is
/// invalid or longer than 400 days.
///
/// [`callers`]: Self::callers
/// [`run_for`]: Self::run_for
/// [`settle`]: Self::settle
pub struct ServiceSim<H> {
    world: Rc<World>,
    handles: PhantomData<H>,
}

/// Calls and time.
impl<H: 'static> ServiceSim<H> {
    pub(super) fn new(world: Rc<World>) -> Self {
        Self { world, handles: PhantomData }
    }

    /// Returns the handles of a random running node. They work only until that node ends.
    ///
    /// # Panics
    /// If all nodes are down.
    #[track_caller]
    pub fn any(&self) -> Rc<H> {
        let host = self.world.any_host(&mut self.world.stream("any"));
        host.expect("all nodes are down; call `settle` or `restart` first").typed_handles()
    }

    /// Returns the handles of a node. They work only until that node ends.
    ///
    /// # Panics
    /// If the node is down.
    #[track_caller]
    pub fn node(&self, node: u64) -> Rc<H> {
        self.started_host(node).typed_handles()
    }

    /// Lets `callers` concurrent callers make `calls` calls in all, while random faults strike.
    ///
    /// Each call runs on a random node, and can die with it at any `.await`. An error of a call does
    /// not fail the test, but a panic does. The last faults may still be there when this returns.
    ///
    /// # Panics
    /// If `callers` is zero.
    pub async fn callers<T>(
        &self,
        callers: u64,
        calls: u64,
        call: impl AsyncFn(&H, &mut Generator<'_>) -> Result<T>,
    ) -> Calls<T> {
        assert!(callers > 0, "`callers` needs at least one caller");
        self.world.as_framework(self.world.run_callers(callers.min(calls), calls, call)).await
    }

    /// Runs one call on a node. Returns `None` if the node ends first.
    ///
    /// # Panics
    /// If the node is down.
    pub async fn on<T>(&self, node: u64, call: impl AsyncFnOnce(&H) -> T) -> Option<T> {
        let host = self.started_host(node);
        let handles = host.typed_handles();
        let work = async { call(&handles).await };
        self.world.as_framework(self.world.run_on(&host, "caller", work)).await
    }

    /// Lets time pass while random faults strike. Use it for timers, singletons and sagas that work
    /// without callers.
    #[track_caller]
    pub fn run_for(&self, duration: impl IntoDuration) -> impl Future<Output = ()> {
        let duration = checked(duration);
        self.world.as_framework(async move {
            let _storm = self.world.begin_storm();
            tokio::time::sleep(duration).await;
        })
    }

    /// Ends all faults, and waits until all messages, transactions, sagas, splits and merges are
    /// finished. The test fails if that work makes no progress for 90 simulated seconds.
    pub async fn settle(&self) {
        self.world.as_framework(self.world.settle()).await;
    }

    /// Ends all faults, and moves all clocks forward: `sim.advance("2h").await`.
    ///
    /// It stops at each timer and at the end of each sleep, and lets the nodes finish the messages
    /// and transactions that follow from it. After 100 stops for timers or 40 for sleeps, further
    /// ones are a twentieth of `duration` apart.
    #[track_caller]
    pub fn advance(&self, duration: impl IntoDuration) -> impl Future<Output = ()> {
        self.world.as_framework(self.world.advance(checked(duration)))
    }

    /// Returns the simulated time.
    pub fn time(&self) -> WallTime {
        self.world.wall()
    }

    /// Returns the seed of this run.
    pub fn seed(&self) -> u64 {
        self.world.plan.seed
    }

    /// Adds a condition that each state of the type `S` must meet after each command from now on:
    /// `sim.invariant(|wallet: &Wallet| wallet.cents >= 0)`. Eventual groups are not checked.
    #[track_caller]
    pub fn invariant<S: StateMachine>(&self, holds: impl Fn(&S) -> bool + 'static) {
        let was_checked = Rc::new(Cell::new(false));
        let checked = Rc::clone(&was_checked);
        let find_violation = Box::new(move |copy: &dyn Any| {
            let of_family = copy.downcast_ref::<Keyed<S>>().map(|family| family.states().values());
            let states =
                copy.downcast_ref::<S>().into_iter().chain(of_family.into_iter().flatten());
            let state = states.inspect(|_| checked.set(true)).find(|state| !holds(state))?;
            Some(serde_json::to_string(state).unwrap_or_default())
        });
        let invariant = Invariant { place: Location::caller(), was_checked, find_violation };
        self.world.invariants.borrow_mut().push(invariant);
    }

    #[track_caller]
    fn started_host(&self, node: u64) -> Rc<Host> {
        let Some(host) = self.world.started_host(self.checked_id(node)) else {
            panic!("node {node} is down; call `settle` or `restart` first");
        };
        host
    }

    #[track_caller]
    fn checked_id(&self, node: u64) -> u64 {
        let nodes = self.world.plan.options.nodes;
        assert!((1..=nodes).contains(&node), "there is no node {node}; the ids are 1 to {nodes}");
        node
    }
}

/// Faults at a chosen moment. [`settle`](ServiceSim::settle) ends them.
impl<H: 'static> ServiceSim<H> {
    /// Ends the process of a node, as `kill -9` would.
    #[track_caller]
    pub fn crash(&self, node: u64) {
        let node = self.checked_id(node);
        self.world.programs.run_as_framework(|| self.world.crash(node));
    }

    /// Starts a node that is down, and waits until its start function has returned.
    #[track_caller]
    pub fn restart(&self, node: u64) -> impl Future<Output = ()> {
        let node = self.checked_id(node);
        self.world.as_framework(async move {
            self.world.restart_node(node).await;
            self.world.await_start_function(node).await;
        })
    }

    /// Cuts all links of a node.
    #[track_caller]
    pub fn isolate(&self, node: u64) {
        let node = self.checked_id(node);
        self.world.isolate(node);
    }

    /// Stops the process of a node for some time. This returns at once.
    #[track_caller]
    pub fn pause(&self, node: u64, duration: impl IntoDuration) {
        let node = self.checked_id(node);
        let duration = checked(duration);
        self.world.programs.run_as_framework(|| self.world.pause(node, duration));
    }

    /// Holds back all messages to a group, a family or a sink.
    ///
    /// # Panics
    /// If no running node has a recipient of this name.
    #[track_caller]
    pub fn hold_messages(&self, recipient: &str) {
        let is_known = self.world.shared().iter().any(|node| {
            node.catalog.group_or_family(recipient).is_ok()
                || node.groups.find_sink(recipient).is_some()
        });
        assert!(is_known, "there is no group, family or sink {recipient:?}");
        self.world.record("fault", format!("messages to {recipient} are held back"));
        self.world.storm.held_recipients.borrow_mut().insert(recipient.to_owned());
    }

    /// Returns the node that leads a group, or `None` if it has no leader now.
    pub fn leader(&self, group: &str) -> Option<u64> {
        at_leader(&self.world.shared(), group).map(|led| led.identity.node.number())
    }

    /// Gives a group another leader.
    ///
    /// # Errors
    /// Those of `transfer-leader` on the command line.
    pub async fn elect(&self, group: &str) -> Result {
        self.world.as_framework(self.world.elect(group)).await
    }

    /// Splits the region of a sharded family that has `key`.
    ///
    /// # Errors
    /// Those of `regions split` on the command line.
    pub async fn split(&self, family: &str, key: &str) -> Result {
        self.world.as_framework(self.world.split(family, key)).await
    }

    /// Undoes one split of a family.
    ///
    /// # Errors
    /// Those of `regions merge` on the command line.
    pub async fn merge(&self, family: &str) -> Result {
        self.world.as_framework(self.world.merge_in(family)).await
    }
}

impl<H> Clone for ServiceSim<H> {
    fn clone(&self) -> Self {
        Self { world: Rc::clone(&self.world), handles: PhantomData }
    }
}

impl<H> fmt::Debug for ServiceSim<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceSim").field("seed", &self.world.plan.seed).finish_non_exhaustive()
    }
}

#[track_caller]
fn checked(duration: impl IntoDuration) -> Duration {
    match duration.into_duration() {
        Ok(duration) if duration <= DURATION_MAX => duration,
        Ok(_) => panic!("a simulation takes at most 400 days at once; use several calls"),
        Err(error) => panic!("{error}"),
    }
}
