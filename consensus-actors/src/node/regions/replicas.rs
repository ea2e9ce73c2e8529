//! The task that follows the map: it registers this node, starts and deletes its replicas, and
//! takes the steps of the regions that it leads.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use consensus_core::{
    client::Admin,
    directory::Directory,
    regions::{Reports, Step},
    sorted::SortedMap,
};
use tokio::time::{Instant, sleep};

use super::{
    BUSY_PAUSE, HostedRegion, IDLE_PAUSE, Regions, hand_over, hosting::host_new_regions,
    map_changes::registrations, sharded_families,
};
use crate::{
    base::{
        error::{Code, Error, Result},
        known_bugs::KnownBug,
        runtime,
        sync::lock,
    },
    config::sharding::is_split_off,
    group::region::ShardedFamily,
    node::{
        Shared,
        data_directory::region_file::{RegionFile, Splits},
        hosting::node_actor::{NodeActor, on_actor},
    },
};

/// The pause between two rounds while nothing changes.
const REST: Duration = Duration::from_secs(5);

/// The pause before a step of a move is tried again.
const FAILED_STEP_PAUSE: Duration = BUSY_PAUSE.saturating_mul(4);

/// Brings this node in line with the map after each change, and periodically. A failed round is
/// repeated sooner, and an error that persists is logged only once.
pub(super) async fn run(node: Arc<Shared>, regions: Arc<Regions>) {
    let mut changes = regions.changes.subscribe();
    let mut last_error = None;
    let mut cleaned_at = Instant::now();
    loop {
        // A snapshot that was being written may have outlasted the deletion of its replica.
        if cleaned_at.elapsed() >= REST && regions.has_families() {
            remove_deleted_replicas(&node, &regions).await;
            cleaned_at = Instant::now();
        }
        let error = run_round(&node, &regions).await.err();
        if let Some(error) = &error
            && last_error != Some(error.code())
        {
            tracing::warn!(node = %node.id, %error, "this node cannot follow the map of regions");
        }
        last_error = error.map(|error| error.code());
        let pause = if last_error.is_some() { IDLE_PAUSE } else { REST };
        regions.pause(&mut changes, pause).await;
    }
}

/// Makes `regions.json`, the hosted regions and their replicas match the map. Returns the first
/// error.
async fn run_round(node: &Arc<Shared>, regions: &Arc<Regions>) -> Result {
    // A program that has dropped its only sharded family must still delete the replicas that leave.
    let had_families = !node.catalog.is_starting() && !regions.file().families.is_empty();
    if !regions.has_families() && !had_families {
        return Ok(());
    }
    let hosted = regions.all();
    let reports = regions.reports(node);
    // Until all nodes have enrolled in the directory, the round works with an empty map.
    let state =
        regions.directory.newest_state().filter(|state| state.is_complete()).unwrap_or_default();
    for region in &hosted {
        take_step(region, node, regions, &state, &reports);
    }
    let splits = known_splits(regions, &state, &reports, &hosted);
    // Calls must reach all regions even if nothing can be stored, so the round goes on after an error.
    let stored = match learn_origins(node, regions, &state, &hosted) {
        Ok(()) => update_file(node, regions, &state, &reports, &splits).await,
        Err(error) => Err(error),
    };
    let has_changed = matches!(stored, Ok(true));
    let mut result = stored.map(drop);
    for family in sharded_families(node) {
        result = result.and(host_new_regions(node, regions, &family, &splits).await);
    }
    let file = regions.file();
    for region in &hosted {
        let wanted_generation = region.wanted_replica(regions).map(|wanted| wanted.generation);
        let running_generation = region.replica().map(|replica| replica.id.generation);
        if wanted_generation != running_generation {
            let region = Arc::clone(region);
            let regions = Arc::clone(regions);
            let updated =
                on_actor(node, move |actor| actor.update_replica(&regions, &region)).await;
            result = result.and(updated);
        }
        if file.splits.deleted.contains(&region.id) {
            lock(&regions.hosted).remove(&region.id);
            node.groups.stop(&region.group.name);
        }
        // If this node leads the region, it runs any split or merge that takes keys from it.
        hand_over::start(region, node, regions, &state);
    }
    if has_changed {
        result = result.and(release_unhosted_replicas(node, file).await);
        remove_deleted_replicas(node, regions).await;
        remove_unused_seeds(node, &state).await;
    }
    let commands = registrations(node, regions, &state, &hosted);
    result.and(regions.change_regions(commands).await)
}

