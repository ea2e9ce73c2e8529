//! Starts the actors of a node on the current thread, and connects them to each other.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use actix::Addr;
use consensus_core::{GroupId, NodeId, journal::Recovered};
use tokio::{sync::Semaphore, task::JoinHandle};

use super::stop_switch::StopSwitch;
use crate::{
    base::{
        clock,
        clock::{Clock, NodeClock},
        error::Result,
        runtime,
    },
    config::{
        Settings,
        table::{HEARTBEAT, STORAGE_MEMORY},
    },
    group::{
        containment::{Culprits, ProgressFile, Watchdog},
        registry::Groups,
        replica::{
            DiskResources,
            disk::file::{Budget, DirectoryId},
        },
        threads::GroupThreads,
    },
    net::{
        transport,
        transport::{
            Dialer, Identity, Links, Requests, discover_peers,
            external_client::{ClientAcceptor, ConnectionLimit},
        },
    },
    node::{
        Shared,
        access::security::Security,
        catalog::Catalog,
        data_directory::seed::Seed,
        decisions::acceptor_sets::AcceptorSets,
        directory::LocalDirectory,
        extensions::{routes::RouteRegistry, sagas::SagaRegistry},
        health::readiness,
        hosting::node_actor::NodeActor,
        operations::{
            backup::{
                Backups, last_backup::LastBackup, peers::BackupPeers, spool_files::SpoolFiles,
            },
            membership::turns::AnnouncedChanges,
        },
        peer_questions,
        regions::Regions,
        serving::peer_answers::QuestionInput,
        settings::NodeSettings,
    },
    storage::{journal::Records, snapshots::Archive},
    surroundings::{DiskPath, Surroundings, Thread, Workers, network::Listener},
    telemetry::recorder::Metrics,
    transactions::{Coordinator, PeerRequests, TransactionServices, peer_requests_address},
};

/// All that a node's actors need.
pub(crate) struct NodeDeps {
    pub(crate) settings: Settings,
    pub(crate) surroundings: Surroundings,
    /// The thread on which the actors are started.
    pub(crate) thread: Thread,
    /// The first members, with their addresses. Empty for a node that joins.
    pub(crate) founders: BTreeMap<NodeId, String>,
    /// The nodes to ask for the cluster's nodes, until this one is a member.
    pub(crate) join: Vec<String>,
    /// `None` in a cluster in memory, whose members cannot change.
    pub(crate) directory: Option<Arc<LocalDirectory>>,
    /// `None` in a cluster in memory, whose families are not sharded.
    pub(crate) regions: Option<Arc<Regions>>,
    /// The groups of which the node has records.
    pub(crate) earlier_groups: Vec<GroupId>,
    pub(crate) identity: Identity,
    pub(crate) recovered: Recovered,
    pub(crate) records: Records,
    pub(crate) archive: Addr<Archive>,
    pub(crate) workers: Workers,
    pub(crate) time: NodeClock,
    pub(crate) security: Arc<Security>,
    pub(crate) seed: Option<Arc<Seed>>,
    /// The data directory, unless the node runs in memory.
    pub(crate) data: Option<DiskPath>,
    /// Whether the node's last process has ended without an orderly stop.
    pub(crate) has_crashed: bool,
    pub(crate) progress: Option<Arc<ProgressFile>>,
    pub(crate) links: Links,
    pub(crate) http: Option<SocketAddr>,
    pub(crate) public_http: Option<SocketAddr>,
}

