//! Clients in programs that are not members of the cluster:
//! `CounterClient::connect(addresses, "hits").await?`.
//!
//! A client has a thread with one task, the [`ConnectionTask`](connection_task::ConnectionTask). So
//! it works with any runtime and in a plain `main`, and the clients of a program share nothing. On
//! request, the task runs on the caller's runtime instead. The core ([`consensus_core::client`])
//! decides how calls are sent, as in a node. This module provides the connection, the clock and the
//! channels to callers. A client with a key runs the task in `signing_task.rs` instead, and a
//! client of an eventual group that in `eventual_task.rs`.
//!
//! # The connection
//!
//! The task has one connection at a time. It uses the same `client::Client` as a node's replica
//! does, and a `LeaderDiscovery`, which chooses the address to connect to. Every member reports
//! which node leads and the addresses of all members, in its answer to the greeting and after each
//! change. The client then connects to the leader, and sends requests and receives answers on that
//! connection. While it has found no leader, it sends queries to the connected member
//! (`client/routing.rs`). That member answers the queries whose level it can serve, and refuses the
//! others. If the connected node is silent, the client sends an empty frame, which the node must
//! answer. So while there are calls, the client leaves a node that hangs after 2.5 seconds.
//!
//! On the node, the client's requests go to the replica like those of a peer
//! (`transport/external_client.rs`). Everything that clients can make a node store is limited:
//!
//! * the number of clients
//! * the size of a frame
//! * the requests in progress; at the limit, the node stops reading from the client
//! * the answers that wait to be written; beyond the limit they are dropped
//! * the time for which a client may be silent, or may not read
//!
//! Clients do not use the connection slots of peers, so they cannot prevent a peer from connecting.
//! The greeting names the group, and what the client expects of it: the name of the state machine
//! and a fingerprint of each operation. The group must have all of them.

pub(crate) mod config;
mod connection;
mod connection_task;
mod eventual_task;
mod node_calls;
mod replica_link;
mod signing_task;

use std::{
    collections::BTreeSet, future::IntoFuture, marker::PhantomData, panic::AssertUnwindSafe,
    path::PathBuf, pin::Pin, sync::Arc, time::Duration,
};

use consensus_core::{GroupId, Interface};
use tokio::{runtime::Handle, sync::oneshot};

pub(crate) use self::{config::ClientConfig, connection_task::ConnectionTask};
use self::{eventual_task::EventualTask, signing_task::SigningTask};
use crate::{
    base::{
        clock::{MachineTimeSource, NodeClock},
        duration::IntoDuration,
        error::{Code, Error, Result},
        runtime::spawn_on,
    },
    config::{
        constants::CLIENT_KEY,
        node_names::{NODE_NAME_DEFAULT, NodeNames},
        sharding::first_groups,
        table::{TLS_DIR, TLS_NODE_NAME},
    },
    group::calls::{
        pending_call::{CallSender, CallSink},
        router::Router,
    },
    net::{
        keys::Keys,
        tls::Tls,
        transport::{Dialer, client_handshake::Greeting},
    },
    replicated::{
        KeyedState, Replicated,
        client::Client,
        family::Family,
        keyspace::{Keyspace, Partition},
    },
    surroundings::{Surroundings, network::Network},
};

/// The default time for finding the group.
const DEFAULT_DEADLINE: Duration = Duration::from_secs(5);

/// The interval between ticks while the client has calls.
const TICK: Duration = Duration::from_millis(10);

/// The receivers of calls to a group, or to each group of a family.
type Sinks = Vec<Arc<dyn CallSink>>;

