//! Keeps a copy of the accounts and their bookings in PostgreSQL. Each change is applied exactly once.

use std::{error::Error, time::Duration};

use consensus_actors::{
    Code, Family,
    changes::Change,
    saga::postgres::tokio_postgres::{self, Client, NoTls, Transaction},
};

use crate::account::{Account, Booking, Summary};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// All nodes run this, so a lock lets them take turns. The timeout ends the turn of a frozen node.
const SCHEMA: &str = "
    SET idle_in_transaction_session_timeout = '30s';
    SELECT pg_advisory_xact_lock(1);
    CREATE TABLE IF NOT EXISTS accounts (key text PRIMARY KEY, currency text, cents bigint);
    CREATE TABLE IF NOT EXISTS bookings (
        key text, revision bigint, transfer text, cents bigint, PRIMARY KEY (key, revision)
    );
    CREATE TABLE IF NOT EXISTS progress AS SELECT NULL::text AS cursor;
";

pub(crate) async fn keep_up_to_date(accounts: Family<Account>, url: String) {
    loop {
        if let Err(error) = follow(&accounts, &url).await {
            tracing::warn!(?error, "the copy is interrupted, and goes on in a second");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn follow(accounts: &Family<Account>, url: &str) -> Result {
    let (mut client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    client.batch_execute(SCHEMA).await?;
    loop {
        copy_page(accounts, &mut client).await?;
    }
}

async fn copy_page(accounts: &Family<Account>, client: &mut Client) -> Result {
    let transaction = client.transaction().await?;
    let cursor = transaction.query_one("SELECT cursor FROM progress FOR UPDATE", &[]).await?.get(0);
    let feed = accounts.changes().resume(cursor).wait("1s");
    match feed.query(|account| account.summary()).await {
        Ok(page) => {
            for change in page.items {
                apply(&transaction, change).await?;
            }
            transaction.execute("UPDATE progress SET cursor = $1", &[&page.next]).await?;
        }
        Err(error) if error.code() == Code::CursorTooOld => {
            let begin_again = "TRUNCATE accounts, bookings; UPDATE progress SET cursor = NULL";
            transaction.batch_execute(begin_again).await?;
        }
        Err(error) => return Err(error.into()),
    }
    Ok(transaction.commit().await?)
}

async fn apply(transaction: &Transaction<'_>, change: Change<Summary, Booking>) -> Result {
    match change {
        Change::State { key, value: Summary { currency, cents, .. }, .. } => {
            let store = "INSERT INTO accounts VALUES ($1, $2, $3)
                         ON CONFLICT (key) DO UPDATE SET currency = $2, cents = $3";
            transaction.execute(store, &[&key, &format!("{currency:?}"), &cents]).await?;
        }
        Change::Item { key, revision, value: Booking { transfer, cents }, .. } => {
            let revision = i64::try_from(revision)?;
            let add = "INSERT INTO bookings VALUES ($1, $2, $3, $4)";
            // PostgreSQL refuses a zero in a text, so one such id would stop the copy for good.
            let transfer = transfer.replace('\0', "\u{2400}");
            transaction.execute(add, &[&key, &revision, &transfer, &cents]).await?;
        }
        Change::Deleted { key, .. } => {
            transaction.execute("DELETE FROM accounts WHERE key = $1", &[&key]).await?;
            transaction.execute("DELETE FROM bookings WHERE key = $1", &[&key]).await?;
        }
    }
    Ok(())
}
