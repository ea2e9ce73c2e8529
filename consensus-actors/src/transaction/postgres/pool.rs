//! Connections to a database that are kept open for the next user.
//!
//! They belong to the node's runtime, so they work as long as the node does, whichever thread uses
//! them.

use std::{
    future::Future,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use actix::ArbiterHandle;
use tokio::{
    sync::{Semaphore, SemaphorePermit, oneshot},
    time::Instant,
};
use tokio_postgres::{
    Client, Config, Socket,
    tls::{MakeTlsConnect, TlsConnect},
};

use super::error::Error;
use crate::sync::lock;

/// After this time without use a connection is not used again. A firewall may have dropped it
/// without telling anybody.
const UNUSED_MAX: Duration = Duration::from_secs(60);

/// The channel for the client of a new connection.
type Opened = oneshot::Sender<Result<Client, tokio_postgres::Error>>;

/// Opens a connection and sends its client to the channel. Then it carries out what the client
/// requests, until the client is dropped.
pub(super) type Connector =
    Arc<dyn Fn(Opened) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// Returns a connector that encrypts connections with `tls`, if the configuration says so.
pub(super) fn connector<T>(config: Config, tls: T) -> Connector
where
    T: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
    T::Stream: Send,
    T::TlsConnect: Send,
    <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
{
    Arc::new(move |opened| {
        let (config, tls) = (config.clone(), tls.clone());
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
    })
}

/// A limited number of connections.
pub(super) struct Pool {
    connector: Connector,
    arbiter: ArbiterHandle,
    /// The idle connections, each with the time of its last use.
    unused: Mutex<Vec<(Client, Instant)>>,
    permits: Semaphore,
}

/// A connection in use. It is closed when it is dropped, unless it is [kept](Self::keep).
pub(super) struct Connection<'a> {
    pub(super) client: Client,
    pool: &'a Pool,
    _permit: SemaphorePermit<'a>,
}

impl Pool {
    pub(super) fn new(connector: Connector, arbiter: ArbiterHandle, connections: usize) -> Self {
        let permits = Semaphore::new(connections.clamp(1, Semaphore::MAX_PERMITS));
        Self { connector, arbiter, unused: Mutex::default(), permits }
    }

    /// Returns a connection that is open as far as it is known. Waits while all are in use.
    pub(super) async fn connection(&self) -> Result<Connection<'_>, Error> {
        let permit = self.permits.acquire().await.map_err(|_| Error::Stopping)?;
        let client = match self.take_unused() {
            Some(client) => client,
            None => self.open().await?,
        };
        Ok(Connection { client, pool: self, _permit: permit })
    }

    fn take_unused(&self) -> Option<Client> {
        let mut unused = lock(&self.unused);
        while let Some((client, since)) = unused.pop() {
            if !client.is_closed() && since.elapsed() < UNUSED_MAX {
                return Some(client);
            }
        }
        None
    }

    async fn open(&self) -> Result<Client, Error> {
        let (opened, client) = oneshot::channel();
        self.arbiter.spawn((self.connector)(opened));
        client.await.map_err(|_| Error::Stopping)?.map_err(Error::Database)
    }
}

impl Connection<'_> {
    /// Leaves the connection to the next user. Its session must not be in a transaction.
    pub(super) fn keep(self) {
        lock(&self.pool.unused).push((self.client, Instant::now()));
    }
}
