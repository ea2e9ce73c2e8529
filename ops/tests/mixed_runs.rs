//! A service whose runs and sagas stay open for as long as `test_update_runs.py` wants. The previous
//! release compiles this file too.
//!
//! Each stage of an order adds an entry to the order's book. The run waits for the signal `approval`,
//! and its saga for the entry `arrived`.

use std::sync::OnceLock;

use consensus_actors::{
    Family, Result,
    prelude::*,
    saga::{Guard, Guarded, Request, SagaCx, Sagas, StepOutcome},
    workflow::{Flow, Run, Signal, SignalType, Stop, Workflow},
};

const APPROVAL: Signal<()> = Signal::named("approval");

static BOOKS: OnceLock<Family<Book>> = OnceLock::new();

#[consensus_actors::main]
async fn main(node: Node) -> Result {
    BOOKS.set(node.family("books").groups(2).await?).ok();
    let shipments = node.sagas("shipments").register::<Shipment>().await?;
    let orders = node.family::<Run<Order>>("orders").groups(2).await?;
    node.workflow(&orders, shipments)?;
    node.run().await
}

fn books() -> &'static Family<Book> {
    BOOKS.get().expect("they are hosted first")
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Book {
    entries: Vec<String>,
    guard: Guard,
}

#[replicated]
impl Book {
    #[command(tx)]
    fn write(&mut self, entry: String) {
        self.entries.push(entry);
    }

    #[command]
    fn step(&mut self, of: Request, entry: String) -> Guarded<()> {
        self.guard.act(of, || {
            self.entries.push(entry);
            Ok::<_, &str>(())
        })
    }

    #[query]
    fn entries(&self) -> Vec<String> {
        self.entries.clone()
    }
}

#[derive(Serialize, Deserialize, Deterministic)]
struct Order {
    customer: String,
}

impl Workflow for Order {
    type Output = ();
    type Services = Sagas;
    const SIGNALS: &'static [SignalType] = &[APPROVAL.declared()];

    async fn run(&self, flow: &mut Flow, shipments: &Sagas) -> Result<(), Stop> {
        let order = flow.key().to_owned();
        let book = books().at(&order);
        flow.call("reserve", book.write("reserved".into())).await?;
        flow.step("check", async |_| book.entries().await).await?;
        flow.sleep("200ms").await?;
        flow.receive(APPROVAL).await?;

        let charge = books().at(&self.customer).write(order.clone());
        let payment = books().transaction().call(charge).call(book.write("paid".into()));
        flow.transaction("pay", payment).await?.map_err(Stop::failed)?;
        flow.saga("ship", shipments, Shipment { order }).await?;
        flow.call("close", book.write("closed".into())).await
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Shipment {
    order: String,
}

#[saga(version = 1)]
impl Shipment {
    #[step(pivot, timeout = "2s", retry(backoff = "50ms..500ms"))]
    async fn pack(&self, cx: &SagaCx) -> StepOutcome<()> {
        books().at(&self.order).step(cx.request(), "packed".into()).await.into()
    }

    #[step(retriable, timeout = "2s", retry(max = 1000, backoff = "500ms..2s"))]
    async fn deliver(&self, cx: &SagaCx) -> StepOutcome<()> {
        let book = books().at(&self.order);
        match book.entries().await {
            Ok(entries) if entries.iter().any(|entry| entry == "arrived") => {
                book.step(cx.request(), "delivered".into()).await.into()
            }
            Ok(_) => StepOutcome::unknown("the parcel has not arrived"),
            Err(error) => StepOutcome::unknown(error),
        }
    }
}
