//! The environment of a test: its own schema, with a table in which each effect inserts a row.

use std::{
    process,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, SystemTime},
};

use consensus_actors::saga::{
    self, CoordinatorId, EffectKey, Epoch, Guarded, Op, Request, SagaId, StepId,
    postgres::{Abort, Barrier, Connection, Database, Error},
};
use tokio::time::timeout;
use tokio_postgres::Transaction;

use crate::postgres::server::Server;

/// How long to wait for a condition.
const TIME_LIMIT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct TestDatabase {
    pub(crate) server: Arc<Server>,
    pub(crate) barrier: Barrier,
    schema: String,
}

impl TestDatabase {
    /// Creates a schema on the server that the tests share; `None` if there is no PostgreSQL.
    pub(crate) async fn open() -> Option<Self> {
        Some(Self::on(Server::shared()?).await)
    }

    /// Creates a schema on this server.
    pub(crate) async fn on(server: Arc<Server>) -> Self {
        let database = Self::without_tables(server).await;
        let client = database.client().await;
        database.barrier.create(&client).await.unwrap();
        client.batch_execute("CREATE TABLE trace (what text NOT NULL)").await.unwrap();
        database
    }

    /// Creates a schema without tables. The barrier waits for locks as long as a test waits for a
    /// condition. Tests of the lock timeout set a shorter one.
    pub(crate) async fn without_tables(server: Arc<Server>) -> Self {
        static SCHEMAS: AtomicU32 = AtomicU32::new(0);
        let process = process::id();
        let number = SCHEMAS.fetch_add(1, Ordering::Relaxed);
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis();
        let schema = format!("saga_test_{now}_{process}_{number}");
        let barrier = Barrier::default().lock_timeout(TIME_LIMIT).idle(TIME_LIMIT);
        let database = Self { server, barrier, schema };
        let client = database.client().await;
        client.batch_execute(&format!("CREATE SCHEMA {}", database.schema)).await.unwrap();
        database
    }

    /// Opens a connection that uses the schema.
    pub(crate) async fn client(&self) -> Connection {
        self.pool(self.server.config()).connect().await.expect("the server answers")
    }

    /// Returns a pool whose connections use the schema.
    pub(crate) fn pool(&self, connection_string: &str) -> Database {
        let pool = Database::configured(connection_string, |config| {
            config.application_name(&self.schema);
            config.options(format!("-c search_path={}", self.schema));
        });
        pool.expect("how to connect")
    }

    /// Counts the rows that effects have inserted.
    pub(crate) async fn count_traces(&self, what: &str) -> i64 {
        let client = self.client().await;
        let counted = "SELECT count(*) FROM trace WHERE what = $1";
        client.query_one(counted, &[&what]).await.unwrap().get(0)
    }

    /// Waits until this many sessions of the test wait for a lock of this kind.
    pub(crate) async fn wait_for_waiters(&self, kind: &str, count: i64) {
        let client = self.client().await;
        let waiting = "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid) \
                       WHERE NOT granted AND locktype = $1 AND application_name = $2";
        let counted = async || -> i64 {
            let counted = client.query_one(waiting, &[&kind, &self.schema]).await;
            counted.unwrap().get(0)
        };
        let waited = async {
            while counted().await < count {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(TIME_LIMIT, waited).await.expect("somebody waits");
    }

    /// Carries out the step, which inserts a row and returns a text.
    pub(crate) async fn act(
        &self,
        client: &mut Connection,
        of: Request,
    ) -> Result<Guarded<String>, Error> {
        self.barrier.act(client, of, async |transaction| insert_trace(transaction).await).await
    }

    /// Carries out the compensation, which inserts a row with the output of the step.
    pub(crate) async fn undo(
        &self,
        client: &mut Connection,
        of: Request,
    ) -> Result<Guarded<()>, Error> {
        let undo = async |transaction: &mut Transaction<'_>, brought: String| {
            let what = format!("undone {brought}");
            transaction.execute("INSERT INTO trace VALUES ($1)", &[&what]).await?;
            Ok(())
        };
        self.barrier.undo(client, of, undo).await
    }
}

/// Inserts a row.
pub(crate) async fn insert_trace(transaction: &Transaction<'_>) -> Result<String, Abort> {
    transaction.execute("INSERT INTO trace VALUES ('done')", &[]).await?;
    Ok("seventeen".to_owned())
}

pub(crate) fn done() -> Guarded<String> {
    Guarded::Done("seventeen".to_owned())
}

/// Returns a request for the first step of a saga, from the first executor.
pub(crate) fn request(op: Op) -> Request {
    let key = EffectKey { saga: SagaId(7), step: StepId(0), op, round: 0 };
    let age = saga::Age { place: saga::Place(7), oldest: saga::Place(0) };
    Request { key, coordinator: CoordinatorId(u64::MAX), epoch: Epoch(1), age }
}

/// Returns the same request from the executor of this epoch.
pub(crate) fn with_epoch(of: Request, epoch: u64) -> Request {
    Request { epoch: Epoch(epoch), ..of }
}

/// Returns the same request for another saga.
pub(crate) fn of_saga(of: Request, saga: u128) -> Request {
    let place = saga::Place(u64::try_from(saga).expect("tests number sagas from zero on"));
    let age = saga::Age { place, ..of.age };
    Request { key: EffectKey { saga: SagaId(saga), ..of.key }, age, ..of }
}
