//! A year of billing in a simulated cluster.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_actors::{
    Result,
    prelude::*,
    workflow::{Ending, Schedule, Workflow},
};

use super::{
    Billing, billing,
    invoices::Stage,
    provider::{Order, Provider, Sending},
    workflows::{APPROVAL, Collection, Goodwill, Invoicing, POSTPONE, Payback, Refund},
};

const CENTS: u64 = 900;
const HOUR: Duration = Duration::from_secs(3_600);

/// Each customer with a time zone, and the attempt at which the card works. There is no fourth one.
const CUSTOMERS: [(&str, &str, usize); 3] =
    [("ada", "Pacific/Auckland", 1), ("bob", "Europe/Berlin", 2), ("cy", "America/New_York", 4)];

#[derive(Default)]
struct Books {
    is_down: bool,
    requests: u64,
    /// The orders by their kinds and ids.
    orders: BTreeMap<(&'static str, String), Order>,
    /// The paid invoices whose webhooks are not sent yet.
    unconfirmed: Vec<String>,
}

/// Of five requests, it refuses one, and loses its answer to another.
#[derive(Clone, Default)]
struct FakeProvider(Arc<Mutex<Books>>);

impl Provider for FakeProvider {
    fn send(&self, kind: &'static str, order: Order) -> Sending<'_> {
        Box::pin(async move {
            let mut books = self.0.lock().unwrap();
            books.requests += 1;
            if books.is_down || books.requests % 5 == 1 {
                return Err(Error::application("the provider is down"));
            }
            let card_works = CUSTOMERS.iter().any(|(customer, _, attempt)| {
                order.id.starts_with(customer) && order.id.ends_with(&format!("/{attempt}"))
            });
            if card_works {
                books.unconfirmed.push(order.invoice.clone());
            }
            books.orders.insert((kind, order.id.clone()), order);
            if books.requests % 5 == 3 { Err(Error::application("no answer")) } else { Ok(()) }
        })
    }
}

impl FakeProvider {
    async fn send_webhooks(&self, billing: &Billing) -> Result {
        let paid = std::mem::take(&mut self.0.lock().unwrap().unconfirmed);
        for invoice in paid {
            billing.invoices.at(invoice).mark_paid().await?;
        }
        Ok(())
    }

