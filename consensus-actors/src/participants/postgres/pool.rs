//! Connections to a database that are kept open for the next user.
//!
//! They belong to the node's runtime, so they work as long as the node does, whichever thread uses
//! them.

use std::{
    ops::{Deref, DerefMut},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use actix::ArbiterHandle;
use deadpool::managed::{self, Metrics, Object, PoolError, QueueMode, RecycleError, RecycleResult};
use tokio::{sync::oneshot, time::timeout};
use tokio_postgres::{
    CancelToken, Client, Config, Socket,
    tls::{MakeTlsConnect, TlsConnect},
};

use super::{TIME_LIMIT, error::Error};

/// After this time without use a connection is not used again. A firewall may have dropped it
/// without telling anybody.
const UNUSED_MAX: Duration = Duration::from_secs(60);

/// No server allows more connections.
const CONNECTIONS_MAX: usize = 1 << 18;

/// Makes a session confirm a commit only when its synchronous standbys have it, whatever the
/// defaults of its role are.
pub(super) const DURABLE_COMMITS: &str = "SELECT set_config('synchronous_commit', 'on', false) \
                                          WHERE current_setting('synchronous_commit') <> 'remote_apply'";

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The channel for the client of a new connection.
type Opened = oneshot::Sender<Result<Client, tokio_postgres::Error>>;

/// The way to a server, without the type of its encryption.
pub(super) trait Connector: Send + Sync {
    /// Opens a connection and sends its client to the channel. Then it carries out what the client
    /// requests, until the client is dropped.
    fn connect(&self, opened: Opened) -> Task;

    /// Cancels the statement that a connection runs, if any.
    fn cancel(&self, token: CancelToken) -> Task;
}

impl<T> Connector for (Config, T)
where
    T: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
    T::Stream: Send,
    T::TlsConnect: Send,
    <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
{
    fn connect(&self, opened: Opened) -> Task {
        let (config, tls) = self.clone();
        Box::pin(async move {
            match config.connect(tls).await {
                Ok((client, connection)) => {
                    opened.send(Ok(client)).ok();
                    // If the connection is lost, the client reports it.
                    connection.await.ok();
                }
                Err(error) => {
                    opened.send(Err(error)).ok();
                }
            }
        })
    }

    fn cancel(&self, token: CancelToken) -> Task {
        let tls = self.1.clone();
        // If the server cannot be reached, it ends the statement when it notices that.
        Box::pin(async move { drop(timeout(TIME_LIMIT, token.cancel_query(tls)).await) })
    }
}

/// Opens the connections of a pool.
#[derive(Clone)]
pub(super) struct Opener {
    pub(super) connector: Arc<dyn Connector>,
    pub(super) arbiter: ArbiterHandle,
    /// The statement that notes the server's timeline, once its table exists.
    pub(super) note_timeline: Option<String>,
}

impl managed::Manager for Opener {
    type Type = Client;
    type Error = Error;

    async fn create(&self) -> Result<Client, Error> {
        let (opened, client) = oneshot::channel();
        self.arbiter.spawn(self.connector.connect(opened));
        let client = client.await.map_err(|_| Error::Stopping)??;
        client.batch_execute(DURABLE_COMMITS).await?;
        if let Some(statement) = &self.note_timeline {
            // Some managed servers do not tell their timeline.
            client.batch_execute(statement).await.ok();
        }
        Ok(client)
    }

    async fn recycle(&self, client: &mut Client, metrics: &Metrics) -> RecycleResult<Error> {
        let is_usable = !client.is_closed() && metrics.last_used() < UNUSED_MAX;
        if is_usable { Ok(()) } else { Err(RecycleError::message("it may be closed")) }
    }
}

/// A limited number of connections.
pub(super) struct Pool(managed::Pool<Opener>);

/// A connection in use. Unless it is [kept](Self::keep), dropping it cancels its statement, which
/// would keep its locks, and closes it.
pub(super) struct Connection<'a> {
    client: Option<Object<Opener>>,
    opener: &'a Opener,
}

impl Pool {
    pub(super) fn new(opener: Opener, connections: usize) -> Self {
        let builder = managed::Pool::builder(opener).queue_mode(QueueMode::Lifo);
        let pool = builder.max_size(connections.clamp(1, CONNECTIONS_MAX)).build();
        Self(pool.expect("a pool without timeouts needs no runtime"))
    }

    /// Returns a connection that is open as far as it is known. Waits while all are in use.
    pub(super) async fn connection(&self) -> Result<Connection<'_>, Error> {
        match self.0.get().await {
            Ok(client) => Ok(Connection { client: Some(client), opener: self.0.manager() }),
            Err(PoolError::Backend(error)) => Err(error),
            Err(_) => Err(Error::Stopping),
        }
    }
}

impl Connection<'_> {
    /// Leaves the connection to the next user. Its session must not be in a transaction.
    pub(super) fn keep(mut self) {
        self.client = None;
    }
}

impl Deref for Connection<'_> {
    type Target = Client;

    fn deref(&self) -> &Client {
        self.client.as_ref().expect("it is not given back yet")
    }
}

impl DerefMut for Connection<'_> {
    fn deref_mut(&mut self) -> &mut Client {
        self.client.as_mut().expect("it is not given back yet")
    }
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        if let Some(client) =
            self.client.take().map(Object::take).filter(|client| !client.is_closed())
        {
            self.opener.arbiter.spawn(self.opener.connector.cancel(client.cancel_token()));
        }
    }
}
