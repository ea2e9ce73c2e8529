//! A PostgreSQL database that takes part in transactions: its rows and the states of replicated
//! groups change together, or not at all.
//!
//! This module requires the feature `postgres`. Statements use [`tokio_postgres`], in the version
//! that this module re-exports. The server must allow prepared transactions:
//! `max_prepared_transactions = 100` in its `postgresql.conf`.
//!
//! ```no_run
//! use consensus_actors::{
//!     Family,
//!     prelude::*,
//!     transaction::postgres::{Abort, tokio_postgres::Transaction},
//! };
//!
//! # #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
//! # #[replica(keyed = String)]
//! # struct Account { cents: u64 }
//! # #[replicated]
//! # impl Account {
//! #     #[command(tx)] fn withdraw(&mut self, cents: u64) -> Result<u64, String> {
//! #         self.cents = self.cents.checked_sub(cents).ok_or("too little")?; Ok(self.cents)
//! #     }
//! # }
//! # fn main() {}
//! # async fn example(node: Node, bank: Family<Account>) -> consensus_actors::Result {
//! let ledger = node.postgres("ledger", "host=localhost user=bank").await?;
//! let (left, total) = bank
//!     .transaction()
//!     .call(bank.at("alice").withdraw(30))
//!     .branch(ledger.transaction(async |db: &mut Transaction<'_>| {
//!         let add = "UPDATE account SET cents = cents + 30 WHERE name = 'bob' RETURNING cents";
//!         let row = db.query_opt(add, &[]).await?;
//!         let row = row.ok_or_else(|| Abort::rejected("bob has no account"))?;
//!         Ok(row.get::<_, i64>(0))
//!     }))
//!     .commit()
//!     .await?;
//! # Ok(())
//! # }
//! ```
//!
//! # What holds
//!
//! * Transactions are atomic, whichever process fails. The server prepares the branch
//!   (`PREPARE TRANSACTION`), the home group decides, and then the server commits it or rolls it
//!   back. A row that is part of the branch tells later whether it was committed.
//! * In the database, branches are `SERIALIZABLE`, unless you
//!   [choose](Connecting::isolation_level) another level.
//! * A transaction returns when the database has committed, or has not answered for two seconds.
//!   Until it has, a plain `SELECT` returns the old rows, and `SELECT .. FOR SHARE` waits.
//! * If the server has synchronous standbys, a branch counts as prepared or ended only when they
//!   have that, even if a timeout or an operator has cancelled the wait.
//! * A prepared branch keeps its locks until the decision is known. If the home group has no
//!   leader, that may take long. The locks survive a restart of the server.
//!
//! # What does not
//!
//! The changes are only as durable as the setup of the database. If a lagging replica becomes the
//! primary, it may lack prepared branches of committed transactions. A node reports them as errors.
//! It may also have a branch prepared again that was committed, and whose decision is forgotten.
//! A node rolls that back, and logs an error.

mod branch;
mod connecting;
mod error;
mod names;
mod opener;
mod outcomes;
mod owner;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use consensus_core::transaction::{Decision, TransactionId};
use tokio::time::timeout;
pub use tokio_postgres;
use tokio_postgres::{Client, IsolationLevel, error::SqlState, types::Type};

use self::{branch::into_vote, opener::Opener};
pub use self::{connecting::Connecting, error::Error};
pub use super::barrier::Abort;
use super::{
    connection::Pool,
    statements::{Limits, REFUSE_READ_ONLY_SERVER, SessionMode},
};
use crate::{
    base::{
        error::{Code, Error as NodeError, Result as NodeResult},
        sync::lock,
    },
    group::calls::encoding::decode,
    transactions::{
        participant,
        participant::{BranchInfo, ParticipantFuture, Vote},
    },
};

/// How long the server may take to commit a branch, to roll it back, or to list branches. Then the
/// connection is closed, and the request is repeated later.
const TIME_LIMIT: Duration = Duration::from_secs(10);

/// A PostgreSQL database that takes part in transactions. [`Node::postgres`](crate::Node::postgres)
/// connects it to a node.
///
/// A request of [`Service::call`](crate::transactions::Service::call) is a text of SQL statements without values.
/// For all others, use [`Service::transaction`](crate::transactions::Service::transaction).
#[derive(Clone)]
pub struct Participant {
    shared: Arc<Shared>,
}

