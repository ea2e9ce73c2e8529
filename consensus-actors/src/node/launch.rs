//! Starts a node: its directory, its ports, its thread, its first actors.
//!
//! # Threads
//!
//! A node has these threads:
//! * one for all its actors except the journal, and more for groups if `threads` says so;
//! * one for the journal, since it blocks on the disk;
//! * one that prepares the journal's next file, now and then;
//! * one for the parts of snapshots, and a pool that encodes, writes and reads them;
//! * one for each replica that is configured to have its own;
//! * one for HTTP, and one for signals.
//!
//! The user's `main` has its own thread. `Tick` is a message. It is sent by a task that no mailbox
//! can starve. After a pause the first tick is skipped, so that data in the sockets is read before
//! an election may start. A replica with much to apply does it in slices, so that the roles on the
//! same thread can send their heartbeats.
//!
//! The journal's thread is bypassed where it would cost more time than it saves
//! (`journal/records.rs`). This is the case for records of up to 2 KiB that a message to a peer
//! waits for, as on a follower. The thread of the roles writes and syncs them itself, if nothing
//! else is on its way to the disk and the last sync took less than a millisecond. The role learns
//! in the same step that they are durable. If the disk stalls during such a sync, the node's other
//! groups are delayed, once.
//!
//! A caller on the node's own thread (`Node::arbiter`) wakes no other thread. A group's state may
//! run on another arbiter (`Hosting::on_arbiter`, `own_thread`), and an external client on the
//! runtime of its callers (`on_this_runtime`).
//!
//! `MemoryCluster` runs all its nodes on one thread. Their links pass on messages without frames or
//! encoding. Their records count as durable at once, since they are never written
//! (`Records::Volatile`). Everything else is the same as in other nodes.
//!
//! No actor knows which thread it is on. `node::launch` creates the threads, and `assemble` starts
//! a node's actors on the thread that calls it. The actors' connections to the outside are passed
//! in `NodeDeps`. Each has one implementation outside of tests:
//! * `Network` and `Incoming`: TCP (`transport/network.rs`);
//! * `TimeSource`: the machine's wall clock (`clock.rs`); the monotonic clock is the runtime's;
//! * `Draw`: the system's random numbers (`node/host.rs`);
//! * under the journal, `NodeDisk`: files, and `OnFatalError`: ends the process (`journal.rs`).
//!
//! HTTP is started by the caller of `assemble`, and only there.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, TcpListener},
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use actix::{Actor, Addr, Arbiter};
use consensus_core::{
    GroupId, NodeId,
    identity::{Greeting, Process},
    journal::Recovered,
    sorted::SortedMap,
};
use tokio::{sync::oneshot, task::JoinHandle};

use super::{
    AcceptorSets, Node, Shared,
    data_directory::DataDirectory,
    directory::{self, LocalDirectory},
    host::{Draw, NodeActor},
    identity_file::IdentityFile,
    open_journal::open_journal,
    peer_disk_file::PeerDiskFile,
    peer_questions::{self, QuestionInput},
    security::Security,
    shutdown,
};
use crate::{
    base::{
        clock,
        clock::{Clock, NodeClock, NodeTimeSource, TimeSource},
        descriptors,
        error::{Code, Error, Result},
        sync::lock,
        workers::Workers,
    },
    config::{
        Settings,
        table::{ELECTION_TIMEOUT, HEARTBEAT, KEYS},
    },
    group::registry::Groups,
    net::{
        keys::Keys,
        transport,
        transport::{
            DiskCheck, Disks, FailureDetector, Features, Identity, Incoming, Links, Network,
            PeerAuth, PeerTable, Reports, Requests, SeedId, check_previous_address, discover_peers,
            external_client::{ClientAcceptor, ConnectionLimit},
        },
    },
    node::backup::{peers::BackupPeers, seed::Seed},
    storage::{
        durable_file::create_durably,
        group_files::{read_names, snapshot_directory},
        journal::{FileDisk, JournalActor, Records, end_process},
        snapshots::{Archive, SnapshotDisk, SnapshotDisks},
    },
    telemetry::recorder::Metrics,
    transactions::{Coordinator, PeerRequests, TransactionServices, peer_requests_address},
};

/// Returns how often roles and replicas check the time: a fifth of a heartbeat, within limits.
pub(crate) fn tick_period(heartbeat: Duration) -> Duration {
    (heartbeat / 5).clamp(Duration::from_millis(2), Duration::from_millis(20))
}