/// A client that is not connected yet. `.await` finds its group and returns the typed client.
///
/// It is ready once it has reached any node that hosts the group. The group needs no leader for
/// that.
#[must_use = "a client is connected once this is awaited"]
pub struct Connecting<S> {
    addresses: Vec<String>,
    group: String,
    cluster: Option<String>,
    key_file: Option<PathBuf>,
    tls_dir: Option<PathBuf>,
    tls_node_name: Option<String>,
    deadline: Result<Duration>,
    /// Whether the client runs on the caller's runtime instead of a thread of its own.
    on_caller_runtime: bool,
    /// This type was unwind safe in earlier releases. It only passes its surroundings on.
    surroundings: AssertUnwindSafe<Surroundings>,
    state: PhantomData<fn() -> S>,
}

impl<S: Replicated> Connecting<S> {
    pub(crate) fn new(
        addresses: impl IntoIterator<Item = impl Into<String>>,
        group: impl Into<String>,
    ) -> Self {
        Self {
            addresses: addresses.into_iter().map(Into::into).collect(),
            group: group.into(),
            cluster: None,
            key_file: std::env::var_os(CLIENT_KEY).map(PathBuf::from),
            tls_dir: std::env::var_os(TLS_DIR.key.variable()).map(PathBuf::from),
            tls_node_name: std::env::var(TLS_NODE_NAME.key.variable()).ok(),
            deadline: Ok(DEFAULT_DEADLINE),
            on_caller_runtime: false,
            surroundings: AssertUnwindSafe(Surroundings {
                clocks: Arc::new(MachineTimeSource),
                ..Surroundings::of_this_machine()
            }),
            state: PhantomData,
        }
    }

    /// Requires the cluster to have this name. Without this, the client accepts the cluster of the
    /// first node that it reaches, and no other one afterwards.
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.cluster = Some(name.into());
        self
    }

    /// Sets the client's key for a group under PBFT: a file from `keys generate DIR --client NAME`,
    /// with `public.json` beside it. Default: the path in `CONSENSUS_CLIENT_KEY`.
    ///
    /// Give the client the addresses of all nodes. It signs its requests, and accepts an
    /// answer that more nodes have signed than may be faulty.
    pub fn key_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.key_file = Some(path.into());
        self
    }

    /// Connects by TLS, with `ca.crt`, `tls.crt` and `tls.key` of this directory. They are read for
    /// each new connection. Default: the directory in `CONSENSUS_TLS__DIR`, or plain TCP.
    pub fn tls(mut self, directory: impl Into<PathBuf>) -> Self {
        self.tls_dir = Some(directory.into());
        self
    }

    /// Sets the DNS name in the certificates of nodes, as their setting `tls.node_name` does.
    /// Default: the value of `CONSENSUS_TLS__NODE_NAME`, then `node-{id}`.
    pub fn tls_node_name(mut self, pattern: impl Into<String>) -> Self {
        self.tls_node_name = Some(pattern.into());
        self
    }

    /// Connects over this network instead of TCP. The nodes must use it too: see
    /// [`NodeBuilder::network`](crate::NodeBuilder::network).
    pub fn network(mut self, network: impl Network) -> Self {
        self.surroundings.network = Arc::new(network);
        self
    }

    /// Runs the client in these surroundings, on the caller's runtime.
    #[cfg(test)]
    pub(crate) fn within(self, surroundings: Surroundings) -> Self {
        Self { surroundings: AssertUnwindSafe(surroundings), on_caller_runtime: true, ..self }
    }

    fn read_certificates(&self) -> Result<Option<Tls>> {
        let Some(directory) = &self.tls_dir else { return Ok(None) };
        let names = NodeNames::parse(self.tls_node_name.as_deref().unwrap_or(NODE_NAME_DEFAULT));
        Tls::open(directory, names.map_err(|reason| Error::new(Code::Config, reason))?, None)
            .map(Some)
    }

    /// Reads the client's keys, if it has any.
    fn read_keys(&self) -> Result<Option<Keys>> {
        let Some(file) = &self.key_file else { return Ok(None) };
        let keys = Keys::of_client(file)?;
        let nodes = keys.keyring.replicas().len();
        if self.addresses.iter().collect::<BTreeSet<_>>().len() <= 2 * keys.keyring.faulty_max() {
            let message = format!(
                "a client with a key trusts no single node; give it the addresses of all {nodes}"
            );
            return Err(Error::new(Code::Config, message));
        }
        Ok(Some(keys))
    }

    /// Runs the client on the tokio runtime on which this is awaited, instead of a thread of its
    /// own. Calls from that runtime then wake no other thread. The client ends with the runtime,
    /// and is delayed if the runtime's other tasks block it.
    pub fn on_this_runtime(mut self) -> Self {
        self.on_caller_runtime = true;
        self
    }

    /// Sets the time for finding the group, 5 s by default: a `Duration`, or text such as
    /// `"250ms"`, `"2s"`, `"1m"`.
    pub fn deadline(mut self, deadline: impl IntoDuration) -> Self {
        self.deadline = deadline.into_duration();
        self
    }

    /// Connects to the group, or to each group of the family. They must offer `interface`, in which
    /// `optional` finds the optional arguments.
    async fn connect(
        self,
        is_family: bool,
        interface: Interface,
        optional: fn(&str) -> &'static [&'static str],
    ) -> Result<Sinks> {
        let tls = self.read_certificates()?;
        let network = Dialer::new(Arc::clone(&self.surroundings.network), tls.as_ref());
        let keys = self.read_keys()?;
        let deadline = self.deadline?;
        if self.addresses.is_empty() {
            let message = "a client needs the address of at least one node's peer port";
            return Err(Error::new(Code::Config, message));
        }
        let greeting =
            Greeting::of(&self.group, S::NAME, interface, optional).for_cluster(self.cluster);
        let config = ClientConfig {
            name: self.group.as_str().into(),
            group: GroupId::named(&self.group),
            seeds: self.addresses,
            seed: self.surroundings.platform.random()?,
            greeting,
            network,
            clock: NodeClock::start(self.surroundings.0.clocks),
            tick: TICK,
            key_lifetime: None,
        };
        let is_keyed = S::IS_KEYED;
        let is_mergeable = S::MERGE.is_some();
        let found = Search { config, keys, deadline, is_family, is_keyed, is_mergeable }
            .start(self.on_caller_runtime)?;
        found.await.unwrap_or_else(|_| Err(failed_thread()))
    }
}

