//! Seat bookings behind routes of their own: `docs/guide.md` explains them.
//!
//! ```console
//! $ cargo run -p examples --example booking -- dev
//! $ curl -X PUT localhost:4701/shows/hamlet/seats/7
//! $ curl localhost:4702/shows/hamlet/seats
//! [7]
//! ```

use std::collections::BTreeMap;

use consensus_actors::{
    Family, Result, Role,
    http::{Caller, HttpResponse, web},
    prelude::*,
};

#[consensus_actors::main]
async fn main(node: Node) -> Result {
    let shows = web::Data::new(node.family::<Show>("shows").await?);
    node.routes(move |config| {
        config.app_data(shows.clone());
        config.route("/shows/{show}/seats", None, web::get().to(taken));
        config.route("/shows/{show}/seats/{seat}", Role::Write, web::put().to(book));
    })?;
    node.run().await
}

async fn book(
    shows: web::Data<Family<Show>>,
    path: web::Path<(String, u32)>,
    caller: Caller,
) -> Result<HttpResponse> {
    let (show, seat) = path.into_inner();
    match shows.at(show).book(seat, caller.name.unwrap_or_default()).await? {
        true => Ok(HttpResponse::NoContent().finish()),
        false => Ok(HttpResponse::Conflict().body("the seat is taken")),
    }
}

async fn taken(shows: web::Data<Family<Show>>, show: web::Path<String>) -> Result<HttpResponse> {
    Ok(HttpResponse::Ok().json(shows.at(show.into_inner()).taken().await?))
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Show {
    seats: BTreeMap<u32, String>,
}

#[replicated]
impl Show {
    /// Books a free seat. Returns whether the guest has the seat.
    #[command]
    fn book(&mut self, seat: u32, guest: String) -> bool {
        *self.seats.entry(seat).or_insert_with(|| guest.clone()) == guest
    }

    /// Returns the seats that are booked.
    #[query]
    fn taken(&self) -> Vec<u32> {
        self.seats.keys().copied().collect()
    }
}
