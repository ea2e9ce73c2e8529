//! Starts a node: its directory, its ports, its thread, its first actors.
//!
//! # Threads
//!
//! A node has these threads:
//! * one for all its actors except the journal;
//! * one for the journal, since it blocks on the disk;
//! * one that prepares the journal's next file, now and then;
//! * one for the parts of snapshots, and one for each snapshot that is being encoded, written or
//!   read back;
//! * one for each replica that is configured to have its own;
//! * one for HTTP.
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
//! `MemoryCluster` runs all its nodes on one thread. Their links pass on encoded items without
//! frames. Their records count as durable at once, since they are never written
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
    NodeId,
    encoding::STATE_STACK_BYTES,
    identity::{Greeting, Process},
    journal::{self, Journal, JournalError, JournalId, Recovered},
};
use tokio::{sync::oneshot, task::JoinHandle};

use super::{
    Node, Shared,
    directory::Directory,
    host::{Draw, NodeActor},
    identity_file::{IdentityFile, JournalState},
    missing_journal,
    peer_disk_file::PeerDiskFile,
    shutdown,
};
use crate::{
    abort::AbortOnPanic,
    archive::{Archive, SnapshotDisk, SnapshotDisks, Workers},
    clock::{self, Clock, NodeClock, NodeTimeSource, TimeSource},
    config::{
        Settings,
        table::{ELECTION_TIMEOUT, HEARTBEAT, JOURNAL_SEGMENT, KEYS},
    },
    descriptors,
    durable_file::create_durably,
    error::{Code, Error, Result},
    http,
    journal::{FileDisk, JournalActor, NodeDisk, Records, end_process},
    keys::Keys,
    sync::lock,
    transaction::{Coordinator, PeerRequests, TransactionServices, peer_requests_address},
    transport::{
        self, Clearance, Disks, FailureDetector, Features, Identity, Incoming, Links, Network,
        PeerAuth, PeerTable, Reports, Tcp, check_previous_address, discover_peers,
        external_client::{ClientAcceptor, ConnectionLimit},
    },
};

/// Returns how often roles and replicas check the time: a fifth of a heartbeat, within limits.
pub(crate) fn tick_period(heartbeat: Duration) -> Duration {
    (heartbeat / 5).clamp(Duration::from_millis(2), Duration::from_millis(20))
}

/// Starts a node and returns once it listens.
pub(crate) fn launch(settings: Settings) -> Result<Node> {
    launch_at(settings, Arc::new(NodeTimeSource))
}

/// Starts a node that reads the time from `time_source`.
pub(crate) fn launch_at(settings: Settings, time_source: Arc<dyn TimeSource>) -> Result<Node> {
    let connections = descriptors::prepare();
    // Ports are bound first, so that a port in use is reported before the disk is touched.
    let saved = IdentityFile::read(&settings.data)?
        .and_then(|identity_file| identity_file.listen?.parse().ok());
    let peer_port = settings.listen.or(saved).map(|address| bind(address, "peer")).transpose()?;
    let http_port = settings.http.map(|address| bind(address, "HTTP")).transpose()?;
    let http_address = http_port.as_ref().and_then(|port| port.local_addr().ok());

    let keys = settings.find(&KEYS).map(|keys| Keys::of_node(&keys, settings.id)).transpose()?;
    let directory = Directory::open(&settings)?;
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
    let snapshots = snapshot_disks(directory.snapshots());
    let previous_address = directory.previous_address();
    let peer_disk_file = PeerDiskFile::open(&directory.peer_disk_file())?;
    let disks = disks(&journal.durable(), &peer_disk_file)?;
    let reports = Reports::new(time.clone(), journal.durable(), disks);
    let identity = build_identity(directory, &settings, reports, keys);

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
            let workers: Workers = Arc::new(run_on_new_thread);
            let archive = Archive::new(snapshots, Arc::clone(&workers)).launch(&archive_thread);
            let deps = NodeDeps {
                tick: tick_period(settings.get(&HEARTBEAT)),
                settings,
                founders: identity_file.founders,
                join: identity_file.join,
                identity,
                recovered,
                records,
                archive,
                workers,
                time,
                network: Arc::new(Tcp),
                links: Links::default(),
                draw: Box::new(|| getrandom::u64().map_err(io::Error::other)),
                http: http_address,
            };
            let resources = (ports, peer_disk_file, previous_address);
            let written = system.block_on(run(deps, resources, started, stopped));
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
    Ok(Node { shared })
}

