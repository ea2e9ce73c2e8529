//! A node: the actors of one process, their journal, their links, and their ports.
//!
//! [`Shared`] holds the services. An operation that needs several of them is a function that takes
//! the node. Each module below imports only from those above it.

// The settings in use.
pub(crate) mod settings;

// Finds a hosted group by the name that a caller gives.
pub(crate) mod catalog;

// What a node asks its peers.
pub(crate) mod peer_questions;

// The node's own files, and the lock on them.
pub(crate) mod data_directory;

// Certificates, roles, and the check of each call.
pub(crate) mod access;

// Checks the settings of a group, and turns them into its protocol's configuration.
pub(crate) mod group_config;

// This node's part of the group that records the cluster's members and groups.
pub(crate) mod directory;

// Starts the actors of groups.
pub(crate) mod hosting;

// Places, splits, merges and reaches the regions of sharded families.
pub(crate) mod regions;

// Hosts the groups of a family.
pub(crate) mod families;

// Named decisions, atomic commits, and their acceptors.
pub(crate) mod decisions;

// Founds the directory, follows it, and sends this node's commands to it.
mod directory_upkeep;

// The program's sinks, singletons, participants, sagas and routes.
pub(crate) mod extensions;

// What an operator does to the whole cluster: changes of members, backups, repairs and erasures.
pub(crate) mod operations;

// Readiness, status and diagnosis.
pub(crate) mod health;

// Answers remote clients and the questions of peers.
pub(crate) mod serving;

// Starts and ends the node.
pub(crate) mod lifecycle;

use std::{
    net::SocketAddr,
    sync::{Arc, atomic::AtomicBool},
};

use actix::{Addr, ArbiterHandle};
use consensus_core::{NodeId, WallTime, directory::Directory};

use crate::{
    base::{
        error::{Code, Error, Result},
        hidden::hidden,
    },
    group::{containment::Culprits, registry::Groups, write_pause::WritePause},
    net::transport::{
        Dialer, Identity, REMOVED, Requests, Standing, external_client::ConnectionLimit,
    },
    replicated::Replicated,
    storage::journal::Records,
    surroundings::{DiskPath, Surroundings, Thread},
    telemetry::recorder::{Metrics, install_metrics_recorder},
    transactions::TransactionServices,
};
use access::{request_gate::RequestGate, security::Security};
use catalog::Catalog;
use data_directory::seed::Seed;
use decisions::acceptor_sets::AcceptorSets;
use extensions::{routes::RouteRegistry, sagas::SagaRegistry};
use hosting::{group::Hosting, node_actor::NodeActor};
use lifecycle::{signals, stop_switch::StopSwitch};
use settings::NodeSettings;

/// A running node. Clones refer to the same node. The node ends when [`Node::stop`] is called or
/// its process ends.
///
/// Its actors run on a thread of their own, so that a `Node` works in any `main`: plain, tokio's or
/// actix's.
#[derive(Clone)]
pub struct Node {
    pub(crate) shared: SharedHandle,
}

hidden!(pub(crate) SharedHandle: Arc<Shared>);