/// Returns all splits that this node knows of. While the directory has no majority, a region may be
/// known only from its leader's report, or from the log of the region that hands keys over to it.
fn known_splits(
    regions: &Regions,
    state: &Directory,
    reports: &Reports,
    hosted: &[Arc<HostedRegion>],
) -> Splits {
    let mut splits = regions.file().splits.clone();
    splits.add(&Splits::of_map(state.regions()));
    for led in reports.values().flat_map(|report| report.led.values()) {
        if let Some((_, owner)) = &led.owned {
            splits.add_name(&owner.name);
        }
    }
    for plan in hosted.iter().filter_map(|region| hand_over::unfinished(region)) {
        splits.add_name(&plan.target);
    }
    splits
}

/// Stores the origins, that is the first members, of the groups that were founded before their
/// family was sharded. This node's replica of such a group has generation 0, and cannot start
/// without them. A group is skipped if the map shows that this node has no such replica.
fn learn_origins(
    node: &Shared,
    regions: &Regions,
    state: &Directory,
    hosted: &[Arc<HostedRegion>],
) -> Result {
    let mut origins = SortedMap::new();
    for root in hosted.iter().filter(|region| !is_split_off(&region.group.name)) {
        let is_needed = state.regions().regions.get(&root.id).is_none_or(|region| {
            region.replica_on(node.id).is_some_and(|replica| replica.generation == 0)
        });
        if !is_needed {
            continue;
        }
        if let Some(origin) = state.origin(root.id) {
            origins.insert(root.id, origin.clone());
        }
    }
    regions.directory.learn(origins).map_err(disk_error)
}

fn disk_error(error: std::io::Error) -> Error {
    Error::new(Code::Disk, format!("cannot store which replicas this node has: {error}"))
}

/// Returns whether a family can be sharded for good: the map has it, or all members report the same
/// layout for it and none of them is a witness. From then on the driver chooses the members of its
/// groups. A witness prevents that, because it holds no replicas.
fn can_place(family: &ShardedFamily, state: &Directory, reports: &Reports) -> bool {
    let members = state.members();
    if members.is_empty() {
        return false;
    }
    let layout_on = |member| Some(&reports.get(&member)?.families.get(&family.name)?.layout);
    let agrees =
        |member| layout_on(member) == Some(&family.report.layout) && !members.is_witness(member);
    state.regions().has_family(&family.name) || members.members().all(agrees)
}

/// Stores the splits, this node's replicas and the newly placed families in `regions.json`. Returns
/// whether the file has changed. A family is placed once it is sharded for good. Replicas are
/// started and deleted only as the stored file says, so that a crash cannot bring a deleted one
/// back.
async fn update_file(
    node: &Shared,
    regions: &Arc<Regions>,
    state: &Directory,
    reports: &Reports,
    splits: &Splits,
) -> Result<bool> {
    let mut file = RegionFile::clone(&regions.file());
    let families = sharded_families(node);
    file.splits.clone_from(splits);
    let have_replicas_changed = file.replicas.follow(node.id, state.regions());
    let mut has_changed = have_replicas_changed || file.splits != regions.file().splits;
    for family in &families {
        if !family.is_placed() && can_place(family, state, reports) {
            has_changed |= file.families.insert(family.name.clone(), family.layout).is_none();
        }
    }
    if !has_changed {
        return Ok(false);
    }
    let writer = Arc::clone(regions);
    let write = move || {
        file.write(&writer.data)?;
        // With this mark in the identity file, the node refuses to start without `regions.json`.
        if !writer.directory.store.read().has_regions() {
            writer.directory.store.change(|identity| identity.set_has_regions())?;
        }
        Ok(Arc::new(file))
    };
    let file = node.surroundings.platform.unblock(write).await.map_err(disk_error)?;

    // A family counts as placed only once that is durable.
    for family in &families {
        let is_newly_placed = !family.is_placed() && file.families.contains_key(&family.name);
        if !is_newly_placed {
            continue;
        }
        // The driver now chooses the members, so the peer table must not take them for those of the
        // cluster.
        for region in regions.all().iter().filter(|region| region.family.name == family.name) {
            node.identity.peer_table.add_region(region.id);
        }
        family.is_placed.store(true, Ordering::Release);
    }
    node.groups.set_deleted(file.splits.deleted.clone());
    *lock(&regions.file) = file;
    Ok(true)
}