struct Shared {
    name: String,
    limits: Limits,
    isolation_level: IsolationLevel,
    /// The connections for the statements of branches.
    branches: Pool<Opener>,
    /// The connections that end branches. They are separate, because statements may wait for locks
    /// that only the end of another branch releases.
    endings: Pool<Opener>,
    /// Whether the end of a branch has failed, and the standbys have not been checked since then.
    has_failed_ending: AtomicBool,
    /// Whether the server had standbys at the last check, and waited for none of them.
    has_only_asynchronous_standbys: AtomicBool,
    /// The names of the branches that this process has prepared and not ended.
    prepared: Mutex<BTreeMap<TransactionId, String>>,
    /// The names that cannot be read, and were reported.
    unreadable: Mutex<BTreeSet<String>>,
}

impl std::fmt::Debug for Participant {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Participant").field("name", &self.shared.name).finish_non_exhaustive()
    }
}

impl Participant {
    /// The statements that create the participant's table, for programs with their own migrations.
    /// The node runs them if the table does not exist.
    pub const DDL: &'static str = outcomes::DDL;

    /// Commits the prepared branch of a transaction. Does nothing if it was committed before. The
    /// node does this when the transaction is committed.
    ///
    /// # Errors
    /// [`Error::RolledBack`] if the branch was rolled back. After other errors, repeat it.
    pub async fn commit_prepared(&self, id: TransactionId) -> Result<(), Error> {
        self.end_in_time(id, Decision::Commit).await
    }

    /// Rolls back the prepared branch of a transaction. Does nothing if there is none. The node
    /// does this when the transaction is aborted.
    ///
    /// # Errors
    /// If the branch may still be there. Then repeat it.
    pub async fn rollback_prepared(&self, id: TransactionId) -> Result<(), Error> {
        self.end_in_time(id, Decision::Abort).await
    }

    async fn end_in_time(&self, id: TransactionId, decision: Decision) -> Result<(), Error> {
        let ended = self.within_time_limit(self.end(id, decision)).await;
        self.shared.has_failed_ending.fetch_or(ended.is_err(), Relaxed);
        ended
    }

    async fn end(&self, id: TransactionId, decision: Decision) -> Result<(), Error> {
        let shared = &*self.shared;
        let connection = shared.endings.connection().await?;
        let outcomes = shared.endings.opener().outcomes();
        let client = &*connection;
        let known = lock(&shared.prepared).remove(&id);
        let name = match known {
            Some(name) => Some(name),
            None => list(client, &outcomes.names.prefix_of(id)).await?.pop(),
        };
        let is_ended = match name {
            Some(name) => {
                // The log comes first: the answer to the rollback may be lost.
                if decision == Decision::Abort && outcomes.precedes_failover(client, &name).await? {
                    tracing::error!(
                        participant = %shared.name, transaction = %id,
                        "a branch without a decision is rolled back after a failover of the \
                         database; if the old primary had committed it, its changes are lost: \
                         compare the database with the groups"
                    );
                }
                end_prepared(client, &name, decision).await?
            }
            None => false,
        };
        // An aborted branch may never have been prepared.
        let is_lost =
            !is_ended && decision == Decision::Commit && !outcomes.is_committed(client, id).await?;
        // This also keeps a former primary from reporting the branches of its successor as lost.
        outcomes.await_standbys(client).await?;
        if is_lost {
            let confirmation = outcomes.confirmation(id);
            let error = Error::RolledBack { id, confirmation };
            tracing::error!(participant = %shared.name, transaction = %id, "{error}");
            return Err(error);
        }
        connection.keep();
        Ok(())
    }

    async fn list_in_doubt(&self) -> Result<Vec<BranchInfo>, Error> {
        let shared = &*self.shared;
        let connection = shared.endings.connection().await?;
        let outcomes = shared.endings.opener().outcomes();
        check_is_writable(&connection).await?;
        let is_asynchronous = has_only_asynchronous_standbys(&connection).await;
        shared.has_only_asynchronous_standbys.store(is_asynchronous, Relaxed);
        if shared.has_failed_ending.load(Relaxed) {
            let confirmed = timeout(TIME_LIMIT / 2, outcomes.await_standbys(&connection)).await;
            confirmed.map_err(|_| Error::Unreplicated)??;
            shared.has_failed_ending.store(false, Relaxed);
        }
        let names = list(&connection, &outcomes.names.prefix()).await?;
        let mut in_doubt = Vec::new();
        let mut unreadable = BTreeSet::new();
        for name in names {
            match outcomes.names.parse(&name) {
                Some(branch) => in_doubt.push(branch),
                None => {
                    unreadable.insert(name);
                }
            }
        }
        let reported = std::mem::replace(&mut *lock(&shared.unreadable), unreadable.clone());
        for name in unreadable.difference(&reported) {
            tracing::error!(
                participant = %shared.name,
                "the prepared transaction {name:?} has a name that this program cannot read, so it \
                 keeps its locks; end it with COMMIT PREPARED or ROLLBACK PREPARED"
            );
        }
        match outcomes.delete_old(&connection).await {
            Ok(()) => connection.keep(),
            Err(error) => {
                let error = Error::Database(error);
                tracing::debug!(participant = %shared.name, "cannot delete old outcomes: {error}");
            }
        }
        // An old connection keeps working when the server refuses new ones, as after a change of
        // the password. That must be reported, but must not keep branches from being ended.
        if in_doubt.is_empty() && shared.branches.is_empty() {
            shared.branches.connection().await?.keep();
        }
        Ok(in_doubt)
    }

