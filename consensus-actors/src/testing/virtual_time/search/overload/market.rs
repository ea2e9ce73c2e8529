//! The program of a cluster under overload. Its database, one of its sinks and one of its saga's
//! services can hang.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_actors::{
    Family, Result,
    effects::Sink,
    prelude::*,
    transaction::{BranchInfo, Bytes, Participant, ParticipantFuture, TransactionId, Vote},
};
use tokio::time::sleep;

use crate::{
    base::sync::lock,
    saga::{SagaCx, Sagas, StepOutcome},
};

pub(crate) const STALLS: &str = "stalls";
pub(crate) const DATABASE: &str = "database";

const PRINTER: Sink<u8> = Sink::named("printer");
const MAILER: Sink<u8> = Sink::named("mailer");

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, events = u64, outbox(messages = 10_000, bytes = "1MiB"))]
pub(crate) struct Stall {
    sales: u64,
}

#[replicated(pub(crate))]
impl Stall {
    /// The memo only takes room on links.
    #[command(tx)]
    fn sell(&mut self, memo: String) -> u64 {
        drop(memo);
        self.sales += 1;
        self.sales
    }

    #[command]
    fn announce(&mut self, cx: &mut Cx<Self>) {
        cx.emit(self.sales);
        cx.send(PRINTER, 0);
        cx.send(MAILER, 0);
    }

    #[query]
    fn sales(&self) -> u64 {
        self.sales
    }

    #[query]
    fn catalogue(&self) -> String {
        "c".repeat(1_000)
    }
}

/// What the program calls outside of the cluster.
#[derive(Clone, Default)]
pub(crate) struct Suppliers(pub(crate) Arc<Mutex<Supplied>>);

#[derive(Default)]
pub(crate) struct Supplied {
    /// Whether the database, the printer and the carrier hang.
    pub(crate) is_frozen: bool,
    pub(crate) prints: u64,
    pub(crate) mails: u64,
    pub(crate) calls_of_carrier: u64,
    pub(crate) prepares: u64,
}

impl Suppliers {
    async fn await_thaw(&self) {
        while lock(&self.0).is_frozen {
            sleep(Duration::from_millis(200)).await;
        }
    }
}

impl Participant for Suppliers {
    fn prepare(&self, _: BranchInfo, _: Bytes) -> ParticipantFuture<'_, Result<Vote>> {
        Box::pin(async {
            lock(&self.0).prepares += 1;
            self.await_thaw().await;
            sleep(Duration::from_secs(1)).await;
            Vote::yes(&())
        })
    }

    fn commit(&self, _: TransactionId) -> ParticipantFuture<'_, Result> {
        Box::pin(async { Ok(()) })
    }

    fn abort(&self, _: TransactionId) -> ParticipantFuture<'_, Result> {
        Box::pin(async { Ok(()) })
    }

    fn in_doubt(&self) -> ParticipantFuture<'_, Result<Vec<BranchInfo>>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}

/// A saga that needs no service.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Pickup {
    pub(crate) memo: String,
}

#[saga(version = 1)]
impl Pickup {
    #[step(pivot)]
    async fn hand_over(&self) -> StepOutcome<()> {
        StepOutcome::Done(())
    }
}

/// A saga that needs the carrier. It has one attempt, which its wait for a place must not use up.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Shipment {}

#[saga(version = 1)]
impl Shipment {
    #[step(pivot, concurrency = 4, timeout = "15s", retry(max = 1))]
    async fn ship(&self, cx: &SagaCx) -> StepOutcome<()> {
        let suppliers = cx.get::<Suppliers>();
        lock(&suppliers.0).calls_of_carrier += 1;
        suppliers.await_thaw().await;
        sleep(Duration::from_secs(2)).await;
        StepOutcome::Done(())
    }
}

#[derive(Clone)]
pub(crate) struct Market {
    pub(crate) node: Node,
    pub(crate) stalls: Family<Stall>,
    pub(crate) orders: Sagas,
}

pub(crate) async fn host(node: &Node, suppliers: Suppliers) -> Result<Market> {
    let stalls = node.family::<Stall>(STALLS).await?;
    let hosting = node.sagas("orders").with(suppliers.clone());
    let orders = hosting.register::<Pickup>().register::<Shipment>().await?;
    node.participant(DATABASE, suppliers.clone())?;
    let printer = suppliers.clone();
    node.sink(PRINTER, async move |_| {
        printer.await_thaw().await;
        lock(&printer.0).prints += 1;
        Ok(())
    })?;
    node.sink(MAILER, async move |_| {
        lock(&suppliers.0).mails += 1;
        Ok(())
    })?;
    Ok(Market { node: node.clone(), stalls, orders })
}
