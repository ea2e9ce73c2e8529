//! The errors of a database that takes part in transactions.

use std::{error::Error as StdError, time::Duration};

use consensus_core::{Outcome, transaction::TransactionId};
use tokio_postgres::error::SqlState;

use crate::{
    base::error::{Code, Error as NodeError},
    postgres::statements::{database_error_in, full_message, is_conflict},
    saga,
};

/// Why a branch was not prepared, committed or rolled back.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server allows no prepared transactions. That is its default.
    #[error(
        "the PostgreSQL server allows no prepared transactions, which this node needs; set \
         `max_prepared_transactions = 100` in its postgresql.conf, then restart the server"
    )]
    Disabled,
    /// The server has as many prepared transactions as it allows. The branch is rolled back.
    #[error(
        "the PostgreSQL server has as many prepared transactions as `max_prepared_transactions` \
         allows; call again, or allow more, and look for old ones in pg_prepared_xacts"
    )]
    TooMany,
    /// The transaction is committed, but its branch in the database is not, and is gone.
    #[error(
        "the transaction {id} is committed, but the database has lost its changes: its \
         prepared transaction was rolled back by hand, or the server was replaced by one that \
         lacked it; make the changes by hand, then run: {confirmation}"
    )]
    RolledBack {
        /// The transaction.
        id: TransactionId,
        /// The statement that says that the changes were made by hand.
        confirmation: String,
    },
    /// The closure has ended the transaction that it was given.
    #[error(
        "the closure has ended the database's transaction itself; leave out COMMIT and ROLLBACK, \
         and return Err(Abort::rejected(..)) to abort"
    )]
    Ended,
    /// The closure panicked. The branch is rolled back.
    #[error("the closure panicked, so its changes in the database were rolled back")]
    Panicked,
    /// An error that the closure returned. The branch is rolled back.
    #[error("the changes in the database were rolled back: {0}")]
    Failed(#[source] Box<dyn StdError + Send + Sync>),
    /// The server refused a statement, or could not be reached.
    #[error("a database statement failed: {}", full_message(.0))]
    Database(#[source] tokio_postgres::Error),
    /// The server has not answered in time.
    #[error("the database did not answer within {0:?}")]
    Late(Duration),
    /// No host has accepted a connection, or only a standby has.
    #[error("cannot connect to the database: {0}")]
    Unreachable(String),
    /// The server answers, but its commits wait for a synchronous standby.
    #[error("the synchronous standby of the database confirms no commits; start it, or replace it")]
    Unreplicated,
    /// Another cluster with the same names uses the database, or has left prepared branches there.
    #[error("the database belongs to another cluster with the same name: {0}")]
    OtherCluster(&'static str),
    /// This node cannot tell yet whether the database belongs to its cluster.
    #[error("this node has not met a majority of its cluster yet; start the other nodes")]
    NoMajority,
}

impl Error {
    /// Converts the error of `PREPARE TRANSACTION`.
    pub(super) fn of_prepare(error: tokio_postgres::Error) -> Self {
        // The code is the same when the server's memory is exhausted. The file tells them apart.
        let is_limit = error.as_db_error().is_some_and(|error| {
            *error.code() == SqlState::OUT_OF_MEMORY && error.file() == Some("twophase.c")
        });
        if is_limit { Self::TooMany } else { Self::Database(error) }
    }

    /// Converts an error that the closure returned. An error of the database may be inside another
    /// one, because `map_err(Abort::failed)` takes any error.
    pub(super) fn of_closure(error: saga::postgres::Error) -> Self {
        match error {
            saga::postgres::Error::Database(error) => Self::Database(error),
            saga::postgres::Error::Effect(error) => match error.downcast() {
                Ok(error) => Self::Database(*error),
                Err(error) => Self::Failed(error),
            },
            error => Self::Failed(error.into()),
        }
    }

    /// Returns whether another transaction was in the way. The server has then rolled back the
    /// branch.
    pub(super) fn is_conflict(&self) -> bool {
        database_error_in(self).is_some_and(is_conflict)
    }
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Database(error)
    }
}

impl From<Error> for NodeError {
    fn from(error: Error) -> Self {
        let code = match error {
            Error::Disabled | Error::OtherCluster(_) => Code::Config,
            Error::NoMajority => Code::Starting,
            Error::TooMany => Code::Busy,
            Error::RolledBack { .. } => Code::UnknownTransaction,
            Error::Late(_) | Error::Unreplicated => Code::Deadline,
            Error::Ended
            | Error::Panicked
            | Error::Failed(_)
            | Error::Database(_)
            | Error::Unreachable(_) => Code::Application,
        };
        Self::new(code, error.to_string()).having(Outcome::Unknown)
    }
}
