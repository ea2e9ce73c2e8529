//! A node: the actors of one process, their journal, their links, and their ports.

pub(crate) mod access;
pub(crate) mod backup;
pub(crate) mod data_directory;
pub(crate) mod decisions;
pub(crate) mod directory;
pub(crate) mod extensions;
pub(crate) mod health;
pub(crate) mod hosting;
pub(crate) mod lifecycle;
pub(crate) mod membership;
pub(crate) mod peer_questions;
pub(crate) mod regions;
pub(crate) mod seed;
pub(crate) mod serving;

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use actix::{Addr, ArbiterHandle};
use consensus_core::{NodeId, sorted::SortedMap};
use tokio::{sync::oneshot, time::Instant};

use crate::{
    base::{
        error::{Code, Error, Result},
        sync::lock,
    },
    config::{
        Layers, Settings,
        sharding::{group_name, group_of},
        table::{DEADLINE, HTTP_HOSTS, SHUTDOWN_GRACE},
    },
    group::{hosted::Group, registry::Groups},
    net::transport::{
        Dialer, Identity, REMOVED, Requests, Standing, external_client::ConnectionLimit,
    },
    replicated::Replicated,
    storage::journal::Records,
    surroundings::{DiskPath, Surroundings, Thread},
    telemetry::recorder::{Metrics, install_metrics_recorder},
    transactions::TransactionServices,
};
use access::security::Security;
use backup::peers::BackupPeers;
use decisions::acceptor_sets::AcceptorSets;
use extensions::sagas::HostedSagas;
use hosting::group::{Hosting, NodeActor};
use lifecycle::{shutdown::RequestGate, signals};
use seed::Seed;

/// A running node. Clones refer to the same node. The node ends when [`Node::stop`] is called or
/// its process ends.
///
/// Its actors run on a thread of their own, so that a `Node` works in any `main`: plain, tokio's or
/// actix's.
#[derive(Clone)]
pub struct Node {
    pub(crate) shared: SharedHandle,
}

/// An `Arc<Shared>` whose type is hidden. Otherwise each object file that names a [`Node`] would
/// have a megabyte of debug information.
#[derive(Clone)]
pub(crate) struct SharedHandle(Arc<dyn std::any::Any + Send + Sync>);

impl From<Arc<Shared>> for SharedHandle {
    fn from(shared: Arc<Shared>) -> Self {
        Self(Arc::new(shared))
    }
}

impl std::ops::Deref for SharedHandle {
    type Target = Arc<Shared>;

    fn deref(&self) -> &Arc<Shared> {
        self.0.downcast_ref().expect("it was made of this type")
    }
}

/// The data that the node's handles and its HTTP server share.
pub(crate) struct Shared {
    pub(crate) id: NodeId,
    pub(crate) cluster: Arc<str>,
    pub(crate) identity: Identity,
    pub(crate) security: Arc<Security>,
    seed: Option<Arc<Seed>>,
    backup_peers: Arc<BackupPeers>,
    pub(crate) metrics: Metrics,
    pub(crate) request_gate: Arc<RequestGate>,
    pub(crate) network: Arc<Dialer>,
    pub(crate) http: Option<SocketAddr>,
    /// The limit for connections of external clients.
    pub(crate) client_limit: ConnectionLimit,
    pub(crate) records: Records,
    /// All settings, including those that code sets for hosted groups.
    settings: Mutex<Settings>,
    pub(crate) groups: Arc<Groups>,
    /// The hosted sagas, by the names of the groups that keep their logs. Only `saga` knows their
    /// type.
    pub(crate) sagas: Mutex<SortedMap<String, Box<dyn HostedSagas>>>,
    pub(crate) transactions: Arc<TransactionServices>,
    /// The functions that add the program's routes. Only `api` knows their type.
    pub(crate) routes: Mutex<Vec<Box<dyn std::any::Any + Send>>>,
    /// Whether all groups are hosted. Until then, an unknown group may still be added.
    all_hosted: AtomicBool,
    started: Instant,
    actor: Addr<NodeActor>,
    acceptors: Arc<AcceptorSets>,
    /// `None` if the members cannot change.
    pub(crate) directory: Option<Arc<directory::LocalDirectory>>,
    questions: Requests,
    pub(crate) surroundings: Surroundings,
    /// The thread of the node's actors.
    pub(crate) thread: Thread,
    /// Ends the node, within the given time.
    stop: Mutex<Option<oneshot::Sender<Duration>>>,
    ended: Mutex<Option<oneshot::Receiver<()>>>,
}

