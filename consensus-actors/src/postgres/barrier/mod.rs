//! A PostgreSQL database as a participant of sagas. The changes of a step, and the record that it
//! was carried out, are committed in one transaction.
//!
//! This module requires the feature `postgres`. Statements use [`tokio_postgres`], in the version
//! that this module re-exports.
//!
//! ```no_run
//! use consensus_actors::saga::{
//!     SagaCx, StepOutcome, Undo,
//!     postgres::{Abort, Barrier, Connection},
//! };
//!
//! async fn book(cx: &SagaCx, client: &mut Connection, goods: i64) -> StepOutcome<i64> {
//!     let barrier = Barrier::default();
//!     barrier
//!         .act(client, cx.request(), async |transaction| {
//!             let taken = "UPDATE stock SET left_over = left_over - $1 WHERE left_over >= $1";
//!             if transaction.execute(taken, &[&goods]).await? == 0 {
//!                 return Err(Abort::rejected("not enough in stock"));
//!             }
//!             Ok(goods)
//!         })
//!         .await
//!         .into()
//! }
//!
//! async fn put_back(cx: &SagaCx, client: &mut Connection) -> Undo {
//!     let barrier = Barrier::default();
//!     barrier
//!         .undo(client, cx.request(), async |transaction, goods: i64| {
//!             let back = "UPDATE stock SET left_over = left_over + $1";
//!             transaction.execute(back, &[&goods]).await?;
//!             Ok(())
//!         })
//!         .await
//!         .into()
//! }
//! ```
//!
//! # What holds
//!
//! * An effect is committed only once and in the right order, by the rules of
//!   [`consensus_core::saga::Barrier`].
//! * The transaction is `SERIALIZABLE`, unless you [choose](Barrier::isolation_level) another level.
//!   After a conflict with another transaction, the effect runs again.
//! * Of several requests for a step, one locks the row of the step. The others wait for it, for at
//!   most [`Barrier::lock_timeout`], and get the same answer.
//! * An executor that was replaced commits nothing after the database has received a request of the
//!   next one.
//! * If the reply to a commit is lost, the outcome is unknown. The next attempt finds the result.
//! * If the server has synchronous standbys, a step is answered only when they have its commit.
//! * A program that is suspended during a transaction loses the transaction after
//!   [`Barrier::idle`], so that it does not block others.
//!
//! # What does not
//!
//! The effects are only as durable as the setup of the database. If a lagging replica becomes the
//! primary, it lacks the latest effects and their rows, but the sagas treat them as done.

mod database;
mod error;
mod tables;

use std::time::Duration;

use bytes::Bytes;
use consensus_core::saga::{self as core, Admission, Answer, Op, Request, Retry};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::{Instant, sleep};
pub use tokio_postgres;
use tokio_postgres::{Client, IsolationLevel, Transaction};

use self::tables::{StatementError, Tables};
pub use self::{
    database::{Connection, Database},
    error::{Abort, Error},
};
use super::{
    connection::{SET_MARK, Session},
    statements::{DURABLE_COMMIT, Limits},
};
use crate::{
    group::calls::{
        encoding::{decode, encode},
        step_keys,
    },
    saga::{
        guard::{Guarded, replayed},
        outcome::{PAYLOAD_BYTES_MAX, truncate_cause},
    },
};

/// The number of ended sagas after which their rows are deleted, all at once.
const FORGOTTEN_AT_ONCE: u64 = 1_000;

/// When there are enough rows to delete, one of this many sagas tries to delete them.
const TRIED_BY_ONE_OF: u128 = 64;

/// The deletion waits for steps that are under way, and new steps wait for the deletion. So it
/// waits for at most [`Barrier::lock_timeout`] divided by this number.
const CLEANUP_TIMEOUT_DIVISOR: u32 = 20;

/// The pauses before a transaction runs again after a conflict.
const AFTER_CONFLICT: Retry =
    Retry { attempts_max: None, base: Duration::from_millis(2), cap: Duration::from_millis(100) };

/// Protects the row of a step from the effect's own statements.
///
/// A `COMMIT` of the effect would keep its changes without that row. It must first read the cursor,
/// which fails with the text. The settings are saved because the effect may change them.
const BEFORE_EFFECT: &str = "\
    DECLARE saga_no_commit CURSOR WITH HOLD FOR \
        SELECT ('leave out COMMIT: the barrier commits' || left(random()::text, 0))::int; \
    SELECT set_config('consensus.search_path', current_setting('search_path'), true), \
        set_config('consensus.role', current_setting('role'), true)";

