//! Configuring a node in code.

use std::{
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use crate::{
    base::error::{Error, Result},
    config::{
        Address, Addresses, Layers, Origin, Setting, Settings, Sources, Typed,
        choices::{DecisionProtocol, TlsMode},
        placement::Placement,
        protocols::Protocol,
        table::{
            ADVERTISE, CLUSTER, DATA, DEADLINE, DECISIONS_PROTOCOL, ELECTION_TIMEOUT, HEARTBEAT,
            HTTP, ID, JOIN, KEYS, LEASE, LISTEN, PLACEMENT, PRIORITY, PROTOCOL, PUBLIC_HTTP,
            PUBLIC_TLS_DIR, REPLAY_FROM, SHUTDOWN_GRACE, THREADS, TLS_DIR, TLS_MODE,
        },
    },
    node::{Node, lifecycle::launch},
    surroundings::{Surroundings, disk::Disk, network::Network},
};

/// Configures a [`Node`]. Every value has a default, and the defaults give a single node on
/// loopback.
///
/// Values that are set here override those of [`NodeBuilder::environment`] and
/// [`NodeBuilder::file`]. Without these two calls, only the values that are set in code count.
#[derive(Debug)]
pub struct NodeBuilder {
    layers: Layers,
    refused: Option<Error>,
    founds_if_empty: bool,
    // A builder that a panic has interrupted is dropped, so no broken state can be seen.
    surroundings: AssertUnwindSafe<Surroundings>,
}

impl Clone for NodeBuilder {
    fn clone(&self) -> Self {
        Self {
            layers: self.layers.clone(),
            refused: self.refused.clone(),
            founds_if_empty: self.founds_if_empty,
            surroundings: AssertUnwindSafe(self.surroundings.clone()),
        }
    }
}

impl Node {
    /// Returns a builder that configures a node in code.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::default()
    }
}

impl Default for NodeBuilder {
    fn default() -> Self {
        let mut layers = Layers::default();
        layers.set_default(&ID, 1);
        layers.set_default(&DATA, PathBuf::from("data"));
        layers.set_default(&CLUSTER, "default".to_owned());
        let surroundings = AssertUnwindSafe(Surroundings::of_this_machine());
        Self { layers, refused: None, founds_if_empty: false, surroundings }
    }
}

impl NodeBuilder {
    /// Reads values that are not set in code from the variables `CONSENSUS_..`. Values that are not
    /// set there either come from the file that `CONSENSUS_CONFIG` names, or from `consensus.toml`
    /// if it exists.
    ///
    /// # Errors
    /// [`Code::Config`](crate::Code::Config) with the first value that is unknown or cannot work.
    pub fn environment(self) -> Result<Self> {
        self.take(&Sources::default())
    }

    /// Reads values that are not set in code from the variables `CONSENSUS_..`. Values that are not
    /// set there either come from this file.
    ///
    /// # Errors
    /// As [`NodeBuilder::environment`], and if the file cannot be read.
    pub fn file(self, path: impl AsRef<Path>) -> Result<Self> {
        self.take(&Sources { file: Some(path.as_ref().to_owned()), flags: Vec::new() })
    }

    fn take(mut self, sources: &Sources) -> Result<Self> {
        self.layers.extend(sources.read().map_err(crate::config::first_error)?);
        Ok(self)
    }

    pub(crate) fn set<T: Typed>(mut self, setting: &'static Setting<T>, value: T) -> Self {
        if let Err(error) = self.layers.set(setting, value) {
            self.refused.get_or_insert(error);
        }
        self
    }

    /// Sets the node's id, from 1 on, unique in the cluster and never reused. Default 1.
    #[must_use]
    pub fn id(self, id: u64) -> Self {
        self.set(&ID, id)
    }

    /// Adds a founder of the cluster and the address of its peer port. This node must be among
    /// them.
    ///
    /// The founders are the first members of the cluster. The node remembers them, so later starts
    /// may leave them out. [`NodeBuilder::join`] is for nodes that come later. Without either call,
    /// the node founds a cluster of its own.
    #[must_use]
    pub fn peer(mut self, id: u64, address: impl Into<String>) -> Self {
        self.layers.add_peer(id, address.into(), Origin::Code);
        self
    }

    /// Sets the addresses of peer ports in the cluster that this node is to join. The node waits
    /// until it is added to that cluster. It needs an address of its own: [`NodeBuilder::listen`].
    #[must_use]
    pub fn join(self, addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let addresses = addresses.into_iter().map(Into::into).collect();
        self.set(&JOIN, Addresses(addresses))
    }

