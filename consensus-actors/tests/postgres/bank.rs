//! The environment of tests with transactions: replicated accounts, and a database of its own with
//! a table of accounts.

use std::{
    process,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, SystemTime},
};

use consensus_actors::{
    MemoryCluster,
    prelude::*,
    transaction::{
        BranchInfo, Participant as _, Service, ServiceBranch, Vote,
        postgres::{Connecting, Participant},
    },
};
use tokio::time::{sleep, timeout};
use tokio_postgres::{Config, NoTls, Transaction};

use crate::postgres::server::Server;

/// How long to wait for a condition.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// A replicated account.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
pub(crate) struct Account {
    cents: i64,
}

#[replicated(pub(crate))]
impl Account {
    /// Adds to the account, or takes from it, and returns the balance.
    #[command(tx)]
    fn add(&mut self, cents: i64) -> Result<i64, String> {
        let balance = self.cents + cents;
        if balance < 0 {
            return Err(format!("only {} cents", self.cents));
        }
        self.cents = balance;
        Ok(balance)
    }

    #[query]
    fn balance(&self) -> i64 {
        self.cents
    }
}

/// A branch that adds to the row of an account.
pub(crate) fn add_to_row(
    ledger: &Service<Participant>,
    name: &str,
    cents: i64,
) -> ServiceBranch<i64> {
    let name = name.to_owned();
    ledger.transaction(async move |db: &mut Transaction<'_>| {
        let add = "UPDATE account SET cents = cents + $2 WHERE name = $1 RETURNING cents";
        Ok(db.query_one(add, &[&name, &cents]).await?.get::<_, i64>(0))
    })
}

/// Prepares a branch with these statements, as the node of a coordinator does.
pub(crate) async fn prepare(
    service: &Service<Participant>,
    branch: BranchInfo,
    statements: &str,
) -> consensus_actors::Result<Vote> {
    let request = rmp_serde::to_vec(statements).expect("a text can be encoded");
    service.get().prepare(branch, request.into()).await
}

/// A database that only one test uses.
#[derive(Clone)]
pub(crate) struct Ledger {
    pub(crate) server: Arc<Server>,
    database: String,
}

impl Ledger {
    /// Creates a database on the server that the tests share; `None` if there is no PostgreSQL.
    pub(crate) async fn open() -> Option<Self> {
        Some(Self::on(Server::shared()?).await)
    }

    /// Creates a database on this server.
    pub(crate) async fn on(server: Arc<Server>) -> Self {
        static DATABASES: AtomicU32 = AtomicU32::new(0);
        let process = process::id();
        let number = DATABASES.fetch_add(1, Ordering::Relaxed);
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis();
        let database = format!("transaction_test_{now}_{process}_{number}");
        let config = server.config().parse().expect("how to connect");
        let create = format!("CREATE DATABASE {database}");
        connect(&config).await.batch_execute(&create).await.unwrap();
        let ledger = Self { server, database };
        let table = "CREATE TABLE account (name text PRIMARY KEY, \
                     cents bigint NOT NULL CHECK (cents >= 0))";
        ledger.client().await.batch_execute(table).await.unwrap();
        ledger
    }

    /// Opens a connection.
    pub(crate) async fn client(&self) -> tokio_postgres::Client {
        connect(&self.config()).await
    }

    pub(crate) fn config(&self) -> Config {
        let mut config: Config = self.server.config().parse().expect("how to connect");
        config.dbname(&self.database);
        config
    }

    /// Begins to connect the database to a node, as the participant `name`.
    pub(crate) fn connecting(&self, node: &Node, name: &str) -> Connecting {
        let connecting = node.postgres(name, self.server.config());
        connecting.configure(|config| {
            config.dbname(&self.database);
        })
    }

    /// Returns a node with this database as a participant.
    pub(crate) async fn with_node(&self) -> (MemoryCluster, Service<Participant>) {
        let cluster = MemoryCluster::start(1).unwrap();
        let service = self.connecting(&cluster.nodes()[0], "ledger").await.unwrap();
        (cluster, service)
    }

    pub(crate) async fn execute(&self, statements: &str) {
        self.client().await.batch_execute(statements).await.unwrap();
    }

    /// Adds the row of an account.
    pub(crate) async fn open_account(&self, name: &str, cents: i64) {
        self.execute(&format!("INSERT INTO account VALUES ('{name}', {cents})")).await;
    }

    /// Returns the money in the row of an account.
    pub(crate) async fn cents(&self, name: &str) -> i64 {
        let read = "SELECT cents FROM account WHERE name = $1";
        self.client().await.query_one(read, &[&name]).await.unwrap().get(0)
    }

    /// Returns the names of the prepared transactions.
    pub(crate) async fn prepared(&self) -> Vec<String> {
        let read = "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()";
        let rows = self.client().await.query(read, &[]).await.unwrap();
        rows.iter().map(|row| row.get(0)).collect()
    }

    /// Waits until all prepared transactions are committed or rolled back.
    pub(crate) async fn wait_until_finished(&self) {
        let finished = async {
            while !self.prepared().await.is_empty() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(TIME_LIMIT, finished).await.expect("all transactions end");
    }
}

async fn connect(config: &Config) -> tokio_postgres::Client {
    let (client, connection) = config.connect(NoTls).await.expect("the server answers");
    tokio::spawn(async move {
        // The client gets the error when the connection ends.
        let _ = connection.await;
    });
    client
}
