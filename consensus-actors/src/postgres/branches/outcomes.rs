//! The table that tells whether a branch was committed.
//!
//! Each branch inserts a row in its own transaction. So the row is there if, and only if, the
//! branch is committed, and a repeated commit finds it.
//!
//! # When rows are deleted
//!
//! A commit is repeated until its home group has forgotten the transaction, with pauses of at most
//! half a minute. Each repetition that needs the row renews it. So a row that was not renewed for a
//! week is not needed, unless the home had no leader all that time. That is why a node deletes
//! nothing in its first hour: homes that come back with it can first repeat their commits. If a row
//! is missing nevertheless, nothing is lost: the commit is then reported as rolled back by hand,
//! and never as done.
//!
//! # Timelines
//!
//! The table also has a row for each timeline of the server after its first, with the time when a
//! node first saw it. These rows have the inverted number of the participant, so they are never
//! deleted.

use std::{sync::Mutex, time::Duration};

use consensus_core::transaction::TransactionId;
use tokio::time::Instant;
use tokio_postgres::{Client, Transaction, types::Type};

use super::{error::Error, names::Names};
use crate::{
    base::sync::lock,
    postgres::statements::{DURABLE_COMMIT, creating, quoted},
};

/// The statements that create the table.
pub(super) const DDL: &str = "CREATE TABLE IF NOT EXISTS transaction_outcome (
    participant bigint NOT NULL,
    id uuid NOT NULL,
    used_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (id, participant)
);
CREATE INDEX IF NOT EXISTS transaction_outcome_used_at
    ON transaction_outcome (participant, used_at);
";

/// How long rows are kept after their last use, unless the program sets another time.
pub(super) const KEPT: Duration = Duration::from_secs(7 * 24 * 3600);

/// How long a node deletes nothing after its start.
const DELETES_AFTER: Duration = Duration::from_secs(3600);

/// The pause between two deletions, if there is not more to delete.
const PAUSE: Duration = Duration::from_secs(60);

/// The number of rows that are deleted at once.
const DELETED_AT_ONCE: u64 = 1_000;

/// The rows of one participant.
pub(super) struct Outcomes {
    pub(super) names: Names,
    table: String,
    insert: String,
    renew: String,
    delete: String,
    kept: Duration,
    /// When old rows are deleted next.
    deletes_at: Mutex<Instant>,
}

/// Creates the table if it does not exist, and returns its schema.
pub(super) async fn create_table(client: &Client) -> Result<String, Error> {
    // A role without the right to create tables can use one that another role has created.
    let find = "SELECT nspname::text FROM pg_class JOIN pg_namespace ns ON ns.oid = relnamespace \
                WHERE pg_class.oid = to_regclass('transaction_outcome')";
    if let Some(row) = client.query_typed_opt(find, &[]).await? {
        return Ok(row.try_get(0)?);
    }
    client.batch_execute(&creating(DDL)).await?;
    Ok(client.query_typed_one(find, &[]).await?.try_get(0)?)
}

impl Outcomes {
    /// Returns the rows of a participant, in the table of this schema.
    pub(super) fn new(schema: &str, names: Names, kept: Duration) -> Self {
        // The closures of branches may change the search path of a session.
        let table = format!("{}.transaction_outcome", quoted(schema));
        Self {
            names,
            insert: format!("INSERT INTO {table} (participant, id) VALUES ($1, $2::uuid)"),
            renew: format!(
                "UPDATE {table} SET used_at = now() WHERE participant = $1 AND id = $2::uuid"
            ),
            delete: format!(
                "DELETE FROM {table} WHERE (id, participant) IN (SELECT id, participant \
                 FROM {table} WHERE participant = $1 AND used_at < now() - $2::interval \
                 ORDER BY used_at LIMIT {DELETED_AT_ONCE} FOR UPDATE SKIP LOCKED)"
            ),
            table,
            kept,
            deletes_at: Mutex::new(Instant::now() + kept.min(DELETES_AFTER)),
        }
    }

    /// Returns the name of the table, as it is written in a statement.
    pub(super) fn name(&self) -> &str {
        &self.table
    }

