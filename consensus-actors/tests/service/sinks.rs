//! Sinks that report their results: under full outboxes, and within their limits.

use consensus_actors::{Code, Error, effects::Sink};
use tokio::time::sleep;

use super::*;

const CHARGE: Sink<u64> = Sink::named("charge");

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, outbox, events = String)]
struct Order {
    payments: u64,
    receipts: Vec<String>,
}

#[replicated]
impl Order {
    #[command]
    fn pay(&mut self, cents: u64, cx: &mut Cx<Self>) {
        self.payments += 1;
        cx.send(CHARGE, cents);
    }

    #[command(internal)]
    fn charged(&mut self, receipt: String, cx: &mut Cx<Self>) {
        self.receipts.push(receipt.clone());
        cx.emit(receipt);
    }

    #[command(program_only)]
    fn confirm(&mut self, receipt: String, cx: &mut Cx<Self>) {
        if !self.receipts.contains(&receipt) {
            self.charged(receipt, cx);
        }
    }

    #[query]
    fn is_balanced(&self) -> bool {
        self.payments == self.receipts.len() as u64
    }
}

type Orders = Family<Order>;

async fn orders(node: &Node) -> Result<Orders> {
    node.family("orders").groups(1).await
}

async fn charge(id: &str, cents: u64) -> Result<String> {
    sleep(Duration::from_millis(20)).await;
    Ok(format!("{id}: {cents} cents"))
}

async fn replying(node: &Node) -> Result<Orders> {
    node.sink_with_reply(CHARGE, async |message| {
        let receipt = charge(&message.id, message.value).await?;
        Ok(order::Charged { receipt })
    })?;
    orders(node).await
}

async fn calling_back(node: &Node) -> Result<Orders> {
    let orders = orders(node).await?;
    let senders = orders.clone();
    node.sink(CHARGE, async move |message| senders.at(message.key).confirm(message.id).await)?;
    Ok(orders)
}

async fn calling_back_in_a_task(node: &Node) -> Result<Orders> {
    let orders = orders(node).await?;
    let senders = orders.clone();
    node.sink(CHARGE, async move |message| {
        let call = senders.at(message.key).confirm(message.id);
        tokio::spawn(call.into_future()).await.map_err(Error::application)?
    })?;
    Ok(orders)
}

/// Checks that each payment gets one receipt. Returns whether a full outbox has refused a caller.
async fn pay_under_faults(sim: &ServiceSim<Orders>) -> bool {
    let calls = sim.callers(1, 30, async |orders, _| orders.at("ada").pay(5).await).await;
    sim.settle().await;
    assert_eq!(sim.any().at("ada").is_balanced().await, Ok(true));
    for _ in 0..2 {
        sim.any().at("ada").pay(5).await.expect("`settle` has ended the faults");
    }
    calls.failed.iter().any(|error| error.code() == Code::Busy)
}

// Goal: the fault refuses callers, and one reply counts for each message, however often it is sent.
#[simulate(service = replying, seeds = 1, nodes = 1, faults(full_outbox, repeated_sink))]
async fn sink_that_replies_empties_a_full_outbox(sim: ServiceSim<Orders>) {
    assert!(pay_under_faults(&sim).await);
}

// Goal: the fault refuses callers, but not the sink's own calls.
#[simulate(service = calling_back, seeds = 1, nodes = 1, faults(full_outbox))]
async fn sink_that_calls_back_empties_a_full_outbox(sim: ServiceSim<Orders>) {
    assert!(pay_under_faults(&sim).await);
}

// Goal: the fault finds the deadlock of a callback through another task.
#[simulate(service = calling_back_in_a_task, seeds = 1, nodes = 1, faults(full_outbox), no_shrink)]
#[should_panic = r#"filled the outboxes, which wait for the sink "charge""#]
async fn full_outbox_finds_a_cycle(sim: ServiceSim<Orders>) {
    pay_under_faults(&sim).await;
}

async fn hanging(node: &Node, calls: Count) -> Result<Orders> {
    for invalid in
        [CHARGE.concurrency(0), CHARGE.concurrency(1_025), CHARGE.time_limit(Duration::ZERO)]
    {
        let added = node.sink(invalid, async |_| Ok(()));
        assert_eq!(added.map_err(|error| error.code()), Err(Code::Config));
    }
    let limited = CHARGE.time_limit(Duration::from_secs(5)).concurrency(2);
    node.sink(limited, async move |_| {
        calls.raise();
        std::future::pending().await
    })?;
    orders(node).await
}

// Goal: a sink that never returns has two calls at a time, which end at its time limit.
#[simulate(service = hanging, seeds = 1, nodes = 1, faults(none))]
async fn sink_keeps_to_its_limits(sim: ServiceSim<Orders>, calls: Count) -> Result {
    for key in ["a", "b", "c", "d", "e"] {
        sim.any().at(key).pay(5).await?;
    }
    sim.run_for("4s").await;
    assert_eq!(calls.read(), 2);
    sim.run_for("2s").await;
    assert_eq!(calls.read(), 4);
    Ok(())
}

async fn replying_to_another_type(node: &Node, calls: Count) -> Result<Orders> {
    node.sink_with_reply(CHARGE, async move |_| {
        calls.raise();
        Ok(jar::Add { coins: 1 })
    })?;
    orders(node).await
}

// Goal: no customer is charged by a sink whose reply the sender could never apply.
#[simulate(service = replying_to_another_type, seeds = 1, nodes = 1, faults(none))]
async fn sink_with_a_foreign_reply_is_not_called(sim: ServiceSim<Orders>, calls: Count) -> Result {
    sim.any().at("ada").pay(5).await?;
    sim.run_for("2s").await;
    assert_eq!(calls.read(), 0);
    Ok(())
}