/// The identity and the services of a node, which its handles, tasks and HTTP server share.
pub(crate) struct Shared {
    pub(crate) id: NodeId,
    pub(crate) cluster: Arc<str>,
    pub(crate) identity: Identity,
    pub(crate) security: Arc<Security>,
    seed: Option<Arc<Seed>>,
    backups: operations::backup::Backups,
    write_pause: Arc<WritePause>,
    pub(crate) metrics: Metrics,
    pub(crate) request_gate: Arc<RequestGate>,
    pub(crate) network: Arc<Dialer>,
    pub(crate) http: Option<SocketAddr>,
    pub(crate) public_http: Option<SocketAddr>,
    /// The limit for connections of external clients.
    pub(crate) client_limit: ConnectionLimit,
    pub(crate) records: Records,
    pub(crate) settings: NodeSettings,
    pub(crate) groups: Arc<Groups>,
    pub(crate) catalog: Catalog,
    pub(crate) sagas: SagaRegistry,
    /// `None` in a cluster in memory.
    culprits: Option<Arc<Culprits>>,
    pub(crate) transactions: Arc<TransactionServices>,
    pub(crate) routes: RouteRegistry,
    actor: Addr<NodeActor>,
    acceptors: Arc<AcceptorSets>,
    /// `None` in a cluster in memory, whose members cannot change.
    pub(crate) directory: Option<Arc<directory::LocalDirectory>>,
    /// `None` in a cluster in memory, whose families are not sharded.
    pub(crate) regions: Option<Arc<regions::Regions>>,
    quorums: Arc<hosting::quorums::QuorumReports>,
    questions: Requests,
    erasures: operations::erasure::Erasures,
    moments: operations::moments::Moments,
    announced_changes: operations::membership::turns::AnnouncedChanges,
    pub(crate) surroundings: Surroundings,
    /// The thread of the node's actors.
    pub(crate) thread: Thread,
    stop_switch: StopSwitch,
    /// Whether the shutdown is saving its snapshots.
    is_saving: Arc<AtomicBool>,
}

impl Node {
    /// Returns the node's id.
    pub fn id(&self) -> u64 {
        self.shared.id.number()
    }

    /// Reads this node's wall clock. Unlike `SystemTime`, it follows the time of a simulation, and
    /// [`MemoryCluster::advance`](crate::MemoryCluster::advance). A command uses `cx.time()`.
    pub fn time(&self) -> WallTime {
        self.shared.surroundings.clocks.wall()
    }

    /// Draws a random number, for example for an idempotency key. It comes from the operating
    /// system, or in a simulation from the seed. A command uses `cx.rng()`.
    ///
    /// # Errors
    /// If the operating system has no random numbers.
    pub fn random(&self) -> Result<u128> {
        Ok(self.shared.surroundings.platform.random_id()?)
    }

    /// Returns the address at which the node serves HTTP, if it does.
    pub fn http(&self) -> Option<SocketAddr> {
        self.shared.http
    }

    /// Returns the address of the public listener, if the node has one.
    pub fn public_http(&self) -> Option<SocketAddr> {
        self.shared.public_http
    }

    /// Returns the arbiter of the node's actors. Code that blocks on it blocks the node.
    ///
    /// ```no_run
    /// # use consensus_actors::prelude::*;
    /// # fn example(node: Node) {
    /// node.arbiter().spawn(async { /* calls that do not block */ });
    /// # }
    /// ```
    pub fn arbiter(&self) -> ArbiterHandle {
        self.shared
            .thread
            .arbiter()
            .expect("a simulated node has no arbiter; use `actix_rt::spawn` or `tokio::spawn`")
    }

    /// Hosts a replica of the group `name`: `node.host::<Counter>("hits").await?` returns its typed
    /// client.
    ///
    /// It returns before there is a leader: calls wait for one until their deadline.
    ///
    /// # Errors
    /// [`Code::GroupExists`](crate::Code::GroupExists) when the node hosts a group of that name
    /// already, and [`Code::JournalCorrupt`](crate::Code::JournalCorrupt) when its records
    /// contradict each other.
    pub fn host<S: Replicated>(&self, name: impl Into<String>) -> Hosting<S> {
        const {
            assert!(
                !S::IS_PARTITION,
                "this is a partition: host it with `node.keyspace::<..>(name)`"
            );
            assert!(!S::IS_KEYED, "this state is keyed: host it with `node.family::<..>(name)`");
        }
        Hosting::new(self.shared.clone(), name.into())
    }

    /// Runs until the process is asked to end (Ctrl-C or SIGTERM), then ends the node gracefully,
    /// as [`Node::shutdown`] does. A second signal ends the process at once. The process also ends
    /// if a thread of the node still hangs five seconds after `shutdown_grace`.
    ///
    /// Call it when all groups are hosted. From then on, the HTTP interface reports any other group
    /// as unknown. Before that, it reports that the node has just started.
    ///
    /// # Errors
    /// [`Code::Application`](crate::Code::Application) when signals cannot be awaited, and
    /// [`Code::Config`](crate::Code::Config) if a family of runs lacks its `node.workflow`.
    pub async fn run(self) -> Result {
        self.run_boxed().await
    }