/// Undoes [`BEFORE_EFFECT`]. Deferred triggers run first, with the settings of the effect.
const AFTER_EFFECT: &str = "\
    SET CONSTRAINTS ALL IMMEDIATE; CLOSE saga_no_commit; \
    SELECT set_config('search_path', current_setting('consensus.search_path'), true), \
        set_config('role', current_setting('consensus.role'), true)";

/// The memory of a participant, in two tables of its database: `saga_barrier` has a row for each
/// step, and `saga_epoch` a row for each coordinator.
///
/// The rows of a saga are deleted automatically once this saga and all earlier ones of the same
/// coordinator have ended. They are deleted for about a thousand sagas at a time.
#[derive(Clone, Debug)]
pub struct Barrier {
    tables: Tables,
    limits: Limits,
    isolation_level: IsolationLevel,
}

impl Default for Barrier {
    /// Creates a barrier whose tables are found by the session's `search_path`.
    fn default() -> Self {
        Self::with_tables(Tables::new(None))
    }
}

impl Barrier {
    /// Creates a barrier whose tables are in this schema, whatever the session's `search_path` is.
    pub fn in_schema(name: &str) -> Self {
        Self::with_tables(Tables::new(Some(name)))
    }

    fn with_tables(tables: Tables) -> Self {
        Self { tables, limits: Limits::default(), isolation_level: IsolationLevel::Serializable }
    }

    /// Sets how long a transaction waits for a lock, 2 s by default. Choose less than the timeout
    /// of a step. The limit also applies to locks that the effect waits for, and to repeating the
    /// transaction after conflicts.
    #[must_use]
    pub fn lock_timeout(mut self, lock_timeout: Duration) -> Self {
        self.limits.lock_timeout = lock_timeout;
        self
    }

    /// Sets how long a transaction may be idle before the server ends its session, 10 s by default.
    /// Without this limit, a program that was suspended, or whose machine has failed, would block
    /// the next executor. Choose more than the longest time that an effect waits for anything but
    /// the database.
    #[must_use]
    pub fn idle(mut self, idle: Duration) -> Self {
        self.limits.idle = idle;
        self
    }

    /// Sets the isolation level of effects, `SERIALIZABLE` by default.
    ///
    /// `READ COMMITTED` is faster on a row that many steps change. It loses updates unless each
    /// effect locks the rows that it reads, with `SELECT .. FOR UPDATE`.
    #[must_use]
    pub fn isolation_level(mut self, level: IsolationLevel) -> Self {
        self.isolation_level = level;
        self
    }

    /// Creates the schema and the tables if they do not exist. Several services may do so at the
    /// same time. A role without the right to create them can use tables that another role has
    /// created: see [`Barrier::ddl`].
    ///
    /// # Errors
    /// [`Error::Database`] if the database refuses.
    pub async fn create(&self, connection: &Connection) -> Result<(), Error> {
        self.tables.create(connection).await.map_err(Error::Database)
    }

    /// Returns the statements that create the tables, for programs with their own migrations.
    pub fn ddl(&self) -> &str {
        self.tables.ddl()
    }

