//! Subscriptions, invoices and refunds as workflows: see `docs/workflows.md`. Begin with
//! `workflows.rs`.
//!
//! Each subscription is a schedule that issues invoices in the time zone of its customer. The
//! payment provider at `PROVIDER_URL` charges the card, and confirms that later by a webhook. Without
//! that variable, a stand-in plays the provider. A refund waits for a person's approval.
//!
//! ```console
//! $ cargo run -p examples --features workflows --example billing -- dev
//! $ billing workflow start subscriptions ada-1 '{"cron":"0 9 1 * *","zone":"Europe/Berlin","input":{"cents":900},"every_date":true}'
//! $ billing workflow show subscriptions ada-1
//! $ billing call invoices open cents=5000 --key setup-fee
//! $ billing workflow wait collections setup-fee
//! $ billing workflow start refunds goodwill '{"invoice":"setup-fee","cents":2000}'
//! $ billing workflow signal refunds goodwill approval true
//! $ cargo test -p examples --features simulation,workflows --example billing
//! ```

mod invoices;
mod provider;
#[cfg(all(test, feature = "simulation"))]
mod tests;
mod workflows;

use std::sync::Arc;

use consensus_actors::{
    Family, Result, Role,
    http::web,
    prelude::*,
    workflow::{Run, Schedule},
};

use self::{
    invoices::Invoice,
    provider::{HttpProvider, Provider},
    workflows::{Collection, Goodwill, Invoicing, Payback, Refund},
};

/// What the workflows and the routes use.
#[derive(Clone)]
struct Billing {
    invoices: Family<Invoice>,
    #[allow(dead_code, reason = "only the tests start subscriptions from Rust")]
    subscriptions: Family<Run<Schedule<Invoicing>>>,
    collections: Family<Run<Collection>>,
    refunds: Family<Run<Refund>>,
    goodwills: Family<Run<Goodwill>>,
    paybacks: Family<Run<Payback>>,
    provider: Arc<dyn Provider>,
}

/// Starts the service on a node. `main` calls this, and so does each simulated node.
async fn billing(node: &Node, provider: impl Provider + 'static) -> Result<Billing> {
    let invoicings = node.family("invoicings").groups(1).await?;
    let billing = Billing {
        invoices: node.family("invoices").groups(1).await?,
        subscriptions: node.schedules("subscriptions", &invoicings).await?,
        collections: node.family("collections").groups(1).await?,
        refunds: node.family("refunds").groups(1).await?,
        goodwills: node.family("goodwills").groups(1).await?,
        paybacks: node.family("paybacks").groups(1).await?,
        provider: Arc::new(provider),
    };
    node.workflow(&invoicings, billing.clone())?;
    node.workflow(&billing.collections, billing.clone())?;
    node.workflow(&billing.refunds, billing.clone())?;
    node.workflow(&billing.goodwills, billing.clone())?;
    node.workflow(&billing.paybacks, billing.clone())?;
    Ok(billing)
}

#[consensus_actors::main]
async fn main(node: Node) -> Result {
    let provider_url = std::env::var("PROVIDER_URL").or_else(|_| provider::add_stand_in(&node))?;
    let billing = web::Data::new(billing(&node, HttpProvider::new(provider_url)?).await?);
    node.routes(move |config| {
        config.app_data(billing.clone());
        config.route("/webhooks/paid", Role::Write, web::post().to(on_paid));
    })?;
    node.run().await
}

/// Takes the id of a paid invoice as its body. The provider repeats this until it succeeds.
async fn on_paid(billing: web::Data<Billing>, invoice: String) -> Result<&'static str> {
    billing.invoices.at(invoice).mark_paid().await?;
    Ok("noted\n")
}
