//! The tables of the barrier, and the conversion between their rows and the types of the core.

use bytes::Bytes;
use consensus_core::saga::{Answer, CoordinatorId, Epoch, Heard, Place, Progress, Request, Row};
use tokio_postgres::{Client, Transaction, types::Type};

use crate::postgres::statements::{creating, quoted};

const ABSENT: &str = "absent";
const DONE: &str = "done";
const REJECTED: &str = "rejected";

/// The statements for the tables of one schema.
///
/// Each step takes a shared lock on the row of its coordinator. A statement that changes the row
/// waits until no step holds this lock. Row locks are not queued: while new steps arrive, the
/// statement would wait, and later all of them would wait for it. So each transaction first takes
/// an advisory lock of the coordinator, and advisory locks are granted in order. The row locks are
/// still needed, because services of the first release take no other locks.
#[derive(Clone, Debug)]
pub(super) struct Tables {
    /// The name of the table of epochs. Its object identifier is the first key of the advisory
    /// locks.
    epochs: String,
    create: String,
    ddl: String,
    read_epoch: String,
    raise_epoch: String,
    lock_step: String,
    update_step: String,
    raise_oldest: String,
    delete_ended: String,
}

impl Tables {
    pub(super) fn new(schema: Option<&str>) -> Self {
        let schema = schema.map(quoted);
        let place = schema.as_ref().map(|name| format!("{name}.")).unwrap_or_default();
        let barrier = format!("{place}saga_barrier");
        let epoch = format!("{place}saga_epoch");
        let known = format!("CHECK (%s IN ('{ABSENT}', '{DONE}', '{REJECTED}'))");
        let action = known.replace("%s", "action");
        let undo = known.replace("%s", "undo");
        let schema = schema.map(|name| format!("CREATE SCHEMA IF NOT EXISTS {name};\n"));
        let ddl = format!(
            "{}CREATE TABLE IF NOT EXISTS {epoch} (
    coordinator text PRIMARY KEY,
    epoch bigint NOT NULL,
    oldest bigint NOT NULL DEFAULT 0
);
CREATE TABLE IF NOT EXISTS {barrier} (
    coordinator text NOT NULL,
    place bigint NOT NULL,
    step integer NOT NULL,
    saga uuid NOT NULL,
    round bigint NOT NULL DEFAULT 0,
    action text NOT NULL DEFAULT '{ABSENT}' {action},
    answer bytea NOT NULL DEFAULT '',
    undo_round bigint NOT NULL DEFAULT 0,
    undo text NOT NULL DEFAULT '{ABSENT}' {undo},
    undo_answer bytea NOT NULL DEFAULT '',
    PRIMARY KEY (coordinator, place, step)
);
",
            schema.unwrap_or_default()
        );
        // The lock of a coordinator in this schema. Its locks in other schemas of the database are
        // different.
        let lock = "$2::regclass::oid::int4, $3";
        Self {
            create: creating(&ddl),
            ddl,
            read_epoch: format!(
                "WITH queued AS MATERIALIZED (SELECT pg_advisory_xact_lock_shared({lock})) \
                 SELECT epoch, oldest FROM queued, {epoch} AS known \
                 WHERE coordinator = $1 FOR SHARE OF known"
            ),
            raise_epoch: format!(
                "WITH queued AS MATERIALIZED (SELECT pg_advisory_xact_lock({lock})) \
                 INSERT INTO {epoch} AS known (coordinator, epoch) SELECT $1, $4 FROM queued \
                 ON CONFLICT (coordinator) DO UPDATE SET epoch = excluded.epoch \
                 WHERE known.epoch < excluded.epoch"
            ),
            // This statement locks the row of the step, whether the row existed or not. Other
            // transactions that need the row wait, and then read it as it was committed.
            lock_step: format!(
                "INSERT INTO {barrier} AS known (coordinator, place, step, saga) \
                 VALUES ($1, $2, $3, $4::uuid) \
                 ON CONFLICT (coordinator, place, step) DO UPDATE SET step = known.step \
                 RETURNING round, action, answer, undo_round, undo, undo_answer"
            ),
            // The row exists. But an `UPDATE` would search for it, and `SERIALIZABLE` would then
            // see conflicts between all steps whose rows share a page of the index.
            update_step: format!(
                "INSERT INTO {barrier} (coordinator, place, step, saga) \
                 VALUES ($1, $2, $3, $10::uuid) ON CONFLICT (coordinator, place, step) \
                 DO UPDATE SET round = $4, action = $5, answer = $6, undo_round = $7, undo = $8, \
                 undo_answer = $9"
            ),
            raise_oldest: format!(
                "WITH queued AS MATERIALIZED (SELECT pg_advisory_xact_lock({lock})) \
                 UPDATE {epoch} SET oldest = $4 FROM queued WHERE coordinator = $1 AND oldest < $4"
            ),
            delete_ended: format!("DELETE FROM {barrier} WHERE coordinator = $1 AND place < $2"),
            epochs: epoch,
        }
    }

    /// Returns a name that tells these tables from those of another schema.
    pub(super) fn name(&self) -> &str {
        &self.epochs
    }

    pub(super) fn ddl(&self) -> &str {
        &self.ddl
    }

    /// Creates whatever does not exist. The statements are sent together, and so are one
    /// transaction.
    pub(super) async fn create(&self, client: &Client) -> Result<(), tokio_postgres::Error> {
        client.batch_execute(&self.create).await
    }

    /// Returns the latest known epoch. No later epoch can be written before this transaction ends.
    /// So an executor that is being replaced commits before that, or not at all.
    pub(super) async fn read_epoch(
        &self,
        transaction: &Transaction<'_>,
        coordinator: CoordinatorId,
    ) -> Result<Option<Heard>, StatementError> {
        let name = named(coordinator);
        let lock = lock(coordinator);
        let values =
            [(&name as _, Type::TEXT), (&self.epochs as _, Type::TEXT), (&lock as _, Type::INT4)];
        let found = transaction.query_typed_opt(&self.read_epoch, &values).await?;
        let heard = found.map(|row| {
            let epoch = Epoch(number(row.try_get::<_, i64>(0)?, "an epoch")?);
            let oldest = Place(number(row.try_get::<_, i64>(1)?, "a place")?);
            Ok(Heard { epoch, oldest })
        });
        heard.transpose()
    }

    /// Writes the epoch of a request.
    pub(super) async fn raise_epoch(
        &self,
        transaction: &Transaction<'_>,
        of: Request,
    ) -> Result<(), StatementError> {
        self.change(transaction, &self.raise_epoch, of, signed(of.epoch.0, "epoch")?).await
    }

    /// Waits for the lock on the row of a step, and returns the state of the step.
    pub(super) async fn lock_step(
        &self,
        transaction: &Transaction<'_>,
        of: Request,
    ) -> Result<Row, StatementError> {
        let (name, place, step) = row_of(of)?;
        let saga = format!("{:032x}", of.key.saga.0);
        let values = [
            (&name as _, Type::TEXT),
            (&place as _, Type::INT8),
            (&step as _, Type::INT4),
            (&saga as _, Type::TEXT),
        ];
        let row = transaction.query_typed_one(&self.lock_step, &values).await?;
        Ok(Row {
            round: number(row.try_get::<_, i64>(0)?, "a round")?,
            action: progress(row.try_get(1)?, row.try_get(2)?)?,
            undo_round: number(row.try_get::<_, i64>(3)?, "a round")?,
            undo: progress(row.try_get(4)?, row.try_get(5)?)?,
        })
    }

    /// Writes the new state of a step.
    pub(super) async fn update_step(
        &self,
        transaction: &Transaction<'_>,
        of: Request,
        row: &Row,
    ) -> Result<(), StatementError> {
        let (name, place, step) = row_of(of)?;
        let saga = format!("{:032x}", of.key.saga.0);
        let round = i64::from(row.round);
        let undo_round = i64::from(row.undo_round);
        let (action, answer) = written(&row.action);
        let (undo, undo_answer) = written(&row.undo);
        let values = [
            (&name as _, Type::TEXT),
            (&place as _, Type::INT8),
            (&step as _, Type::INT4),
            (&round as _, Type::INT8),
            (&action as _, Type::TEXT),
            (&answer as _, Type::BYTEA),
            (&undo_round as _, Type::INT8),
            (&undo as _, Type::TEXT),
            (&undo_answer as _, Type::BYTEA),
            (&saga as _, Type::TEXT),
        ];
        transaction.execute_typed(&self.update_step, &values).await?;
        Ok(())
    }

    /// Deletes the rows of sagas that have ended according to the request. From then on, requests
    /// of these sagas are refused. Transactions that were admitted earlier commit first.
    pub(super) async fn delete_ended(
        &self,
        transaction: &Transaction<'_>,
        of: Request,
    ) -> Result<(), StatementError> {
        let name = named(of.coordinator);
        let oldest = signed(of.age.oldest.0, "place")?;
        self.change(transaction, &self.raise_oldest, of, oldest).await?;
        let values = [(&name as _, Type::TEXT), (&oldest as _, Type::INT8)];
        transaction.execute_typed(&self.delete_ended, &values).await?;
        Ok(())
    }

    /// Changes the row of a coordinator, after all steps that were admitted earlier.
    async fn change(
        &self,
        transaction: &Transaction<'_>,
        statement: &str,
        of: Request,
        value: i64,
    ) -> Result<(), StatementError> {
        let name = named(of.coordinator);
        let lock = lock(of.coordinator);
        let values = [
            (&name as _, Type::TEXT),
            (&self.epochs as _, Type::TEXT),
            (&lock as _, Type::INT4),
            (&value as _, Type::INT8),
        ];
        transaction.execute_typed(statement, &values).await?;
        Ok(())
    }
}