/// Starts the HTTP server of a node on a port, for so many connections.
pub(crate) type ServeHttp =
    fn(TcpListener, usize, Arc<Shared>) -> io::Result<actix_web::dev::Server>;

/// Starts a node and returns once it listens.
pub(crate) fn launch(settings: Settings, serve_http: ServeHttp) -> Result<Node> {
    launch_at(settings, serve_http, Arc::new(NodeTimeSource))
}

/// Starts a node that reads the time from `time_source`.
pub(crate) fn launch_at(
    settings: Settings,
    serve_http: ServeHttp,
    time_source: Arc<dyn TimeSource>,
) -> Result<Node> {
    let connections = descriptors::prepare();
    // Ports are bound first, so that a port in use is reported before the disk is touched.
    let saved = IdentityFile::read(&settings.data)?
        .and_then(|identity_file| identity_file.listen?.parse().ok());
    settings.check_exposure(settings.listen.or(saved))?;
    let security = Arc::new(Security::open(&settings)?);
    let peer_port = settings.listen.or(saved).map(|address| bind(address, "peer")).transpose()?;
    let http_port = settings.http.map(|address| bind(address, "HTTP")).transpose()?;
    let http_address = http_port.as_ref().and_then(|port| port.local_addr().ok());

    let keys = settings.find(&KEYS).map(|keys| Keys::of_node(&keys, settings.id)).transpose()?;
    let seed = Seed::open(&settings.data)?.map(Arc::new);
    let directory = DataDirectory::open(&settings, seed.as_deref())?;
    std::fs::remove_dir_all(settings.data.join(super::backup::copies::SCRATCH)).ok();
    let identity_file = directory.identity_file();
    let (journal, recovered) = open_journal(&directory, &settings)?;
    if let Some(cut) = &recovered.cut {
        tracing::info!(
            node = %settings.id, file = %cut.file,
            "the journal ended with an incomplete write, which was removed; no answered command is \
             lost"
        );
    }
    let journal = JournalActor::new(journal, Box::new(end_process));
    let time = NodeClock::start(time_source);
    let snapshots = snapshot_disks(settings.data.clone());
    let previous_address = directory.previous_address();
    let peer_disk_file = PeerDiskFile::open(&directory.peer_disk_file())?;
    let disks = disks(&journal.durable(), &peer_disk_file)?;
    let reports = Reports::new(time.clone(), journal.durable(), disks);
    let (store, earlier_groups) =
        (directory.identity_store(), earlier_groups(&settings, &recovered));
    let was_member = !identity_file.founders.is_empty() || !earlier_groups.is_empty();
    let identity = build_identity(directory, &settings, reports, keys, was_member);
    let directory = LocalDirectory::open(&identity, store, &settings, &recovered, seed.as_deref())?;

    let (started, start) = std::sync::mpsc::channel();
    let (stop, stopped) = oneshot::channel();
    let (end, ended) = oneshot::channel();
    let ports = Ports { peer: peer_port, http: http_port, connections };
    let thread =
        std::thread::Builder::new().name("consensus-node".to_owned()).spawn(move || {
            let system = actix_rt::System::new();
            let disk_thread = Arbiter::new();
            let records = journal.launch(&disk_thread);
            let archive_thread = Arbiter::new();
            let workers: Workers = crate::base::workers::pool();
            let archive = Archive::new(snapshots, Arc::clone(&workers)).launch(&archive_thread);
            let deps = NodeDeps {
                data: Some(settings.data.clone()),
                tick: tick_period(settings.get(&HEARTBEAT)),
                settings,
                founders: identity_file.founders,
                join: identity_file.join,
                directory,
                earlier_groups,
                identity,
                recovered,
                records,
                archive,
                workers,
                time,
                network: transport::tls_stream::network(security.tls.as_ref()),
                security,
                seed,
                links: Links::default(),
                draw: Box::new(|| getrandom::u64().map_err(io::Error::other)),
                http: http_address,
            };
            let written = system.block_on(run(
                serve_http,
                deps,
                ports,
                peer_disk_file,
                previous_address,
                started,
                stopped,
            ));
            archive_thread.stop();
            archive_thread.join().ok();
            disk_thread.stop();
            // If something is unwritten, the disk may have stalled, and waiting for its thread
            // could take for ever.
            if written {
                disk_thread.join().ok();
            }
            end.send(()).ok();
        })?;
    let stopping = |_| Error::stopping(consensus_core::Outcome::NotApplied);
    let shared = match start.recv().map_err(stopping).flatten() {
        Ok(shared) => shared,
        Err(error) => {
            // The caller may start the node again in the same directory, so the thread must have
            // ended.
            thread.join().ok();
            return Err(error);
        }
    };
    *lock(&shared.stop) = Some(stop);
    *lock(&shared.thread) = Some(thread);
    *lock(&shared.ended) = Some(ended);
    Ok(Node { shared: shared.into() })
}