/// Starts a node's actors on this thread, and listens to its peers if there is a peer port. Returns
/// the tasks that run beside the actors.
pub(crate) fn assemble(
    deps: NodeDeps,
    incoming: Option<Box<dyn Listener>>,
) -> Result<(Arc<Shared>, Vec<JoinHandle<()>>)> {
    let NodeDeps { settings, founders, join, identity, recovered, records, .. } = deps;
    let NodeDeps { archive, workers, time, surroundings, links, http, public_http, .. } = deps;
    let platform = Arc::clone(&surroundings.platform);
    let tick = surroundings.limits.tick_period(settings.get(&HEARTBEAT));
    let network = Dialer::new(Arc::clone(&surroundings.network), deps.security.tls.as_ref());
    let id = settings.id;
    let cluster = Arc::clone(&identity.cluster);
    let dispatch = identity.failure_detector.dispatch();
    let mut tasks = connect_to_peers(&links, &network, &identity, join);
    let clock = Clock::launch(time.clone(), tick);
    clock.do_send(clock::Register(Arc::new(identity.failure_detector.clone())));
    let groups = Arc::new(Groups::new(
        identity.failure_detector.clone(),
        records.clone(),
        archive.clone(),
        settings.get(&HEARTBEAT).as_nanos() / tick.as_nanos(),
        deps.has_crashed.then(|| surroundings.clocks.wall()),
    ));
    clock.do_send(clock::Register(Arc::clone(&groups) as _));
    let transactions = Arc::new(TransactionServices::new(&groups, Arc::clone(&platform)));
    let write_pause = Arc::default();
    let metrics = Metrics::new(http.is_some());
    records.record_syncs_in(metrics.fsync());
    let limits = &surroundings.limits;
    let reports = &identity.reports;
    Coordinator::launch(&transactions, Arc::clone(&write_pause), limits, &metrics, reports);
    let open_culprits = |data| Arc::new(Culprits::open(data, &platform, deps.has_crashed));
    let culprits = deps.data.as_ref().map(open_culprits);
    let mut actor = NodeActor {
        settings: settings.clone(),
        founders,
        identity: Arc::new(identity.clone()),
        recovered,
        records: records.clone(),
        archive,
        // Only a node with files lends its state, and so lets one worker wait for another.
        standby_workers: if deps.data.is_some() {
            platform.new_pool()
        } else {
            Arc::clone(&workers)
        },
        workers,
        disk: DiskResources {
            budget: Budget::new(settings.get(&STORAGE_MEMORY).0 as usize),
            committers: platform.new_pool(),
            scanners: platform.new_pool(),
            fetchers: platform.new_pool(),
            directory: DirectoryId::new(&cluster, identity.incarnation),
            rewrites: Arc::new(Semaphore::new(1)),
        },
        clock,
        time,
        surroundings: surroundings.clone(),
        links,
        dispatch: dispatch.clone(),
        thread: deps.thread.clone(),
        threads: GroupThreads::new(Arc::clone(&platform)),
        watchdog: deps.data.as_ref().map(|_| Watchdog::start(&platform)),
        progress: deps.progress,
        groups: Arc::clone(&groups),
        quorums: Arc::default(),
        directory: deps.directory.clone(),
        earlier_groups: deps.earlier_groups,
        transactions: Arc::clone(&transactions),
        commit_roles: Vec::new(),
        seed: deps.seed.clone(),
        write_pause,
        node: Arc::default(),
        spool: Arc::default(),
        metrics: metrics.clone(),
        data: deps.data,
    };
    let acceptors = Arc::new(AcceptorSets::new(deps.seed.clone()));
    actor.start_first_acceptors(&acceptors)?;
    actor.start_three_phase_commit()?;
    actor.start_directory()?;
    if let Some(regions) = &deps.regions {
        actor.prepare_regions(regions);
    }
    let first_number = platform.random()? >> 1;
    let backup_peers = serve_peer_requests(&actor, &acceptors, first_number);
    let node_of_groups = Arc::clone(&actor.node);
    let shared = Arc::new(Shared {
        id,
        cluster,
        identity: identity.clone(),
        security: deps.security,
        seed: deps.seed,
        backups: Backups {
            peers: backup_peers,
            spool_files: SpoolFiles::new(Arc::clone(&actor.spool)),
            last: LastBackup::read(actor.data.as_ref()),
            process_id: first_number,
        },
        metrics,
        request_gate: Arc::default(),
        network,
        http,
        public_http,
        client_limit: ConnectionLimit::default(),
        records,
        settings: NodeSettings::new(settings),
        catalog: Catalog::new(id, Arc::clone(&groups)),
        groups,
        sagas: SagaRegistry::default(),
        culprits,
        routes: RouteRegistry::default(),
        transactions,
        acceptors,
        write_pause: Arc::clone(&actor.write_pause),
        quorums: Arc::clone(&actor.quorums),
        regions: deps.regions,
        directory: deps.directory,
        questions: Requests::new(peer_questions::address(), actor.links.clone(), first_number),
        actor: runtime::start_actor(actor),
        surroundings,
        thread: deps.thread,
        erasures: Default::default(),
        moments: Default::default(),
        announced_changes: AnnouncedChanges::default(),
        stop_switch: StopSwitch::default(),
        is_saving: Arc::default(),
    });
    node_of_groups.get_or_init(|| Arc::downgrade(&shared) as _);
    dispatch.add(peer_questions::address(), Arc::new(QuestionInput::new(&shared)));
    readiness::show_to_peers(&shared);
    let acceptor = Arc::clone(&shared) as Arc<dyn ClientAcceptor>;
    let dialer = Arc::clone(&shared.network);
    let listen = |incoming| {
        runtime::spawn(transport::listen(incoming, identity, dialer, dispatch, acceptor))
    };
    tasks.extend(incoming.map(listen));
    Ok((shared, tasks))
}

/// Starts the links, and the tasks that keep them up to date.
fn connect_to_peers(
    links: &Links,
    network: &Arc<Dialer>,
    identity: &Identity,
    join: Vec<String>,
) -> Vec<JoinHandle<()>> {
    links.sync(network, identity);
    let link_updates = links.clone().follow(Arc::clone(network), identity.clone());
    let discovery = discover_peers(Arc::clone(network), identity.clone(), join);
    let disk_check_wait = identity.disk_check.clone().wait(identity.peer_table.clone());
    vec![runtime::spawn(link_updates), runtime::spawn(discovery), runtime::spawn(disk_check_wait)]
}

/// Starts to answer the peers' requests about transactions and backups.
fn serve_peer_requests(
    actor: &NodeActor,
    acceptors: &Arc<AcceptorSets>,
    first_number: u64,
) -> Arc<BackupPeers> {
    let NodeActor { identity, dispatch, transactions, write_pause, .. } = actor;
    let peer_requests = PeerRequests::launch(
        identity.node,
        actor.time.clone(),
        transactions,
        actor.links.clone(),
        identity.greeted.clone(),
        identity.failure_detector.clone(),
        first_number,
    );
    dispatch.add(peer_requests_address(), peer_requests);
    let backup_peers = Arc::new(BackupPeers::new(
        Identity::clone(identity),
        actor.links.clone(),
        Arc::clone(write_pause),
        Arc::clone(acceptors),
    ));
    dispatch.add(BackupPeers::address(), Arc::new(Arc::downgrade(&backup_peers)));
    backup_peers
}
