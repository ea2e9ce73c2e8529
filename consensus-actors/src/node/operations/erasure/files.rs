//! Erases the files that no running replica looks after: the journal, the spool, the seed, and
//! leftovers.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use consensus_core::GroupId;
use tokio::time::timeout;

use super::{
    not_yet, refusal, replica,
    task::{Task, wait_until},
};
use crate::{
    base::{error::Result, known_bugs::ErasureBug, sync::lock},
    config::constants::directory_id,
    group::replica::disk::file::remove_own_files,
    node::{
        Shared,
        data_directory::{identity_file::IdentityFile, region_file::RegionFile},
        operations::backup::{
            copies::{SCRATCH, has_copies},
            spool_files,
            spool_files::SPOOL,
        },
        regions::remove_unused_seeds,
    },
    storage::{
        group_files,
        group_files::{rows_directory, snapshot_directory},
    },
    surroundings::DiskPath,
};

/// How often a group that needs the journal's old files is asked to make room.
const REQUEST_EVERY: Duration = Duration::from_secs(1);

/// Refuses the erasure if the node has data of a group that its program does not host. Without the
/// group's type, it cannot tell which of that data is deleted.
pub(super) async fn check_hosted(node: &Shared, task: &Task) -> Result {
    if node.catalog.is_starting() {
        return Err(not_yet("the node is starting"));
    }
    if task.step.scope.skips_unhosted {
        return Ok(());
    }
    let mut stored = on_worker(node, group_files::with_snapshots).await?;
    stored.extend(seeded_groups(node).await?);
    let names = on_worker(node, |data| Ok(group_files::read_names(data))).await?;
    let Some(group) = stored.into_iter().find_map(|storage| unhosted_group(node, storage)) else {
        return Ok(());
    };
    let name = names.get(&group).cloned().unwrap_or_else(|| format!("{:016x}", group.0));
    Err(refusal(format!(
        "it has data of the group {name:?}, which its program does not host; host that group again, \
         or leave its files as they are with --skip-unhosted"
    )))
}

/// Carries out the last stage.
pub(super) async fn erase(node: &Shared, task: &Task) -> Result {
    // After a restart, the node no longer knows which replicas are clean.
    replica::clean_all(node, task).await?;
    check_all_cleaned(node, task).await?;
    let has_scratch = on_worker(node, |data| has_files(&data.join(SCRATCH))).await?;
    if has_copies(node) || has_scratch {
        return Err(not_yet(format!("waits for the backup that uses {SCRATCH}")));
    }
    if !ErasureBug::JournalKept.is_back() {
        replace_journal(node, task).await?;
    }
    task.show("empties its spool");
    spool_files::erase(node).await.map_err(not_yet)?;
    // Only now is it certain that no log begins at the seed.
    remove_seed(node, task).await?;
    // A loss of power must not bring a removed file back.
    on_worker(node, |data| {
        let directories = ["snapshots", "rows", "seed", SCRATCH, SPOOL].map(|name| data.join(name));
        directories.iter().filter(|path| path.exists()).try_for_each(DiskPath::sync_directory)
    })
    .await
}

/// Removes what a replica in memory has left from its time on disk. It must have a new snapshot.
pub(super) async fn remove_rows(node: &Shared, storage: GroupId) -> Result {
    on_worker(node, move |data| {
        let directory = rows_directory(data, storage);
        if directory.exists()
            && let Some(identity) = IdentityFile::read(data).map_err(io::Error::other)?
        {
            remove_own_files(&directory, identity.owner_of(storage));
        }
        check_empty(&directory)
    })
    .await
}

/// Checks that a replica has neither snapshots nor rows.
pub(super) async fn check_no_state(node: &Shared, storage: GroupId) -> Result {
    on_worker(node, move |data| {
        check_empty(&snapshot_directory(data, storage))?;
        check_empty(&rows_directory(data, storage))
    })
    .await
}

