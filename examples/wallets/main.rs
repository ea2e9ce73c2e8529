//! Accounts, transfers and payouts: `docs/guide.md` builds this service, and deploys two releases.
//!
//! ```console
//! $ cargo run -p examples --features workflows --example wallets -- dev
//! $ wallets call ledger.accounts deposit cents=100 --key acme/ada
//! $ wallets workflow start payouts p-1 '{"account":"acme/ada","cents":50}'
//! $ wallets workflow signal payouts p-1 approval true
//! $ cargo test -p examples --features simulation,workflows --example wallets
//! ```

#[cfg(all(test, feature = "simulation"))]
mod second_release;
#[cfg(all(test, feature = "simulation"))]
mod tests;

mod routes;

mod account;
mod bank;
mod ledger;
mod payout;

use consensus_actors::{Family, Keyspace, Result, prelude::*, workflow::Run};

use self::{bank::Bank, ledger::Ledger, payout::Payout};

#[derive(Clone)]
struct Wallets {
    ledger: Keyspace<Ledger>,
    payouts: Family<Run<Payout>>,
    bank: Bank,
}

async fn start(node: &Node, bank: Bank) -> Result<Wallets> {
    let ledger = node.keyspace("ledger").await?;
    let payouts = node.family("payouts").await?;
    let wallets = Wallets { ledger, payouts, bank };
    node.workflow(&wallets.payouts, wallets.clone())?;
    Ok(wallets)
}

#[consensus_actors::main]
async fn main(node: Node) -> Result {
    let wallets = start(&node, Bank::default()).await?;
    routes::add(&node, wallets)?;
    node.run().await
}
