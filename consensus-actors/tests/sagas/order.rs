//! The saga of these tests: an order takes goods from the stock and money from the purse, and is
//! then shipped. Its input selects the faults.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use consensus_actors::{
    MemoryCluster, NodeBuilder,
    prelude::*,
    saga::{
        BoxFuture, Bytes, Class, Graph, Guard, Guarded, Request, Retry, SagaCx, SagaDefinition,
        Sagas, Step, StepId, StepOutcome, Undo,
    },
};

use crate::nodes::with_fast_elections;

/// An amount from which sagas take and to which they put back. It counts how often they did.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
pub(crate) struct Store {
    left: i64,
    taken: u32,
    put_back: u32,
    guard: Guard,
}

#[replicated]
impl Store {
    #[command]
    fn fill(&mut self, count: i64) {
        self.left += count;
    }

    #[command]
    fn take(&mut self, of: Request, count: i64) -> Guarded<i64> {
        self.guard.act(of, || {
            if self.left < count {
                return Err(format!("only {} left", self.left));
            }
            self.left -= count;
            self.taken += 1;
            Ok(count)
        })
    }

    #[command]
    fn put_back(&mut self, of: Request) -> Guarded<()> {
        self.guard.undo(of, |count: i64| {
            self.left += count;
            self.put_back += 1;
            Ok::<_, String>(())
        })
    }

    /// Returns the amount that is left, how often it was taken from, and how often it was put back
    /// to.
    #[query]
    fn totals(&self) -> (i64, u32, u32) {
        (self.left, self.taken, self.put_back)
    }
}

pub(crate) const GOODS: StepId = StepId(0);
pub(crate) const MONEY: StepId = StepId(1);

/// An order and its faults.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PlaceOrder {
    pub(crate) goods: i64,
    pub(crate) money: i64,
    /// The number of attempts at shipping that panic before one succeeds.
    pub(crate) panics: u32,
    /// How long taking the money takes, in milliseconds.
    pub(crate) waits: u64,
    /// How long shipping takes, in milliseconds.
    pub(crate) lasts: u64,
    /// Shipping goes on only once the services are healed.
    #[serde(default, skip_serializing_if = "consensus_actors::is_default")]
    pub(crate) awaits_healing: bool,
    /// Shipping is refused.
    pub(crate) refused: bool,
    /// The compensation for the goods fails.
    pub(crate) keeps_goods: bool,
}

/// The participants of the steps.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) goods: StoreClient,
    pub(crate) money: StoreClient,
    /// How often shipping was requested.
    pub(crate) shipped: Arc<AtomicU32>,
    /// Whether the compensation for the goods works in spite of `keeps_goods`.
    pub(crate) healed: Arc<AtomicU32>,
}

fn step(name: &str, class: Class, after: &[StepId]) -> Step {
    let base = Duration::from_millis(5);
    let cap = Duration::from_millis(50);
    Step {
        name: name.to_owned(),
        class,
        after: after.to_vec(),
        timeout: Duration::from_secs(5),
        retry: Retry { attempts_max: Some(20), base, cap },
    }
}

impl PlaceOrder {
    async fn ship(&self, cx: &SagaCx) -> StepOutcome<String> {
        let asked = cx.get::<Services>().shipped.fetch_add(1, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(self.lasts)).await;
        while self.awaits_healing && cx.get::<Services>().healed.load(Ordering::SeqCst) == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert!(asked >= self.panics, "on purpose");
        let goods = cx.output::<i64>(GOODS);
        let money = cx.output::<i64>(MONEY);
        let (Ok(Some(goods)), Ok(Some(money))) = (goods, money) else {
            return StepOutcome::Unknown;
        };
        if self.refused {
            return StepOutcome::Rejected("no lorry".to_owned());
        }
        StepOutcome::Done(format!("{goods} for {money}"))
    }
}

impl SagaDefinition for PlaceOrder {
    type Output = String;

    fn graph() -> Graph {
        let steps = vec![
            step("goods", Class::Compensatable, &[]),
            step("money", Class::Compensatable, &[]),
            step("ship", Class::Pivot, &[]),
        ];
        Graph::new(("place-order", 1), None, steps).unwrap()
    }

