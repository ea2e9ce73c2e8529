//! The page of the auction house, and the routes that it calls.

use std::time::Duration;

use consensus_actors::{
    Result, Role,
    http::{
        DefaultHeaders, HttpRequest, HttpResponse, Responder, StatusCode, server_sent_events, web,
    },
    prelude::*,
};

use super::{
    house::House,
    states::{Auction, Refused},
    users::{User, Users},
};

const LOT_BYTES_MAX: usize = 100;

/// The page runs no script but its own, and no other page may frame it.
const CONTENT_POLICY: &str = "script-src 'self'; frame-ancestors 'none'";

pub(crate) fn add(node: &Node, house: House, users: Users) -> Result {
    let house = web::Data::new(house);
    let users = web::Data::new(users);
    let this_node = web::Data::new(node.clone());
    node.routes(move |config| {
        config.app_data(house.clone()).app_data(users.clone()).app_data(this_node.clone());
        config.wrap(DefaultHeaders::new().add(("Content-Security-Policy", CONTENT_POLICY)));
        config.route("/", None, web::get().to(page));
        config.route("/page.js", None, web::get().to(script));
        config.route("/users/{name}", None, web::post().to(sign_up));
        config.route("/me", None, web::get().to(account));
        config.route("/lots", None, web::get().to(list));
        config.route("/lots/{lot}", None, web::put().to(open));
        config.route("/lots/{lot}", None, web::get().to(show));
        config.route("/lots/{lot}/watch", None, web::get().to(watch));
        config.route("/lots/{lot}/bids", None, web::post().to(bid));
        // Money comes from the payment provider, which has a token of the cluster.
        config.route("/wallets/{user}/deposits/{id}", Role::Write, web::put().to(deposit));
    })
}

async fn page() -> web::Html {
    web::Html::new(include_str!("page.html"))
}

async fn script() -> HttpResponse {
    HttpResponse::Ok().content_type("text/javascript").body(include_str!("page.js"))
}

async fn sign_up(users: web::Data<Users>, name: web::Path<String>) -> Result<String> {
    users.sign_up(&name).await
}

#[derive(Serialize)]
struct Account {
    name: String,
    cents: u64,
    reserved: u64,
    bids: Vec<(String, Auction)>,
}

async fn account(house: web::Data<House>, User(name): User) -> Result<impl Responder> {
    let wallet = house.wallets.at(&name);
    let cents = wallet.balance().await?;
    let reserved = wallet.reserved().await?;
    let bids = house.bids_of(&name).await?;
    Ok(web::Json(Account { name, cents, reserved, bids }))
}

async fn list(house: web::Data<House>, node: web::Data<Node>) -> Result<impl Responder> {
    Ok(web::Json(house.closing_next(node.time()).await?))
}

#[derive(Deserialize)]
struct Offer {
    seconds: u32,
}

async fn open(
    house: web::Data<House>,
    User(seller): User,
    lot: web::Path<String>,
    offer: web::Query<Offer>,
) -> Result<HttpResponse> {
    // A browser cannot put the names `.` and `..` into a path.
    if lot.len() > LOT_BYTES_MAX || lot.starts_with('.') {
        let message = format!("name the lot in up to {LOT_BYTES_MAX} bytes, without a leading dot");
        return Err(Error::application(message).with_status(StatusCode::BAD_REQUEST));
    }
    let duration = Duration::from_secs(offer.seconds.into());
    house.auctions.at(&*lot).open(seller, duration).await?.map_err(explain)?;
    Ok(HttpResponse::NoContent().finish())
}

async fn show(house: web::Data<House>, lot: web::Path<String>) -> Result<impl Responder> {
    let auction = house.auctions.at(&*lot).view().await?;
    if auction.seller.is_empty() {
        return Err(Error::application("there is no such lot").with_status(StatusCode::NOT_FOUND));
    }
    Ok(web::Json(auction))
}

async fn watch(
    house: web::Data<House>,
    lot: web::Path<String>,
    request: HttpRequest,
) -> Result<HttpResponse> {
    let views = house.auctions.at(&*lot).view().watch().await?;
    server_sent_events(&request, views).await
}

#[derive(Deserialize)]
struct Amount {
    cents: u64,
}

async fn bid(
    house: web::Data<House>,
    User(bidder): User,
    lot: web::Path<String>,
    amount: web::Query<Amount>,
) -> Result<HttpResponse> {
    match house.bid(&bidder, &lot, amount.cents).await {
        Ok(()) => Ok(HttpResponse::NoContent().finish()),
        Err(error) => Err(error.refusal().map_or(error, explain)),
    }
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

/// Turns a refusal into an error that the page can show.
fn explain(refused: Refused) -> Error {
    let message = match refused {
        Refused::Exists => "a lot of this name exists; choose another name",
        Refused::BadSeller => "the seller's name is empty or too long",
        Refused::NotOpen => "this lot is not open",
        Refused::TooLow => "bid more than the best bid",
        Refused::TooLittleMoney => "you have too little money; deposit some, or bid less",
        Refused::TooManyBidders => "this lot takes no further bidders",
    };
    Error::application(message).with_status(StatusCode::CONFLICT)
}
