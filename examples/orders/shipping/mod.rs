//! The service that sends parcels.

#[cfg(feature = "postgres")]
mod database;
#[cfg(not(feature = "postgres"))]
#[path = "absent.rs"]
mod postgres;
#[cfg(feature = "postgres")]
mod postgres;
mod replicated;

use actix_web::web::{self, Data, Json, Path};
use consensus_actors::{
    Node, Result,
    prelude::*,
    saga::{FromSaga, Guarded, Request},
};

pub(crate) use self::postgres::Database;
use super::{book::Book, serve::Routes, stock::Goods};

/// The parcels sent for an order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Deterministic)]
pub(crate) struct Parcel {
    /// The parcel's number, which the customer receives.
    pub(crate) number: String,
    pub(crate) sku: String,
    /// How many parcels were sent. The correct number is 1.
    pub(crate) parcels: u32,
    /// The total number of units sent.
    pub(crate) units: u64,
}

/// Returns a text that says where the service keeps its book.
pub(crate) fn describe_store(database: Option<&Database>) -> String {
    match database {
        Some(database) => {
            format!("shipping keeps its parcels in PostgreSQL, schema {}", database.schema())
        }
        None => "shipping keeps its parcels in a replicated actor".to_owned(),
    }
}

/// The store of the service's book. It must record the parcel and the answer to the request in the
/// same transaction.
enum Store {
    /// A replicated actor.
    Replicated(replicated::ParcelsClient),
    /// Tables of a database.
    Postgres(Box<postgres::Parcels>),
}

impl Store {
    /// Sends the goods of an order and returns the parcel's number. Sends them only once for each
    /// saga.
    async fn ship(
        &self,
        of: Request,
        order: String,
        goods: Goods,
    ) -> actix_web::Result<Guarded<String>> {
        match self {
            Self::Replicated(parcels) => Ok(parcels.ship(of, order, goods).await?),
            Self::Postgres(parcels) => parcels.ship(of, order, goods).await,
        }
    }

    /// Returns the book: the number of requests, and the parcels sent.
    async fn book(&self) -> actix_web::Result<Book<Parcel>> {
        match self {
            Self::Replicated(parcels) => Ok(replicated::book(parcels).await?),
            Self::Postgres(parcels) => parcels.book().await,
        }
    }
}

/// Hosts the service on a node, and returns its HTTP routes. The parcels are kept in `database` if
/// there is one, and otherwise in a replicated actor.
pub(crate) async fn host(node: &Node, database: Option<Database>) -> Result<Routes> {
    // A node is only ready if it hosts a group. If there is a database, the replicated actor stays
    // empty.
    let replicated = node.host::<replicated::Parcels>("shipping").await?;
    let store = match database {
        Some(database) => Store::Postgres(Box::new(postgres::Parcels::new(database))),
        None => Store::Replicated(replicated),
    };
    let store = Data::new(store);
    Ok(Routes::new(move |app| {
        app.app_data(store.clone())
            .route("/orders/{id}/ship", web::post().to(ship))
            .route("/books", web::get().to(books));
    }))
}

async fn ship(
    FromSaga(of): FromSaga,
    store: Data<Store>,
    order: Path<String>,
    goods: Json<Goods>,
) -> actix_web::Result<Guarded<String>> {
    store.ship(of, order.into_inner(), goods.into_inner()).await
}

async fn books(store: Data<Store>) -> actix_web::Result<Json<Book<Parcel>>> {
    store.book().await.map(Json)
}
