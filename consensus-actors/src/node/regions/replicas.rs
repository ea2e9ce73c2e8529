//! The task that follows the map: it registers this node, starts and deletes its replicas, and
//! takes the steps of the regions that it leads.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use consensus_core::{
    client::Admin,
    directory::{Directory, Origin},
    regions::{Reports, Step},
};
use tokio::time::{Instant, sleep};

use super::{
    BUSY_PAUSE, HostedRegion, IDLE_PAUSE, RegionFile, Splits, hand_over, map_changes::registrations,
};
use crate::{
    base::{
        error::{Code, Error, Result},
        known_bugs::KnownBug,
        runtime,
        sync::lock,
    },
    config::sharding::is_split_off,
    net::transport::Feature,
    node::{Shared, directory::LocalDirectory},
};

/// The pause between two rounds while nothing changes.
const REST: Duration = Duration::from_secs(5);

pub(super) async fn run(node: Arc<Shared>, directory: Arc<LocalDirectory>) {
    let (mut changes, mut last_error) = (directory.regions.changes.subscribe(), None);
    let mut cleaned_at = Instant::now();
    loop {
        // A snapshot that was being written may have outlasted the deletion of its replica.
        if cleaned_at.elapsed() >= REST && directory.regions.has_families() {
            remove_deleted_replicas(&node, &directory).await;
            cleaned_at = Instant::now();
        }
        let error = run_round(&node, &directory).await.err();
        if let Some(error) = error.as_ref().filter(|it| last_error != Some(it.code())) {
            tracing::warn!(node = %node.id, %error, "this node cannot follow the map of regions");
        }
        last_error = error.map(|it| it.code());
        directory
            .regions
            .pause(&mut changes, if last_error.is_some() { IDLE_PAUSE } else { REST })
            .await;
    }
}

async fn run_round(node: &Arc<Shared>, directory: &Arc<LocalDirectory>) -> Result {
    if !directory.regions.has_families() {
        return Ok(());
    }
    let (all, reports) = (directory.regions.all(), directory.regions.reports(node));
    let state = directory.newest_state().filter(|state| state.is_complete()).unwrap_or_default();
    all.iter().for_each(|region| take_step(region, node, directory, &state, &reports));
    let splits = known_splits(directory, &state, &reports, &all);
    // Calls must reach all regions even if nothing can be stored, so the round goes on after an error.
    let stored = match learn_origins(node, directory, &state, &all) {
        Ok(()) => update_file(node, directory, &state, &reports, &splits).await,
        Err(error) => Err(error),
    };
    let has_changed = matches!(stored, Ok(true));
    let mut result = stored.map(drop);
    for family in node.sharded_families() {
        result = result.and(node.host_new_regions(directory, &family, &splits).await);
    }
    let file = directory.regions.file();
    for region in &all {
        if region.wanted_replica(directory).map(|it| it.0)
            != region.replica().map(|it| it.id.generation)
        {
            let region = Arc::clone(region);
            result = result.and(node.on_actor(move |actor| actor.update_replica(&region)).await);
        }
        if file.splits.deleted.contains(&region.id) {
            lock(&directory.regions.hosted).remove(&region.id);
            node.groups.stop(&region.group.name);
        }
        hand_over::start(region, node, directory, &state);
    }
    if has_changed {
        remove_deleted_replicas(node, directory).await;
        remove_unused_seeds(node, &state).await;
    }
    result.and(directory.change_regions(registrations(node, directory, &state, &all)).await)
}

/// Returns all splits that this node knows of. While the directory has no majority, a region may be
/// known only from its leader's report, or from the log of the region that hands keys over to it.
fn known_splits(
    directory: &LocalDirectory,
    state: &Directory,
    reports: &Reports,
    hosted: &[Arc<HostedRegion>],
) -> Splits {
    let mut splits = directory.regions.file().splits.clone();
    splits.add(&Splits::of_map(state.regions()));
    if !KnownBug::RegionsOnlyFromOwnDirectory.is_back() {
        let led = reports.values().flat_map(|report| report.led.values());
        led.filter_map(|led| led.owned.as_ref())
            .for_each(|(_, owner)| splits.add_name(&owner.name));
    }
    for plan in hosted.iter().filter_map(|region| hand_over::unfinished(region)) {
        splits.add_name(&plan.target);
    }
    splits
}

/// Finds the regions of which this node needs a replica from before their family was sharded.
fn learn_origins(
    node: &Shared,
    directory: &LocalDirectory,
    state: &Directory,
    all: &[Arc<HostedRegion>],
) -> Result {
    let features = &node.identity.features;
    let joins_earlier_release = directory.founders.is_empty()
        && features.peers().any(|it| features.has(it, Feature::Directory) == Some(false));
    let origins = all.iter().filter(|it| !is_split_off(&it.group.name)).filter_map(|it| {
        let region = state.regions().regions.get(&it.id);
        let is_needed =
            region.is_none_or(|it| it.replica_on(node.id).is_some_and(|it| it.generation == 0));
        let origin =
            state.origin(it.id).or_else(|| joins_earlier_release.then_some(&Origin::Founders));
        Some((it.id, origin.filter(|_| is_needed)?.clone()))
    });
    directory.learn(origins.collect()).map_err(disk_error)
}