/// Returns the groups that this node has hosted, and of whose logs it has records.
fn earlier_groups(settings: &Settings, recovered: &Recovered) -> Vec<GroupId> {
    read_names(&settings.data).into_keys().filter(|id| recovered.records.contains_key(id)).collect()
}

/// Returns what this process reports about its disk, and the stored records of the peers' disks.
fn disks(journal: &AtomicU64, peer_disk_file: &PeerDiskFile) -> Result<Disks> {
    let process = Process(getrandom::u64().map_err(io::Error::other)?);
    let own = Greeting { process, began: journal.load(Ordering::Acquire) };
    Ok(Disks::new(own, peer_disk_file.records()))
}

/// Returns the identity of this node, as its data directory has it.
fn build_identity(
    directory: DataDirectory,
    settings: &Settings,
    reports: Reports,
    keys: Option<Keys>,
    was_member: bool,
) -> Identity {
    let (identity_file, time_limit) = (directory.identity_file(), settings.get(&ELECTION_TIMEOUT));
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
        peer_table.restore_retired(reason.clone());
        disk_check.exclude();
    }
    Identity {
        cluster: settings.cluster.as_str().into(),
        seed_id: SeedId::new(identity_file.seed, Arc::new(move |id| store.adopt_seed(id))),
        node: identity_file.node,
        incarnation: identity_file.incarnation,
        address: identity_file.address.as_deref().map(Arc::from),
        peer_table,
        failure_detector: FailureDetector::new(time_limit),
        features: Features::default(),
        reports,
        disk_check,
        auth: keys.map(|keys| PeerAuth::new(keys, &settings.cluster, settings.id)),
    }
}

/// Returns a function that opens the snapshots of a group.
fn snapshot_disks(data: PathBuf) -> SnapshotDisks {
    Arc::new(move |group| {
        let path = snapshot_directory(&data, group);
        create_durably(&path)?;
        Ok(Box::new(FileDisk::new(path)) as SnapshotDisk)
    })
}

/// The ports that the node has bound.
struct Ports {
    peer: Option<TcpListener>,
    http: Option<TcpListener>,
    /// The greatest number of HTTP connections.
    connections: usize,
}

/// All that a node's actors need, including their access to time, network and random numbers.
pub(crate) struct NodeDeps {
    pub(crate) settings: Settings,
    /// The first members, with their addresses. Empty for a node that joins.
    pub(crate) founders: BTreeMap<NodeId, String>,
    /// The nodes to ask for the cluster's nodes, until this one is a member.
    pub(crate) join: Vec<String>,
    /// `None` if the members cannot change.
    pub(crate) directory: Option<Arc<LocalDirectory>>,
    /// The groups of which the node has records.
    pub(crate) earlier_groups: Vec<GroupId>,
    pub(crate) identity: Identity,
    pub(crate) recovered: Recovered,
    pub(crate) records: Records,
    pub(crate) archive: Addr<Archive>,
    pub(crate) workers: Workers,
    pub(crate) time: NodeClock,
    pub(crate) tick: Duration,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) security: Arc<Security>,
    pub(crate) seed: Option<Arc<Seed>>,
    /// The data directory, unless the node runs in memory.
    pub(crate) data: Option<PathBuf>,
    pub(crate) links: Links,
    pub(crate) draw: Draw,
    pub(crate) http: Option<SocketAddr>,
}

