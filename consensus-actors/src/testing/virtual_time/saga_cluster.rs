//! A cluster under a paused clock that runs trips, which are sagas, and the callers that order
//! them.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    rc::Rc,
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout};

use super::{
    RECOVERY,
    booking_sagas::{DEADLINE, EmptySaga, STEPS, Services, Trip},
    random::{Random, Trace},
    tally::Tally,
    world::{Work, World},
};
use crate::{
    config::protocols::Protocol,
    saga::{Saga, SagaId, Sagas},
};

/// The group that keeps the logs of the sagas.
const TRIPS: &str = "trips";

/// A cluster whose nodes run trips.
pub(super) struct SagaCluster {
    pub(super) world: Rc<World>,
    pub(super) services: Services,
    sagas: Rc<RefCell<BTreeMap<u64, Sagas>>>,
    /// When each trip was first ordered, with its input.
    orders: RefCell<BTreeMap<u64, (Instant, Trip)>>,
    /// The nodes that do not register the type of trips when they are started.
    pub(super) without_trips: Rc<RefCell<BTreeSet<u64>>>,
    random: RefCell<Random>,
    pub(super) over: Cell<bool>,
}

impl SagaCluster {
    /// Starts an agency with `nodes` nodes, all of which are running.
    pub(super) async fn open(nodes: u64, protocol: Protocol, random: Random) -> Rc<Self> {
        Self::open_but(nodes, &[], protocol, random).await
    }

    /// Starts an agency where some nodes do not register the type of trips.
    pub(super) async fn open_but(
        nodes: u64,
        without_trips: &[u64],
        protocol: Protocol,
        mut random: Random,
    ) -> Rc<Self> {
        let world = World::new(nodes, random.fork());
        world.protocol.set(protocol);
        world.watched_group.set(TRIPS);
        let (services, service_client) = Services::open(random.fork());
        let sagas = Rc::<RefCell<BTreeMap<u64, Sagas>>>::default();
        let of_nodes = Rc::clone(&sagas);
        let without_trips =
            Rc::new(RefCell::new(without_trips.iter().copied().collect::<BTreeSet<_>>()));
        let ignore = Rc::clone(&without_trips);
        let work: Work = Rc::new(move |node| {
            let of_nodes = Rc::clone(&of_nodes);
            let service_client = service_client(node.id());
            let knows = !ignore.borrow().contains(&node.id());
            Box::pin(async move {
                let hosting = node.sagas(TRIPS).with(service_client).protocol(protocol);
                let hosting = if knows {
                    hosting.register::<Trip>().register::<EmptySaga>()
                } else {
                    hosting
                };
                // If the node crashes before this is complete, it hosts nothing.
                let Ok(hosted) = hosting.await else { return };
                of_nodes.borrow_mut().insert(node.id(), hosted);
            })
        });
        world.work.replace(Some(work));
        for node in world.ids() {
            world.start(node).await;
        }
        let orders = RefCell::default();
        let over = Cell::new(false);
        let random = RefCell::new(random);
        let cluster = Rc::new(Self { world, services, sagas, orders, without_trips, random, over });
        cluster.leader().await;
        cluster
    }

    /// Returns the sagas of a node, if it is running.
    pub(super) fn sagas_of(&self, node: u64) -> Option<Sagas> {
        self.world.running_node(node)?;
        self.sagas.borrow().get(&node).cloned()
    }

    /// Returns the sagas of a random node, if it is running.
    fn random_sagas(&self) -> Option<Sagas> {
        let node = self.random.borrow_mut().pick(&self.world.ids());
        self.sagas_of(node)
    }

