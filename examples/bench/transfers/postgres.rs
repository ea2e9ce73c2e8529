//! The same transfers in one PostgreSQL database, without this framework.

use std::{env, sync::Arc};

use actix_rt::{Arbiter, System};
use consensus_actors::{
    Error, Result,
    transaction::postgres::tokio_postgres::{self, Client, NoTls, Statement},
};
use serde_json::json;

use super::Accounts;
use crate::{
    cluster::{Setup, gather, run_clients},
    load::{KEY_BYTES, KEYS, Load},
    report::{Report, Row},
};

const MODE: &str = "transfers-postgres";

/// Measures transfers in the database at `DATABASE_URL`. Each client has its own connection.
pub(crate) fn measure(setup: &Setup<'_>, report: &mut Report) -> Result {
    let Ok(address) = env::var("DATABASE_URL") else {
        let reason = "set DATABASE_URL to \"host=localhost user=postgres\"";
        report.add_figures(json!({ "mode": MODE, "skipped": reason }));
        return Ok(());
    };
    let _system = System::new();
    let arbiter = Arbiter::new();
    let clients = setup.clients;
    let connected = gather(1, |_| {
        let address = address.clone();
        (arbiter.handle(), async move { connect(&address, clients).await })
    });
    let sessions: Connected<Vec<_>> = connected.into_iter().collect();
    let sessions = sessions.map_err(|error| {
        Error::application(format!("{address}: {error}; DATABASE_URL has the address"))
    })?;
    let sessions = sessions.concat();
    let load = Load::begin(setup.span.warm_up, setup.span.measured);
    let tally = run_clients(setup.clients, |number| {
        let session = Arc::clone(&sessions[number as usize]);
        let transfer = move |operation| Arc::clone(&session).transfer(operation);
        (arbiter.handle(), Arc::clone(&load).client(number, transfer))
    });
    arbiter.stop();
    report.add(Row { protocol: "postgres".to_owned(), ..setup.row(MODE, &load, &tally) });
    Ok(())
}

/// A connection with its prepared statement.
struct Session {
    client: Client,
    add: Statement,
}

type Connected<T> = Result<T, tokio_postgres::Error>;

/// Creates the accounts, and opens a connection for each client.
async fn connect(address: &str, clients: usize) -> Connected<Vec<Arc<Session>>> {
    let mut sessions = Vec::new();
    for number in 0..clients {
        let (client, connection) = tokio_postgres::connect(address, NoTls).await?;
        actix_rt::spawn(connection);
        if number == 0 {
            create(&client).await?;
        }
        let add = "UPDATE bench_accounts SET cents = cents + $2 WHERE key = $1 RETURNING cents";
        let add = client.prepare(add).await?;
        sessions.push(Arc::new(Session { client, add }));
    }
    Ok(sessions)
}

async fn create(client: &Client) -> Connected<()> {
    // A low fill factor lets an update stay on its page.
    let create = "DROP TABLE IF EXISTS bench_accounts; \
                  CREATE TABLE bench_accounts (key text PRIMARY KEY, cents bigint NOT NULL) \
                  WITH (fillfactor = 50)";
    client.batch_execute(create).await?;
    let fill = format!(
        "INSERT INTO bench_accounts \
         SELECT lpad(n::text, {KEY_BYTES}, '0'), 0 FROM generate_series(0, {KEYS} - 1) n"
    );
    client.batch_execute(&fill).await?;
    client.batch_execute("VACUUM ANALYZE bench_accounts").await
}

impl Session {
    async fn transfer(self: Arc<Self>, operation: u64) -> Connected<()> {
        let (from, to) = Accounts::Uniform.of(operation);
        // All transfers lock rows in the order of their keys, so there are no deadlocks.
        let mut changes = [(from, -1_i64), (to, 1)];
        changes.sort_unstable();
        self.client.batch_execute("BEGIN").await?;
        for (key, cents) in &changes {
            self.client.query_one(&self.add, &[key, cents]).await?;
        }
        self.client.batch_execute("COMMIT").await
    }
}