fn disk_error(error: std::io::Error) -> Error {
    Error::new(Code::Disk, format!("cannot store which replicas this node has: {error}"))
}

/// Returns whether `regions.json` has changed.
async fn update_file(
    node: &Shared,
    directory: &Arc<LocalDirectory>,
    state: &Directory,
    reports: &Reports,
    splits: &Splits,
) -> Result<bool> {
    let (regions, map, members) = (&directory.regions, state.regions(), state.members());
    let (mut file, families) = (RegionFile::clone(&regions.file()), node.sharded_families());
    file.splits.clone_from(splits);
    let mut has_changed =
        file.replicas.follow(node.id, map) || file.splits != regions.file().splits;
    for family in families.iter().filter(|it| !it.is_placed() && !members.is_empty()) {
        let layout = |member| Some(&reports.get(&member)?.families.get(&family.name)?.layout);
        let agrees =
            |member| layout(member) == Some(&family.report.layout) && !members.is_witness(member);
        if map.has_family(&family.name) || members.members().all(agrees) {
            has_changed |= file.families.insert(family.name.clone(), family.layout).is_none();
        }
    }
    if !has_changed {
        return Ok(false);
    }
    let writer = Arc::clone(directory);
    let write = move || {
        file.write(&writer.regions.data)?;
        if !writer.store.read().has_regions() {
            writer.store.change(|it| it.set_has_regions())?;
        }
        Ok(Arc::new(file))
    };
    let file = node.surroundings.platform.unblock(write).await.map_err(disk_error)?;
    for family in
        families.iter().filter(|it| !it.is_placed() && file.families.contains_key(&it.name))
    {
        let own = regions.all().into_iter().filter(|it| it.family.name == family.name);
        own.for_each(|it| node.identity.peer_table.add_region(it.id));
        family.is_placed.store(true, Ordering::Release);
    }
    node.groups.set_deleted(file.splits.deleted.clone());
    *lock(&regions.file) = file;
    Ok(true)
}

/// Removes the files of deleted replicas. Their space refills the reserve, if that was used.
async fn remove_deleted_replicas(node: &Shared, directory: &LocalDirectory) {
    let file = directory.regions.file();
    let data = directory.regions.data.clone();
    let remove = move || {
        file.remove_deleted(&data);
        RegionFile::keep_reserve(&data);
    };
    node.surroundings.platform.unblock(remove).await;
}

/// Removes the seeds of the regions that this node has not founded.
async fn remove_unused_seeds(node: &Shared, state: &Directory) {
    let Some(seed) = &node.seed else { return };
    let map = state.regions();
    let others = map.regions.iter().filter(|(_, region)| region.replica_on(node.id).is_none());
    let unused = others.map(|(group, _)| group).chain(&map.deleted);
    let files = Vec::from_iter(unused.map(|group| seed.file_of(*group)));
    let remove = move || files.iter().for_each(|file| drop(file.remove()));
    node.surroundings.platform.unblock(remove).await;
}

/// Starts the next step of a region's move, if this node leads it.
fn take_step(
    region: &Arc<HostedRegion>,
    node: &Shared,
    directory: &Arc<LocalDirectory>,
    state: &Directory,
    reports: &Reports,
) {
    let mut own = lock(&region.state);
    let Some(replica) = own
        .replica
        .as_ref()
        .filter(|_| !own.is_stepping && region.group.status().1.leader == Some(node.id))
    else {
        return;
    };
    let step = state
        .regions()
        .regions
        .get(&region.id)
        .and_then(|it| it.next_step(replica.id, &replica.members(), reports));
    let (request, result) = match step {
        None => return own.obstacle = None,
        Some(Step::Await(node)) => return own.obstacle = Some(format!("{node} has not caught up")),
        Some(Step::Transfer(to)) => (Admin::Transfer { to: Some(to.node) }, None),
        Some(Step::Change(change, result)) => (Admin::Change(change), result),
    };
    own.is_stepping = true;
    let (region, directory, pause) =
        (Arc::clone(region), Arc::clone(directory), Arc::clone(&node.backup_peers.pause));
    runtime::spawn(async move {
        pause.wait_for_end().await;
        let done = async {
            region.group.admin(request, None).await?;
            directory.change_regions(result.into_iter().collect()).await
        };
        let obstacle = done.await.err().map(|it| it.message().to_owned());
        if obstacle.is_some() {
            sleep(BUSY_PAUSE * 4).await;
        }
        let mut own = lock(&region.state);
        (own.is_stepping, own.obstacle) = (false, obstacle);
        directory.regions.wake();
    });
}
