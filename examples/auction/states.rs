//! The replicated states of the auction house.
//!
//! The methods that move money are `program_only`, because they trust their arguments: the routes
//! know who the user is, and never place a bid without its reservation.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use consensus_actors::{
    effects::{Sink, Target},
    prelude::*,
};

const WALLETS: Target<Wallet> = Target::named("wallets");
pub(crate) const MAIL: Sink<Mail> = Sink::named("mail");

/// Each bid copies the state of its auction, so that state must stay small.
const BIDDERS_MAX: usize = 200;

/// Tells a bidder that they have won a lot.
#[derive(Clone, Debug, Serialize, Deserialize, Deterministic)]
pub(crate) struct Mail {
    pub(crate) winner: String,
    pub(crate) lot: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Refused {
    Exists,
    BadSeller,
    NotOpen,
    TooLow,
    TooLittleMoney,
    TooManyBidders,
}

#[derive(Clone, Serialize, Deserialize, Deterministic)]
pub(crate) struct Bid {
    pub(crate) bidder: String,
    pub(crate) cents: u64,
    /// The name under which the bidder's wallet has set the money aside.
    pub(crate) reservation: String,
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, outbox)]
pub(crate) struct Auction {
    pub(crate) seller: String,
    pub(crate) is_open: bool,
    pub(crate) best: Option<Bid>,
    #[serde(default)]
    closes_at: WallTime,
    /// Everyone who has placed a bid, even if it was outbid.
    #[serde(default)]
    bidders: BTreeSet<String>,
}

#[replicated(pub(crate))]
impl Auction {
    #[command(program_only)]
    fn open(
        &mut self,
        seller: String,
        duration: Duration,
        cx: &mut Cx<Self>,
    ) -> Result<(), Refused> {
        if !self.seller.is_empty() {
            return Err(Refused::Exists);
        }
        if !(1..=256).contains(&seller.len()) {
            return Err(Refused::BadSeller);
        }
        self.seller = seller;
        self.is_open = true;
        self.closes_at = cx.time() + duration;
        cx.schedule("close", self.closes_at, auction::Close {});
        Ok(())
    }

    /// Takes a higher bid, and refunds the previous one.
    #[command(tx, program_only)]
    fn place(&mut self, bid: Bid, cx: &mut Cx<Self>) -> Result<(), Refused> {
        if !self.is_open {
            return Err(Refused::NotOpen);
        }
        if bid.cents <= self.price() {
            return Err(Refused::TooLow);
        }
        if self.bidders.len() >= BIDDERS_MAX && !self.bidders.contains(&bid.bidder) {
            return Err(Refused::TooManyBidders);
        }
        self.bidders.insert(bid.bidder.clone());
        if let Some(Bid { bidder, reservation, .. }) = self.best.replace(bid) {
            cx.send(WALLETS.at(bidder), wallet::Refund { reservation });
        }
        Ok(())
    }

    #[command(internal)]
    fn close(&mut self, cx: &mut Cx<Self>) {
        self.is_open = false;
        if let Some(Bid { bidder, reservation, .. }) = self.best.clone() {
            cx.send(WALLETS.at(&bidder), wallet::Pay { reservation, seller: self.seller.clone() });
            cx.send(MAIL, Mail { winner: bidder, lot: cx.key().to_owned() });
        }
    }

    #[index]
    fn closes(&self) -> Option<WallTime> {
        self.is_open.then_some(self.closes_at)
    }

    #[index]
    fn bidders(&self) -> BTreeSet<String> {
        self.bidders.clone()
    }

    #[query]
    fn price(&self) -> u64 {
        self.best.as_ref().map_or(0, |bid| bid.cents)
    }

    #[query]
    fn view(&self) -> Self {
        self.clone()
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, outbox)]
pub(crate) struct Wallet {
    /// All money in the wallet, which includes the reserved money.
    pub(crate) cents: u64,
    pub(crate) reservations: BTreeMap<String, u64>,
}

#[replicated(pub(crate))]
impl Wallet {
    #[command(program_only)]
    fn deposit(&mut self, cents: u64) {
        self.cents = self.cents.saturating_add(cents);
    }

    #[command(tx, program_only)]
    fn reserve(&mut self, reservation: String, cents: u64) -> Result<(), Refused> {
        if cents > self.cents - self.reserved() {
            return Err(Refused::TooLittleMoney);
        }
        self.reservations.insert(reservation, cents);
        Ok(())
    }

    #[command(internal)]
    fn refund(&mut self, reservation: String) {
        self.reservations.remove(&reservation);
    }

    #[command(internal)]
    fn pay(&mut self, reservation: String, seller: String, cx: &mut Cx<Self>) {
        if let Some(cents) = self.reservations.remove(&reservation) {
            self.cents -= cents;
            cx.send(WALLETS.at(seller), wallet::Deposit { cents });
        }
    }

    #[query]
    fn balance(&self) -> u64 {
        self.cents
    }

    #[query]
    pub(crate) fn reserved(&self) -> u64 {
        self.reservations.values().sum()
    }
}

#[test]
fn outbid_money_is_refunded() {
    let mut cx = Cx::<Auction>::for_test(WallTime(0));
    let mut auction = Auction::default();
    auction.open("sam".into(), Duration::from_secs(60), &mut cx).unwrap();
    assert_eq!(cx.scheduled("close"), Some(WallTime(60_000)));

    let bid = |bidder: &str, cents| Bid { bidder: bidder.into(), cents, reservation: "r".into() };
    auction.place(bid("ada", 10), &mut cx).unwrap();
    auction.place(bid("bob", 20), &mut cx).unwrap();
    assert_eq!(cx.times_sent(WALLETS.at("ada"), wallet::Refund { reservation: "r".into() }), 1);
}
