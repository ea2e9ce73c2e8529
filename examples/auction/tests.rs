//! The tests of the auction house.

use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use consensus_actors::{MemoryCluster, Result, prelude::*};

use super::{
    house::{House, Mailer, house},
    states::{Auction, Mail, Wallet},
};

pub(crate) const USERS: [&str; 3] = ["ada", "bob", "eve"];
pub(crate) const LOTS: [&str; 3] = ["clock", "lamp", "vase"];
const HOUR: Duration = Duration::from_secs(3_600);

/// A mail provider that keeps one mail for each id.
#[derive(Clone, Default)]
pub(crate) struct FakeMailer(Arc<Mutex<BTreeMap<String, Mail>>>);

impl Mailer for FakeMailer {
    async fn send(&self, id: &str, mail: &Mail) -> Result {
        self.0.lock().unwrap().insert(id.to_owned(), mail.clone());
        Ok(())
    }
}

impl FakeMailer {
    fn winners_of(&self, lot: &str) -> Vec<String> {
        let mails = self.0.lock().unwrap();
        mails.values().filter(|mail| mail.lot == lot).map(|mail| mail.winner.clone()).collect()
    }
}

// Besides the invariant, this checks that all replicas are equal.
#[simulate(seeds = 10)]
fn one_auction_is_deterministic(sim: Sim<Auction>) {
    sim.invariant(|auction| auction.best.as_ref().is_none_or(|bid| bid.cents > 0));
}

#[simulate(service = house, nodes = 4, seeds = 4)]
async fn money_is_constant(sim: ServiceSim<House>, mailer: FakeMailer) -> Result {
    sim.invariant(|wallet: &Wallet| wallet.reserved() <= wallet.cents);
    open_house(&sim.any()).await?;

    sim.callers(4, 100, async |house, g| {
        let lot = g.pick(&LOTS);
        let price = house.auctions.at(lot).price().await?;
        house.bid(g.pick(&USERS), lot, price + g.range(1..5)).await
    })
    .await;
    sim.settle().await;
    check_reservations(&sim.any()).await?;

    sim.advance("2h").await;
    check_sales(&sim.any(), &mailer).await
}

#[simulate(service = house, seeds = 5)]
async fn deposits_count_once(sim: ServiceSim<House>, _mailer: FakeMailer) -> Result {
    let last_id = Cell::new(0);
    check_deposits(&sim, async |house| {
        last_id.set(last_id.get() + 1);
        house.deposit("ada", 1, &last_id.get().to_string()).await
    })
    .await
}

#[simulate(service = house, seeds = 1, faults(none))]
async fn late_refund_frees_only_its_own_bid(sim: ServiceSim<House>, _mailer: FakeMailer) -> Result {
    open_house(&sim.any()).await?;
    sim.hold_messages("wallets");
    sim.any().bid("ada", "vase", 10).await?;
    sim.any().bid("bob", "vase", 20).await?;
    sim.any().bid("ada", "vase", 30).await?;
    assert_eq!(sim.any().wallets.at("ada").reserved().await?, 40);
    sim.crash(1);
    sim.settle().await;
    assert_eq!(sim.any().wallets.at("ada").reserved().await?, 30);
    Ok(())
}

#[tokio::test]
async fn winner_pays_in_real_time() -> Result {
    let cluster = MemoryCluster::start(3)?;
    let mailer = FakeMailer::default();
    let mut houses = Vec::new();
    for node in cluster.nodes() {
        houses.push(house(node, mailer.clone()).await?);
    }
    open_house(&houses[0]).await?;
    houses[1].bid("ada", "vase", 70).await?;
    cluster.advance("2h")?;
    cluster.settle().await?;
    assert_eq!(houses[2].wallets.at("sam").balance().await?, 70);
    check_sales(&houses[2], &mailer).await
}

/// Gives each user 1,000 cents, and lets sam offer all lots for an hour.
pub(crate) async fn open_house(house: &House) -> Result {
    for user in USERS {
        // An idempotency key counts only for one wallet.
        house.deposit(user, 1_000, "first").await?;
    }
    for lot in LOTS {
        house.auctions.at(lot).open("sam".to_owned(), HOUR).await?.expect("the lot is new");
    }
    Ok(())
}

/// Each wallet must have reserved exactly its best bids.
pub(crate) async fn check_reservations(house: &House) -> Result {
    let auctions = house.auctions.scan().query(|auction| auction.view()).await?.items;
    for user in USERS {
        let best_bids = auctions.iter().filter_map(|(_, auction)| auction.best.as_ref());
        let owed: u64 = best_bids.filter(|bid| bid.bidder == user).map(|bid| bid.cents).sum();
        assert_eq!(house.wallets.at(user).reserved().await?, owed, "reserved by {user}");
    }
    Ok(())
}

/// Each winner must have paid and got one mail, and no money may have come or gone.
pub(crate) async fn check_sales(house: &House, mailer: &FakeMailer) -> Result {
    let mut proceeds = 0;
    for lot in LOTS {
        let Auction { is_open, best, .. } = house.auctions.at(lot).view().await?;
        assert!(!is_open, "{lot} is still open");
        proceeds += best.as_ref().map_or(0, |bid| bid.cents);
        let winner = Vec::from_iter(best.map(|bid| bid.bidder));
        assert_eq!(mailer.winners_of(lot), winner, "mails about {lot}");
    }
    assert_eq!(house.wallets.at("sam").balance().await?, proceeds, "paid to sam");
    let balances = house.wallets.scan().query(|wallet| wallet.balance()).await?.items;
    assert_eq!(balances.iter().map(|(_, cents)| cents).sum::<u64>(), 3_000);
    Ok(())
}

/// Makes 100 deposits of one cent. Each counts once if it succeeds, and otherwise at most once.
pub(crate) async fn check_deposits(
    sim: &ServiceSim<House>,
    deposit: impl AsyncFn(&House) -> Result,
) -> Result {
    let calls = sim.callers(4, 100, async |house, _| deposit(house).await).await;
    sim.settle().await;
    let balance = sim.any().wallets.at("ada").balance().await? as usize;
    let least = calls.succeeded.len();
    let most = least + calls.failed.len() + calls.died.len();
    assert!((least..=most).contains(&balance), "ada has {balance}, not {least} to {most}");
    Ok(())
}