    fn act<'a>(&'a self, step: StepId, cx: &'a SagaCx) -> BoxFuture<'a, StepOutcome<Bytes>> {
        let services = cx.get::<Services>();
        Box::pin(async move {
            match step {
                GOODS => taken(services.goods.take(cx.request(), self.goods).await),
                MONEY => {
                    tokio::time::sleep(Duration::from_millis(self.waits)).await;
                    taken(services.money.take(cx.request(), self.money).await)
                }
                _ => self.ship(cx).await.encoded(),
            }
        })
    }

    fn undo<'a>(&'a self, step: StepId, cx: &'a SagaCx, _: Option<Bytes>) -> BoxFuture<'a, Undo> {
        let services = cx.get::<Services>();
        Box::pin(async move {
            match step {
                GOODS if self.keeps_goods && services.healed.load(Ordering::SeqCst) == 0 => {
                    Undo::Failed("the door is locked".to_owned())
                }
                GOODS => services.goods.put_back(cx.request()).await.into(),
                _ => services.money.put_back(cx.request()).await.into(),
            }
        })
    }
}

fn taken(reply: consensus_actors::Result<Guarded<i64>>) -> StepOutcome<Bytes> {
    StepOutcome::<i64>::from(reply).encoded()
}

/// A saga of one step, which is registered only on one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Rare;

impl SagaDefinition for Rare {
    type Output = ();

    fn graph() -> Graph {
        Graph::new(("rare", 1), None, vec![step("only", Class::NoEffect, &[])]).unwrap()
    }

    fn act<'a>(&'a self, _: StepId, _: &'a SagaCx) -> BoxFuture<'a, StepOutcome<Bytes>> {
        Box::pin(async { StepOutcome::<(), String>::Done(()).encoded() })
    }

    fn undo<'a>(&'a self, _: StepId, _: &'a SagaCx, _: Option<Bytes>) -> BoxFuture<'a, Undo> {
        Box::pin(async { Undo::Done })
    }
}

/// Nodes that carry out orders, each with its own clients.
pub(crate) struct Shop {
    pub(crate) sagas: Vec<Sagas>,
    pub(crate) services: Vec<Services>,
    /// The cluster of the nodes, if they share a thread.
    _cluster: Option<MemoryCluster>,
}

impl Shop {
    /// Starts three nodes with this amount of goods and money.
    pub(crate) async fn open(goods: i64, money: i64) -> Self {
        Self::configured(goods, money, |node| node).await
    }

    pub(crate) async fn configured(
        goods: i64,
        money: i64,
        configure: impl Fn(NodeBuilder) -> NodeBuilder,
    ) -> Self {
        let cluster = MemoryCluster::configured(3, |node| configure(with_fast_elections(node)));
        let cluster = cluster.unwrap();
        let shop = Self::on(cluster.nodes(), goods, money).await;
        Self { _cluster: Some(cluster), ..shop }
    }

    /// Uses existing nodes.
    pub(crate) async fn on(nodes: &[Node], goods: i64, money: i64) -> Self {
        let shipped = Arc::<AtomicU32>::default();
        let healed = Arc::<AtomicU32>::default();
        let mut sagas = Vec::new();
        let mut services = Vec::new();
        for node in nodes {
            let of_node = Services {
                goods: node.host::<Store>("goods").await.unwrap(),
                money: node.host::<Store>("money").await.unwrap(),
                shipped: Arc::clone(&shipped),
                healed: Arc::clone(&healed),
            };
            let hosting = node.sagas("orders").with(of_node.clone()).register::<PlaceOrder>();
            // Only the first node has the other definition.
            let hosting = if node.id() == 1 { hosting.register::<Rare>() } else { hosting };
            sagas.push(hosting.snapshot_every(40).await.unwrap());
            services.push(of_node);
        }
        services[0].goods.fill(goods).deadline("20s").await.unwrap();
        services[0].money.fill(money).deadline("20s").await.unwrap();
        Self { sagas, services, _cluster: None }
    }

    /// Returns the remaining goods and money, and how often they were taken and put back.
    pub(crate) async fn totals(&self) -> ((i64, u32, u32), (i64, u32, u32)) {
        let Services { goods, money, .. } = self.services.last().unwrap();
        (goods.totals().await.unwrap(), money.totals().await.unwrap())
    }

    /// Returns how often shipping was requested.
    pub(crate) fn shipped(&self) -> u32 {
        self.services[0].shipped.load(Ordering::SeqCst)
    }
}