    /// The future is boxed here, so that a program does not compile it again.
    #[inline(never)]
    fn run_boxed(self) -> std::pin::Pin<Box<dyn Future<Output = Result> + Send>> {
        Box::pin(self.run_until_signal())
    }

    async fn run_until_signal(self) -> Result {
        if crate::base::simulation::hooks().is_some() {
            let message = "a start function must return; call `node.run()` only in `main`";
            return Err(Error::new(Code::Config, message));
        }
        self.shared.catalog.check_workflows()?;
        self.shared.catalog.check_spelling(&self.shared.settings)?;
        self.shared.finish_hosting();
        lifecycle::parent::allow_restart();
        if self.shared.http.is_some() {
            install_metrics_recorder();
        }
        let mut signals = signals::Signals::listen()?;
        signals.next().await;
        tokio::select! {
            biased;
            () = signals::shut_down_or_exit(&self) => Ok(()),
            () = signals.next() => signals::end_at_once(&self),
        }
    }

    /// Ends the node gracefully, within the time that the setting `shutdown_grace` allows. The
    /// node refuses new calls over HTTP, hands over the groups that it leads, answers requests in
    /// flight, and writes what is queued for the disk. It then saves snapshots and waits for its
    /// threads, which can take longer.
    pub async fn shutdown(&self) {
        if self.shared.stop_switch.is_unused() {
            tracing::info!(node = %self.shared.id, "stopping");
        }
        self.shared.stop_switch.stop_gracefully(&self.shared.settings).await;
        self.stop();
    }

    /// Stops the node's actors at once and waits until they have ended. Everything that was
    /// answered is already durable. Callers that still wait get an error, which says that the node
    /// stops. To another build of the program this looks like a crash, so prefer [`Self::shutdown`].
    pub fn stop(&self) {
        self.shared.stop_switch.stop_at_once();
        // The nodes of a cluster in memory share a thread, which that cluster ends.
        if !self.shared.is_in_memory() {
            self.shared.thread.join();
        }
        self.shared.identity.peer_table.close();
        // Routes and plans may own a handle of this node.
        self.shared.routes.clear();
        if let Some(regions) = &self.shared.regions {
            regions.drop_plans();
        }
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("id", &self.shared.id).finish_non_exhaustive()
    }
}

impl Shared {
    /// Returns whether the node belongs to a `MemoryCluster`.
    fn is_in_memory(&self) -> bool {
        matches!(self.records, Records::Volatile)
    }

    /// Records that the program has hosted all its groups.
    pub(crate) fn finish_hosting(&self) {
        self.catalog.set_complete();
        for unused in self.catalog.unused_settings(&self.settings) {
            tracing::warn!(node = %self.id, "{unused}; its settings have no effect here");
        }
    }

    /// Returns the state of the directory group, once this node's replica has caught up.
    fn directory_state(&self) -> Option<Arc<Directory>> {
        self.directory.as_ref()?.state()
    }

    /// Returns the data directory.
    fn data(&self) -> DiskPath {
        self.surroundings.path(&self.settings.lock().data)
    }

    /// Checks that this node is a member of its cluster. Otherwise it reaches no leader, and its
    /// callers would wait in vain.
    pub(crate) fn check_membership(&self) -> Result {
        let reason = match self.identity.peer_table.standing() {
            Standing::Member => return Ok(()),
            Standing::Waiting => self.identity.waiting_message(),
            Standing::Removed => REMOVED.to_owned(),
            Standing::Refused(reason) | Standing::Copy(reason) | Standing::OldDisk(reason) => {
                reason
            }
        };
        Err(Error::new(Code::NoPart, format!("call another node: {reason}")))
    }
}