impl<S: KeyedState> Connecting<S> {
    /// Connects to each group of a family:
    /// `CartClient::connect(addresses, "carts").family().await?`.
    ///
    /// # Errors
    /// [`Code::OtherType`] if the group has a single state, and the errors of
    /// [`Client::connect`].
    pub async fn family(self) -> Result<Family<S>> {
        const { assert!(!S::IS_PARTITION, "this is a partition: connect with `.keyspace()`") };
        let groups = self.connect(true, S::INTERFACE, S::optional_arguments).await?;
        Ok(Family::of_groups(groups.into_iter().map(Client::of_sink).collect()))
    }
}

impl<P: Partition> Connecting<P> {
    /// Connects to each group of a keyspace:
    /// `ShopClient::connect(addresses, "shop").keyspace().await?`.
    ///
    /// # Errors
    /// Those of [`Connecting::family`].
    pub async fn keyspace(self) -> Result<Keyspace<P>> {
        let state = P::keyspace_type();
        let groups = self.connect(true, state.interface, state.optional_arguments).await?;
        Ok(Keyspace::of_groups(groups.into_iter().map(Client::of_sink).collect()))
    }
}

/// Adds a router, which connects to a region when it is first called.
fn with_router(root: Arc<CallSender>, config: ClientConfig) -> Arc<dyn CallSink> {
    let runtime = Handle::current();
    let connect = move |name: &str| {
        let config = config.for_group(name);
        let (sender, calls) = config.channel(false);
        spawn_on(&runtime, ConnectionTask::new(config).serve(calls));
        Some(sender as _)
    };
    Router::new(root, Default::default(), config::DEFAULT_DEADLINE, Box::new(connect))
}