/// Returns what this process reports about its disk, and the stored records of the peers' disks.
fn disks(journal: &AtomicU64, peer_disk_file: &PeerDiskFile) -> Result<Disks> {
    let process = Process(getrandom::u64().map_err(io::Error::other)?);
    let own = Greeting { process, began: journal.load(Ordering::Acquire) };
    Ok(Disks::new(own, peer_disk_file.records()))
}

/// Returns the identity of this node, as its data directory has it.
fn build_identity(
    directory: Directory,
    settings: &Settings,
    reports: Reports,
    keys: Option<Keys>,
) -> Identity {
    let (identity_file, patience) = (directory.identity_file(), settings.get(&ELECTION_TIMEOUT));
    let peer_table = PeerTable::new(
        identity_file.node,
        !identity_file.founders.is_empty(),
        identity_file.peer_table(),
        Box::new(directory),
    );
    let clearance = Clearance::new(patience);
    if let Some(reason) = identity_file.retired() {
        peer_table.restore_retired(reason.clone());
        clearance.exclude();
    }
    Identity {
        cluster: settings.cluster.as_str().into(),
        node: identity_file.node,
        incarnation: identity_file.incarnation,
        address: identity_file.address.as_deref().map(Arc::from),
        peer_table,
        failure_detector: FailureDetector::new(patience),
        features: Features::default(),
        reports,
        clearance,
        auth: keys.map(|keys| PeerAuth::new(keys, &settings.cluster, settings.id)),
    }
}

/// Returns a function that opens the snapshots of a group in `directory`.
fn snapshot_disks(directory: PathBuf) -> SnapshotDisks {
    Arc::new(move |group| {
        let path = directory.join(format!("{:016x}", group.0));
        create_durably(&path)?;
        Ok(Box::new(FileDisk::new(path)) as SnapshotDisk)
    })
}

/// Runs a long job on a thread of its own. Ends the process if the thread cannot be started.
pub(crate) fn run_on_new_thread(job: Box<dyn FnOnce() + Send>) {
    let thread = std::thread::Builder::new().name("consensus-snapshot".to_owned());
    // The stack must suffice for the most deeply nested state that can be read back.
    let spawned = thread.stack_size(STATE_STACK_BYTES).spawn(|| {
        let _guard = AbortOnPanic("snapshot");
        job();
    });
    if let Err(error) = spawned {
        tracing::error!(%error, "cannot start a thread for a snapshot");
        std::process::abort();
    }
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
    pub(crate) identity: Identity,
    pub(crate) recovered: Recovered,
    pub(crate) records: Records,
    pub(crate) archive: Addr<Archive>,
    pub(crate) workers: Workers,
    pub(crate) time: NodeClock,
    pub(crate) tick: Duration,
    pub(crate) network: Arc<dyn Network>,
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
    links.sync(&network, &identity);
    let link_updates = links.clone().follow(Arc::clone(&network), identity.clone());
    let discovery = discover_peers(Arc::clone(&network), identity.clone(), join);
    let clearance_wait = identity.clearance.clone().wait(identity.peer_table.clone());
    let mut tasks = vec![
        actix_rt::spawn(link_updates),
        actix_rt::spawn(discovery),
        actix_rt::spawn(clearance_wait),
    ];
    let clock = Clock::launch(time.clone(), tick);
    clock.do_send(clock::Register(Arc::new(identity.failure_detector.clone())));
    let transactions = Arc::new(TransactionServices::default());
    Coordinator::launch(&transactions);
    let mut actor = NodeActor {
        settings: settings.clone(),
        founders,
        keys: identity.auth.as_ref().map(|auth| auth.keys.clone()),
        peer_table: identity.peer_table.clone(),
        recovered,
        records: records.clone(),
        archive,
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
        hosted: Vec::new(),
        decision_waiters: None,
        transactions: Arc::clone(&transactions),
        commit_roles: Vec::new(),
    };
    let decision_waiters = actor.start_decisions()?;
    actor.start_atomic_commit()?;
    let peers = (actor.links.clone(), actor.features.clone(), actor.failure_detector.clone());
    let first_number = getrandom::u64().map_err(io::Error::other)? >> 1;
    let peer_requests =
        PeerRequests::launch((id, actor.time.clone()), &transactions, peers, first_number);
    dispatch.add(peer_requests_address(), peer_requests);
    let shared = Arc::new(Shared {
        id,
        cluster,
        identity: identity.clone(),
        request_gate: Arc::default(),
        network,
        http,
        client_limit: ConnectionLimit::default(),
        records,
        settings: Mutex::new(settings),
        groups: Mutex::new(BTreeMap::new()),
        sagas: Mutex::new(BTreeMap::new()),
        transactions,
        all_hosted: AtomicBool::new(false),
        started: Instant::now(),
        actor: actor.start(),
        decision_waiters,
        arbiter: Arbiter::try_current(),
        stop: Mutex::new(None),
        thread: Mutex::new(None),
        ended: Mutex::new(None),
    });
    let acceptor = Arc::clone(&shared) as Arc<dyn ClientAcceptor>;
    let listen =
        |incoming| actix_rt::spawn(transport::listen(incoming, identity, dispatch, acceptor));
    tasks.extend(incoming.map(listen));
    Ok((shared, tasks))
}

