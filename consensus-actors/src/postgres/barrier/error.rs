//! The errors of the barrier.

use std::{any::Any, error::Error as StdError, time::Duration};

use actix_web::{HttpResponse, ResponseError, http::StatusCode};
use tokio_postgres::error::SqlState;

use crate::{
    postgres::statements::{
        database_error_in, full_message, is_about_server, is_conflict, is_worth_repeating,
    },
    saga::{Guarded, PAYLOAD_BYTES_MAX, StepOutcome, Undo},
};

/// Why a step was neither carried out nor refused. The outcome is unknown: the step is requested
/// again, and the barrier then finds whatever was committed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A transaction for the same step, or of an executor that was replaced, took too long.
    #[error(
        "another transaction for the step, or of an executor that was replaced, did not end within \
         {0:?}; nothing was done, so send the request again"
    )]
    Busy(Duration),
    /// The barrier's tables do not exist.
    #[error(
        "the tables of the barrier are missing; call Barrier::create at the start, or run what \
         Barrier::ddl returns: {0}"
    )]
    NoTables(String),
    /// The database refused a statement, or could not be reached.
    #[error("a database statement failed: {}", full_message(.0))]
    Database(#[source] tokio_postgres::Error),
    /// The connection ended while the transaction was being committed.
    #[error(
        "it is unknown whether the transaction was committed; send the request again: {}",
        full_message(.0)
    )]
    Commit(#[source] tokio_postgres::Error),
    /// An error that the effect reported.
    #[error("the effect failed and was rolled back: {0}")]
    Effect(#[source] Box<dyn StdError + Send + Sync>),
    /// The effect has ended the transaction that it was given. Its connection is closed.
    #[error(
        "the closure has ended the database's transaction itself; leave out COMMIT and ROLLBACK, \
         and use a savepoint or return Err(Abort::rejected(..))"
    )]
    Ended,
    /// The output of a step cannot be encoded.
    #[error("the output of the step cannot be encoded, so the step was rolled back: {0}")]
    Unencodable(String),
    /// The output of a step is too large for the log of its saga.
    #[error(
        "the output of the step takes {0} bytes, more than {PAYLOAD_BYTES_MAX}, so the step was \
         rolled back; store the data elsewhere, and return a reference to it"
    )]
    TooLarge(usize),
    /// A number that does not fit into the tables, or a row that the barrier did not write.
    #[error("the barrier cannot use its tables: {0}")]
    Odd(String),
    /// No host has accepted a connection.
    #[error("cannot connect to the database: {0}")]
    Unreachable(String),
}

impl Error {
    /// Returns whether the server has rolled the step back in favour of a concurrent transaction.
    pub(super) fn is_conflict(&self) -> bool {
        database_error_in(self).is_some_and(is_worth_repeating)
    }

    /// Returns whether the server is gone or takes no writes.
    pub(super) fn blames_server(&self) -> bool {
        database_error_in(self).is_some_and(is_about_server)
    }

    /// Converts an error of one of the barrier's own statements.
    pub(super) fn of_statement(error: tokio_postgres::Error, lock_timeout: Duration) -> Self {
        match error.code() {
            Some(&SqlState::LOCK_NOT_AVAILABLE) => Self::Busy(lock_timeout),
            Some(&SqlState::UNDEFINED_TABLE | &SqlState::UNDEFINED_COLUMN) => {
                Self::NoTables(full_message(&error))
            }
            _ => Self::Database(error),
        }
    }
}

/// The outcome is unknown: see [`Error`].
impl<T> From<Result<Guarded<T>, Error>> for StepOutcome<T> {
    fn from(result: Result<Guarded<T>, Error>) -> Self {
        match result {
            Ok(guarded) => guarded.into(),
            Err(error) => Self::unknown(error),
        }
    }
}

impl From<Result<Guarded<()>, Error>> for Undo {
    fn from(result: Result<Guarded<()>, Error>) -> Self {
        StepOutcome::from(result).into()
    }
}

/// The response is one that a step treats as an unknown outcome.
impl ResponseError for Error {
    fn status_code(&self) -> StatusCode {
        match self {
            Self::Busy(_)
            | Self::Database(_)
            | Self::Commit(_)
            | Self::Effect(_)
            | Self::Unreachable(_) => StatusCode::SERVICE_UNAVAILABLE,
            Self::NoTables(_)
            | Self::Ended
            | Self::Unencodable(_)
            | Self::TooLarge(_)
            | Self::Odd(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    fn error_response(&self) -> HttpResponse {
        // The message of the database may contain details that the caller must not see.
        tracing::warn!("a step is answered with {}: {self}", self.status_code());
        HttpResponse::build(self.status_code()).finish()
    }
}

/// Aborts an effect, and rolls back all its changes.
#[derive(Debug)]
pub enum Abort {
    /// Refuses for good, with the reason: the step of a saga is rejected, and a transaction is
    /// aborted.
    Rejected(String),
    /// Aborts only this attempt. The same request may be tried again.
    Failed(Error),
}

impl Abort {
    /// Refuses for good: `return Err(Abort::rejected("none left"))`.
    ///
    /// If `cause` is an error of the database that may pass, such as a conflict, only this attempt
    /// is aborted.
    pub fn rejected(cause: impl ToString + 'static) -> Self {
        let text = cause.to_string();
        let cause: Box<dyn Any> = Box::new(cause);
        match cause.downcast::<tokio_postgres::Error>() {
            Ok(error) if is_conflict(&error) || is_about_server(&error) => Self::from(*error),
            Ok(_) | Err(_) => Self::Rejected(text),
        }
    }

    /// Aborts this attempt: `rate().await.map_err(Abort::failed)?`.
    pub fn failed(error: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        Self::Failed(Error::Effect(error.into()))
    }
}

/// A failed statement is not a refusal, unless the program says so. The reason may be a violated
/// constraint, but also a deadlock or a server that is stopping.
impl From<tokio_postgres::Error> for Abort {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Failed(Error::Database(error))
    }
}
