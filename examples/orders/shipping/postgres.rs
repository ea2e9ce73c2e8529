//! Parcels in a PostgreSQL database. A parcel and the record that its request was answered are
//! written in one transaction.

use std::{future::Future, time::Duration};

use actix_web::http::StatusCode;
use consensus_actors::saga::{
    Guarded, Request,
    postgres::{Barrier, Connection, Error, tokio_postgres::types::Type},
};
use tokio::{sync::OnceCell, time::timeout};

pub(crate) use super::database::Database;
use super::{
    super::{book::Book, serve::Refusal, stock::Goods},
    Parcel,
};

/// The maximum time for a request to send a parcel, including all waiting. The caller does not wait
/// longer.
const SHIP_WITHIN: Duration = Duration::from_millis(1_400);

/// The maximum time to wait for a lock. It is shorter than [`SHIP_WITHIN`], so that the error says
/// what the request waited for.
const LOCK_TIME_LIMIT: Duration = Duration::from_secs(1);

/// The maximum time to read the whole book.
const BOOK_WITHIN: Duration = Duration::from_secs(8);

/// The parcels that were sent.
pub(super) struct Parcels {
    database: Database,
    barrier: Barrier,
    /// Set once the tables exist.
    prepared: OnceCell<()>,
    count_request: String,
    insert_parcel: String,
    select_parcels: String,
    sum_requests: String,
}

impl Parcels {
    /// Creates the store, and builds its SQL statements for the database's schema. It connects only
    /// on the first request, so the service can start while the database is down.
    pub(super) fn new(database: Database) -> Self {
        let schema = database.quoted();
        Self {
            barrier: database.barrier().lock_timeout(LOCK_TIME_LIMIT),
            prepared: OnceCell::new(),
            count_request: format!(
                "INSERT INTO {schema}.asked AS known (order_id, times) VALUES ($1, 1) \
                 ON CONFLICT (order_id) DO UPDATE SET times = known.times + 1"
            ),
            insert_parcel: format!(
                "INSERT INTO {schema}.parcels (order_id, sku, units) VALUES ($1, $2, $3) \
                 RETURNING number"
            ),
            select_parcels: format!(
                "SELECT order_id, max(number), max(sku), count(*), sum(units)::bigint \
                 FROM {schema}.parcels GROUP BY order_id"
            ),
            sum_requests: format!("SELECT coalesce(sum(times), 0)::bigint FROM {schema}.asked"),
            database,
        }
    }

    /// Sends the goods of an order, and returns the number of the parcel. `of` identifies the
    /// saga's step. The barrier commits its answer together with the parcel, so a repeated request
    /// gets the same number and sends nothing.
    pub(super) async fn ship(
        &self,
        of: Request,
        order: String,
        goods: Goods,
    ) -> actix_web::Result<Guarded<String>> {
        let shipped = async {
            let mut client = self.connect().await?;
            // This is a separate transaction, because a repeated request is counted too, but
            // changes nothing else.
            let counted = client.execute_typed(&self.count_request, &[(&order, Type::TEXT)]).await;
            counted.map_err(Error::Database)?;
            let units = i64::from(goods.quantity);
            let values = [
                (&order as _, Type::TEXT),
                (&goods.sku as _, Type::TEXT),
                (&units as _, Type::INT8),
            ];
            let insert = self.barrier.act(&mut client, of, async |transaction| {
                let row = transaction.query_typed_one(&self.insert_parcel, &values).await?;
                Ok(format!("parcel-{}", row.try_get::<_, i64>(0)?))
            });
            insert.await
        };
        with_timeout(SHIP_WITHIN, shipped).await
    }

    /// Reads the whole book for `/books`: the number of requests, and a line for each order. A line
    /// adds up all parcels of its order, so the audit sees if one was sent twice.
    pub(super) async fn book(&self) -> actix_web::Result<Book<Parcel>> {
        let book = async {
            let client = self.connect().await?;
            let read = async {
                let asked = client.query_typed_one(&self.sum_requests, &[]).await?;
                let asked = asked.try_get::<_, i64>(0)?.unsigned_abs();
                let mut book = Book { asked, ..Book::default() };
                for row in client.query_typed(&self.select_parcels, &[]).await? {
                    let number: i64 = row.try_get(1)?;
                    let parcels: i64 = row.try_get(3)?;
                    let parcel = Parcel {
                        number: format!("parcel-{number}"),
                        sku: row.try_get(2)?,
                        parcels: u32::try_from(parcels).unwrap_or(u32::MAX),
                        units: row.try_get::<_, i64>(4)?.unsigned_abs(),
                    };
                    book.lines.insert(row.try_get(0)?, parcel);
                }
                Ok(book)
            };
            read.await.map_err(Error::Database)
        };
        with_timeout(BOOK_WITHIN, book).await
    }

    /// Returns a connection that no other request uses at the same time.
    async fn connect(&self) -> Result<Connection, Error> {
        let client = self.database.connect().await?;
        // The first request that reaches the database creates the tables, if they are missing.
        self.prepared.get_or_try_init(async || self.database.prepare(&client).await).await?;
        Ok(client)
    }
}

/// Waits for the result of a query. After a timeout it returns an error that asks the caller to
/// retry.
async fn with_timeout<T>(
    within: Duration,
    work: impl Future<Output = Result<T, Error>>,
) -> actix_web::Result<T> {
    match timeout(within, work).await {
        Ok(done) => Ok(done?),
        Err(_) => {
            let message = format!("the database did not answer within {within:?}; try again");
            tracing::warn!("{message}");
            Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, message).into())
        }
    }
}