    /// Waits until a node leads, and returns its id.
    pub(super) async fn leader(&self) -> u64 {
        loop {
            if let Some(leader) = self.world.leader().filter(|node| self.sagas_of(*node).is_some())
            {
                return leader;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Records an order and returns its input. Some orders have a step that is refused.
    pub(super) fn order(&self, number: u64) -> Trip {
        let step = self.random.borrow_mut().between(0, u64::from(STEPS) * 2) as u16;
        // No step after the pivot is refused.
        let trip = Trip { refused: Some(step).filter(|step| *step < STEPS - 1) };
        self.orders.borrow_mut().insert(number, (Instant::now(), trip.clone()));
        trip
    }

    /// Orders trips until the test is over. Some callers stop waiting before their trip has ended.
    pub(super) async fn call(self: Rc<Self>, caller: u64) {
        for number in 0.. {
            let pause = self.random.borrow_mut().between(500, 6_000);
            sleep(Duration::from_millis(pause)).await;
            if self.over.get() {
                return;
            }
            let number = caller << 32 | number;
            let trip = self.order(number);
            let (leaves, time_limit) = {
                let mut random = self.random.borrow_mut();
                (random.chance(300), Duration::from_millis(random.between(0, 2_000)))
            };
            let Some(sagas) = self.random_sagas() else { continue };
            let ordering = async {
                let run = sagas.start_once(&number.to_string(), trip).await.ok()?;
                run.wait().await.ok()
            };
            let left = match leaves {
                true => timeout(time_limit, ordering).await.is_err(),
                false => timeout(Duration::from_secs(60), ordering).await.is_err(),
            };
            self.world.count(if left { "caller gone" } else { "caller told" });
        }
    }

    /// Transfers the lead of the sagas' group again and again, until the test is over.
    pub(super) async fn transfer(self: Rc<Self>, longest: u64) {
        while !self.over.get() {
            let pause = self.random.borrow_mut().between(100, longest);
            sleep(Duration::from_millis(pause)).await;
            let to = self.random.borrow_mut().pick(&self.world.ids());
            if let Some(sagas) = self.random_sagas() {
                let handed = sagas.transfer(Some(to)).deadline("5s").await;
                self.world.count(if handed.is_ok() { "transfer" } else { "transfer refused" });
            }
        }
    }

    /// Orders the trips with these numbers, without waiting for any of them.
    pub(super) async fn order_many(&self, numbers: Range<u64>) {
        for number in numbers {
            let trip = self.order(number);
            let sagas = self.sagas_of(self.leader().await).expect("the leader is running");
            drop(sagas.start_once(&number.to_string(), trip).await.expect("the cluster serves"));
        }
    }

    /// Waits until a node lists no more sagas.
    pub(super) async fn await_end(&self, node: u64) {
        let due = Instant::now() + RECOVERY * 5;
        loop {
            let sagas = self.sagas_of(node).expect("the node is running");
            if sagas.list(None).await.is_ok_and(|left| left.is_empty()) {
                return;
            }
            assert!(Instant::now() < due, "some sagas have not ended");
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Checks that every trip ends completely, and that all replicas reach the same state.
    pub(super) async fn check_end(&self) {
        let orders = self.orders.borrow().clone();
        for (number, (began, trip)) in orders {
            let due = Instant::now() + RECOVERY * 5;
            let (saga, ended) = loop {
                assert!(Instant::now() < due, "trip {number} does not end");
                if let Some(ended) = self.end_of_trip(number, &trip).await {
                    break ended;
                }
                sleep(Duration::from_millis(500)).await;
            };
            self.services.check(saga, &ended);
            self.world.count(match &ended {
                Saga::Completed(_) => "trip completed",
                Saga::Compensated { failed: Some(_), .. } => "trip refused",
                _ => "trip too late",
            });
            let late = matches!(&ended, Saga::Compensated { failed: None, .. });
            let is_due = began.elapsed() >= DEADLINE;
            assert!(!late || is_due, "trip {number} was undone before its deadline: {ended:?}");
        }
        self.check_agreement().await;
    }

    /// Orders a trip that may have been ordered before. Returns how it ended, if it has.
    async fn end_of_trip(&self, number: u64, trip: &Trip) -> Option<(SagaId, Saga<u16>)> {
        let sagas = self.random_sagas()?;
        let run = sagas.start_once(&number.to_string(), trip.clone()).await.ok()?;
        let ended = timeout(RECOVERY, run.wait()).await.ok()?.ok()?;
        if let Saga::Stuck { .. } = ended {
            self.world.count("trip stuck");
            sagas.retry(run.id(), "faults have ended").await.ok();
            return None;
        }
        Some((run.id(), ended))
    }

    /// Checks that all replicas reach the same state.
    async fn check_agreement(&self) {
        let due = Instant::now() + RECOVERY;
        loop {
            let mut states = Vec::new();
            for sagas in self.world.ids().into_iter().filter_map(|node| self.sagas_of(node)) {
                states.extend(sagas.replica().await);
            }
            let all = states.len() == self.world.ids().len();
            if all && states.iter().all(|state| *state == states[0]) {
                return;
            }
            assert!(Instant::now() < due, "the replicas do not converge");
            sleep(Duration::from_secs(1)).await;
        }
    }

    pub(super) fn stop(&self) -> (Trace, Tally) {
        self.world.ids().into_iter().for_each(|node| self.world.crash(node, false));
        let (trace, mut tally) = self.world.seen();
        tally.merge(&self.services.tally());
        (trace, tally)
    }
}
