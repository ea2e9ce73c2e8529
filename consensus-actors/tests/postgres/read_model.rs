//! The read model of `docs/modelling.md`: a table of balances that follows the accounts' events.
//! The tests hold locks in the database to stop it at chosen statements.

use std::time::Duration;

use consensus_actors::{Family, effects::Event, prelude::*};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use tokio_postgres::{Client, Transaction};

use crate::{
    modelling::{
        accounts::Account,
        ledger::Entry,
        service::Billing,
        tests::{TIME_LIMIT, deposit_cents, next_put, start},
    },
    postgres::database::TestDatabase,
};

const SCHEMA: &str = "
    CREATE TABLE balance (
        account text PRIMARY KEY,
        cents bigint NOT NULL,
        scanned_entries bigint NOT NULL DEFAULT 0
    );
    CREATE TABLE progress (cursor text);
    INSERT INTO progress VALUES (NULL);
";

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Cluster(#[from] Error),
    #[error(transparent)]
    Database(#[from] tokio_postgres::Error),
}

async fn run(accounts: &Family<Account>, client: &mut Client) -> Result<(), Failure> {
    loop {
        match follow(accounts, client).await {
            Err(Failure::Cluster(error)) if error.code() == Code::CursorTooOld => {
                rebuild(accounts, client).await?;
            }
            result => result?,
        }
    }
}

async fn follow(accounts: &Family<Account>, client: &mut Client) -> Result<(), Failure> {
    let row = client.query_one("SELECT cursor FROM progress", &[]).await?;
    let Some(mut stored) = row.get::<_, Option<String>>(0) else {
        return rebuild(accounts, client).await;
    };
    let mut events = accounts.events().after(stored.parse()?).await?;
    while let Some(event) = events.try_next().await? {
        let next = events.cursor().to_string();
        let transaction = client.transaction().await?;
        let advance = "UPDATE progress SET cursor = $1 WHERE cursor = $2";
        if transaction.execute(advance, &[&next, &stored]).await? == 0 {
            // Another copy has moved the cursor. Roll back, and start again from there.
            return Ok(());
        }
        apply(&transaction, &event).await?;
        transaction.commit().await?;
        stored = next;
    }
    Ok(())
}

async fn apply(transaction: &Transaction<'_>, event: &Event<Entry>) -> Result<(), Failure> {
    let Some(entry) = event.value else {
        transaction.execute("DELETE FROM balance WHERE account = $1", &[&event.key]).await?;
        return Ok(());
    };
    let add = "INSERT INTO balance (account, cents) VALUES ($1, $2)
               ON CONFLICT (account) DO UPDATE SET cents = balance.cents + $2
               WHERE balance.scanned_entries <= $3";
    transaction.execute(add, &[&event.key, &entry.cents, &(entry.number as i64)]).await?;
    Ok(())
}

async fn rebuild(accounts: &Family<Account>, client: &mut Client) -> Result<(), Failure> {
    // Take the cursor before the scan, so that no change falls between the two.
    let cursor = accounts.events().await?.cursor().to_string();
    let transaction = client.transaction().await?;
    transaction.execute("UPDATE progress SET cursor = $1", &[&cursor]).await?;
    transaction.execute("DELETE FROM balance", &[]).await?;

    let insert = "INSERT INTO balance VALUES ($1, $2, $3)";
    let mut scan = accounts.scan();
    loop {
        let page = scan.query(|account| account.summary()).await?;
        for (id, summary) in page.items.iter().filter(|(_, summary)| summary.entry_count > 0) {
            let scanned_entries = summary.entry_count as i64;
            transaction.execute(insert, &[id, &summary.cents, &scanned_entries]).await?;
        }
        let Some(last) = page.next else { break };
        scan = accounts.scan().after(last);
    }
    Ok(transaction.commit().await?)
}

/// A running copy of the read model, with a connection of its own.
struct Worker {
    backend_id: i32,
    task: JoinHandle<Result<(), Failure>>,
}

async fn spawn_worker(database: &TestDatabase, accounts: &Family<Account>) -> Worker {
    let mut client = database.client().await;
    let backend_id = client.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
    let accounts = accounts.clone();
    Worker { backend_id, task: tokio::spawn(async move { run(&accounts, &mut client).await }) }
}

/// Waits until the table has exactly these rows. Tests end with an amount larger than all earlier
/// ones together, so a table with a repeated event cannot match on its way to a wrong sum.
async fn await_balances(client: &Client, expected: &[(&str, i64)]) {
    let select = "SELECT account, cents FROM balance ORDER BY account";
    let began = Instant::now();
    loop {
        let rows = client.query(select, &[]).await.unwrap();
        let found: Vec<(&str, i64)> = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
        if found == expected {
            return;
        }
        assert!(began.elapsed() < TIME_LIMIT, "the table has {found:?}, not {expected:?}");
        sleep(Duration::from_millis(5)).await;
    }
}

// Goal: no event is lost or applied twice. One copy is killed between its writes of the cursor and
// the balance, while two others wait with the same event. Those two then compete for all events.
#[tokio::test]
async fn each_event_is_applied_once() -> Result<(), Failure> {
    let Some(database) = TestDatabase::open().await else { return Ok(()) };
    let (_cluster, Billing { accounts, .. }, mut puts) = start().await?;
    let mut client = database.client().await;
    client.batch_execute(SCHEMA).await?;
    deposit_cents(&accounts, "ada", 1).await?;
    let first = spawn_worker(&database, &accounts).await;
    await_balances(&client, &[("ada", 1)]).await;
    deposit_cents(&accounts, "ada", 4).await?;
    await_balances(&client, &[("ada", 5)]).await;

    let lock = client.transaction().await?;
    lock.batch_execute("LOCK balance").await?;
    deposit_cents(&accounts, "ada", 20).await?;
    database.wait_for_waiters("relation", 1).await;
    let second = spawn_worker(&database, &accounts).await;
    database.wait_for_waiters("transactionid", 1).await;
    let third = spawn_worker(&database, &accounts).await;
    database.wait_for_waiters("tuple", 1).await;
    lock.execute("SELECT pg_terminate_backend($1)", &[&first.backend_id]).await?;
    let ended = timeout(TIME_LIMIT, first.task).await.unwrap().unwrap();
    assert!(matches!(ended, Err(Failure::Database(_))), "{ended:?}");
    lock.commit().await?;

    deposit_cents(&accounts, "bob", 20).await?;
    for id in ["ada", "bob"] {
        accounts.at(id).deposit(1000).await?.unwrap();
    }
    await_balances(&client, &[("ada", 1025), ("bob", 1020)]).await;
    let scanned = client.query_one("SELECT max(scanned_entries) FROM balance", &[]).await?;
    assert_eq!(scanned.get::<_, i64>(0), 1, "no further rebuild has corrected the table");

    accounts.at("bob").close().await?.unwrap();
    next_put(&mut puts).await.answer.send(Ok(())).unwrap();
    await_balances(&client, &[("ada", 1025)]).await;
    assert!(!second.task.is_finished() && !third.task.is_finished());
    Ok(())
}

// Goal: a cursor that is too old leads to a rebuild, which drops deleted accounts. Deposits between
// the new cursor and the scan are in both the scan and the stream, and count once.
#[tokio::test]
async fn too_old_cursor_rebuilds_the_table() -> Result<(), Failure> {
    let Some(database) = TestDatabase::open().await else { return Ok(()) };
    let (cluster, Billing { accounts, .. }, mut puts) = start().await?;
    let mut client = database.client().await;
    client.batch_execute(SCHEMA).await?;
    deposit_cents(&accounts, "bob", 1).await?;
    rebuild(&accounts, &mut client).await?;
    await_balances(&client, &[("bob", 1)]).await;

    accounts.at("bob").close().await?.unwrap();
    next_put(&mut puts).await.answer.send(Ok(())).unwrap();
    deposit_cents(&accounts, "ada", 150).await?;
    cluster.settle().await?;

    let lock = client.transaction().await?;
    lock.batch_execute("LOCK balance").await?;
    let _worker = spawn_worker(&database, &accounts).await;
    database.wait_for_waiters("relation", 1).await;
    deposit_cents(&accounts, "ada", 3).await?;
    lock.commit().await?;
    await_balances(&client, &[("ada", 153)]).await;

    accounts.at("ada").deposit(1000).await?.unwrap();
    await_balances(&client, &[("ada", 1153)]).await;
    let scanned = client.query_one("SELECT scanned_entries FROM balance", &[]).await?;
    assert_eq!(scanned.get::<_, i64>(0), 153);
    Ok(())
}