    /// Carries out a step in its own transaction, unless it was answered or undone before.
    ///
    /// The changes that `effect` makes in the transaction are committed together with its result.
    /// If `effect` returns [`Abort`], panics or is dropped, its changes are rolled back. With
    /// [`Abort::Rejected`], only the refusal is committed. After a conflict with another
    /// transaction, a clone of `effect` runs. The connection must not be in a transaction, and
    /// `effect` must not end the one that it gets.
    ///
    /// # Errors
    /// [`Error`] if the outcome is unknown. The step has to be requested again.
    pub async fn act<T, F>(
        &self,
        connection: &mut Connection,
        of: Request,
        effect: F,
    ) -> Result<Guarded<T>, Error>
    where
        T: Serialize + DeserializeOwned,
        F: AsyncFnOnce(&mut Transaction<'_>) -> Result<T, Abort> + Clone,
    {
        if of.key.op != Op::Action {
            return Ok(Guarded::Refused);
        }
        self.carry_out(connection, of, async move |transaction, _| effect(transaction).await).await
    }

    /// Undoes a step in its own transaction, unless the compensation was answered before or there
    /// is nothing to undo. `undo` gets the output of the step. Otherwise like [`Barrier::act`].
    ///
    /// # Errors
    /// [`Error`] if the outcome is unknown. The compensation has to be requested again.
    pub async fn undo<T, F>(
        &self,
        connection: &mut Connection,
        of: Request,
        undo: F,
    ) -> Result<Guarded<()>, Error>
    where
        T: DeserializeOwned,
        F: AsyncFnOnce(&mut Transaction<'_>, T) -> Result<(), Abort> + Clone,
    {
        if of.key.op != Op::Undo {
            return Ok(Guarded::Refused);
        }
        let undo = async move |transaction: &mut Transaction<'_>, output: Option<Bytes>| {
            let output = decode(&output.unwrap_or_default()).map_err(Abort::rejected)?;
            undo(transaction, output).await
        };
        self.carry_out(connection, of, undo).await
    }

    /// Runs the transaction of a request until it meets no conflict, or its time is up.
    async fn carry_out<T, F>(
        &self,
        connection: &mut Connection,
        of: Request,
        effect: F,
    ) -> Result<Guarded<T>, Error>
    where
        T: Serialize + DeserializeOwned,
        F: AsyncFnOnce(&mut Transaction<'_>, Option<Bytes>) -> Result<T, Abort> + Clone,
    {
        let name = format!("{} {}", connection.database_id(), self.tables.name());
        step_keys::check_unanswered(of, &name).map_err(|error| Error::Effect(error.into()))?;
        let began = Instant::now();
        let client = connection.begin_step();
        let mut conflicts = 0;
        let result = loop {
            match self.try_once(client, of, effect.clone()).await {
                Err(error) if error.is_conflict() && began.elapsed() < self.limits.lock_timeout => {
                    conflicts += 1;
                    let drawn = getrandom::u64().unwrap_or_default();
                    sleep(AFTER_CONFLICT.pause(conflicts, drawn)).await;
                }
                result => break result,
            }
        };
        connection.end_step(result.as_ref().err());
        if result.is_ok() {
            step_keys::note_answer(of, name);
        }
        result
    }

    async fn try_once<T, F>(
        &self,
        client: &mut Session,
        of: Request,
        effect: F,
    ) -> Result<Guarded<T>, Error>
    where
        T: Serialize + DeserializeOwned,
        F: AsyncFnOnce(&mut Transaction<'_>, Option<Bytes>) -> Result<T, Abort>,
    {
        let watch = client.transaction_watch();
        let mut transaction = self.begin(client, self.isolation_level, self.limits).await?;
        let mut heard = self.read_epoch(&transaction, of).await?;
        if heard.is_none_or(|heard| heard.epoch < of.epoch) {
            // The new epoch is committed in its own transaction, so that other transactions can
            // read it without waiting for the effect.
            transaction.rollback().await.map_err(|error| self.to_error(error))?;
            self.raise_epoch(client, of).await?;
            transaction = self.begin(client, self.isolation_level, self.limits).await?;
            heard = self.read_epoch(&transaction, of).await?;
        }
        let heard = heard.ok_or_else(|| Error::Odd("the row of an epoch is missing".to_owned()))?;
        let shield = format!("{SET_MARK}; {BEFORE_EFFECT}");
        let (row, shielded) = tokio::join!(
            biased;
            self.tables.lock_step(&transaction, of),
            transaction.batch_execute(&shield),
        );
        let row = row.map_err(|error| self.to_error(error))?;
        shielded.map_err(Error::Database)?;
        let mut memory = core::Barrier::recall(of, core::Recalled { heard, row });
        let output = match memory.admit(of) {
            Admission::Run(output) => output,
            Admission::Replay(answer) => {
                // The standbys may lack the first commit. They have it if they have this one.
                self.commit_step(transaction, &memory, of).await?;
                return Ok(replayed(of.key.op, answer));
            }
            Admission::Busy | Admission::Sealed | Admission::Stale { .. } => {
                return Ok(Guarded::Refused);
            }
        };
        let point = transaction.transaction().await;
        let mut point = point.map_err(|error| self.to_error(error))?;
        let result = watch.during(effect(&mut point, output)).await.ok_or(Error::Ended)?;
        let (answer, reply) = match result {
            Ok(value) => {
                let answer = Answer::Done(encode_output(&value)?);
                point.commit().await.map_err(Error::Database)?;
                (answer, Guarded::Done(value))
            }
            Err(Abort::Rejected(cause)) => {
                point.rollback().await.map_err(Error::Database)?;
                let answer = Answer::Rejected(truncate_cause(&cause));
                (answer.clone(), replayed(of.key.op, answer))
            }
            Err(Abort::Failed(error)) => return Err(error),
        };
        memory.finish(of, Some(answer));
        self.commit_step(transaction, &memory, of).await?;
        self.delete_ended(client, of, heard).await;
        Ok(reply)
    }

    async fn begin<'a>(
        &self,
        client: &'a mut Client,
        level: IsolationLevel,
        limits: Limits,
    ) -> Result<Transaction<'a>, Error> {
        let builder = client.build_transaction().isolation_level(level);
        let begun = builder.read_only(false).start().await;
        let transaction = begun.map_err(|error| self.to_error(error))?;
        limits.set(&transaction).await.map_err(|error| self.to_error(error))?;
        Ok(transaction)
    }

    async fn read_epoch(
        &self,
        transaction: &Transaction<'_>,
        of: Request,
    ) -> Result<Option<core::Heard>, Error> {
        let heard = self.tables.read_epoch(transaction, of.coordinator).await;
        heard.map_err(|error| self.to_error(error))
    }

    async fn raise_epoch(&self, client: &mut Client, of: Request) -> Result<(), Error> {
        let transaction = self.begin(client, IsolationLevel::ReadCommitted, self.limits).await?;
        self.tables.raise_epoch(&transaction, of).await.map_err(|error| self.to_error(error))?;
        commit_durably(transaction).await
    }

    /// Deletes the rows of ended sagas, once there are enough of them. The step is already
    /// committed at this point. If the deletion would have to wait too long for a step that is
    /// under way, a later saga tries again.
    async fn delete_ended(&self, client: &mut Client, of: Request, heard: core::Heard) {
        let few = of.age.oldest.0 < heard.oldest.0.saturating_add(FORGOTTEN_AT_ONCE);
        if few || !of.key.saga.0.is_multiple_of(TRIED_BY_ONE_OF) {
            return;
        }
        let lock_timeout = self.limits.lock_timeout / CLEANUP_TIMEOUT_DIVISOR;
        let forgotten = async {
            let limits = Limits { lock_timeout, ..self.limits };
            let transaction = self.begin(client, IsolationLevel::ReadCommitted, limits).await?;
            let done = self.tables.delete_ended(&transaction, of).await;
            done.map_err(|error| self.to_error(error))?;
            transaction.commit().await.map_err(Error::Commit)
        };
        if let Err(error) = forgotten.await {
            tracing::debug!("cannot delete the rows of ended sagas yet: {error}");
        }
    }

    /// Writes the new state of a step, and commits the transaction.
    async fn commit_step(
        &self,
        transaction: Transaction<'_>,
        memory: &core::Barrier,
        of: Request,
    ) -> Result<(), Error> {
        let update_step = async {
            let Some(row) = memory.row(of) else { return Ok(()) };
            self.tables.update_step(&transaction, of, row).await
        };
        let (unshielded, noted) =
            tokio::join!(biased; transaction.batch_execute(AFTER_EFFECT), update_step);
        unshielded.map_err(Error::Database)?;
        noted.map_err(|error| self.to_error(error))?;
        commit_durably(transaction).await
    }

    fn to_error(&self, error: impl Into<StatementError>) -> Error {
        match error.into() {
            StatementError::Database(error) => Error::of_statement(error, self.limits.lock_timeout),
            StatementError::Odd(what) => Error::Odd(what),
        }
    }
}

/// Commits a transaction, and waits for the synchronous standbys.
async fn commit_durably(transaction: Transaction<'_>) -> Result<(), Error> {
    transaction.batch_execute(DURABLE_COMMIT).await.map_err(Error::Database)?;
    transaction.commit().await.map_err(Error::Commit)
}

/// Encodes the output of a step, if it fits into the log of the saga.
fn encode_output<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, Error> {
    let bytes = encode(value).map_err(|error| Error::Unencodable(error.to_string()))?;
    if bytes.len() > PAYLOAD_BYTES_MAX {
        return Err(Error::TooLarge(bytes.len()));
    }
    Ok(bytes)
}