/// Runs the node's thread until the node ends. Returns whether the journal has written everything
/// that was queued.
async fn run(
    deps: NodeDeps,
    (ports, peer_disk_file, previous_address): (Ports, PeerDiskFile, Option<String>),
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
    let server = match ports
        .http
        .map(|port| http::serve(port, connections, Arc::clone(&shared)))
        .transpose()
    {
        Ok(server) => server,
        Err(error) => {
            started.send(Err(error.into())).ok();
            return true;
        }
    };
    let disks = shared.identity.reports.disks().clone();
    tasks.push(actix_rt::spawn(peer_disk_file.store_changes(disks)));
    if let Some(previous_address) = previous_address {
        let (network, identity) = (Arc::clone(&shared.network), shared.identity.clone());
        tasks.push(actix_rt::spawn(check_previous_address(network, identity, previous_address)));
    }
    let serving = server.map(|server| (server.handle(), actix_rt::spawn(server)));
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

fn journal_config(settings: &Settings) -> journal::Config {
    let segment = usize::try_from(settings.get(&JOURNAL_SEGMENT).0).unwrap_or(usize::MAX);
    let config = journal::Config::builder().segment_bytes(segment).build();
    config.expect("the setting's check is the journal's own")
}

/// Opens the node's journal. It is an error if the journal existed before and is missing.
fn open_journal(
    directory: &Directory,
    settings: &Settings,
) -> Result<(Journal<NodeDisk>, Recovered)> {
    let (identity_file, identity_store) = (directory.identity_file(), directory.identity_store());
    let config = journal_config(settings);
    let files = FileDisk::new(directory.journal()).with_spare(config.segment_bytes() as u64);
    // Recorded before the first batch. If the node crashes in between, there is a file without a
    // batch.
    let begin = identity_store.clone();
    let files = files.with_on_first_rename(Box::new(move || begin.begin_journal()));
    let opened =
        Journal::open(Box::new(files) as NodeDisk, JournalId(identity_file.incarnation), config);
    let opened = opened.map_err(|error| match &error {
        JournalError::Shortened { file } => missing_journal::create_error(
            &identity_file,
            settings,
            &format!("{file} is empty or shorter than it was"),
        ),
        _ => journal_error(&error, settings),
    })?;
    let has_begun = identity_file.journal == Some(JournalState::Begun);
    match opened.0.stats().segments {
        0 if has_begun => {
            Err(missing_journal::create_error(&identity_file, settings, "it has no files"))
        }
        0 => Ok(opened),
        _ => {
            identity_store.begin_journal()?;
            Ok(opened)
        }
    }
}

fn journal_error(error: &JournalError, settings: &Settings) -> Error {
    let code = match error {
        JournalError::Full => Code::StorageFull,
        JournalError::Failed { .. } => Code::Disk,
        _ => Code::JournalCorrupt,
    };
    Error::new(code, format!("the journal in {}: {error}", settings.data.display()))
}
