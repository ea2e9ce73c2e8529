//! Callers that wait for their answers, and callers that do not.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use consensus_actors::{Family, Result};
use tokio::time::{Instant, sleep, sleep_until};

use super::market::{DATABASE, Market, Pickup, STALLS, Stall, StallClient};
use crate::{
    base::runtime::join_all,
    testing::virtual_time::{
        machines::client_machine, network::address, platform::spawn, search::service::Service,
    },
};

/// The kind of call that the callers make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    Commands,
    RemoteCommands,
    /// Queries and scans come from a remote client, because only its answers cross a link.
    Queries,
    Scans,
    LocalQueries,
    Transfers,
    /// Transfers that each pay one of so many shops.
    Payments(u64),
    SagaStarts,
    WithDatabase,
}

impl Load {
    pub(crate) const ALL: [Self; 7] = [
        Self::Commands,
        Self::RemoteCommands,
        Self::Queries,
        Self::Scans,
        Self::Transfers,
        Self::Payments(1),
        Self::SagaStarts,
    ];

    /// Returns by how much a call raises the sum of all sales.
    pub(super) fn sales(self) -> u64 {
        match self {
            Self::Queries | Self::Scans | Self::LocalQueries | Self::SagaStarts => 0,
            Self::Commands | Self::RemoteCommands | Self::WithDatabase => 1,
            Self::Transfers | Self::Payments(_) => 2,
        }
    }
}

/// A call that has ended.
#[derive(Clone, Debug)]
pub(crate) struct Ended {
    pub(super) began: Instant,
    pub(super) took: Duration,
    pub(super) result: Result,
}

pub(crate) struct Callers {
    load: Load,
    markets: Vec<Market>,
    remote: Option<Family<Stall>>,
    /// Makes the keys differ from those of earlier callers.
    prefix: u64,
    calls_made: Cell<u64>,
    pub(super) ended: RefCell<Vec<Ended>>,
}

impl Service {
    /// Returns the program on each of the first three nodes.
    pub(in super::super) fn markets(&self) -> Vec<Market> {
        self.hosts().into_iter().filter_map(|host| host.handles.market).take(3).collect()
    }
}

pub(crate) fn shop(number: u64) -> String {
    format!("a-shop-{number}")
}

impl Market {
    /// Pays from a new account, with an idempotency key.
    pub(crate) async fn transfer(&self, from: &str, to: &str, memo_bytes: usize) -> Result {
        let sales = [from, to].map(|key| self.stalls.at(key).sell("m".repeat(memo_bytes)));
        self.stalls.transaction().calls(sales).key(format!("{from}/{to}")).commit().await.map(drop)
    }

    pub(super) async fn book(&self, key: &str) -> Result {
        let sale = self.stalls.transaction().call(self.stalls.at(key).sell(String::new()));
        let branch = self.node.remote_participant(DATABASE).call::<()>(&key.to_owned())?;
        sale.branch(branch).key(key).commit().await.map(drop)
    }
}

impl Callers {
    pub(in super::super) async fn new(service: &Service, load: Load) -> Rc<Self> {
        let mut remote = None;
        if matches!(load, Load::RemoteCommands | Load::Queries | Load::Scans) {
            let machine = client_machine(1);
            service.machines.add(machine);
            let connecting = StallClient::connect([address(1).to_string()], STALLS);
            let family = connecting.within(service.machines.surroundings(machine)).family().await;
            remote = Some(family.expect("the cluster serves"));
        }
        let prefix = service.machines.moment();
        let markets = service.markets();
        Rc::new(Self {
            load,
            markets,
            remote,
            prefix,
            calls_made: Cell::new(0),
            ended: RefCell::default(),
        })
    }

    async fn call(self: Rc<Self>) {
        let number = self.calls_made.replace(self.calls_made.get() + 1);
        let market = &self.markets[number as usize % self.markets.len()];
        let stalls = self.remote.as_ref().unwrap_or(&market.stalls);
        let key = format!("k{}-{number}", self.prefix);
        let memo = "m".repeat(1_000);
        let began = Instant::now();
        let result = match self.load {
            Load::Commands | Load::RemoteCommands => stalls.at(key).sell(memo).await.map(drop),
            Load::Queries | Load::LocalQueries => stalls.at(key).catalogue().await.map(drop),
            Load::Scans => stalls.scan().limit(2).query(|stall| stall.catalogue()).await.map(drop),
            Load::Transfers => market.transfer(&key, &format!("{key}b"), 400).await,
            Load::Payments(shops) => market.transfer(&key, &shop(number / 3 % shops), 0).await,
            Load::SagaStarts => market.orders.start(Pickup { memo }).await.map(drop),
            Load::WithDatabase => market.book(&key).await,
        };
        let took = began.elapsed();
        tracing::debug!(target: "caller", "{:?} takes {took:?}: {result:?}", self.load);
        self.ended.borrow_mut().push(Ended { began, took, result });
    }

    /// Runs `work` while so many callers each make one call after the other.
    pub(super) async fn keep_busy<T>(
        self: &Rc<Self>,
        callers: u64,
        work: impl Future<Output = T>,
    ) -> T {
        let is_over = Cell::new(false);
        let caller = async |_| {
            while !is_over.get() {
                Rc::clone(self).call().await;
                sleep(Duration::from_millis(1)).await;
            }
        };
        let working = async {
            let result = work.await;
            is_over.set(true);
            result
        };
        tokio::join!(working, join_all((0..callers).map(caller))).0
    }

    /// Makes so many calls, evenly over a time, without waiting for their answers.
    pub(crate) async fn offer(self: &Rc<Self>, calls: u64, duration: Duration) {
        let began = Instant::now();
        for number in 1..=calls {
            spawn(Rc::clone(self).call());
            if !duration.is_zero() {
                sleep_until(began + duration.mul_f64(number as f64 / calls as f64)).await;
            }
        }
    }

    pub(super) fn unanswered(&self) -> u64 {
        self.calls_made.get() - self.ended.borrow().len() as u64
    }

    pub(in super::super) async fn await_answers(&self) {
        loop {
            sleep(Duration::from_millis(100)).await;
            if self.unanswered() == 0 {
                return;
            }
        }
    }

    /// Returns how many calls a second have succeeded since a time.
    pub(super) fn rate_since(&self, since: Instant) -> u64 {
        let ended = self.ended.borrow();
        let served =
            ended.iter().filter(|call| call.result.is_ok() && call.began + call.took >= since);
        served.count() as u64 * 1_000 / since.elapsed().as_millis() as u64
    }

    /// Panics unless all calls since a time have succeeded within `limit`.
    #[track_caller]
    pub(in super::super) fn assert_served(&self, since: Instant, limit: Duration, when: &str) {
        for call in self.ended.borrow().iter().filter(|call| call.began >= since) {
            let Ended { took, result, .. } = call;
            assert!(result.is_ok() && *took <= limit, "{when}, a call takes {took:?}: {result:?}");
        }
    }
}