/// Removes the files of deleted replicas, and checks that no others were overlooked.
async fn check_all_cleaned(node: &Shared, task: &Task) -> Result {
    let regions = region_file(node);
    let stored = on_worker(node, move |data| {
        regions.remove_deleted(data);
        group_files::with_snapshots(data)
    });
    for storage in stored.await? {
        let is_exempt = storage == directory_id() || unhosted_group(node, storage).is_some();
        if !is_exempt && !lock(&task.cleaned).contains_key(&storage) {
            return Err(not_yet(format!(
                "the files {:016x} belong to no running replica",
                storage.0
            )));
        }
    }
    Ok(())
}

async fn replace_journal(node: &Shared, task: &Task) -> Result {
    task.show("replaces its journal");
    let old_files = node.records.seal(node.data()).await.map_err(not_yet)?;
    let try_remove = async || node.records.try_remove(old_files.clone()).await.map_err(not_yet);
    // The groups are asked one at a time, since each may take a snapshot.
    while let Some(holder) = try_remove().await? {
        if let Some(name) = node.groups.name(group_of(node, holder)) {
            task.show(&format!("{name}: releases its old records in the journal"));
        }
        node.records.request_room(holder);
        let has_left = wait_until(async || Ok(try_remove().await? != Some(holder)));
        timeout(REQUEST_EVERY, has_left).await.ok();
    }
    Ok(())
}

async fn remove_seed(node: &Shared, task: &Task) -> Result {
    let Some(seed) = &node.seed else { return Ok(()) };
    if let Some(state) = node.directory.as_ref().and_then(|directory| directory.newest_state()) {
        remove_unused_seeds(node, &state).await;
    }
    let cleaned = BTreeSet::from_iter(lock(&task.cleaned).values().map(|replica| replica.group));
    for group in seeded_groups(node).await? {
        let file = seed.file_of(group);
        if cleaned.contains(&group) {
            on_worker(node, move |_| file.remove_if_present()).await?;
        } else if unhosted_group(node, group).is_none() {
            return Err(not_yet(format!("{} is not restored yet", file.display())));
        }
    }
    Ok(())
}

/// Returns the groups that still have a file in the seed.
async fn seeded_groups(node: &Shared) -> Result<Vec<GroupId>> {
    let Some(seed) = node.seed.clone() else { return Ok(Vec::new()) };
    on_worker(node, move |_| {
        Ok(seed.groups.iter().copied().filter(|group| seed.file_of(*group).exists()).collect())
    })
    .await
}

/// Returns the group of some files, if it is neither hosted nor deleted.
fn unhosted_group(node: &Shared, storage: GroupId) -> Option<GroupId> {
    let group = group_of(node, storage);
    let is_hosted = group == directory_id() || node.groups.name(group).is_some();
    let is_deleted = node.groups.is_deleted(group) || region_file(node).is_deleted(storage);
    (!is_hosted && !is_deleted).then_some(group)
}

/// The files of a region have another id for each of its replicas.
fn group_of(node: &Shared, storage: GroupId) -> GroupId {
    region_file(node).replicas.owner(storage).map_or(storage, |(group, _)| group)
}

fn region_file(node: &Shared) -> Arc<RegionFile> {
    node.regions.as_ref().map(|regions| regions.file()).unwrap_or_default()
}

fn has_files(directory: &DiskPath) -> io::Result<bool> {
    Ok(directory.exists() && !directory.list()?.is_empty())
}

fn check_empty(directory: &DiskPath) -> io::Result<()> {
    if has_files(directory)? {
        let reason = "has files that the node does not use, and cannot remove; move them away";
        return Err(io::Error::other(format!("{} {reason}", directory.display())));
    }
    Ok(())
}

/// Runs a job with the data directory where it may block.
async fn on_worker<T: Send + 'static>(
    node: &Shared,
    job: impl FnOnce(&DiskPath) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let data = node.data();
    node.surroundings.platform.unblock(move || job(&data)).await.map_err(not_yet)
}
