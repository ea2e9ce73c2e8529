//! The task that follows the map: it registers this node, starts and deletes its replicas, and
//! takes the steps of the regions that it leads.

use std::{
    fs,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use consensus_core::{
    client::Admin,
    directory::{self, Directory, Origin},
    regions::{Command, NodeRecord, RegionKeys, Reports, Step},
};
use tokio::time::sleep;

use super::{BUSY_PAUSE, HostedRegion, IDLE_PAUSE, RegionFile, Splits};
use crate::{
    base::{
        error::{Code, Error, Result},
        runtime,
        sync::lock,
        workers::unblock,
    },
    config::{sharding::is_split_off, table::ZONE},
    net::transport::Feature,
    node::{Shared, directory::LocalDirectory},
};

/// The pause between two rounds while nothing changes.
const REST: Duration = Duration::from_secs(5);

pub(super) async fn run(node: Arc<Shared>, directory: Arc<LocalDirectory>) {
    let (mut changes, mut last_error) = (directory.regions.changes.subscribe(), None);
    loop {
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
    let state = directory.state().filter(|it| it.is_complete()).unwrap_or_default();
    all.iter().for_each(|region| take_step(region, node, directory, &state, &reports));
    learn_origins(node, directory, &state, &all)?;
    let has_changed = update_file(node, directory, &state, &reports).await?;
    let mut result = Ok(());
    for family in node.sharded_families() {
        result = result.and(node.host_new_regions(directory, &family).await);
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
        super::hand_over::start(region, node, directory, &state);
    }
    if has_changed {
        remove_files(node, directory, &state).await;
    }
    result.and(directory.change_regions(registrations(node, &state, &all)).await)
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
) -> Result<bool> {
    let (regions, map, members) = (&directory.regions, state.regions(), state.members());
    let (mut file, families) = (RegionFile::clone(&regions.file()), node.sharded_families());
    file.splits.add(&Splits::of_map(map));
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
    let file = unblock(write).await.map_err(disk_error)?;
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

/// Removes the files of deleted replicas, and the seeds of regions that this node has not founded.
async fn remove_files(node: &Shared, directory: &LocalDirectory, state: &Directory) {
    let others = state.regions().regions.iter().filter(|(_, it)| it.replica_on(node.id).is_none());
    let seeds = Vec::from_iter(
        others
            .map(|it| it.0)
            .chain(&state.regions().deleted)
            .filter_map(|group| Some(node.seed.as_ref()?.file_of(*group))),
    );
    let (file, data) = (directory.regions.file(), directory.regions.data.clone());
    unblock(move || {
        file.remove_deleted(&data);
        seeds.iter().for_each(|seed| drop(fs::remove_file(seed)));
    })
    .await;
}

fn registrations(node: &Shared, state: &Directory, all: &[Arc<HostedRegion>]) -> Vec<Command> {
    let (map, mut families) = (state.regions(), node.sharded_families());
    families.retain(|it| it.is_placed());
    if families.is_empty() || !state.members().is_member(node.id) {
        return Vec::new();
    }
    let zone = node.settings().find(&ZONE).unwrap_or_else(|| node.id.to_string());
    let mut record = NodeRecord { zone, ..map.nodes.get(&node.id).cloned().unwrap_or_default() };
    let has_seed = |name| node.seed.as_ref().is_some_and(|it| it.sharded.contains_key(name));
    record.families.extend(families.iter().map(|it| (it.name.clone(), has_seed(&it.name))));
    if map.nodes.get(&node.id) != Some(&record) {
        return vec![Command::Register(node.id, record)];
    }
    if let Some(Splits { last_id, deleted, .. }) =
        node.seed.as_ref().map(|it| &it.splits).filter(|it| it.last_id > map.last_id)
    {
        return vec![Command::Inherit(*last_id, deleted.iter().copied().collect())];
    }
    let keys = |it: &HostedRegion| {
        node.seed
            .as_ref()
            .and_then(|seed| seed.keys_of(&it.group.name))
            .unwrap_or_else(RegionKeys::all)
    };
    let new = families.iter().filter(|it| map.may_add_family(node.id, &it.name, state.members()));
    new.map(|family| Command::AddFamily {
        by: node.id,
        family: family.name.clone(),
        regions: all
            .iter()
            .filter(|it| it.family.name == family.name)
            .map(|it| (it.group.name.clone(), keys(it)))
            .collect(),
        replicas: family.report.replicas,
    })
    .collect()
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

impl LocalDirectory {
    pub(super) async fn change_regions(&self, commands: Vec<Command>) -> Result {
        if commands.is_empty() {
            Ok(())
        } else {
            self.send(&directory::Command::Regions(commands)).await
        }
    }
}
