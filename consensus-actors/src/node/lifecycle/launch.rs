//! Starts a node: its directory, its ports, its thread, its first actors.
//!
//! # Threads
//!
//! A node has these threads:
//! * one for all its actors except the journal, and more for groups if `threads` says so;
//! * one for the journal, since it blocks on the disk;
//! * one that prepares the journal's next file, now and then;
//! * one for the parts of snapshots, and a pool that encodes, writes and reads them;
//! * one that stores what is known of the peers' disks;
//! * a pool on which the replicas take turns, and one for each eventual group;
//! * one for HTTP, and one for signals.
//!
//! The user's `main` has its own thread. `Tick` is a message. It is sent by a task that no mailbox
//! can starve. After a pause the first tick is skipped, so that data in the sockets is read before
//! an election may start. The user's commands and queries never run on the node's thread, so no
//! heartbeat waits for them. An external client may run on the runtime of its callers
//! (`on_this_runtime`).
//!
//! `MemoryCluster` runs all its nodes on one thread. Their links pass on messages without frames or
//! encoding. Their records count as durable at once, since they are never written
//! (`Records::Volatile`). Everything else is the same as in other nodes.
//!
//! No actor knows which thread it is on. This module asks the node's
//! [surroundings](crate::surroundings) for the threads, and `assemble.rs` starts the actors. A
//! simulated node starts in the same way.

