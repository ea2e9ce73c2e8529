//! This node's part of the [regions](consensus_core::regions).
//!
//! Five tasks do the work, so that none waits for another. Each runs a round when something has
//! changed, and from time to time.

pub(crate) mod drain_and_move;
mod driver;
mod hand_over;
pub(crate) mod hosting;
mod map_changes;
mod map_copy;
mod replicas;
mod routing;
mod sizes;
pub(crate) mod splitting;
pub(crate) mod summary;

use std::{
    sync::{Arc, Mutex, OnceLock, atomic::AtomicBool},
    time::Duration,
};

use consensus_core::{
    GroupId, Index,
    regions::{Led, Size},
    server::Route,
    sorted::SortedMap,
};
pub(crate) use hosting::sharding_id;
pub(super) use replicas::remove_unused_seeds;
pub(crate) use summary::unknown_region;
use tokio::{
    sync::broadcast::{self, error::TryRecvError},
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::data_directory::seed::Seed;
use crate::{
    base::{error::Result, runtime, sync::lock},
    config::{
        Settings,
        table::{REGIONS_CAPACITY, REGIONS_SPLIT_BYTES},
    },
    group::{
        activity::Activity,
        hosted::Group,
        region::{RegionReplica, ShardedFamily},
    },
    net::transport::Links,
    node::{
        Shared, data_directory::region_file::RegionFile, directory::LocalDirectory,
        hosting::group::HostingPlan,
    },
    surroundings::{DiskPath, Surroundings, Thread},
};

/// The pause between two rounds while something is awaited that wakes no task, and otherwise.
const BUSY_PAUSE: Duration = Duration::from_millis(50);
const IDLE_PAUSE: Duration = Duration::from_secs(1);

/// The least pause, and what each hosted region adds to it. It limits the tasks' share of a core.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_FOR_REGION: Duration = Duration::from_micros(30);

/// Returns how the group of a family with this name is hosted.
pub(super) type PlanGroup = Box<dyn Fn(String) -> HostingPlan + Send>;

/// What a node knows of regions.
pub(crate) struct Regions {
    directory: Arc<LocalDirectory>,
    data: DiskPath,
    /// How many bytes of replicas this node may hold in memory, and on disk.
    capacity_in_memory: u64,
    capacity_on_disk: u64,
    /// The content of `regions.json`.
    file: Mutex<Arc<RegionFile>>,
    /// The families of which all regions are hosted.
    families: Mutex<Vec<Arc<ShardedFamily>>>,
    hosted: Mutex<SortedMap<GroupId, Arc<HostedRegion>>>,
    plans: Mutex<SortedMap<String, PlanGroup>>,
    exchange: Mutex<routing::Exchange>,
    links: OnceLock<Links>,
    /// Whether all replicas have caught up once since the start.
    was_ready: AtomicBool,
    /// Wakes the task that measures regions.
    spans_changed: tokio::sync::Notify,
    /// Wakes the tasks that wait in [`Self::pause`]. The directory sends here too.
    changes: broadcast::Sender<()>,
}

/// A region whose calls this node takes.
pub(super) struct HostedRegion {
    id: GroupId,
    group: Arc<Group>,
    family: Arc<ShardedFamily>,
    /// The thread for its roles.
    thread: Option<Thread>,
    changes: broadcast::Sender<()>,
    state: Mutex<RegionState>,
}

#[derive(Default)]
struct RegionState {
    replica: Option<Arc<RegionReplica>>,
    /// The route that the server was given last.
    route: Option<Route>,
    /// The latest report of any leader.
    led: Option<Led>,
    /// What this node has measured as the leader.
    measured: Option<Measured>,
    activity: Activity,
    /// Whether a step of a move is under way.
    is_stepping: bool,
    /// Why the move does not go on.
    obstacle: Option<String>,
    /// Whether this node runs the process of a hand-over.
    is_handing_over: bool,
}

/// What a leader has measured of its region.
struct Measured {
    /// The applied index when the measurement began.
    at: Index,
    size: Size,
    key_lifetime: Duration,
}

impl Regions {
    fn capacity(&self) -> u64 {
        if self.are_all_on_disk() { self.capacity_on_disk } else { self.capacity_in_memory }
    }

    /// Returns the size above which a region is split.
    fn split_bytes(&self, settings: &Settings) -> u64 {
        /// Each region on disk has a file, so there should be fewer of them.
        const DEFAULT_ON_DISK: u64 = 256 << 20;
        if settings.is_default(&REGIONS_SPLIT_BYTES) && self.are_all_on_disk() {
            return DEFAULT_ON_DISK;
        }
        settings.get(&REGIONS_SPLIT_BYTES).0
    }

    fn are_all_on_disk(&self) -> bool {
        lock(&self.families).iter().all(|family| family.is_on_disk)
    }

    /// Reads `regions.json`, so that the node can restart its replicas without the directory.
    /// `seed` is the backup from which the cluster was restored, if any. The capacity, up to which
    /// the driver gives this node replicas, defaults to half of the free memory.
    pub(super) fn open(
        directory: Arc<LocalDirectory>,
        settings: &Settings,
        surroundings: &Surroundings,
        seed: Option<&Seed>,
    ) -> Result<Self> {
        let data = surroundings.path(&settings.data);
        let configured = settings.find(&REGIONS_CAPACITY).map(|size| size.0);
        let half_of_memory = surroundings.platform.memory().free() / 2;
        // A file has free space in its pages, and a backup needs room for another copy.
        let space = data.join("rows").used_and_free().or_else(|| data.used_and_free());
        let third_of_disk = space.map(|(used, free)| (used + free) / 3);
        Ok(Self {
            capacity_in_memory: configured.unwrap_or(half_of_memory),
            capacity_on_disk: configured.or(third_of_disk).unwrap_or(half_of_memory),
            file: Mutex::new(Arc::new(RegionFile::read(&data, seed)?)),
            data,
            families: Mutex::default(),
            hosted: Mutex::default(),
            plans: Mutex::default(),
            exchange: Mutex::default(),
            links: OnceLock::new(),
            was_ready: AtomicBool::new(false),
            spans_changed: Default::default(),
            changes: directory.changes.clone(),
            directory,
        })
    }

    /// Lets all tasks run a round.
    pub(super) fn wake(&self) {
        self.changes.send(()).ok();
    }

    pub(super) fn has_families(&self) -> bool {
        !lock(&self.families).is_empty()
    }

    pub(super) fn drop_plans(&self) {
        *lock(&self.plans) = SortedMap::new();
    }

    pub(super) fn file(&self) -> Arc<RegionFile> {
        Arc::clone(&lock(&self.file))
    }

    fn all(&self) -> Vec<Arc<HostedRegion>> {
        lock(&self.hosted).values().cloned().collect()
    }

    /// Waits for the next round of a task: until something changes, or `limit` has passed.
    async fn pause(&self, changes: &mut broadcast::Receiver<()>, limit: Duration) {
        let began = Instant::now();
        timeout(limit, changes.recv()).await.ok();
        let regions = lock(&self.hosted).len() as u32;
        let least_pause = PAUSE_MIN + PAUSE_FOR_REGION * regions;
        sleep(least_pause.saturating_sub(began.elapsed())).await;
        // The round that begins now covers all changes so far.
        while matches!(changes.try_recv(), Ok(()) | Err(TryRecvError::Lagged(_))) {}
    }
}

/// Returns the sharded families of which all regions are hosted.
pub(crate) fn sharded_families(node: &Shared) -> Vec<Arc<ShardedFamily>> {
    let Some(regions) = &node.regions else { return Vec::new() };
    lock(&regions.families).clone()
}

/// Starts the tasks that route calls, follow the map, run the placement driver, measure regions,
/// and copy the map from a peer while this node's own is behind.
pub(super) fn spawn_tasks(node: &Arc<Shared>, regions: &Arc<Regions>) -> [JoinHandle<()>; 5] {
    [
        runtime::spawn(routing::run(Arc::clone(node), Arc::clone(regions))),
        runtime::spawn(replicas::run(Arc::clone(node), Arc::clone(regions))),
        runtime::spawn(driver::run(Arc::clone(node), Arc::clone(regions))),
        runtime::spawn(sizes::run(Arc::clone(node), Arc::clone(regions))),
        runtime::spawn(map_copy::run(Arc::clone(node), Arc::clone(regions))),
    ]
}