/// Why one of the barrier's own statements failed.
pub(super) enum StatementError {
    Database(tokio_postgres::Error),
    Odd(String),
}

impl From<tokio_postgres::Error> for StatementError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Database(error)
    }
}

fn named(coordinator: CoordinatorId) -> String {
    format!("{:016x}", coordinator.0)
}

/// Returns the second key of the coordinator's advisory lock. Two coordinators with the same key
/// wait for each other, but nothing else goes wrong.
fn lock(coordinator: CoordinatorId) -> i32 {
    (coordinator.0 ^ (coordinator.0 >> 32)) as i32
}

fn row_of(of: Request) -> Result<(String, i64, i32), StatementError> {
    let place = signed(of.age.place.0, "place")?;
    Ok((named(of.coordinator), place, i32::from(of.key.step.0)))
}

fn signed(value: u64, what: &str) -> Result<i64, StatementError> {
    let too_large = |_| StatementError::Odd(format!("the {what} {value} is too large"));
    i64::try_from(value).map_err(too_large)
}

fn number<T: TryFrom<i64>>(value: i64, what: &str) -> Result<T, StatementError> {
    T::try_from(value).map_err(|_| StatementError::Odd(format!("{what} is {value}")))
}

fn progress(name: &str, answer: &[u8]) -> Result<Progress, StatementError> {
    let answer = Bytes::copy_from_slice(answer);
    match name {
        ABSENT => Ok(Progress::Absent),
        DONE => Ok(Progress::Answered(Answer::Done(answer))),
        REJECTED => Ok(Progress::Answered(Answer::Rejected(answer))),
        _ => Err(StatementError::Odd(format!("a step is {name:?}"))),
    }
}

/// Returns a state as it is written in a row. `Running` is written as absent, because other
/// transactions never see it.
fn written(progress: &Progress) -> (&'static str, &[u8]) {
    match progress {
        Progress::Absent | Progress::Running => (ABSENT, &[]),
        Progress::Answered(Answer::Done(answer)) => (DONE, answer),
        Progress::Answered(Answer::Rejected(answer)) => (REJECTED, answer),
    }
}
