//! The ledger's own API. `/openapi.json?only=routes` describes it.

use consensus_actors::{
    Keyspace, Result, Role, Total,
    effects::{Cursor, LogItem},
    http::{Routes, web},
    prelude::*,
};

use crate::{
    account::{Booking, Currency, Summary},
    book::{Ledger, Refused, Transfer},
};

type Books = web::Data<Keyspace<Ledger>>;

pub(crate) fn add(config: &mut Routes, ledger: &Keyspace<Ledger>) {
    config.app_data(web::Data::new(ledger.clone()));
    config.put("/tenants/{tenant}/transfers/{id}", Role::Write, transfer).summary("Moves money.");
    config.get("/tenants/{tenant}/accounts/{name}/statement", Role::Read, statement);
    config.get("/trial-balance", Role::Read, trial_balance);
}

async fn transfer(
    ledger: Books,
    path: web::Path<(String, String)>,
    transfer: web::Json<Transfer>,
) -> Result<web::Json<Result<(), Refused>>> {
    let (tenant, id) = path.into_inner();
    Ok(web::Json(ledger.at(tenant).transfer(id, transfer.into_inner()).await?))
}

/// A balance, with the latest bookings that have led to it.
#[derive(Serialize, Deserialize)]
struct Statement {
    summary: Summary,
    bookings: Vec<LogItem<Booking>>,
    /// With these two, the route `log` of the framework lists the earlier bookings.
    until: Cursor,
    after: Option<String>,
}

async fn statement(
    ledger: Books,
    path: web::Path<(String, String)>,
) -> Result<web::Json<Statement>> {
    let (tenant, name) = path.into_inner();
    let account = ledger.accounts.at(format!("{tenant}/{name}"));
    let (summary, cursor) = account.summary().cursor().await?;
    let page = account.log().until(cursor.clone()).descending().limit(50).await?;
    Ok(web::Json(Statement { summary, bookings: page.items, until: cursor, after: page.next }))
}

#[derive(Serialize, Deserialize)]
struct Line {
    currency: Currency,
    accounts: u64,
    cents: i128,
}

async fn trial_balance(ledger: Books) -> Result<web::Json<Vec<Line>>> {
    let page = ledger.accounts.total_money().by_value().await?;
    let line = |(currency, Total { count, sum })| Line { currency, accounts: count, cents: sum };
    Ok(web::Json(page.items.into_iter().map(line).collect()))
}