    fn count(&self, kind: &str, invoice: &str) -> usize {
        let books = self.0.lock().unwrap();
        books
            .orders
            .iter()
            .filter(|((of, _), order)| *of == kind && order.invoice == invoice)
            .count()
    }
}

// Goal: each customer gets twelve invoices, and each is charged until it is paid, and no more often.
// Method: in every third month, faults strike while the first invoice is issued and collected.
#[simulate(service = billing, seeds = 1, seconds_max = 1200)]
async fn year_of_subscriptions(sim: ServiceSim<Billing>, provider: FakeProvider) -> Result {
    for (customer, zone, _) in CUSTOMERS {
        let subscription =
            Schedule::cron("0 9 1 * *", zone, Invoicing { cents: CENTS }).every_date();
        sim.any().subscriptions.at(customer).start(subscription).await??;
    }
    for number in 0..12 {
        sim.settle().await;
        let first_due =
            sim.any().subscriptions.at("ada").summary().await?.unwrap().wakes_at.unwrap();
        sim.advance(first_due.since(sim.time()) - Duration::from_secs(2)).await;
        if number % 3 == sim.seed() % 3 {
            sim.run_for("4s").await;
            sim.settle().await;
        }
        for hours in [24, 3 * 24, 15 * 24] {
            sim.advance(hours * HOUR).await;
            provider.send_webhooks(&sim.any()).await?;
        }
        for (customer, _, working_attempt) in CUSTOMERS {
            let invoices = sim.any().invoices.scan().prefix(customer).keys().await?.items;
            let id = &invoices[number as usize];
            assert!(id.contains("-01T09:00:00"), "{id}");
            let expected = if working_attempt <= 3 { Stage::Paid } else { Stage::Overdue };
            assert_eq!(sim.any().invoices.at(id).view().await?.stage, expected, "{id}");
            assert_eq!(provider.count("charges", id), working_attempt.min(3), "charges of {id}");
        }
    }
    assert_eq!(sim.any().invoices.scan().keys().await?.items.len(), 12 * CUSTOMERS.len());
    sim.any().subscriptions.at("ada").cancel().await??;
    assert_eq!(sim.any().subscriptions.at("ada").wait().await?, Ending::Cancelled);
    Ok(())
}

// Goal: the provider pays back exactly what the invoice has booked, whatever people decide and when.
#[simulate(service = billing, seeds = 2)]
async fn refunds_match_the_books(sim: ServiceSim<Billing>, provider: FakeProvider) -> Result {
    sim.any().invoices.at("fee").open(CENTS).await?;
    sim.any().invoices.at("fee").mark_paid().await?;
    sim.callers(3, 60, async |billing, g| {
        let refund = billing.refunds.at(format!("refund-{}", g.range(0..30)));
        refund.start(Refund { invoice: "fee".into(), cents: 100 }).await??;
        if g.chance(70) {
            refund.signal(APPROVAL, g.chance(80)).await??;
        }
        if g.chance(30) {
            refund.cancel().await??;
        }
        Ok(())
    })
    .await;
    sim.advance("4d").await;
    let booked = sim.any().invoices.at("fee").view().await?.refunded_cents;
    assert_eq!(booked, 100 * provider.count("refunds", "fee") as u64);
    assert_eq!(sim.any().refunds.by_version().count().await?, 0, "all refunds have ended");
    Ok(())
}

// Goal: a customer who pays by transfer while the provider is down is not charged afterwards.
#[simulate(service = billing, nodes = 1, seeds = 1, faults(none))]
async fn payment_ends_a_failing_charge(sim: ServiceSim<Billing>, provider: FakeProvider) -> Result {
    provider.0.lock().unwrap().is_down = true;
    sim.any().invoices.at("fee").open(CENTS).await?;
    sim.advance("10s").await;
    sim.any().invoices.at("fee").mark_paid().await?;
    provider.0.lock().unwrap().is_down = false;
    assert_eq!(sim.any().collections.at("fee").wait().await?, Ending::Completed(true));
    assert_eq!(provider.count("charges", "fee"), 0);
    Ok(())
}

// Goal: a customer gets one postponement, and is not charged again during it.
#[simulate(service = billing, nodes = 1, seeds = 1, faults(none))]
async fn postponement_is_granted_once(sim: ServiceSim<Billing>, provider: FakeProvider) -> Result {
    sim.any().invoices.at("fee").open(CENTS).await?;
    sim.settle().await;
    let collection = sim.any().collections.at("fee");
    assert!(collection.ask(POSTPONE, 10).await?);
    assert!(!collection.ask(POSTPONE, 10).await?);
    for (days, charges) in [("12d", 1), ("2d", 2)] {
        sim.advance(days).await;
        assert_eq!(provider.count("charges", "fee"), charges);
    }
    assert_eq!(collection.progress::<String>().await?.unwrap().value, "charge 2 of 3");
    Ok(())
}

// Goal: one approval pays back each paid invoice once, whatever fails meanwhile.
#[simulate(service = billing, seeds = 1)]
async fn goodwill_reaches_each_paid_invoice(
    sim: ServiceSim<Billing>,
    provider: FakeProvider,
) -> Result {
    let invoices = Vec::from_iter((0..10).map(|number| format!("fee-{number}")));
    for paid in &invoices[..7] {
        sim.any().invoices.at(paid).open(CENTS).await?;
        sim.any().invoices.at(paid).mark_paid().await?;
    }
    let outage = sim.any().goodwills.at("outage");
    outage.start(Goodwill { invoices: invoices.clone(), cents: 100 }).await??;
    outage.signal(APPROVAL, true).await??;
    sim.run_for("4s").await;
    sim.settle().await;
    assert_eq!(sim.any().goodwills.at("outage").wait().await?, Ending::Completed(7));
    let refunds = Vec::from_iter(invoices.iter().map(|invoice| provider.count("refunds", invoice)));
    assert_eq!(refunds, [1, 1, 1, 1, 1, 1, 1, 0, 0, 0]);
    Ok(())
}

// Goal: a release notices if stored runs could no longer be read.
#[test]
fn workflows_are_locked() {
    Invoicing::check_lock("billing/state.lock");
    Collection::check_lock("billing/state.lock");
    Refund::check_lock("billing/state.lock");
    Payback::check_lock("billing/state.lock");
    Goodwill::check_lock("billing/state.lock");
}
