//! Seat bookings with timers, events, messages and routes of their own: see `docs/effects.md`.
//!
//! ```console
//! $ cargo run -p examples --example booking -- dev     # and open localhost:4701/shows/hamlet
//! $ curl localhost:4701/v1/groups/wallets/keys/guest/commands/deposit -d '{"cents":5000}'
//! $ curl -X PUT localhost:4701/shows/hamlet/seats/7
//! $ curl -X POST localhost:4702/shows/hamlet/seats/7/payment
//! ```

use std::{collections::BTreeMap, io::Write, time::Duration};

use consensus_actors::{
    Family, Result, Role,
    effects::{Sink, Target},
    http::{Caller, HttpRequest, HttpResponse, Responder, server_sent_events, web},
    prelude::*,
};

const HOLD: Duration = Duration::from_secs(60);
const PRICE: u64 = 1_000;
const WALLETS: Target<Wallet> = Target::named("wallets");
const MAIL: Sink<String> = Sink::named("mail");

#[consensus_actors::main]
async fn main(node: Node) -> Result {
    let shows = web::Data::new(node.family::<Show>("shows").await?);
    let wallets = web::Data::new(node.family::<Wallet>("wallets").await?);
    node.sink(MAIL, async |mail| {
        let line = format!("mail {}: {:?}\n", mail.id, mail.value);
        std::io::stderr().write_all(line.as_bytes())?;
        Ok(())
    })?;
    node.routes(move |config| {
        let page = async || web::Html::new(include_str!("booking.html"));
        config.app_data(shows.clone()).app_data(wallets.clone());
        config.route("/booking.js", None, web::get().to(async || include_str!("booking.js")));
        config.route("/shows", None, web::get().to(list));
        config.route("/shows/{show}", None, web::get().to(page));
        config.route("/shows/{show}", Role::Operate, web::delete().to(cancel));
        config.route("/shows/{show}/events", None, web::get().to(events));
        config.route("/shows/{show}/seats", None, web::get().to(seats));
        config.route("/shows/{show}/seats/{seat}", Role::Write, web::put().to(hold));
        config.route("/shows/{show}/seats/{seat}/payment", Role::Write, web::post().to(pay));
    })?;
    node.run().await
}

type Shows = web::Data<Family<Show>>;
type Wallets = web::Data<Family<Wallet>>;
type SeatPath = web::Path<(String, u32)>;

fn guest(caller: Caller) -> String {
    caller.name.unwrap_or_else(|| "guest".into())
}

async fn hold(shows: Shows, path: SeatPath, caller: Caller) -> Result<HttpResponse> {
    let (show, seat) = path.into_inner();
    match shows.at(&show).hold(seat, guest(caller), HOLD).await? {
        Ok(()) => Ok(HttpResponse::NoContent().finish()),
        Err(refused) => Ok(HttpResponse::Conflict().json(refused)),
    }
}

async fn pay(
    shows: Shows,
    wallets: Wallets,
    path: SeatPath,
    caller: Caller,
) -> Result<HttpResponse> {
    let (show, seat) = path.into_inner();
    let guest = guest(caller);
    let withdraw = wallets.at(&guest).withdraw(PRICE);
    let sell = shows.at(&show).sell(seat, guest);
    shows.transaction().call(withdraw).call(sell).commit().await?;
    Ok(HttpResponse::NoContent().finish())
}

async fn seats(shows: Shows, show: web::Path<String>) -> Result<impl Responder> {
    Ok(web::Json(shows.at(&*show).seats().cursor().await?))
}

async fn events(shows: Shows, show: web::Path<String>, http: HttpRequest) -> Result<HttpResponse> {
    server_sent_events(&http, shows.at(&*show).events()).await
}

async fn list(shows: Shows, url: web::Query<BTreeMap<String, String>>) -> Result<impl Responder> {
    let scan = match url.get("after") {
        Some(key) => shows.scan().after(key),
        None => shows.scan(),
    };
    let page = scan.query(|show| show.seats()).await?;
    Ok(web::Json(page.items))
}

async fn cancel(shows: Shows, show: web::Path<String>) -> Result<impl Responder> {
    Ok(web::Json(shows.at(&*show).cancel().await?))
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize, Deterministic)]
enum Status {
    Free,
    Held,
    Paid,
}

#[derive(Serialize, Deserialize)]
enum Refused {
    Taken,
    NotHeld,
    TooLittleMoney,
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, version = 2, events = (u32, Status), outbox)]
struct Show {
    /// The guest and the status of each seat that is not free.
    seats: BTreeMap<u32, (String, Status)>,
}

#[replicated]
impl Show {
    /// Holds a free seat for a time. A repeat by the same guest changes nothing.
    #[command]
    fn hold(
        &mut self,
        seat: u32,
        guest: String,
        time: Duration,
        cx: &mut Cx<Self>,
    ) -> Result<(), Refused> {
        if let Some((holder, _)) = self.seats.get(&seat) {
            return if *holder == guest { Ok(()) } else { Err(Refused::Taken) };
        }
        self.seats.insert(seat, (guest, Status::Held));
        cx.schedule(format!("hold-{seat}"), cx.time() + time, show::Release { seat });
        cx.emit((seat, Status::Held));
        Ok(())
    }

    #[command(internal)]
    fn release(&mut self, seat: u32, cx: &mut Cx<Self>) {
        self.seats.remove(&seat);
        cx.emit((seat, Status::Free));
    }

    /// Sells a seat to the guest who holds it.
    #[command(tx, atomic(since = 2))]
    fn sell(&mut self, seat: u32, guest: String, cx: &mut Cx<Self>) -> Result<(), Refused> {
        let (holder, status) = self.seats.get_mut(&seat).ok_or(Refused::NotHeld)?;
        let is_held_by_guest = *holder == guest && *status == Status::Held;
        if !is_held_by_guest {
            return Err(Refused::NotHeld);
        }
        *status = Status::Paid;
        cx.cancel(format!("hold-{seat}"));
        cx.emit((seat, Status::Paid));
        cx.send(MAIL, format!("{guest} has seat {seat} of {}", cx.key()));
        Ok(())
    }

    /// Refunds the seats, and deletes the show.
    #[command(atomic(since = 2))]
    fn cancel(&mut self, cx: &mut Cx<Self>) {
        for (guest, status) in self.seats.values() {
            if *status == Status::Paid {
                cx.send(WALLETS.at(guest), wallet::Deposit { cents: PRICE });
            }
        }
        cx.delete();
    }

    /// Returns the seats that are not free.
    #[query]
    fn seats(&self) -> Vec<(u32, Status)> {
        self.seats.iter().map(|(seat, (_, status))| (*seat, *status)).collect()
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Wallet {
    cents: u64,
}

#[replicated]
impl Wallet {
    #[command]
    fn deposit(&mut self, cents: u64) {
        self.cents = self.cents.saturating_add(cents);
    }

    #[command(tx)]
    fn withdraw(&mut self, cents: u64) -> Result<(), Refused> {
        self.cents = self.cents.checked_sub(cents).ok_or(Refused::TooLittleMoney)?;
        Ok(())
    }

    #[query]
    fn cents(&self) -> u64 {
        self.cents
    }
}