use std::{
    io,
    net::{SocketAddr, TcpListener},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use consensus_core::{
    GroupId, Outcome,
    identity::{Greeting, Process},
    internal::Builds,
    journal::Recovered,
};
use tokio::{sync::oneshot, task::JoinHandle};

use super::{
    assemble::{NodeDeps, assemble},
    shutdown,
};
use crate::{
    base::{
        clock::NodeClock,
        descriptors,
        error::{Code, Error, Result},
        runtime,
    },
    config::{
        Settings,
        table::{ELECTION_TIMEOUT, KEYS},
    },
    group::containment::ProgressFile,
    net::{
        keys::Keys,
        transport::{
            DiskCheck, Disks, FailureDetector, Greeted, Identity, Links, PeerAuth, PeerTable,
            Reports, SeedId, check_previous_address,
        },
    },
    node::{
        Node, Shared,
        access::security::Security,
        data_directory::{
            DataDirectory,
            identity_file::IdentityFile,
            open_journal::{open_journal, restore_parked},
            peer_disk_file::PeerDiskFile,
            running_mark,
            seed::{Seed, restore_of},
        },
        directory::LocalDirectory,
        directory_upkeep,
        hosting::{node_actor::on_actor, quorums},
        operations::{
            backup::{copies::SCRATCH, spool_files::SPOOL},
            membership::approvals::{approve_keys_of_start, check_keys_at_start},
        },
        regions,
        regions::Regions,
    },
    storage::{
        group_files::{read_names, snapshot_directory},
        journal::{FileDisk, JournalActor, ParkingPlace},
        snapshots::{Archive, SnapshotDisk, SnapshotDisks},
    },
    surroundings::{DiskPath, Limits, Platform, Surroundings, Thread, network::Listener},
};

/// The names of the threads that every node has.
pub(crate) const NODE_THREAD: &str = "consensus-node";
const JOURNAL_THREAD: &str = "consensus-journal";
const ARCHIVE_THREAD: &str = "consensus-archive";
const PEERS_THREAD: &str = "consensus-peers";

/// Starts the HTTP servers of a node.
pub(crate) type ServeHttp = fn(HttpPorts, Arc<Shared>) -> io::Result<Vec<actix_web::dev::Server>>;

/// The ports on which a node serves HTTP.
pub(crate) struct HttpPorts {
    pub(crate) cluster: Option<TcpListener>,
    pub(crate) public: Option<TcpListener>,
    /// The greatest number of connections to each.
    pub(crate) connections: usize,
}

/// Starts a node and returns once it listens.
pub(crate) fn launch(
    settings: Settings,
    surroundings: Surroundings,
    serve_http: ServeHttp,
) -> Result<Node> {
    let keys = settings.find(&KEYS).map(|keys| Keys::of_node(&keys, settings.id)).transpose()?;
    launch_with_keys(settings, surroundings, keys, serve_http)
}

/// Starts a node whose keys for PBFT, if it has any, were read already.
pub(crate) fn launch_with_keys(
    settings: Settings,
    surroundings: Surroundings,
    keys: Option<Keys>,
    serve_http: ServeHttp,
) -> Result<Node> {
    let identity_file = IdentityFile::read(&surroundings.path(&settings.data))?;
    let saved_address = identity_file.and_then(|file| file.listen?.parse().ok());
    let peer_address = settings.listen.or(saved_address);
    settings.check_exposure(peer_address)?;
    let security = Arc::new(Security::open(&settings)?);
    // Ports are bound first, so that a port in use is reported before the disk is touched.
    let ports = Ports::bind(&surroundings, peer_address, &settings, serve_http)?;
    let opened = Opened::open(&settings, &surroundings, keys)?;

    let threads = NodeThreads::start(&*surroundings.platform)?;
    let node_thread = threads.node.clone();
    let start = Start { settings, surroundings, security, ports, opened, threads };
    let started = node_thread.call(move || start.run());
    match started.unwrap_or_else(|| Err(Error::stopping(Outcome::NotApplied))) {
        Ok(shared) => Ok(Node { shared: shared.into() }),
        Err(error) => {
            // The caller may start the node again in the same directory, so the thread must have
            // ended.
            node_thread.stop();
            node_thread.join();
            Err(error)
        }
    }
}

/// The ports that the node has bound.
struct Ports {
    peer: Option<Box<dyn Listener>>,
    http: HttpPorts,
    serve_http: ServeHttp,
}

impl Ports {
    fn bind(
        surroundings: &Surroundings,
        peer: Option<SocketAddr>,
        settings: &Settings,
        serve_http: ServeHttp,
    ) -> Result<Self> {
        let has_both_listeners = settings.http.is_some() && settings.public_http.is_some();
        let connections = descriptors::prepare(if has_both_listeners { 2 } else { 1 });
        let bind_peer = |address| {
            surroundings
                .network
                .listen(address)
                .map_err(|error| bind_error(address, "peer", &error))
        };
        let bind_http =
            |address, what| bind_http(address).map_err(|error| bind_error(address, what, &error));
        let peer = peer.map(bind_peer).transpose()?;
        let cluster = settings.http.map(|address| bind_http(address, "HTTP")).transpose()?;
        let public =
            settings.public_http.map(|address| bind_http(address, "public HTTP")).transpose()?;
        Ok(Self { peer, http: HttpPorts { cluster, public, connections }, serve_http })
    }
}

/// What the node has read from its data directory, which it has locked.
struct Opened {
    identity_file: IdentityFile,
    identity: Identity,
    /// Where peers reached the node in its former life, if that was elsewhere.
    previous_address: Option<String>,
    seed: Option<Arc<Seed>>,
    directory: Arc<LocalDirectory>,
    regions: Arc<Regions>,
    journal: JournalActor,
    recovered: Recovered,
    earlier_groups: Vec<GroupId>,
    peer_disk_file: PeerDiskFile,
    progress: Option<Arc<ProgressFile>>,
    time: NodeClock,
}

impl Opened {
    fn open(settings: &Settings, surroundings: &Surroundings, keys: Option<Keys>) -> Result<Self> {
        let data = surroundings.path(&settings.data);
        // This reads the whole program once, which must not delay the node's thread.
        let own = surroundings.platform.build()?;
        let builds = Builds { own, replayed: settings.replayed_builds() };
        let seed = Seed::open(&data)?.map(|seed| Arc::new(seed.replayed_by(builds)));
        if let Some(seed) = &seed {
            seed.check_first_start(&data, &*surroundings.platform)?;
        }
        let data_directory = DataDirectory::open(settings, surroundings, seed.as_deref())?;
        data.join(SCRATCH).remove().ok();
        data.join(SPOOL).remove().ok();
        let identity_file = data_directory.identity_file();
        let (journal, mut recovered) = open_journal(&data_directory, settings)?;
        let parking = restore_parked(&data, &mut recovered)?;
        if let Some(cut) = &recovered.cut {
            tracing::info!(
                node = %settings.id, file = %cut.file,
                "the journal ended with an incomplete write, which was removed; no answered \
                 command is lost"
            );
        }
        let platform = Arc::clone(&surroundings.platform);
        let journal = JournalActor::new(
            journal,
            Box::new(move |error| platform.end_process("the journal", error)),
        )
        .with_parking(parking);

        let time = NodeClock::start(Arc::clone(&surroundings.clocks));
        let previous_address = data_directory.previous_address();
        let peer_disk_file = PeerDiskFile::open(&data_directory.peer_disk_file())?;
        let disks = disks(&*surroundings.platform, &journal.durable(), &peer_disk_file)?;
        let reports = Reports::new(time.clone(), journal.durable(), disks);
        let store = data_directory.identity_store();
        let earlier_groups = earlier_groups(&data, &recovered);
        let was_member = !identity_file.founders.is_empty() || !earlier_groups.is_empty();
        let identity = build_identity(
            data_directory,
            settings,
            surroundings.limits,
            reports,
            keys,
            was_member,
            seed.as_deref(),
        );
        if let Some(auth) = &identity.auth {
            auth.read_journal(&recovered);
            check_keys_at_start(auth, &store)?;
        }
        let directory = LocalDirectory::open(&identity, store, &recovered, seed.as_deref());
        let regions =
            Regions::open(Arc::clone(&directory), settings, surroundings, seed.as_deref())?;
        Ok(Self {
            identity_file,
            identity,
            previous_address,
            seed,
            directory,
            regions: Arc::new(regions),
            journal,
            recovered,
            earlier_groups,
            peer_disk_file,
            progress: ProgressFile::open(
                &data,
                &surroundings.platform,
                running_mark::has_crashed(&data),
            )?,
            time,
        })
    }
}

/// The threads that every node has. They end when this is dropped.
struct NodeThreads {
    node: Thread,
    journal: Thread,
    archive: Thread,
    /// Writes the peer table, and what the node knows of its peers' disks.
    peers: Thread,
    /// Whether writes may still have been waiting for the disk at the node's end.
    is_shutdown_incomplete: bool,
}

impl NodeThreads {
    fn start(platform: &dyn Platform) -> io::Result<Self> {
        Ok(Self {
            node: platform.start_thread(NODE_THREAD)?,
            journal: platform.start_thread(JOURNAL_THREAD)?,
            archive: platform.start_thread(ARCHIVE_THREAD)?,
            peers: platform.start_thread(PEERS_THREAD)?,
            is_shutdown_incomplete: false,
        })
    }
}

impl Drop for NodeThreads {
    fn drop(&mut self) {
        self.archive.stop();
        self.archive.join();
        for thread in [&self.journal, &self.peers] {
            thread.stop();
            // Waiting for a thread whose disk has stalled could take for ever.
            if !self.is_shutdown_incomplete {
                thread.join();
            }
        }
        self.node.stop();
    }
}

/// A node whose actors are about to start.
struct Start {
    settings: Settings,
    surroundings: Surroundings,
    security: Arc<Security>,
    ports: Ports,
    opened: Opened,
    threads: NodeThreads,
}

impl Start {
    /// Starts the actors and tasks. It must be called on the node's thread.
    fn run(self) -> Result<Arc<Shared>> {
        let Self { settings, surroundings, security, ports, opened, threads } = self;
        let data = surroundings.path(&settings.data);
        let workers = surroundings.platform.new_pool();
        let archive = Archive::new(snapshot_disks(data.clone()), Arc::clone(&workers));
        let deps = NodeDeps {
            settings,
            surroundings,
            thread: threads.node.clone(),
            data: Some(data.clone()),
            has_crashed: running_mark::has_crashed(&data),
            progress: opened.progress,
            founders: opened.identity_file.founders,
            join: opened.identity_file.join,
            directory: Some(opened.directory),
            regions: Some(opened.regions),
            earlier_groups: opened.earlier_groups,
            identity: opened.identity,
            recovered: opened.recovered,
            records: opened.journal.launch(&threads.journal),
            archive: threads.archive.start_actor(archive),
            workers: Arc::clone(&workers),
            time: opened.time,
            security,
            seed: opened.seed,
            links: Links::default(),
            http: ports.http.cluster.as_ref().and_then(|port| port.local_addr().ok()),
            public_http: ports.http.public.as_ref().and_then(|port| port.local_addr().ok()),
        };
        let (shared, mut tasks) = assemble(deps, ports.peer)?;
        shared.records.set_parking_place(ParkingPlace { data: data.clone(), workers });
        let servers = (ports.serve_http)(ports.http, Arc::clone(&shared))?;
        tasks.extend(spawn_upkeep(&shared, opened.previous_address));
        let disks = shared.identity.reports.disks().clone();
        opened.peer_disk_file.store_changes_on(&threads.peers, disks);
        threads.peers.spawn(shared.identity.peer_table.clone().store_changes());

        running_mark::set(&data);
        let (stop, stopped) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        shared.stop_switch.connect(stop, ended);
        tracing::info!(node = %shared.id, cluster = %shared.cluster, "started");
        let running = Running { shared: Arc::clone(&shared), data, servers, tasks, threads };
        runtime::spawn(async move {
            running.run_until(stopped).await;
            end.send(()).ok();
        });
        Ok(shared)
    }
}

/// Starts the tasks that only a node with a data directory has.
fn spawn_upkeep(shared: &Arc<Shared>, previous_address: Option<String>) -> Vec<JoinHandle<()>> {
    let mut tasks = vec![
        runtime::spawn(Arc::clone(&shared.security).watch()),
        runtime::spawn(shared.metrics.clone().run_upkeep()),
    ];
    if let Some(regions) = &shared.regions {
        tasks.extend(regions::spawn_tasks(shared, regions));
    }
    if let Some(directory) = shared.directory.clone() {
        tasks.push(runtime::spawn(quorums::run(Arc::clone(shared), Arc::clone(&directory))));
        tasks.push(runtime::spawn(directory_upkeep::run(Arc::clone(shared), directory)));
    }
    if let Some(auth) = shared.identity.auth.clone().filter(|auth| auth.has_unchecked_keys()) {
        tasks.push(runtime::spawn(approve_keys_of_start(Arc::clone(shared), auth)));
    }
    shared.identity.reports.watch_journal(shared.records.clone());
    if let Some(address) = previous_address {
        let network = Arc::clone(&shared.network);
        let check = check_previous_address(network, shared.identity.clone(), address);
        tasks.push(runtime::spawn(check));
    }
    tasks
}

/// What must be ended when the node stops.
struct Running {
    shared: Arc<Shared>,
    data: DiskPath,
    servers: Vec<actix_web::dev::Server>,
    tasks: Vec<JoinHandle<()>>,
    threads: NodeThreads,
}

impl Running {
    /// Serves until `stopped` has the time that the shutdown may take, and then ends the node.
    async fn run_until(self, stopped: oneshot::Receiver<Duration>) {
        let Self { shared, data, servers, tasks, mut threads } = self;
        let serving = Vec::from_iter(
            servers.into_iter().map(|server| (server.handle(), runtime::spawn(server))),
        );
        let grace = stopped.await.unwrap_or_default();
        // The disk may have stalled, so this thread must not wait for it.
        threads.peers.spawn(async move { running_mark::clear(&data) });
        if !grace.is_zero() {
            threads.is_shutdown_incomplete =
                !shutdown::prepare(&shared, &shared.records, grace).await;
        }
        if threads.is_shutdown_incomplete {
            shared.identity.peer_table.abandon_disk();
        }
        for (handle, task) in serving {
            handle.stop(false).await;
            task.await.ok();
        }
        tasks.iter().for_each(JoinHandle::abort);
        end_actors(&shared).await;
        drop(threads);
    }
}

/// Returns the groups that this node has hosted, and of whose logs it has records.
fn earlier_groups(data: &DiskPath, recovered: &Recovered) -> Vec<GroupId> {
    read_names(data).into_keys().filter(|id| recovered.records.contains_key(id)).collect()
}

/// Returns what this process reports about its disk, and the stored records of the peers' disks.
fn disks(
    platform: &dyn Platform,
    journal: &AtomicU64,
    peer_disk_file: &PeerDiskFile,
) -> Result<Disks> {
    let process = Process(platform.random()?);
    let own = Greeting { process, began: journal.load(Ordering::Acquire) };
    Ok(Disks::new(own, peer_disk_file.records()))
}

/// Returns the identity of this node, as its data directory has it.
fn build_identity(
    directory: DataDirectory,
    settings: &Settings,
    limits: Limits,
    reports: Reports,
    keys: Option<Keys>,
    was_member: bool,
    seed: Option<&Seed>,
) -> Identity {
    let identity_file = directory.identity_file();
    let time_limit = settings.get(&ELECTION_TIMEOUT);
    let store = directory.identity_store();
    let peer_table = PeerTable::new(
        identity_file.node,
        was_member,
        identity_file.peer_table(),
        Box::new(directory),
    );
    if keys.is_some() {
        peer_table.set_has_keys();
    }
    let disk_check = DiskCheck::new(time_limit);
    if let Some(reason) = identity_file.retired() {
        peer_table.report_retired(reason.clone());
        disk_check.exclude();
    }
    Identity {
        limits,
        cluster: settings.cluster.as_str().into(),
        seed_id: SeedId::new(identity_file.seed, restore_of(seed, &identity_file), Arc::new(store)),
        founders: identity_file.founders.keys().copied().collect(),
        node: identity_file.node,
        incarnation: identity_file.incarnation,
        address: identity_file.address.as_deref().map(Arc::from),
        peer_table,
        failure_detector: FailureDetector::new(time_limit),
        greeted: Greeted::default(),
        reports,
        disk_check,
        auth: keys.map(|keys| PeerAuth::new(keys, &settings.cluster, settings.id)),
    }
}

/// Returns a function that opens the snapshots of a group.
fn snapshot_disks(data: DiskPath) -> SnapshotDisks {
    Arc::new(move |group| {
        let path = snapshot_directory(&data, group);
        path.create_directory()?;
        Ok(Box::new(FileDisk::new(path)) as SnapshotDisk)
    })
}

pub(crate) fn bind_http(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

pub(crate) fn bind_error(address: SocketAddr, what: &str, error: &io::Error) -> Error {
    let hint = match error.kind() {
        io::ErrorKind::AddrInUse => "another process listens there; stop it or use another port",
        _ => "choose an address of this machine",
    };
    let message = format!("cannot listen on {what} address {address}: {error}; {hint}");
    Error::new(Code::AddressInUse, message)
}

/// Ends the actors of all groups, decisions and atomic commits.
async fn end_actors(node: &Shared) {
    let acceptors = Arc::clone(&node.acceptors);
    let ended = on_actor(node, move |actor| {
        actor.groups.stop_all();
        if let Some(progress) = &actor.progress {
            progress.close();
        }
        acceptors.close();
        for roles in &actor.commit_roles {
            roles.close();
        }
        Ok(())
    });
    ended.await.ok();
}
