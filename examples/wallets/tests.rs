//! The tests of the wallets. `docs/testing.md` explains them.

use consensus_actors::{
    Keyspace, MemoryCluster, Result,
    prelude::*,
    workflow::{Ending, Workflow},
};

use super::{
    Wallets,
    account::Account,
    bank::Bank,
    ledger::{Ledger, Transfer},
    payout::{APPROVAL, Payout},
    second_release, start,
};

/// The program before the guide adds payouts.
#[allow(dead_code, clippy::duplicate_mod, reason = "it only has to compile")]
#[path = "."]
mod first_stage {
    mod account;
    mod ledger;

    use consensus_actors::prelude::*;

    #[consensus_actors::main]
    async fn main(node: Node) -> consensus_actors::Result {
        node.keyspace::<ledger::Ledger>("ledger").await?;
        node.run().await
    }
}

// Goal: a transfer that is repeated under its id moves the money once.
#[test]
fn transfer_is_made_once() {
    let mut ledger = Ledger::default();
    ledger.accounts.get_mut("ada").deposit(100);
    ledger.accounts.insert("bob", Account::default());
    let transfer = Transfer { from: "ada".into(), to: "bob".into(), cents: 30 };
    assert_eq!(ledger.transfer("t-1".into(), transfer.clone()), Ok(()));
    assert_eq!(ledger.transfer("t-1".into(), transfer), Ok(()));
    assert_eq!(ledger.accounts.get("bob").balance(), 30);
}

// Goal: each cent is in an account or was paid by the bank, whatever fails.
// Method: callers reuse ids, and payouts are approved, rejected, cancelled, declined or forgotten.
#[simulate(service = start, seeds = 2)]
async fn no_cent_is_lost(sim: ServiceSim<Wallets>, bank: Bank) -> Result {
    sim.any().ledger.accounts.at("acme/ada").deposit(10_000).await?;
    sim.any().ledger.accounts.at("acme/bob").deposit(10_000).await?;

    sim.callers(3, 30, async |wallets, g| {
        let id = format!("id-{}", g.range(0..25));
        let transfer = Transfer { from: "ada".into(), to: "bob".into(), cents: 10 };
        let _ = wallets.ledger.at("acme").transfer(id.clone(), transfer).await?;
        let payout = wallets.payouts.at(id);
        payout.start(Payout { account: "acme/ada".into(), cents: g.pick(&[100, 600]) }).await??;
        if g.chance(70) {
            payout.signal(APPROVAL, g.chance(80)).await??;
        }
        if g.chance(30) {
            payout.cancel().await??;
        }
        Ok(())
    })
    .await;
    sim.advance("4d").await;

    let ada = sim.any().ledger.accounts.at("acme/ada").balance().await?;
    let bob = sim.any().ledger.accounts.at("acme/bob").balance().await?;
    let paid: u32 = bank.payments.lock().unwrap().values().sum();
    assert_eq!(ada + bob + u64::from(paid), 20_000, "the sum of all money");
    let transfers = sim.any().ledger.transfers.scan().keys().await?.items.len() as u64;
    assert_eq!(bob, 10_000 + 10 * transfers, "the money of acme/bob");
    Ok(())
}

// Goal: a payout survives a crash while it waits, and is refunded if it gets no approval.
#[simulate(service = start, seeds = 1, faults(none))]
async fn forgotten_payout_is_refunded(sim: ServiceSim<Wallets>, _bank: Bank) -> Result {
    sim.any().ledger.accounts.at("acme/ada").deposit(100).await?;
    let payout = Payout { account: "acme/ada".into(), cents: 70 };
    sim.any().payouts.at("p-1").start(payout).await??;
    sim.settle().await;
    assert_eq!(sim.any().ledger.accounts.at("acme/ada").balance().await?, 30);
    sim.crash(1);
    sim.advance("4d").await;
    assert_eq!(sim.any().ledger.accounts.at("acme/ada").balance().await?, 100);
    // The ended run is still kept, so its id cannot withdraw again.
    sim.advance("30d").await;
    assert_eq!(sim.any().payouts.at("p-1").wait().await?, Ending::Completed(false));
    Ok(())
}

// Goal: an approved payout is paid, on nodes with real threads and clocks.
#[tokio::test]
async fn approved_payout_is_paid() -> Result {
    let cluster = MemoryCluster::start(3)?;
    let bank = Bank::default();
    let mut nodes = Vec::new();
    for node in cluster.nodes() {
        nodes.push(start(node, bank.clone()).await?);
    }
    nodes[0].ledger.accounts.at("acme/ada").deposit(100).await?;
    let payout = nodes[1].payouts.at("p-1");
    payout.start(Payout { account: "acme/ada".into(), cents: 70 }).await??;
    payout.signal(APPROVAL, true).await??;
    assert_eq!(payout.wait().await?, Ending::Completed(true));
    assert_eq!(bank.payments.lock().unwrap()["p-1"], 70);
    Ok(())
}

// Goal: a release notices if stored runs could no longer be read.
#[test]
fn payout_is_locked() {
    Payout::check_lock("wallets.lock");
}

enum Release {
    Old(Keyspace<Ledger>),
    New(Keyspace<second_release::Ledger>),
}

async fn old(node: &Node) -> Result<Release> {
    node.keyspace("ledger").await.map(Release::Old)
}

async fn new(node: &Node) -> Result<Release> {
    node.keyspace("ledger").await.map(Release::New)
}

impl Release {
    /// Uses each command of the first release. Returns the reply to the withdrawal.
    async fn move_money(&self, cents: u32) -> Result<Result<(), String>> {
        let transfer = Transfer { from: "ada".into(), to: "ada".into(), cents };
        match self {
            Self::Old(ledger) => {
                ledger.accounts.at("acme/ada").deposit(cents).await?;
                let _ = ledger.at("acme").transfer(cents.to_string(), transfer).await?;
                ledger.accounts.at("acme/ada").withdraw(50).await
            }
            Self::New(ledger) => {
                ledger.accounts.at("acme/ada").deposit(cents).await?;
                let _ = ledger.at("acme").transfer(cents.to_string(), transfer).await?;
                ledger.accounts.at("acme/ada").withdraw(50).await
            }
        }
    }
}

// Goal: both releases compute the same during an update, and accounts can be frozen after it.
#[simulate(service = old, update_to = new, seeds = 1)]
async fn update_is_safe(sim: ServiceSim<Release>) -> Result {
    sim.callers(2, 40, async |release, g| release.move_money(g.range(0..100)).await).await;
    sim.settle().await;
    let Release::New(ledger) = &*sim.any() else { panic!("a node is not updated") };
    ledger.accounts.at("acme/ada").set_frozen(true).await?;
    assert!(sim.any().move_money(50).await?.is_err());
    Ok(())
}
