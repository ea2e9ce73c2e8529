//! Opens the connections that a program passes to its barrier.

use std::{fmt, sync::Arc};

use tokio_postgres::Config;

use super::{Connection, Error};
use crate::{
    base::error::{Code, Error as NodeError, Result as NodeResult},
    net::postgres::{Dialer, Options},
};

/// A database, as a connection string of libpq describes it.
///
/// Unlike [`tokio_postgres::connect`], it has libpq's options and TLS, and turns to the next host if
/// one hangs. Its clones remember together which host has answered last, so create it only once.
#[derive(Clone)]
pub struct Database(Arc<Dialer>);

impl Database {
    /// Reads a connection string, `host=localhost user=shop` or a URL. It does not connect yet.
    ///
    /// # Errors
    /// [`Code::Config`] if the string is invalid, or if a file that it names cannot be used.
    pub fn new(connection_string: &str) -> NodeResult<Self> {
        Self::configured(connection_string, |_| {})
    }

    /// Reads a connection string, and lets `change` complete it, for example with a password.
    ///
    /// # Errors
    /// Those of [`Self::new`].
    pub fn configured(
        connection_string: &str,
        change: impl FnOnce(&mut Config),
    ) -> NodeResult<Self> {
        let invalid = |reason| {
            NodeError::new(Code::Config, format!("the connection string is invalid: {reason}"))
        };
        let mut options = Options::parse(connection_string).map_err(invalid)?;
        change(&mut options.config);
        Dialer::new(options, None).map(Self).map_err(invalid)
    }

    /// Opens a connection, which works as long as the caller's runtime does.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if no host accepts the connection.
    pub async fn connect(&self) -> Result<Connection, Error> {
        self.0.connect(None).await.map_err(Error::Unreachable)
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").finish_non_exhaustive()
    }
}
