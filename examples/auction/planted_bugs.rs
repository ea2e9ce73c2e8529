//! Five mistakes that are easy to make. The simulation must find each with its default seeds and
//! faults. To read a report, remove `should_panic` and `no_shrink` from a test.

use std::time::Duration;

use consensus_actors::{Result, prelude::*};

use super::{
    house::{House, Mailer, house},
    states::{Bid, Mail},
    tests::{FakeMailer, LOTS, USERS, check_deposits, check_reservations, check_sales, open_house},
};

/// Does what `money_is_constant` does, with another way to place a bid for a lot.
async fn run_auctions(
    sim: ServiceSim<House>,
    mailer: FakeMailer,
    place: impl AsyncFn(&House, &str, Bid) -> Result,
) -> Result {
    open_house(&sim.any()).await?;
    sim.callers(4, 100, async |house, g| {
        let lot = g.pick(&LOTS);
        let cents = house.auctions.at(lot).price().await? + g.range(1..5);
        let reservation = g.range(0..u64::MAX).to_string();
        place(house, lot, Bid { bidder: g.pick(&USERS).into(), cents, reservation }).await
    })
    .await;
    sim.settle().await;
    check_reservations(&sim.any()).await?;
    sim.advance("2h").await;
    check_sales(&sim.any(), &mailer).await
}

// The bug: all bids for a lot share one reservation, so a late refund frees a newer bid.
#[simulate(service = house, nodes = 4, no_shrink)]
#[should_panic = "reserved by"]
async fn late_message_acts_on_newer_state(sim: ServiceSim<House>, mailer: FakeMailer) -> Result {
    run_auctions(sim, mailer, async |house, lot, bid| {
        // Without this, the bug would show whenever a user raises their own bid.
        let best = house.auctions.at(lot).view().await?.best;
        if best.is_some_and(|best| best.bidder == bid.bidder) {
            return Ok(());
        }
        let reserve = house.wallets.at(&bid.bidder).reserve(lot.to_owned(), bid.cents);
        let place = house.auctions.at(lot).place(Bid { reservation: lot.to_owned(), ..bid });
        house.auctions.transaction().call(place).call(reserve).commit().await.map(drop)
    })
    .await
}

// The bug: the caller can fail between the reservation and the bid.
#[simulate(service = house, nodes = 4, no_shrink)]
#[should_panic = "reserved by"]
async fn two_calls_should_be_one_transaction(sim: ServiceSim<House>, mailer: FakeMailer) -> Result {
    run_auctions(sim, mailer, async |house, lot, bid| {
        let wallet = house.wallets.at(&bid.bidder);
        let reservation = bid.reservation.clone();
        if wallet.reserve(reservation.clone(), bid.cents).await?.is_err() {
            return Ok(());
        }
        if house.auctions.at(lot).place(bid).await?.is_err() {
            // This frees the money again. Only messages may call `refund`.
            wallet.reserve(reservation, 0).await?.expect("zero cents are always there");
        }
        Ok(())
    })
    .await
}

// The bug: the retry has no idempotency key.
#[simulate(service = house, nodes = 4, no_shrink)]
#[should_panic = "ada has"]
async fn retry_has_no_key(sim: ServiceSim<House>, _mailer: FakeMailer) -> Result {
    check_deposits(&sim, async |house| match house.wallets.at("ada").deposit(1).await {
        Err(_) => house.wallets.at("ada").deposit(1).await,
        Ok(()) => Ok(()),
    })
    .await
}

/// The bug: each call makes up an id, instead of passing on that of the message.
struct ForgetsId(Node, FakeMailer);

impl Mailer for ForgetsId {
    async fn send(&self, _: &str, mail: &Mail) -> Result {
        self.1.send(&self.0.random()?.to_string(), mail).await
    }
}

async fn house_that_forgets_ids(node: &Node, mailer: FakeMailer) -> Result<House> {
    house(node, ForgetsId(node.clone(), mailer)).await
}

#[simulate(service = house_that_forgets_ids, nodes = 4, no_shrink)]
#[should_panic = "mails about"]
async fn sink_is_not_idempotent(sim: ServiceSim<House>, mailer: FakeMailer) -> Result {
    run_auctions(sim, mailer, async |house, lot, bid| house.bid(&bid.bidder, lot, bid.cents).await)
        .await
}

/// The numbers of the catalogues that the house has published. Only a singleton adds to them.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Catalogues {
    numbers: Vec<u64>,
}

#[replicated]
impl Catalogues {
    #[command]
    fn publish(&mut self, number: u64) {
        self.numbers.push(number);
    }

    #[query]
    fn count(&self) -> u64 {
        self.numbers.len() as u64
    }
}

async fn publisher<const IS_FENCED: bool>(node: &Node) -> Result {
    let catalogues = node.host::<Catalogues>("catalogues").await?;
    node.singleton(&catalogues, "publisher", async |catalogues, token| {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let number = catalogues.count().await?;
            let publish = catalogues.publish(number);
            if IS_FENCED { publish.fenced(&token).await? } else { publish.await? }
        }
    })
}

async fn check_catalogues(sim: ServiceSim<()>) {
    sim.invariant(|catalogues: &Catalogues| catalogues.numbers.is_sorted_by(|a, b| a < b));
    sim.run_for("10s").await;
}

// The bug: the singleton of a former leader can still write.
#[simulate(service = publisher::<false>, nodes = 4, no_shrink)]
#[should_panic = "catalogues violates the invariant"]
async fn singleton_writes_without_its_token(sim: ServiceSim<()>) {
    check_catalogues(sim).await;
}

#[simulate(service = publisher::<true>, nodes = 4, seeds = 5)]
async fn singleton_with_its_token_passes(sim: ServiceSim<()>) {
    check_catalogues(sim).await;
}