impl Node {
    /// Returns the node's id.
    pub fn id(&self) -> u64 {
        self.shared.id.number()
    }

    /// Returns the address at which the node serves HTTP, if it does.
    pub fn http(&self) -> Option<SocketAddr> {
        self.shared.http
    }

    /// Returns the arbiter of the node's actors. Actors and futures that call the node's groups
    /// often should run there, since their calls wake no other thread. Code that blocks on this
    /// arbiter blocks the node.
    ///
    /// ```no_run
    /// # use consensus_actors::prelude::*;
    /// # fn example(node: Node) {
    /// node.arbiter().spawn(async { /* calls one after the other */ });
    /// # }
    /// ```
    pub fn arbiter(&self) -> ArbiterHandle {
        self.shared.thread.arbiter().expect("a node's actors have an arbiter")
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
            assert!(!S::IS_KEYED, "this state is keyed: host it with `node.family::<..>(name)`");
        }
        Hosting::new(self.shared.clone(), name.into())
    }

    /// Runs until the process is asked to end (Ctrl-C or SIGTERM), then ends the node gracefully,
    /// as [`Node::shutdown`] does. A second signal ends the process at once.
    ///
    /// Call it when all groups are hosted. From then on, the HTTP interface reports any other group
    /// as unknown. Before that, it reports that the node has just started.
    ///
    /// # Errors
    /// [`Code::Application`](crate::Code::Application) when signals cannot be awaited.
    pub async fn run(self) -> Result {
        self.run_boxed().await
    }

    /// The future is boxed here, so that a program does not compile it again.
    #[inline(never)]
    fn run_boxed(self) -> std::pin::Pin<Box<dyn Future<Output = Result> + Send>> {
        Box::pin(self.run_until_signal())
    }

    async fn run_until_signal(self) -> Result {
        self.shared.finish_hosting();
        if self.shared.http.is_some() {
            install_metrics_recorder();
        }
        let mut signals = signals::Signals::listen()?;
        signals.next().await;
        tokio::select! {
            biased;
            () = self.shutdown() => Ok(()),
            () = signals.next() => signals::end_at_once(&self),
        }
    }

    /// Ends the node gracefully, within the time that the setting `shutdown_grace` allows. The
    /// node refuses new calls over HTTP, hands over the groups that it leads, answers requests in
    /// flight, and writes what is queued for the disk.
    pub async fn shutdown(&self) {
        tracing::info!(node = %self.shared.id, "stopping");
        let ended = lock(&self.shared.ended).take();
        if let Some(stop) = lock(&self.shared.stop).take() {
            let grace = lock(&self.shared.settings).get(&SHUTDOWN_GRACE);
            stop.send(grace).ok();
        }
        if let Some(ended) = ended {
            ended.await.ok();
        }
        self.stop();
    }

    /// Stops the node's actors at once and waits until they have ended. Everything that was
    /// answered is already durable. Callers that still wait get an error, which says that the node
    /// stops.
    pub fn stop(&self) {
        let stop = lock(&self.shared.stop).take();
        if let Some(stop) = stop {
            stop.send(Duration::ZERO).ok();
        }
        // The nodes of a cluster in memory share a thread, which that cluster ends.
        if !matches!(self.shared.records, Records::Volatile) {
            self.shared.thread.join();
        }
        self.shared.identity.peer_table.close();
        // Routes and plans may own a handle of this node.
        lock(&self.shared.routes).clear();
        if let Some(directory) = &self.shared.directory {
            directory.regions.drop_plans();
        }
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("id", &self.shared.id).finish_non_exhaustive()
    }
}

/// For how long after its start a node may still host more groups, if it does not report that all
/// are hosted.
const STARTING_PERIOD: Duration = Duration::from_secs(10);

impl Shared {
    /// Records that the program has hosted all its groups.
    pub(crate) fn finish_hosting(&self) {
        self.all_hosted.store(true, Ordering::Release);
        self.warn_of_unhosted();
    }

    /// Returns the data directory.
    fn data(&self) -> DiskPath {
        self.surroundings.path(&lock(&self.settings).data)
    }

