//! What sagas and transactions share when a PostgreSQL database takes part in them.

use std::{error::Error as StdError, fmt::Write, time::Duration};

use tokio_postgres::{Client, SimpleQueryMessage, Transaction, error::SqlState};

/// The advisory lock for creating tables. It makes programs that create them at the same time wait
/// for each other, because `IF NOT EXISTS` alone does not. The number is arbitrary, but must not
/// change.
const CREATING: i64 = 0x5a6a_ba44_1e40;

/// Makes the present transaction wait for the synchronous standbys, and warn if it stops waiting,
/// whatever the role or the program has set.
///
/// These are not settings of the session, because a pooler may give each transaction another one.
pub(crate) const DURABLE_COMMIT: &str = "\
    SELECT set_config('client_min_messages', 'warning', true), \
        CASE WHEN current_setting('synchronous_commit') <> 'remote_apply' \
        THEN set_config('synchronous_commit', 'on', true) END";

/// Fails if the whole server was made read-only, as operators do before they switch to another one.
/// Our transactions override that setting, because it may also be just the default of a role.
pub(crate) const REFUSE_READ_ONLY_SERVER: &str = "\
    DO $$ BEGIN \
        PERFORM FROM pg_settings WHERE name = 'default_transaction_read_only' \
            AND setting = 'on' AND source = 'configuration file'; \
        IF FOUND THEN RAISE read_only_sql_transaction USING MESSAGE = \
            'the server is read-only; turn default_transaction_read_only off, or use another host'; \
        END IF; \
    END $$";

/// Whether a session can write.
pub(crate) struct SessionMode {
    pub(crate) is_standby: bool,
    pub(crate) is_read_only: bool,
}

impl SessionMode {
    pub(crate) async fn of(client: &Client) -> Result<Self, tokio_postgres::Error> {
        let question = "SELECT pg_is_in_recovery(), current_setting('transaction_read_only')::bool";
        let row = client.query_typed_one(question, &[]).await?;
        Ok(Self { is_standby: row.try_get(0)?, is_read_only: row.try_get(1)? })
    }
}

/// How long a transaction waits for locks, and how long it may be idle.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) lock_timeout: Duration,
    pub(crate) idle: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self { lock_timeout: Duration::from_secs(2), idle: Duration::from_secs(10) }
    }
}

impl Limits {
    /// Sets the limits for this transaction, and checks that the server is meant to take writes.
    pub(crate) async fn set(
        self,
        transaction: &Transaction<'_>,
    ) -> Result<(), tokio_postgres::Error> {
        // Zero would mean no limit.
        let millis = |time: Duration| time.as_millis().clamp(1, i32::MAX as u128);
        // A `SELECT` would take the transaction's snapshot, before the program could lock a table.
        let statements = format!(
            "SET LOCAL lock_timeout = {}; SET LOCAL idle_in_transaction_session_timeout = {}; \
             SHOW default_transaction_read_only",
            millis(self.lock_timeout),
            millis(self.idle),
        );
        let is_read_only = transaction.simple_query(&statements).await?.iter().any(
            |message| matches!(message, SimpleQueryMessage::Row(row) if row.get(0) == Some("on")),
        );
        if is_read_only {
            transaction.batch_execute(REFUSE_READ_ONLY_SERVER).await?;
        }
        Ok(())
    }
}

/// Returns statements that create tables, for several programs at the same time. They are sent
/// together, and so are one transaction.
pub(crate) fn creating(ddl: &str) -> String {
    format!("SELECT pg_advisory_xact_lock({CREATING});\n{ddl}")
}

/// Returns whether the server has ended a transaction in favour of a concurrent one.
pub(crate) fn is_worth_repeating(error: &tokio_postgres::Error) -> bool {
    let conflicts = [SqlState::T_R_SERIALIZATION_FAILURE, SqlState::T_R_DEADLOCK_DETECTED];
    error.code().is_some_and(|code| conflicts.contains(code))
}

/// Returns whether another transaction was in the way, also by holding a lock for too long.
pub(crate) fn is_conflict(error: &tokio_postgres::Error) -> bool {
    is_worth_repeating(error) || error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE)
}

/// Returns whether a statement has failed because of the server's condition, and not of its data.
pub(crate) fn is_about_server(error: &tokio_postgres::Error) -> bool {
    // These classes are for lost connections, exhausted resources, and interventions of operators.
    let is_of_server = |code: &SqlState| {
        ["08", "53", "57"].iter().any(|class| code.code().starts_with(class))
            || *code == SqlState::READ_ONLY_SQL_TRANSACTION
    };
    error.is_closed() || error.code().is_some_and(is_of_server)
}

/// Returns the error of the database among the causes of an error.
pub(crate) fn database_error_in<'a>(
    error: &'a (dyn StdError + 'static),
) -> Option<&'a tokio_postgres::Error> {
    let mut causes = std::iter::successors(Some(error), |error| (*error).source());
    causes.find_map(|cause| cause.downcast_ref())
}

/// Returns a name as it is written in a statement.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Returns the message of an error with those of its causes. The message of the database itself is
/// one of the causes.
pub(crate) fn full_message(error: &tokio_postgres::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        // Writing to a string does not fail.
        let _ = write!(text, ": {error}");
        cause = error.source();
    }
    text
}