/// Starts a node's actors on this thread, and listens to its peers if there is a peer port. Returns
/// the tasks that run beside the actors.
pub(crate) fn assemble(
    deps: NodeDeps,
    incoming: Option<impl Incoming + 'static>,
) -> Result<(Arc<Shared>, Vec<JoinHandle<()>>)> {
    let NodeDeps { settings, founders, join, identity, recovered, records, .. } = deps;
    let NodeDeps { archive, workers, time, tick, network, links, draw, http, .. } = deps;
    let (id, cluster) = (settings.id, Arc::clone(&identity.cluster));
    let dispatch = identity.failure_detector.dispatch();
    let mut tasks = connect_to_peers(&links, &network, &identity, join);
    let clock = Clock::launch(time.clone(), tick);
    clock.do_send(clock::Register(Arc::new(identity.failure_detector.clone())));
    let groups = Arc::new(Groups::new(
        identity.failure_detector.clone(),
        records.clone(),
        archive.clone(),
        settings.get(&HEARTBEAT).as_nanos() / tick.as_nanos(),
    ));
    clock.do_send(clock::Register(Arc::clone(&groups) as _));
    let transactions = Arc::new(TransactionServices::new(&groups));
    let (write_pause, metrics) = (Arc::default(), Metrics::new(http.is_some()));
    records.record_syncs_in(metrics.fsync());
    Coordinator::launch(&transactions, Arc::clone(&write_pause));
    let mut actor = NodeActor {
        settings: settings.clone(),
        founders,
        keys: identity.auth.as_ref().map(|auth| auth.keys.clone()),
        peer_table: identity.peer_table.clone(),
        recovered,
        records: records.clone(),
        archive,
        // Only a node with files lends its state, and so lets one worker wait for another.
        standby_workers: if deps.data.is_some() {
            crate::base::workers::pool()
        } else {
            Arc::clone(&workers)
        },
        workers,
        clock,
        failure_detector: identity.failure_detector.clone(),
        features: identity.features.clone(),
        network: Arc::clone(&network),
        time,
        reports: identity.reports.clone(),
        draw,
        links,
        dispatch: dispatch.clone(),
        threads: Default::default(),
        groups: Arc::clone(&groups),
        acceptors: Arc::new(AcceptorSets::new(deps.seed.clone())),
        directory: deps.directory.clone(),
        earlier_groups: deps.earlier_groups,
        transactions: Arc::clone(&transactions),
        commit_roles: Vec::new(),
        seed: deps.seed.clone(),
        write_pause,
        metrics: metrics.clone(),
        data: deps.data,
    };
    actor.start_first_acceptors()?;
    actor.start_three_phase_commit()?;
    actor.start_directory()?;
    actor.prepare_regions();
    let first_number = getrandom::u64().map_err(io::Error::other)? >> 1;
    let backup_peers = serve_peer_requests(&actor, &identity, first_number);
    let shared = Arc::new(Shared {
        id,
        cluster,
        identity: identity.clone(),
        security: deps.security,
        seed: deps.seed,
        backup_peers,
        metrics,
        request_gate: Arc::default(),
        network,
        http,
        client_limit: ConnectionLimit::default(),
        records,
        settings: Mutex::new(settings),
        groups,
        sagas: Mutex::new(SortedMap::new()),
        routes: Mutex::default(),
        transactions,
        all_hosted: AtomicBool::new(false),
        started: Instant::now(),
        acceptors: Arc::clone(&actor.acceptors),
        directory: deps.directory,
        questions: Requests::new(peer_questions::address(), actor.links.clone(), first_number),
        actor: actor.start(),
        arbiter: Arbiter::try_current(),
        stop: Mutex::new(None),
        thread: Mutex::new(None),
        ended: Mutex::new(None),
    });
    dispatch.add(peer_questions::address(), Arc::new(QuestionInput::new(&shared)));
    let acceptor = Arc::clone(&shared) as Arc<dyn ClientAcceptor>;
    let listen = |incoming| {
        crate::base::runtime::spawn(transport::listen(incoming, identity, dispatch, acceptor))
    };
    tasks.extend(incoming.map(listen));
    Ok((shared, tasks))
}

/// Starts the links, and the tasks that keep them up to date.
fn connect_to_peers(
    links: &Links,
    network: &Arc<dyn Network>,
    identity: &Identity,
    join: Vec<String>,
) -> Vec<JoinHandle<()>> {
    links.sync(network, identity);
    let link_updates = links.clone().follow(Arc::clone(network), identity.clone());
    let discovery = discover_peers(Arc::clone(network), identity.clone(), join);
    let disk_check_wait = identity.disk_check.clone().wait(identity.peer_table.clone());
    vec![
        crate::base::runtime::spawn(link_updates),
        crate::base::runtime::spawn(discovery),
        crate::base::runtime::spawn(disk_check_wait),
    ]
}