    /// Returns whether more groups may be hosted soon.
    pub(crate) fn is_starting(&self) -> bool {
        !self.all_hosted.load(Ordering::Acquire) && self.started.elapsed() <= STARTING_PERIOD
    }

    /// Adds the settings that code sets for a hosted group.
    fn configure(&self, group: &str, layers: Layers) -> Result {
        lock(&self.settings).add(group, layers)
    }

    /// Returns the deadline of calls that have none of their own.
    fn deadline(&self) -> Duration {
        lock(&self.settings).get(&DEADLINE)
    }

    /// Returns the deadline of calls to a group that have none of their own.
    pub(crate) fn deadline_of(&self, group: &str) -> Duration {
        lock(&self.settings).group(group).get(&DEADLINE)
    }

    /// Returns the host names under which a reverse proxy forwards requests.
    pub(crate) fn http_hosts(&self) -> Vec<String> {
        let hosts = lock(&self.settings).find(&HTTP_HOSTS).unwrap_or_default();
        hosts.split(',').map(|host| host.trim().to_lowercase()).collect()
    }

    /// Returns the settings in use.
    pub(crate) fn settings(&self) -> Settings {
        lock(&self.settings).clone()
    }

    /// Warns about settings for groups that are not hosted here. A name may be misspelled, or the
    /// group may be on another node.
    fn warn_of_unhosted(&self) {
        let groups = self.groups.all();
        let known: Vec<&str> = groups.keys().map(String::as_str).collect();
        for (name, origin) in lock(&self.settings).unknown_groups(&known) {
            let meant = crate::base::suggest::did_you_mean(&name, known.iter().copied());
            tracing::warn!(
                node = %self.id, "{origin}: this node hosts no group {name:?}{meant}; its settings \
                 have no effect here"
            );
        }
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

    /// Returns whether the node hosts a family of this name.
    pub(crate) fn is_family(&self, name: &str) -> bool {
        self.groups.family_size(name).is_some()
    }

    /// Returns the group that has the state with a key. Without a key, returns the group of this
    /// name.
    pub(crate) fn group_of(&self, name: &str, key: Option<&str>) -> Result<Arc<Group>> {
        match (self.groups.family_size(name), key) {
            (Some(groups), Some(key)) => {
                self.group(&group_name(name, group_of(key, groups), groups))
            }
            (Some(_), None) => {
                let message = format!(
                    "{name:?} has a state for each key, and the key is missing; use \
                     /v1/groups/{name}/keys/KEY/commands/COMMAND, or `--key`"
                );
                Err(Error::new(Code::InvalidArgument, message))
            }
            (None, Some(_)) if self.groups.find(name).is_none() => self.group(name),
            (None, Some(_)) => {
                let message = match self.group(name)?.kind.has_keys {
                    true => format!("{name:?} is one group of a family; name the family"),
                    false => format!("{name:?} has a single state, so leave out the key"),
                };
                Err(Error::new(Code::InvalidArgument, message))
            }
            (None, None) => self.group(name),
        }
    }

    /// Returns a hosted group, or the first group of a family.
    pub(crate) fn group_or_family(&self, name: &str) -> Result<Arc<Group>> {
        match self.groups.family_size(name) {
            Some(groups) => self.group(&group_name(name, 0, groups)),
            None => self.group(name),
        }
    }

    /// Returns a hosted group.
    pub(crate) fn group(&self, name: &str) -> Result<Arc<Group>> {
        self.groups.find(name).ok_or_else(|| {
            let groups = self.groups.all();
            let names = groups.iter().map(|(name, group)| {
                group.family.as_ref().map_or(name, |family| &family.name).as_str()
            });
            let names = std::collections::BTreeSet::from_iter(names);
            let names = names.iter().copied().filter(|hosted| *hosted != name);
            let known = crate::base::suggest::listed(names.clone());
            let meant = crate::base::suggest::did_you_mean(name, names);
            let node = self.id.number();
            if !self.is_starting() {
                let message =
                    format!("node {node} hosts no group {name:?}{meant}; it hosts {known}");
                return Error::new(Code::UnknownGroup, message);
            }
            let message = format!(
                "node {node} has just started and hosts no group {name:?} yet{meant}; it hosts \
                 {known}; call again"
            );
            Error::new(Code::Starting, message)
        })
    }
}
