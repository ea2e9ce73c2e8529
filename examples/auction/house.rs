//! The service: what each node hosts, and what its routes do. Nothing here uses a socket or the
//! system's clock, so the simulation can run all of it.

use consensus_actors::{Family, Result, Sharding, prelude::*};

use super::states::{Auction, Bid, MAIL, Mail, Wallet};

/// The page shows only so many lots in a list.
const LISTED_MAX: usize = 50;

/// The mail provider. The tests pass a fake one.
pub(crate) trait Mailer: Send + 'static {
    /// Sends a mail, unless one with this id has been sent.
    async fn send(&self, id: &str, mail: &Mail) -> Result;
}

pub(crate) struct House {
    pub(crate) auctions: Family<Auction>,
    pub(crate) wallets: Family<Wallet>,
}

/// Starts the service on a node. `main` calls this, and so does each simulated node.
pub(crate) async fn house(node: &Node, mailer: impl Mailer) -> Result<House> {
    let auctions = node.family("auctions").sharding(Sharding::Range).await?;
    let wallets = node.family("wallets").sharding(Sharding::Hash).groups(2).await?;
    node.sink(MAIL, async move |mail| mailer.send(&mail.id, &mail.value).await)?;
    Ok(House { auctions, wallets })
}

impl House {
    /// Returns the open lots that close next, each with its auction.
    pub(crate) async fn closing_next(&self, now: WallTime) -> Result<Vec<(String, Auction)>> {
        let soonest = self.auctions.by_closes().range(now..).limit(LISTED_MAX);
        Ok(soonest.query(|auction| auction.view()).await?.items)
    }

    /// Returns the first lots, by name, for which a user has bid, each with its auction.
    pub(crate) async fn bids_of(&self, bidder: &str) -> Result<Vec<(String, Auction)>> {
        let with_bid = self.auctions.by_bidders().equal(bidder).limit(LISTED_MAX);
        Ok(with_bid.query(|auction| auction.view()).await?.items)
    }

    /// Deposits money once for each `id`.
    pub(crate) async fn deposit(&self, user: &str, cents: u64, id: &str) -> Result {
        let attempt = || self.wallets.at(user).deposit(cents).key(id);
        match attempt().await {
            // The key makes it safe to call again.
            Err(error) if error.outcome() == Outcome::Unknown => attempt().await,
            result => result,
        }
    }

    /// Reserves the money and places the bid, or does neither.
    pub(crate) async fn bid(&self, bidder: &str, lot: &str, cents: u64) -> Result {
        // The bids for a lot rise, so each has a reservation of its own. The late refund of one bid
        // then cannot free the money of the same bidder's next one.
        let reservation = format!("{lot} for {cents}");
        let reserve = self.wallets.at(bidder).reserve(reservation.clone(), cents);
        let place = self.auctions.at(lot).place(Bid { bidder: bidder.into(), cents, reservation });
        self.auctions.transaction().call(place).call(reserve).commit().await?;
        Ok(())
    }
}