    async fn within_time_limit<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        timeout(TIME_LIMIT, work).await.unwrap_or_else(|_| {
            // If the server hangs, each further connection to it would take as long to fail.
            self.shared.branches.close_idle_connections();
            self.shared.endings.close_idle_connections();
            Err(Error::Late(TIME_LIMIT))
        })
    }
}

async fn check_is_writable(client: &Client) -> Result<(), Error> {
    let SessionMode { is_standby, is_read_only } = SessionMode::of(client).await?;
    if is_standby {
        let reason = "only a standby answers; promote it, or name the primary in `host`";
        return Err(Error::Unreachable(reason.to_owned()));
    }
    if is_read_only {
        client.batch_execute(REFUSE_READ_ONLY_SERVER).await?;
    }
    Ok(())
}

async fn has_only_asynchronous_standbys(client: &Client) -> bool {
    // An ordinary role sees only the process and the name of each receiver of the server's log.
    let question = "SELECT FROM pg_stat_replication \
        WHERE current_setting('synchronous_standby_names') = '' \
        AND application_name NOT IN ('pg_basebackup', 'pg_receivewal') \
        AND NOT EXISTS (SELECT FROM pg_replication_slots \
            WHERE active_pid = pid AND slot_type = 'logical')";
    // Some managed servers hide these views.
    client.query_typed(question, &[]).await.is_ok_and(|standbys| !standbys.is_empty())
}

/// Commits a prepared branch or rolls it back. Returns `false` if there is none.
async fn end_prepared(client: &Client, name: &str, decision: Decision) -> Result<bool, Error> {
    let statement = match decision {
        Decision::Commit => format!("COMMIT PREPARED '{name}'"),
        Decision::Abort => format!("ROLLBACK PREPARED '{name}'"),
    };
    match client.batch_execute(&statement).await {
        Ok(()) => Ok(true),
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_OBJECT) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns the names of the database's prepared branches that begin with `prefix`.
async fn list(client: &Client, prefix: &str) -> Result<Vec<String>, Error> {
    let statement = "SELECT gid FROM pg_prepared_xacts \
                     WHERE database = current_database() AND left(gid, length($1)) = $1";
    let rows = client.query_typed(statement, &[(&prefix as _, Type::TEXT)]).await?;
    Ok(rows.iter().map(|row| row.try_get(0)).collect::<Result<_, _>>()?)
}

impl participant::Participant for Participant {
    fn prepare(&self, info: BranchInfo, request: Bytes) -> ParticipantFuture<'_, NodeResult<Vote>> {
        Box::pin(async move {
            let statements: String = decode(&request)
                .map_err(|error| NodeError::new(Code::InvalidArgument, error.message()))?;
            into_vote(self.run_text(info, &statements).await)
        })
    }

    fn commit(&self, id: TransactionId) -> ParticipantFuture<'_, NodeResult> {
        Box::pin(async move { Ok(self.commit_prepared(id).await?) })
    }

    fn abort(&self, id: TransactionId) -> ParticipantFuture<'_, NodeResult> {
        Box::pin(async move { Ok(self.rollback_prepared(id).await?) })
    }

    fn in_doubt(&self) -> ParticipantFuture<'_, NodeResult<Vec<BranchInfo>>> {
        Box::pin(async move { Ok(self.within_time_limit(self.list_in_doubt()).await?) })
    }

    fn warning(&self) -> Option<String> {
        let warning = "all standbys of the database are asynchronous, so a failover can lose the \
                       rows of committed transactions; set `synchronous_standby_names`";
        self.shared.has_only_asynchronous_standbys.load(Relaxed).then(|| warning.to_owned())
    }
}
