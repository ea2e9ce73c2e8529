//! Connecting a database to a node.

use std::{future::IntoFuture, pin::Pin, sync::Arc, time::Duration};

use tokio_postgres::{
    Client, Config, IsolationLevel, NoTls, Socket,
    tls::{MakeTlsConnect, TlsConnect},
};

use super::{
    Participant, Shared,
    error::Error,
    names::Names,
    outcomes::{self, Outcomes, create_table},
    pool::{Connector, Pool, connector},
    within_patience,
};
use crate::{
    error::{Code, Error as NodeError, Result as NodeResult},
    node::Node,
    postgres::Limits,
    transaction::service::Service,
};

/// The maximum number of connections for statements, unless the program sets another one.
const CONNECTIONS: usize = 8;

/// A database about to take part in the transactions of a node: `.await` connects to it.
#[must_use = "a database takes part once this is awaited"]
pub struct Connecting {
    node: Node,
    name: String,
    config: NodeResult<Config>,
    connector: Box<dyn FnOnce(Config) -> Connector + Send>,
    connections: usize,
    limits: Limits,
    isolation_level: IsolationLevel,
    outcomes_kept: Duration,
}

impl Node {
    /// Lets a PostgreSQL database take part in the transactions of this node: see
    /// [`transaction::postgres`](crate::transaction::postgres).
    ///
    /// `config` is a connection string of [`tokio_postgres`]: `host=localhost user=bank`, or a URL.
    /// The node creates the table `transaction_outcome` if it does not exist.
    ///
    /// All nodes of the cluster must connect to the database under the same name and as the same
    /// user, so that each can finish the transactions of a failed one. Clusters that share a
    /// database must differ in their own names or in this one.
    ///
    /// # Errors
    /// [`Code::Config`] if the connection string is invalid, or if the server allows no prepared
    /// transactions. [`Code::GroupExists`] if the node has a participant of this name.
    /// [`Code::Application`] if the database cannot be reached, or refuses.
    pub fn postgres(&self, name: impl Into<String>, config: impl AsRef<str>) -> Connecting {
        let config = config.as_ref().parse().map_err(|error| {
            // The text itself may contain a password.
            let message = format!(
                "the connection string is invalid: {error}; write \"host=localhost user=bank\", or \
                 a URL, postgres://.."
            );
            NodeError::new(Code::Config, message)
        });
        Connecting {
            node: self.clone(),
            name: name.into(),
            config,
            connector: Box::new(|config| connector(config, NoTls)),
            connections: CONNECTIONS,
            limits: Limits::default(),
            isolation_level: IsolationLevel::ReadCommitted,
            outcomes_kept: outcomes::KEPT,
        }
    }
}

impl Connecting {
    /// Encrypts the connections, for example with `postgres-native-tls`.
    pub fn tls<T>(mut self, tls: T) -> Self
    where
        T: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
        T::Stream: Send,
        T::TlsConnect: Send,
        <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
    {
        self.connector = Box::new(|config| connector(config, tls));
        self
    }

    /// Changes the configuration, for example to set a password that the connection string lacks:
    /// `.configure(|config| { config.password(password); })`.
    pub fn configure(mut self, change: impl FnOnce(&mut Config)) -> Self {
        if let Ok(config) = &mut self.config {
            change(config);
        }
        self
    }

    /// Sets how many connections this node may open for the statements of transactions, 8 by
    /// default. It may open as many again to commit them and to roll them back.
    pub fn connections(mut self, connections: usize) -> Self {
        self.connections = connections;
        self
    }

    /// Sets the isolation level of transactions in this database, `READ COMMITTED` by default.
    ///
    /// With `READ COMMITTED`, lock the rows that you read before you change others:
    /// `SELECT .. FOR UPDATE`. With a higher level, transactions are repeated more often.
    pub fn isolation_level(mut self, level: IsolationLevel) -> Self {
        self.isolation_level = level;
        self
    }

    /// Sets how long a statement waits for a lock, 2 s by default. Then the whole transaction is
    /// repeated, until its timeout.
    pub fn patience(mut self, patience: Duration) -> Self {
        self.limits.patience = patience;
        self
    }

    /// Sets how long a transaction may be idle before the server ends its session, 10 s by default.
    /// Without this limit, a node that was suspended, or whose machine has failed, would keep its
    /// locks. The limit does not apply to prepared transactions.
    pub fn idle(mut self, idle: Duration) -> Self {
        self.limits.idle = idle;
        self
    }

    /// Sets for how long the database remembers that a transaction was committed, 7 days by
    /// default. Choose more than the longest time for which the groups may have no leaders.
    pub fn outcomes_kept(mut self, time: Duration) -> Self {
        self.outcomes_kept = time;
        self
    }

    async fn connect(self) -> NodeResult<Service<Participant>> {
        let Self { node, name, connections, .. } = self;
        let connector = (self.connector)(self.config?);
        let pool = || Pool::new(Arc::clone(&connector), node.arbiter(), connections);
        let (branches, endings) = (pool(), pool());
        let schema = within_patience(async {
            let connection = endings.connection().await?;
            let schema = prepare_database(&connection.client).await?;
            connection.keep();
            Ok(schema)
        });
        let schema = schema.await.map_err(|error| {
            NodeError::from(error).with_prefix(&format!("the database {name:?} cannot be used: "))
        })?;
        let names = Names::new(&node.shared.cluster, &name, &schema);
        let participant = Participant {
            shared: Arc::new(Shared {
                name: name.clone(),
                names,
                outcomes: Outcomes::new(&schema, names, self.outcomes_kept),
                limits: self.limits,
                isolation_level: self.isolation_level,
                branches,
                endings,
                prepared: Default::default(),
                unreadable: Default::default(),
            }),
        };
        node.participant(name, participant)
    }
}

/// Checks that the server allows prepared transactions, and creates the table of the participant.
/// Returns the table's schema.
async fn prepare_database(client: &Client) -> Result<String, Error> {
    let limit = client.query_typed_one("SHOW max_prepared_transactions", &[]).await?;
    if limit.try_get::<_, &str>(0)? == "0" {
        return Err(Error::Disabled);
    }
    create_table(client).await
}

impl std::fmt::Debug for Connecting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connecting").field("name", &self.name).finish_non_exhaustive()
    }
}

impl IntoFuture for Connecting {
    type Output = NodeResult<Service<Participant>>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.connect())
    }
}