fn failed_thread() -> Error {
    Error::new(Code::Application, "the client's thread has failed; report it")
}

/// A [`Connecting`] of any state machine.
struct Search {
    config: ClientConfig,
    keys: Option<Keys>,
    deadline: Duration,
    is_family: bool,
    is_keyed: bool,
    is_mergeable: bool,
}

impl Search {
    /// Starts the tasks of the client, on the caller's runtime or on a new thread.
    fn start(self, on_caller_runtime: bool) -> Result<oneshot::Receiver<Result<Sinks>>> {
        let (found, result) = oneshot::channel();
        let run = async move {
            let mut tasks = Vec::new();
            found.send(self.connect(&mut tasks).await).ok();
            for task in tasks {
                task.await.ok();
            }
        };
        if on_caller_runtime {
            let runtime = Handle::try_current().map_err(|_| {
                let message = "`on_this_runtime` needs a running tokio runtime, and there is none; \
                               leave it out, and the client has a thread of its own";
                Error::new(Code::Config, message)
            })?;
            spawn_on(&runtime, run);
        } else {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let thread = std::thread::Builder::new().name("consensus-client".to_owned());
            thread.spawn(move || runtime.block_on(run))?;
        }
        Ok(result)
    }

    /// Adds a task for each group to `tasks`, and waits until all have found their groups.
    async fn connect(self, tasks: &mut Vec<tokio::task::JoinHandle<()>>) -> Result<Sinks> {
        let Self { mut config, keys, deadline, is_family, is_keyed, is_mergeable } = self;
        let runtime = Handle::current();
        let mut size = 0;
        if is_family || is_mergeable && keys.is_none() {
            config.greeting = config.greeting.knowing_eventual().knowing_families();
            let (connection, host) = eventual_task::find_node(&mut config, deadline).await?;
            if (host.family_size > 0 || host.is_eventual && is_keyed) != is_family {
                let advice = if is_family {
                    "a single state; leave out"
                } else {
                    "a state for each key; add"
                };
                return Err(Error::new(
                    Code::OtherType,
                    format!("the group has {advice} `.family()`"),
                ));
            }
            size = host.family_size;
            // The client of a region takes calls before it has a connection.
            config.key_lifetime = host.key_lifetime;
            if host.is_eventual {
                let (sender, calls) = config.eventual_channel();
                tasks.push(spawn_on(
                    &runtime,
                    EventualTask::new(config, is_family, (connection, host)).run(calls),
                ));
                return Ok(vec![sender]);
            }
        }
        let mut senders = Vec::new();
        // The names have the number of groups, so a node that lies about it causes only an error.
        for name in first_groups(&config.name, size) {
            let family = &config;
            let config = config.for_group(&name);
            let (sender, calls) = config.channel(keys.is_some());
            let (found, result) = oneshot::channel();
            tasks.push(match keys.clone() {
                None => {
                    spawn_on(&runtime, ConnectionTask::new(config).run(calls, (found, deadline)))
                }
                Some(keys) => {
                    spawn_on(&runtime, SigningTask::new(config, keys).run(calls, (found, deadline)))
                }
            });
            result.await.unwrap_or_else(|_| Err(failed_thread()))?;
            senders.push(if size > 0 && keys.is_none() {
                with_router(sender, family.clone())
            } else {
                sender
            });
        }
        Ok(senders)
    }
}

impl<S> std::fmt::Debug for Connecting<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { addresses, group, .. } = self;
        f.debug_struct("Connecting")
            .field("addresses", addresses)
            .field("group", group)
            .finish_non_exhaustive()
    }
}

impl<S: Replicated> IntoFuture for Connecting<S> {
    type Output = Result<S::Client>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        const { assert!(!S::IS_PARTITION, "this is a partition: connect with `.keyspace()`") };
        let groups = self.connect(false, S::INTERFACE, S::optional_arguments);
        Box::pin(async { Ok(Client::of_sink(groups.await?.remove(0)).into()) })
    }
}
