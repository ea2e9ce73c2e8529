//! Connections to a database that are kept open for the next user.
//!
//! They belong to the node's runtime, so they work as long as the node does, whichever thread uses
//! them.

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
    time::Duration,
};

use actix::ArbiterHandle;
use deadpool::managed::{self, Metrics, Object, PoolError, QueueMode, RecycleError, RecycleResult};
use tokio::sync::OnceCell;
use tokio_postgres::Client;

use super::{
    error::Error,
    names::Names,
    outcomes::{Outcomes, create_table},
};
use crate::net::postgres::{self, Dialer};

/// After this time without use a connection is not used again. A firewall may have dropped it
/// without telling anybody.
const UNUSED_MAX: Duration = Duration::from_secs(60);

/// No server allows more connections.
const CONNECTIONS_MAX: usize = 1 << 18;

/// Makes `COMMIT PREPARED` wait for the synchronous standbys, whatever the defaults of the role are.
/// That statement runs outside of transactions, so this must be a setting of the session.
const DURABLE_SESSION: &str = "SELECT set_config('synchronous_commit', 'on', false) \
                               WHERE current_setting('synchronous_commit') <> 'remote_apply'";

/// Opens the connections of a participant's pools.
#[derive(Clone)]
pub(super) struct Opener {
    pub(super) dialer: Arc<Dialer>,
    pub(super) arbiter: ArbiterHandle,
    pub(super) cluster: Arc<str>,
    pub(super) participant: String,
    pub(super) outcomes_kept: Duration,
    /// The first connection sets this, because it depends on the schema that has the table.
    pub(super) outcomes: Arc<OnceCell<Outcomes>>,
}

impl Opener {
    /// Checks that the server allows prepared transactions, and creates the participant's table.
    async fn prepare_database(&self, client: &Client) -> Result<Outcomes, Error> {
        let limit = client.query_typed_one("SHOW max_prepared_transactions", &[]).await?;
        if limit.try_get::<_, &str>(0)? == "0" {
            return Err(Error::Disabled);
        }
        let schema = create_table(client).await?;
        let names = Names::new(&self.cluster, &self.participant, &schema);
        Ok(Outcomes::new(&schema, names, self.outcomes_kept))
    }
}

impl managed::Manager for Opener {
    type Type = postgres::Connection;
    type Error = Error;

    async fn create(&self) -> Result<Self::Type, Error> {
        let client = self.dialer.connect(Some(&self.arbiter)).await.map_err(Error::Unreachable)?;
        client.batch_execute(DURABLE_SESSION).await?;
        let outcomes = self.outcomes.get_or_try_init(|| self.prepare_database(&client)).await?;
        // Some managed servers do not tell their timeline.
        client.batch_execute(&outcomes.note_timeline()).await.ok();
        Ok(client)
    }

    async fn recycle(&self, client: &mut Self::Type, metrics: &Metrics) -> RecycleResult<Error> {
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

    pub(super) fn is_empty(&self) -> bool {
        self.0.status().size == 0
    }

    pub(super) fn close_idle_connections(&self) {
        self.0.retain(|_, _| false);
    }
}

impl<'a> Connection<'a> {
    pub(super) fn outcomes(&self) -> &'a Outcomes {
        self.opener.outcomes.get().expect("opening a connection sets it")
    }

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
        // Taking it out of the pool closes it.
        drop(self.client.take().map(Object::take));
    }
}
