//! Connections to a database that are kept open for the next user.

use std::{
    ops::{Deref, DerefMut},
    time::Duration,
};

use deadpool::managed::{self, Manager, Metrics, Object, PoolError, QueueMode};
use futures_util::FutureExt;

use super::Session;

/// After this time without use a connection is not used again. A firewall may have dropped it
/// without a notice.
const UNUSED_MAX: Duration = Duration::from_secs(60);

/// No server allows more connections.
const CONNECTIONS_MAX: usize = 1 << 18;

/// Undoes what a program can leave in a session. `DISCARD ALL` would also drop the statements that
/// the driver has prepared for itself. Behind a pooler, `RESET ALL` also resets the encoding.
///
/// If this fails, the session stays in a failed transaction. So its next user gets an error.
const RESET_SESSION: &str = "BEGIN; RESET SESSION AUTHORIZATION; RESET ROLE; RESET ALL; CLOSE ALL; \
    SET client_encoding = 'UTF8'; \
    UNLISTEN *; DISCARD TEMP; DISCARD SEQUENCES; SELECT pg_advisory_unlock_all(); COMMIT";

/// Opens the connections of a pool.
pub(crate) trait Open: Send + Sync {
    type Error: Send;

    fn open(&self) -> impl Future<Output = Result<Session, Self::Error>> + Send;
}

struct Sessions<O>(O);

impl<O: Open> Manager for Sessions<O> {
    type Type = Session;
    type Error = O::Error;

    async fn create(&self) -> Result<Session, O::Error> {
        self.0.open().await
    }

    async fn recycle(
        &self,
        session: &mut Session,
        metrics: &Metrics,
    ) -> managed::RecycleResult<O::Error> {
        let is_usable = !session.is_closed() && metrics.last_used() < UNUSED_MAX;
        if is_usable { Ok(()) } else { Err(managed::RecycleError::message("it may be closed")) }
    }
}

/// A limited number of connections. Its clones share them.
pub(crate) struct Pool<O: Open>(managed::Pool<Sessions<O>>);

/// A connection in use. Unless it is [kept](Self::keep), dropping it cancels its statement, which
/// would keep its locks, and closes it.
pub(crate) struct Lease<O: Open>(Option<Object<Sessions<O>>>);

impl<O: Open> Pool<O> {
    pub(crate) fn new(opener: O, connections: usize) -> Self {
        let builder = managed::Pool::builder(Sessions(opener)).queue_mode(QueueMode::Lifo);
        let pool = builder.max_size(connections.clamp(1, CONNECTIONS_MAX)).build();
        Self(pool.expect("a pool without timeouts needs no runtime"))
    }

    pub(crate) fn opener(&self) -> &O {
        &self.0.manager().0
    }

    /// Returns a connection that is open as far as it is known. Waits while all are in use.
    pub(crate) async fn connection(&self) -> Result<Lease<O>, O::Error> {
        match self.0.get().await {
            Ok(session) => Ok(Lease(Some(session))),
            Err(PoolError::Backend(error)) => Err(error),
            Err(_) => unreachable!("the pool has no timeouts or hooks, and is never closed"),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.status().size == 0
    }

    pub(crate) fn close_idle_connections(&self) {
        self.0.retain(|_, _| false);
    }
}

impl<O: Open> Clone for Pool<O> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<O: Open> Lease<O> {
    /// Leaves the connection to the next user. Its session must not be in a transaction.
    pub(crate) fn keep(mut self) {
        drop(self.0.take());
    }

    /// Does the same with a connection on which the program has run statements of its own.
    pub(crate) fn reset_and_keep(self) {
        // The first poll queues the statements. They run before those of the next user.
        self.batch_execute(RESET_SESSION).now_or_never();
        self.keep();
    }
}

impl<O: Open> Deref for Lease<O> {
    type Target = Session;

    fn deref(&self) -> &Session {
        self.0.as_ref().expect("it is not given back yet")
    }
}

impl<O: Open> DerefMut for Lease<O> {
    fn deref_mut(&mut self) -> &mut Session {
        self.0.as_mut().expect("it is not given back yet")
    }
}

impl<O: Open> Drop for Lease<O> {
    fn drop(&mut self) {
        // Taking it out of the pool closes it.
        drop(self.0.take().map(Object::take));
    }
}