    /// Sets the directory with the keys for PBFT: see [`generate_keys`](crate::generate_keys).
    #[must_use]
    pub fn keys(self, directory: impl Into<PathBuf>) -> Self {
        self.set(&KEYS, directory.into())
    }

    /// Sets the directory with `ca.crt`, `tls.crt` and `tls.key`. Peers and clients then need TLS.
    #[must_use]
    pub fn tls(self, directory: impl Into<PathBuf>) -> Self {
        self.set(&TLS_DIR, directory.into())
    }

    /// Sets whether the peer port uses TLS, while a cluster changes to it node by node.
    #[must_use]
    pub fn tls_mode(self, mode: TlsMode) -> Self {
        self.set(&TLS_MODE, mode)
    }

    /// Listens to peers on this address. Default: the address that [`NodeBuilder::peer`] gives for
    /// this node.
    #[must_use]
    pub fn listen(self, address: impl Into<String>) -> Self {
        self.set(&LISTEN, Address(address.into()))
    }

    /// Sets the address or name at which peers reach this node, if it is not the one that the node
    /// listens on.
    #[must_use]
    pub fn advertise(self, address: impl Into<String>) -> Self {
        self.set(&ADVERTISE, Address(address.into()))
    }

    /// Serves HTTP on this address. Default: no HTTP.
    #[must_use]
    pub fn http(self, address: impl Into<String>) -> Self {
        self.set(&HTTP, Address(address.into()))
    }

    /// Serves only the program's [routes](Node::routes) and the health checks on this address. No
    /// caller is trusted there without credentials. Default: no public listener.
    #[must_use]
    pub fn public_http(self, address: impl Into<String>) -> Self {
        self.set(&PUBLIC_HTTP, Address(address.into()))
    }

    /// Sets the directory with `tls.crt` and `tls.key` for [`NodeBuilder::public_http`]. Default:
    /// that address serves plain HTTP.
    #[must_use]
    pub fn public_tls(self, directory: impl Into<PathBuf>) -> Self {
        self.set(&PUBLIC_TLS_DIR, directory.into())
    }

    /// Keeps the node's data in this directory. Default `./data`.
    #[must_use]
    pub fn data(self, directory: impl Into<PathBuf>) -> Self {
        self.set(&DATA, directory.into())
    }

    /// Keeps the data directory on this disk. Default: the file system of this machine.
    ///
    /// Certificates, keys and the configuration file are still read from the file system of this
    /// machine. [`Disk`] describes what the disk must guarantee.
    #[must_use]
    pub fn disk(mut self, disk: impl Disk) -> Self {
        self.surroundings.disk = Arc::new(disk);
        self
    }

    /// Uses this network for the peer port, and to connect to peers. Default: TCP.
    ///
    /// All nodes of the cluster and their clients must use the same network. [`Network`] describes
    /// what it must guarantee.
    #[must_use]
    pub fn network(mut self, network: impl Network) -> Self {
        self.surroundings.network = Arc::new(network);
        self
    }

    /// Sets the cluster's name. Nodes, data directories and connections are checked against it.
    #[must_use]
    pub fn cluster(self, name: impl Into<String>) -> Self {
        self.set(&CLUSTER, name.into())
    }

    /// Sets the shortest time without a leader after which a node campaigns. Default 1 s.
    #[must_use]
    pub fn election_timeout(self, timeout: Duration) -> Self {
        self.set(&ELECTION_TIMEOUT, timeout)
    }

    /// Sets how often a leader sends heartbeats. Default 100 ms; at most a third of the election
    /// timeout.
    #[must_use]
    pub fn heartbeat(self, interval: Duration) -> Self {
        self.set(&HEARTBEAT, interval)
    }

    /// Sets the deadline of calls that have none of their own. Default 5 s.
    #[must_use]
    pub fn deadline(self, deadline: Duration) -> Self {
        self.set(&DEADLINE, deadline)
    }

    /// Sets this node's priority as a leader, from 0 to 255. Default 100.
    ///
    /// Without a leader, a node of priority 100 campaigns after one to two election timeouts. A
    /// higher priority narrows this range: at 255, it ends at 1.25 election timeouts. A lower
    /// priority delays the campaign, by a hundredth of an election timeout for each step. A node of
    /// priority 0 campaigns after five to six election timeouts, if no other node has.
    ///
    /// A leader also hands over to a node of higher priority. That node must have caught up, and
    /// must have been in contact for ten election timeouts without a gap.
    #[must_use]
    pub fn priority(self, priority: u8) -> Self {
        self.set(&PRIORITY, u64::from(priority))
    }

