//! The workflows. A schedule starts an `Invoicing` each month, a `Collection` gets an invoice paid, and
//! a `Refund` or a `Goodwill` waits for an approval before its children pay money back.

use std::{collections::BTreeSet, time::Duration};

use consensus_actors::{
    prelude::*,
    workflow::{Asker, Ending, Flow, Limits, Question, Signal, SignalType, Stop, Workflow},
};

use super::{Billing, invoices::Stage, provider::Order};

/// Issues one invoice of a subscription. Its key has the subscription and the date.
#[derive(Clone, Serialize, Deserialize, Deterministic)]
pub(crate) struct Invoicing {
    pub(crate) cents: u64,
}

impl Workflow for Invoicing {
    type Output = ();
    type Services = Billing;

    async fn run(&self, flow: &mut Flow, billing: &Billing) -> Result<(), Stop> {
        let invoice = billing.invoices.at(flow.key());
        flow.call("invoice", invoice.open(self.cents)).await
    }
}

pub(crate) const PAID: Signal<()> = Signal::named("paid");

/// A customer asks for so many further days. The answer says whether they are granted.
pub(crate) const POSTPONE: Question<u8, bool> = Question::named("postpone");

const QUESTIONS_MAX: usize = 100;

const DAY: Duration = Duration::from_secs(86_400);

enum Event {
    Paid,
    Postpone((u8, Asker<bool>)),
    Late,
}

/// The key of a run is the invoice. Its output says whether that was paid in time.
#[derive(Serialize, Deserialize, Deterministic)]
pub(crate) struct Collection {
    pub(crate) cents: u64,
}

impl Workflow for Collection {
    type Output = bool;
    type Services = Billing;
    const SIGNALS: &'static [SignalType] = &[POSTPONE.declared()];

    fn limits(name: &str) -> Limits {
        if name == "charge" { Limits::at_once(16).per_second(100) } else { Limits::default() }
    }

    async fn run(&self, flow: &mut Flow, billing: &Billing) -> Result<bool, Stop> {
        let invoice = flow.key().to_owned();
        for (attempt, days) in [(1, 3), (2, 7), (3, 7)] {
            flow.show(&format!("charge {attempt} of 3"));
            // The provider charges once for each id, even if a restore makes this run start again.
            let id = format!("{invoice}/{attempt}");
            let order = Order { id, invoice: invoice.clone(), cents: self.cents };
            flow.step("charge", async |_| billing.charge_unless_paid(order).await).await?;
            if is_paid_within(days * DAY, flow).await? {
                return Ok(true);
            }
        }
        flow.call("give up", billing.invoices.at(invoice).mark_overdue()).await?;
        Ok(false)
    }
}

/// Waits for the payment. It grants one postponement of up to two weeks.
async fn is_paid_within(patience: Duration, flow: &mut Flow) -> Result<bool, Stop> {
    let first_due = flow.time() + patience;
    let mut due = first_due;
    // Each question is an operation, so a customer must not be able to fill the history.
    for _ in 0..QUESTIONS_MAX {
        let events = flow.select().signal(PAID, |()| Event::Paid).signal(POSTPONE, Event::Postpone);
        match events.at(due, Event::Late).await? {
            Event::Paid => return Ok(true),
            Event::Late => return Ok(false),
            Event::Postpone((days, asker)) => {
                let is_granted = due == first_due && days <= 14;
                if is_granted {
                    due = due + u32::from(days) * DAY;
                }
                flow.answer(asker, is_granted);
            }
        }
    }
    Ok(flow.receive(PAID).until(due).await?.is_some())
}

impl Billing {
    /// A charge may be repeated for hours while the provider is down. The customer may pay in another
    /// way meanwhile, so each attempt looks at the invoice.
    async fn charge_unless_paid(&self, order: Order) -> Result<(), Error> {
        if self.invoices.at(&order.invoice).view().await?.stage == Stage::Paid {
            return Ok(());
        }
        self.provider.send("charges", order).await
    }
}

pub(crate) const APPROVAL: Signal<bool> = Signal::named("approval");

/// The key of a run is the id of the refund. Its output says whether that was approved.
#[derive(Serialize, Deserialize, Deterministic)]
pub(crate) struct Refund {
    pub(crate) invoice: String,
    pub(crate) cents: u64,
}

impl Workflow for Refund {
    type Output = bool;
    type Services = Billing;
    const SIGNALS: &'static [SignalType] = &[APPROVAL.declared()];

    async fn run(&self, flow: &mut Flow, billing: &Billing) -> Result<bool, Stop> {
        if flow.receive(APPROVAL).within("3d").await? != Some(true) {
            return Ok(false);
        }
        let payback = Payback { invoice: self.invoice.clone(), cents: self.cents };
        let key = format!("refund:{}", flow.key());
        flow.child("pay back", &billing.paybacks, key, payback).await?.output()?;
        Ok(true)
    }
}

/// Books a refund, and has the provider pay it.
#[derive(Serialize, Deserialize, Deterministic)]
pub(crate) struct Payback {
    invoice: String,
    cents: u64,
}

impl Workflow for Payback {
    type Output = ();
    type Services = Billing;

    async fn run(&self, flow: &mut Flow, billing: &Billing) -> Result<(), Stop> {
        let invoice = billing.invoices.at(&self.invoice);
        let order =
            Order { id: flow.key().into(), invoice: self.invoice.clone(), cents: self.cents };
        // A refund that is booked must also be paid.
        let book_and_pay = async |flow: &mut Flow| {
            flow.call("book", invoice.refund(self.cents)).await?.map_err(Stop::failed)?;
            flow.step("pay back", async |_| billing.provider.send("refunds", order).await).await
        };
        flow.uncancellable(book_and_pay).await
    }
}

/// Pays the same amount back for many invoices, after one approval. Its output is the number of those
/// that were paid back.
#[derive(Serialize, Deserialize, Deterministic)]
pub(crate) struct Goodwill {
    pub(crate) invoices: Vec<String>,
    pub(crate) cents: u64,
}

impl Workflow for Goodwill {
    type Output = usize;
    type Services = Billing;
    const SIGNALS: &'static [SignalType] = &[APPROVAL.declared()];

    fn check_input(&self) -> Result<(), String> {
        let distinct = BTreeSet::from_iter(&self.invoices).len();
        if distinct < self.invoices.len() {
            Err("list each invoice once".to_owned())
        } else {
            Ok(())
        }
    }

    async fn run(&self, flow: &mut Flow, billing: &Billing) -> Result<usize, Stop> {
        if flow.receive(APPROVAL).within("3d").await? != Some(true) {
            return Ok(0);
        }
        let campaign = flow.key().to_owned();
        let paybacks = self.invoices.iter().map(|invoice| {
            let payback = Payback { invoice: invoice.clone(), cents: self.cents };
            (format!("goodwill:{campaign}:{invoice}"), payback)
        });
        let endings = flow.children("pay back", &billing.paybacks, paybacks).await?;
        Ok(endings.iter().filter(|ending| **ending == Ending::Completed(())).count())
    }
}