    /// Inserts the row of a branch into its transaction.
    pub(super) async fn insert(
        &self,
        transaction: &Transaction<'_>,
        id: TransactionId,
    ) -> Result<(), tokio_postgres::Error> {
        let number = self.names.number();
        let id = id.to_string();
        let values = [(&number as _, Type::INT8), (&id as _, Type::TEXT)];
        transaction.execute_typed(&self.insert, &values).await?;
        Ok(())
    }

    /// Returns whether the branch of a transaction is committed. If so, its row is kept for longer.
    pub(super) async fn is_committed(
        &self,
        client: &Client,
        id: TransactionId,
    ) -> Result<bool, tokio_postgres::Error> {
        let number = self.names.number();
        let id = id.to_string();
        let values = [(&number as _, Type::INT8), (&id as _, Type::TEXT)];
        Ok(client.execute_typed(&self.renew, &values).await? > 0)
    }

    /// Waits until the synchronous standbys have all that this server has committed so far.
    ///
    /// A branch that is gone here may still be prepared there: its end may have stopped waiting, or
    /// the server may have restarted meanwhile. Standbys get the log in order, so it is enough that
    /// a later commit has waited for them. If that stops waiting, the connection reports an error.
    pub(super) async fn await_standbys(
        &self,
        client: &Client,
    ) -> Result<(), tokio_postgres::Error> {
        let standbys = client.query_typed_one("SHOW synchronous_standby_names", &[]).await?;
        if standbys.try_get::<_, &str>(0)?.is_empty() {
            return Ok(());
        }
        // A transaction waits only if it has written something, even if it has undone that.
        let table = &self.table;
        let row = format!("({}, lpad(pg_backend_pid()::text, 32, 'f')::uuid)", self.names.number());
        let statements = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; {DURABLE_COMMIT}; \
             SAVEPOINT unwritten; INSERT INTO {table} (participant, id) VALUES {row}; \
             ROLLBACK TO unwritten; COMMIT"
        );
        client.batch_execute(&statements).await
    }

    /// Returns the statement with which an operator says that a branch was committed by hand.
    pub(super) fn confirmation(&self, id: TransactionId) -> String {
        let table = &self.table;
        let number = self.names.number();
        format!("INSERT INTO {table} (participant, id) VALUES ({number}, '{id}')")
    }

    /// Returns the statement that adds the row of the server's timeline. It does not wait for a
    /// standby, which a server may lack just after its promotion.
    pub(super) fn note_timeline(&self) -> String {
        format!(
            "SET LOCAL synchronous_commit = local; \
             INSERT INTO {} (participant, id) SELECT {}, lpad(timeline, 32, '0')::uuid \
             FROM left(pg_walfile_name(pg_current_wal_lsn()), 8) AS timeline \
             WHERE timeline <> '00000001' ON CONFLICT DO NOTHING",
            self.table,
            !self.names.number()
        )
    }

    /// Returns whether a prepared branch is older than the last change of the server's timeline.
    pub(super) async fn precedes_failover(
        &self,
        client: &Client,
        name: &str,
    ) -> Result<bool, tokio_postgres::Error> {
        let statement = format!(
            "SELECT FROM pg_prepared_xacts WHERE gid = $2 AND prepared < \
             (SELECT max(used_at) FROM {} WHERE participant = $1)",
            self.table
        );
        let number = !self.names.number();
        let values = [(&number as _, Type::INT8), (&name as _, Type::TEXT)];
        Ok(client.query_typed_opt(&statement, &values).await?.is_some())
    }

    /// Deletes old rows, if it is time for that.
    pub(super) async fn delete_old(&self, client: &Client) -> Result<(), tokio_postgres::Error> {
        if Instant::now() < *lock(&self.deletes_at) {
            return Ok(());
        }
        let number = self.names.number();
        let kept = format!("{} s", self.kept.as_secs_f64());
        let values = [(&number as _, Type::INT8), (&kept as _, Type::TEXT)];
        if client.execute_typed(&self.delete, &values).await? < DELETED_AT_ONCE {
            *lock(&self.deletes_at) = Instant::now() + self.kept.min(PAUSE);
        }
        Ok(())
    }
}