    /// Sets the number of threads that run the groups.
    #[must_use]
    pub fn threads(self, threads: u64) -> Self {
        self.set(&THREADS, threads)
    }

    /// Sets whether this node's replicas keep leases. With a lease, a leader answers queries that
    /// allow it ([`Call::lease`](crate::Call::lease)) from its own state. Default false. All nodes
    /// should have the same value.
    #[must_use]
    pub fn lease(self, keeps: bool) -> Self {
        self.set(&LEASE, keeps)
    }

    /// Sets the protocol that replicates the groups of this node. Code can set another one for a
    /// group ([`Hosting::protocol`](crate::Hosting::protocol)). All nodes should have the same
    /// protocol, and a group keeps its protocol for as long as it has data.
    #[must_use]
    pub fn protocol(self, protocol: Protocol) -> Self {
        self.set(&PROTOCOL, protocol)
    }

    /// Sets where this node runs the roles of its groups under Multi-Paxos. Code can set another
    /// placement for a group ([`Hosting::placement`](crate::Hosting::placement)). Default
    /// [`Placement::Together`].
    #[must_use]
    pub fn placement(self, placement: Placement) -> Self {
        self.set(&PLACEMENT, placement)
    }

    /// Sets the protocol by which the cluster makes decisions ([`Node::decide`]). Default Basic
    /// Paxos. All nodes must have the same protocol, and it must not change for as long as there
    /// are decisions.
    #[must_use]
    pub fn decisions_protocol(self, protocol: DecisionProtocol) -> Self {
        self.set(&DECISIONS_PROTOCOL, protocol)
    }

    /// Sets how long a graceful shutdown may take. In this time the node hands over the groups that
    /// it leads, answers requests in flight, and writes what is queued for the disk. Default 5 s.
    #[must_use]
    pub fn shutdown_grace(self, grace: Duration) -> Self {
        self.set(&SHUTDOWN_GRACE, grace)
    }

    /// Lets the node run the commands of an earlier program again, which the error of the node
    /// names by its SHA-256. Use it only if that program is lost, and no node has the state.
    #[must_use]
    pub fn replay_from(self, sha256: impl Into<String>) -> Self {
        self.set(&REPLAY_FROM, sha256.into())
    }

    /// Lets the node found a new cluster if its data directory is empty, as the subcommand `init`
    /// does.
    ///
    /// Call it in tests, or when an operator asks for a new cluster. A volume that is not mounted
    /// looks empty too, so a program that always calls it can start without its data.
    #[must_use]
    pub fn found_if_empty(self) -> Self {
        Self { founds_if_empty: true, ..self }
    }

    /// Starts the node. It hosts no groups yet.
    ///
    /// # Errors
    /// [`Code::Config`](crate::Code::Config) with the rule that a value breaks, or for an empty data
    /// directory without [`found_if_empty`](Self::found_if_empty),
    /// [`Code::AddressInUse`](crate::Code::AddressInUse),
    /// [`Code::NotLoopback`](crate::Code::NotLoopback), and the errors of the data directory:
    /// [`Code::OtherCluster`](crate::Code::OtherCluster),
    /// [`Code::OtherNode`](crate::Code::OtherNode),
    /// [`Code::DirectoryInUse`](crate::Code::DirectoryInUse),
    /// [`Code::JournalCorrupt`](crate::Code::JournalCorrupt), [`Code::Disk`](crate::Code::Disk).
    pub fn start(self) -> Result<Node> {
        let surroundings = self.surroundings.clone();
        launch::launch(self.validate()?, surroundings, crate::api::http::serve)
    }

    /// Replaces everything outside of the node.
    #[cfg(feature = "simulation")]
    pub(crate) fn within(self, surroundings: Surroundings) -> Self {
        Self { surroundings: AssertUnwindSafe(surroundings), ..self }
    }

    /// Sets a value that may be outside of the limits of its setting.
    #[cfg(test)]
    pub(crate) fn set_unchecked<T: Typed>(
        mut self,
        setting: &'static Setting<T>,
        value: T,
    ) -> Self {
        self.layers.set_default(setting, value);
        self
    }

    pub(crate) fn validate(self) -> Result<Settings> {
        if let Some(error) = self.refused {
            return Err(error);
        }
        let mut settings = Settings::within(self.layers, &self.surroundings)?;
        settings.founds_if_empty = self.founds_if_empty;
        Ok(settings)
    }
}
