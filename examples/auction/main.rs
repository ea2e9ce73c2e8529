//! An auction house, and the simulation of all of it: see `docs/testing.md`.
//!
//! Auctions and wallets are sharded families. A bid is a transaction over one of each. The outbid
//! money returns by a message, a timer closes the auction, and a sink mails the winner.
//!
//! ```console
//! $ cargo run -p examples --example auction -- dev
//! $ curl -X PUT 'localhost:4701/wallets/ada/deposits/first?cents=1000'
//! $ curl -X PUT 'localhost:4701/lots/vase?seller=sam&seconds=30'
//! $ curl -X POST 'localhost:4702/lots/vase/bids?bidder=ada&cents=70'
//! $ curl localhost:4703/lots/vase
//! $ cargo test -p examples --features simulation --example auction
//! ```

mod house;
#[cfg(all(test, feature = "simulation"))]
mod planted_bugs;
mod states;
#[cfg(all(test, feature = "simulation"))]
mod tests;

use std::{io::Write, time::Duration};

use consensus_actors::{
    Result, Role,
    http::{HttpResponse, Responder, web},
    prelude::*,
};

use self::{
    house::{House, Mailer, house},
    states::Mail,
};

#[consensus_actors::main]
async fn main(node: Node) -> Result {
    let house = web::Data::new(house(&node, Terminal).await?);
    node.routes(move |config| {
        config.app_data(house.clone());
        config.route("/wallets/{user}/deposits/{id}", Role::Write, web::put().to(deposit));
        config.route("/lots/{lot}", Role::Write, web::put().to(open));
        config.route("/lots/{lot}", None, web::get().to(show));
        config.route("/lots/{lot}/bids", Role::Write, web::post().to(bid));
    })?;
    node.run().await
}

/// Prints the mail that a real house would pass to its mail provider.
struct Terminal;

impl Mailer for Terminal {
    async fn send(&self, id: &str, mail: &Mail) -> Result {
        let line = format!("mail {id}: {mail:?}\n");
        Ok(std::io::stderr().write_all(line.as_bytes())?)
    }
}

#[derive(Deserialize)]
struct Amount {
    cents: u64,
}

async fn deposit(
    house: web::Data<House>,
    path: web::Path<(String, String)>,
    amount: web::Query<Amount>,
) -> Result<HttpResponse> {
    let (user, id) = path.into_inner();
    house.deposit(&user, amount.cents, &id).await?;
    Ok(HttpResponse::NoContent().finish())
}

#[derive(Deserialize)]
struct Offer {
    seller: String,
    seconds: u32,
}

async fn open(
    house: web::Data<House>,
    lot: web::Path<String>,
    offer: web::Query<Offer>,
) -> Result<HttpResponse> {
    let duration = Duration::from_secs(offer.seconds.into());
    match house.auctions.at(&*lot).open(offer.seller.clone(), duration).await? {
        Ok(()) => Ok(HttpResponse::NoContent().finish()),
        Err(refused) => Ok(HttpResponse::Conflict().json(refused)),
    }
}

async fn show(house: web::Data<House>, lot: web::Path<String>) -> Result<impl Responder> {
    Ok(web::Json(house.auctions.at(&*lot).view().await?))
}

#[derive(Deserialize)]
struct NewBid {
    bidder: String,
    cents: u64,
}

async fn bid(
    house: web::Data<House>,
    lot: web::Path<String>,
    bid: web::Query<NewBid>,
) -> Result<HttpResponse> {
    house.bid(&bid.bidder, &lot, bid.cents).await?;
    Ok(HttpResponse::NoContent().finish())
}
