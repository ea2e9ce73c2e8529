//! Connecting a database to a node.

use std::{future::IntoFuture, pin::Pin, sync::Arc, time::Duration};

use tokio::time::timeout;
use tokio_postgres::{
    Config, IsolationLevel, Socket,
    tls::{MakeTlsConnect, TlsConnect},
};

use super::{
    Participant, Shared, TIME_LIMIT, error::Error, opener::Opener, outcomes, owner::Claimant,
};
use crate::{
    base::error::{Code, Error as NodeError, Result as NodeResult},
    node::Node,
    postgres::{
        connection::{Connector, Dialer, Options, Pool},
        statements::Limits,
    },
    transactions::service::Service,
};

/// The maximum number of connections for statements, unless the program sets another one.
const CONNECTIONS: usize = 8;

/// A database about to take part in the transactions of a node: `.await` connects to it.
#[must_use = "a database takes part once this is awaited"]
pub struct Connecting {
    node: Node,
    name: String,
    options: Result<Options, String>,
    /// The encryption that the program has chosen.
    tls: Option<Arc<dyn Connector>>,
    is_lazy: bool,
    connections: usize,
    limits: Limits,
    isolation_level: IsolationLevel,
    outcomes_kept: Duration,
}

impl Node {
    /// Lets a PostgreSQL database take part in the transactions of this node: see
    /// [`transaction::postgres`](crate::transaction::postgres).
    ///
    /// `config` is a connection string of libpq: `host=localhost user=bank`, or a URL.
    /// The node creates the table `transaction_outcome` if it does not exist.
    ///
    /// All nodes of the cluster must connect to the database under the same name and as the same
    /// user, so that each can finish the transactions of a failed one. The database refuses a
    /// second cluster that has the same name, and uses the same name here.
    ///
    /// # Errors
    /// [`Code::Config`] if the connection string is invalid, if the server allows no prepared
    /// transactions, or if it refuses this cluster. [`Code::GroupExists`] if the node has a participant of this name.
    /// [`Code::Application`] if the database cannot be reached, or refuses, unless you call
    /// [`Connecting::lazy`].
    pub fn postgres(&self, name: impl Into<String>, config: impl AsRef<str>) -> Connecting {
        Connecting {
            node: self.clone(),
            name: name.into(),
            options: Options::parse(config.as_ref()),
            tls: None,
            is_lazy: false,
            connections: CONNECTIONS,
            limits: Limits::default(),
            isolation_level: IsolationLevel::Serializable,
            outcomes_kept: outcomes::KEPT,
        }
    }
}

impl Connecting {
    /// Lets the node start while the database is down. `.await` then checks only the connection
    /// string and its files, and the node connects in the background. Until it has, transactions
    /// with the database fail, and the log and `doctor` say why.
    pub fn lazy(mut self) -> Self {
        self.is_lazy = true;
        self
    }

    /// Encrypts the connections with another library, such as `postgres-native-tls`. It then checks
    /// the certificates, whatever the connection string says.
    pub fn tls<T>(mut self, tls: T) -> Self
    where
        T: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
        T::Stream: Send,
        T::TlsConnect: Send,
        <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
    {
        self.tls = Some(Arc::new(tls));
        self
    }

    /// Changes the configuration, for example to set a password that the connection string lacks:
    /// `.configure(|config| { config.password(password); })`.
    pub fn configure(mut self, change: impl FnOnce(&mut Config)) -> Self {
        if let Ok(options) = &mut self.options {
            change(&mut options.config);
        }
        self
    }

    /// Sets how many connections this node may open for the statements of transactions, 8 by
    /// default. It may open as many again to commit them and to roll them back.
    pub fn connections(mut self, connections: usize) -> Self {
        self.connections = connections;
        self
    }

    /// Sets the isolation level of branches, `SERIALIZABLE` by default.
    ///
    /// `READ COMMITTED` is faster on a row that many transactions change. It loses updates unless
    /// each closure locks the rows that it reads, with `SELECT .. FOR UPDATE`.
    pub fn isolation_level(mut self, level: IsolationLevel) -> Self {
        self.isolation_level = level;
        self
    }

    /// Sets how long a statement waits for a lock, 2 s by default. Then the whole transaction is
    /// repeated, until its timeout.
    pub fn lock_timeout(mut self, lock_timeout: Duration) -> Self {
        self.limits.lock_timeout = lock_timeout;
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
        let invalid = |reason| {
            let message = format!(
                "the connection string of {name:?} is invalid: {reason}; write \"host=localhost \
                 user=bank\", or a URL, postgres://.."
            );
            NodeError::new(Code::Config, message)
        };
        let dialer = Dialer::new(self.options.map_err(invalid)?, self.tls).map_err(invalid)?;
        let time_limit = dialer.search_time().saturating_add(TIME_LIMIT);
        let opener = Opener {
            dialer,
            arbiter: node.arbiter(),
            cluster: Arc::clone(&node.shared.cluster),
            claimant: Arc::new(Claimant { identity: node.shared.identity.clone() }),
            participant: name.clone(),
            outcomes_kept: self.outcomes_kept,
            outcomes: Arc::default(),
        };
        let [branches, endings] = [(); 2].map(|()| Pool::new(opener.clone(), connections));
        if !self.is_lazy {
            let unusable = |error| {
                NodeError::from(error)
                    .with_prefix(&format!("the database {name:?} cannot be used: "))
            };
            let opened = timeout(time_limit, endings.connection()).await;
            match opened.unwrap_or(Err(Error::Late(time_limit))) {
                Ok(connection) => connection.keep(),
                // The first node of a new cluster starts alone. It claims the database later.
                Err(Error::NoMajority) => {}
                Err(error) => return Err(unusable(error)),
            }
        }
        let participant = Participant {
            shared: Arc::new(Shared {
                name: name.clone(),
                limits: self.limits,
                isolation_level: self.isolation_level,
                branches,
                endings,
                has_failed_ending: Default::default(),
                has_only_asynchronous_standbys: Default::default(),
                prepared: Default::default(),
                unreadable: Default::default(),
            }),
        };
        node.participant(name, participant)
    }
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
