//! Opens the connections that a program passes to its barrier.

use std::{
    fmt,
    ops::{Deref, DerefMut},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::timeout;
use tokio_postgres::{Client, Config};

use super::Error;
use crate::{
    base::{
        error::{Code, Error as NodeError, Result as NodeResult},
        sync::lock,
    },
    postgres::connection::{Dialer, Lease, Open, Options, Pool, Session},
};

/// The default limit of connections. Several processes then fit into a server's default of 100.
const CONNECTIONS: usize = 20;

/// How long a caller waits for a connection that another one uses.
const WAIT_MAX: Duration = Duration::from_secs(10);

static NEXT_DATABASE_ID: AtomicU64 = AtomicU64::new(0);

/// A pool of connections to a database, as a connection string of libpq describes it.
///
/// Unlike [`tokio_postgres::connect`], it has libpq's options and TLS, and turns to the next host if
/// one hangs. Its clones share their connections, so create it only once.
#[derive(Clone)]
pub struct Database(Pool<Opener>);

#[derive(Clone)]
struct Opener {
    dialer: Arc<Dialer>,
    database_id: u64,
}

impl Open for Opener {
    type Error = String;

    async fn open(&self) -> Result<Session, String> {
        self.dialer.connect(None).await
    }
}

/// A connection to a database, which dereferences to a client of [`tokio_postgres`].
///
/// If its last use was a call of a [`Barrier`](super::Barrier) that returned `Ok`, dropping it
/// resets its session and returns it to its pool. Otherwise that cancels its statement and closes its socket.
///
/// If the server stops waiting for its synchronous standby during a commit, the connection closes,
/// so that the commit returns an error. Other clients hide that, which is why a barrier takes none.
pub struct Connection {
    /// `None` only while this is dropped.
    lease: Option<Lease<Opener>>,
    pool: Pool<Opener>,
    health: Mutex<Health>,
}

/// What the last use of a connection says about it.
#[derive(Clone, Copy)]
enum Health {
    /// A call of a barrier has succeeded, so the session is in no transaction.
    Idle,
    /// The program may have left a statement or a transaction open.
    Unknown,
    /// The server has not answered a barrier, or is no longer the primary.
    ServerInDoubt,
}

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
        let dialer = Dialer::new(options, None).map_err(invalid)?;
        let database_id = NEXT_DATABASE_ID.fetch_add(1, Relaxed);
        Ok(Self(Pool::new(Opener { dialer, database_id }, CONNECTIONS)))
    }

    /// Sets how many connections may be open at once, 20 by default.
    #[must_use]
    pub fn connections(self, connections: usize) -> Self {
        Self(Pool::new(self.0.opener().clone(), connections))
    }

    /// Returns an unused connection, or opens one, which works as long as the caller's runtime
    /// does. Waits while all are in use.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if no host accepts the connection, or if none becomes free.
    pub async fn connect(&self) -> Result<Connection, Error> {
        let time_limit = self.0.opener().dialer.search_time().saturating_add(WAIT_MAX);
        let Ok(lease) = timeout(time_limit, self.0.connection()).await else {
            let reason = "all connections are in use; drop each after its step, or allow more with \
                          Database::connections";
            return Err(Error::Unreachable(reason.to_owned()));
        };
        let lease = lease.map_err(Error::Unreachable)?;
        Ok(Connection { lease: Some(lease), pool: self.0.clone(), health: Health::Unknown.into() })
    }
}

impl Connection {
    /// Returns a number that tells its [`Database`] from the others of this process.
    pub(super) fn database_id(&self) -> u64 {
        self.pool.opener().database_id
    }

    /// Notes that a call of a barrier begins. If it is dropped, the server may hang.
    pub(super) fn begin_step(&mut self) -> &mut Session {
        *lock(&self.health) = Health::ServerInDoubt;
        self.lease.as_mut().expect("it is not dropped")
    }

    /// Notes how that call has ended.
    pub(super) fn end_step(&mut self, error: Option<&Error>) {
        *lock(&self.health) = match error {
            None => Health::Idle,
            Some(error) if error.blames_server() => Health::ServerInDoubt,
            Some(_) => Health::Unknown,
        };
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let Some(lease) = self.lease.take() else { return };
        match *lock(&self.health) {
            Health::Idle => lease.reset_and_keep(),
            Health::Unknown => {}
            // Each idle connection to that server would cost the step another attempt.
            Health::ServerInDoubt => self.pool.close_idle_connections(),
        }
    }
}

impl Deref for Connection {
    type Target = Client;

    fn deref(&self) -> &Client {
        *lock(&self.health) = Health::Unknown;
        self.lease.as_ref().expect("it is not dropped")
    }
}

impl DerefMut for Connection {
    fn deref_mut(&mut self) -> &mut Client {
        *lock(&self.health) = Health::Unknown;
        self.lease.as_mut().expect("it is not dropped")
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").finish_non_exhaustive()
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}