/// Starts to answer the peers' requests about transactions and backups.
fn serve_peer_requests(
    actor: &NodeActor,
    identity: &Identity,
    first_number: u64,
) -> Arc<BackupPeers> {
    let NodeActor { dispatch, transactions, write_pause, acceptors, .. } = actor;
    let peer_requests = PeerRequests::launch(
        identity.node,
        actor.time.clone(),
        transactions,
        actor.links.clone(),
        actor.features.clone(),
        actor.failure_detector.clone(),
        first_number,
    );
    dispatch.add(peer_requests_address(), peer_requests);
    let backup_peers = Arc::new(BackupPeers::new(
        identity.clone(),
        actor.links.clone(),
        Arc::clone(write_pause),
        Arc::clone(acceptors),
    ));
    dispatch.add(BackupPeers::address(), Arc::new(Arc::downgrade(&backup_peers)));
    backup_peers
}

/// Runs the node's thread until the node ends. Returns whether the journal has written everything
/// that was queued.
async fn run(
    serve_http: ServeHttp,
    deps: NodeDeps,
    ports: Ports,
    peer_disk_file: PeerDiskFile,
    previous_address: Option<String>,
    started: std::sync::mpsc::Sender<Result<Arc<Shared>>>,
    stopped: oneshot::Receiver<Duration>,
) -> bool {
    let (records, connections) = (deps.records.clone(), ports.connections);
    let incoming = match ports.peer.map(tokio::net::TcpListener::from_std).transpose() {
        Ok(incoming) => incoming,
        Err(error) => {
            started.send(Err(error.into())).ok();
            return true;
        }
    };
    let (shared, mut tasks) = match assemble(deps, incoming) {
        Ok(assembled) => assembled,
        Err(error) => {
            started.send(Err(error)).ok();
            return true;
        }
    };
    let server =
        match ports.http.map(|port| serve_http(port, connections, Arc::clone(&shared))).transpose()
        {
            Ok(server) => server,
            Err(error) => {
                started.send(Err(error.into())).ok();
                return true;
            }
        };
    tasks.push(crate::base::runtime::spawn(Arc::clone(&shared.security).watch()));
    tasks.push(crate::base::runtime::spawn(shared.metrics.clone().run_upkeep()));
    if let Some(directory) = shared.directory.clone() {
        tasks.extend(super::regions::spawn_tasks(&shared, &directory));
        tasks.push(crate::base::runtime::spawn(directory::run(Arc::clone(&shared), directory)));
    }
    shared.identity.reports.watch_journal(records.clone());
    let disks = shared.identity.reports.disks().clone();
    tasks.push(crate::base::runtime::spawn(peer_disk_file.store_changes(disks)));
    if let Some(previous_address) = previous_address {
        let (network, identity) = (Arc::clone(&shared.network), shared.identity.clone());
        tasks.push(crate::base::runtime::spawn(check_previous_address(
            network,
            identity,
            previous_address,
        )));
    }
    let serving = server.map(|server| (server.handle(), crate::base::runtime::spawn(server)));
    tracing::info!(node = %shared.id, cluster = %shared.cluster, "started");
    started.send(Ok(Arc::clone(&shared))).ok();
    let grace = stopped.await.unwrap_or_default();
    let written = grace.is_zero() || shutdown::prepare(&shared, &records, grace).await;

    if let Some((handle, task)) = serving {
        handle.stop(false).await;
        task.await.ok();
    }
    tasks.iter().for_each(JoinHandle::abort);
    shared.actor.send(super::host::Shutdown).await.ok();
    written
}

fn bind(address: SocketAddr, what: &str) -> Result<TcpListener> {
    let bound = TcpListener::bind(address).and_then(|listener| {
        listener.set_nonblocking(true)?;
        Ok(listener)
    });
    bound.map_err(|error| {
        let hint = match error.kind() {
            io::ErrorKind::AddrInUse => {
                "another process listens there; stop it or use another port"
            }
            _ => "choose an address of this machine",
        };
        Error::new(
            Code::AddressInUse,
            format!("cannot listen on {what} address {address}: {error}; {hint}"),
        )
    })
}