/// Frees the journal records of deleted replicas whose family the program does not host.
async fn release_unhosted_replicas(node: &Shared, file: Arc<RegionFile>) -> Result {
    let release = move |actor: &mut NodeActor| {
        if !KnownBug::UnhostedReplicaKeepsJournal.is_back() {
            actor.release_deleted_records(&file);
        }
        Ok(())
    };
    on_actor(node, release).await
}

/// Removes the files of deleted replicas. Their space refills the reserve, if that was used.
async fn remove_deleted_replicas(node: &Shared, regions: &Regions) {
    let file = regions.file();
    let data = regions.data.clone();
    let remove = move || {
        file.remove_deleted(&data);
        RegionFile::keep_reserve(&data);
    };
    node.surroundings.platform.unblock(remove).await;
}

/// Frees the disk space of the seeds of regions that are deleted or have no replica on this node. A
/// seed is a region's state from the backup from which the cluster was restored. A replica that
/// moves here later gets its state from the leader instead.
pub(in crate::node) async fn remove_unused_seeds(node: &Shared, state: &Directory) {
    let Some(seed) = &node.seed else { return };
    let map = state.regions();
    let elsewhere = map.regions.iter().filter(|(_, region)| region.replica_on(node.id).is_none());
    let unused = elsewhere.map(|(group, _)| group).chain(&map.deleted);
    let files = Vec::from_iter(unused.map(|group| seed.file_of(*group)));
    let remove = move || {
        for file in &files {
            file.remove().ok();
        }
    };
    node.surroundings.platform.unblock(remove).await;
}

/// Starts the next step of a region's move, if this node leads it. The step runs in the background,
/// and `is_stepping` allows one at a time. If it fails or must wait, the reason is kept in
/// `obstacle`, which operators see in the description of the region.
fn take_step(
    region: &Arc<HostedRegion>,
    node: &Shared,
    regions: &Arc<Regions>,
    state: &Directory,
    reports: &Reports,
) {
    let mut local = lock(&region.state);
    let Some(replica) = &local.replica else { return };
    // If a member left now, the group could no longer fail a call that has stopped it.
    let is_stopped = region.group.log.status.is_stopped();
    if local.is_stepping || is_stopped || region.group.status().leader != Some(node.id) {
        return;
    }
    let mapped = state.regions().regions.get(&region.id);
    let step = mapped.and_then(|mapped| mapped.next_step(replica.id, &replica.members(), reports));
    let (request, map_command) = match step {
        None => {
            local.obstacle = None;
            return;
        }
        Some(Step::Await(node)) => {
            local.obstacle = Some(format!("{node} has not caught up"));
            return;
        }
        Some(Step::Transfer(to)) => (Admin::Transfer { to: Some(to.node) }, None),
        Some(Step::Change(change, map_command)) => (Admin::Change(change), map_command),
    };
    local.is_stepping = true;

    let region = Arc::clone(region);
    let regions = Arc::clone(regions);
    let backup_pause = Arc::clone(&node.write_pause);
    runtime::spawn(async move {
        // No step begins while a backup looks for a consistent cut of all groups.
        backup_pause.wait_for_end().await;
        // The map learns of a change only after the region has committed it, since nodes delete the
        // replicas that the map drops.
        let attempt = async {
            region.group.admin(request, None).await?;
            regions.change_regions(Vec::from_iter(map_command)).await
        };
        let obstacle = attempt.await.err().map(|error| error.message().to_owned());
        if obstacle.is_some() {
            sleep(FAILED_STEP_PAUSE).await;
        }
        let mut local = lock(&region.state);
        local.is_stepping = false;
        local.obstacle = obstacle;
        regions.wake();
    });
}
