//! Prepares the files of a replica before it starts: from the seed of a restored cluster, or from
//! the other kind of storage.

use std::io;

use consensus_core::{GroupId, replica::AnyReplica, snapshot::Cut};

use super::{node_actor::NodeActor, start_group::NewGroup};
use crate::{
    base::error::{Code, Error, Result},
    config::{
        choices::Storage,
        table::{PROTOCOL, STORAGE},
    },
    group::replica::disk::file::{LoadError, Owner, ReplicaFile, RowError, SeedPart},
    node::{data_directory::seed::first_state::first_state, group_config},
    storage::{group_files, journal::FileDisk},
    surroundings::DiskPath,
};

impl NodeActor {
    /// Returns whether this node keeps a group on disk. A node without files keeps all in memory.
    pub(super) fn is_on_disk(&self, new: &NewGroup) -> bool {
        let is_wanted = self.settings.group(&new.name).get(&STORAGE) == Storage::Disk;
        is_wanted && new.kind.has_keys && self.data.is_some()
    }

    pub(super) fn check_storage(&self, NewGroup { name, kind, .. }: &NewGroup) -> Result {
        let is_set_for_group = self.settings.group(name).get(&STORAGE) == Storage::Disk
            && self.settings.get(&STORAGE) != Storage::Disk;
        let checked = if kind.has_keys {
            group_config::check_storage(&self.settings, name)
        } else if is_set_for_group {
            Err("only a family can be on disk; give its state the option `keyed`".to_owned())
        } else {
            Ok(())
        };
        checked.map_err(|reason| Error::new(Code::Config, format!("group {name:?}: {reason}")))
    }

    /// Prepares the files of a group. Returns its first state, if the host must provide it.
    pub(super) fn prepare_files(
        &self,
        new: &NewGroup,
        cut: Option<&Cut>,
    ) -> Result<Option<Box<AnyReplica>>> {
        let NewGroup { name, kind, .. } = new;
        let group = GroupId::named(name);
        let Some(data) = &self.data else { return Ok(None) };
        // A node must start on a full disk, and the name is only for `recover` to show.
        group_files::add_name(data, name).ok();
        let Some(seed) = self.seed_of(new) else { return Ok(None) };
        // EPaxos has no cut while it waits for the snapshot of a later epoch. The seed is outdated
        // then, and its file may be gone.
        if cut.is_none() && self.settings.group(name).get(&PROTOCOL).is_leaderless() {
            return Ok(None);
        }
        let snapshots = group_files::snapshot_directory(data, new.storage());
        let rows = self.is_on_disk(new).then(|| self.replica_file(new, data));
        first_state(&self.surroundings, kind, seed, &snapshots, rows.as_ref(), group, cut).map_err(
            |error| {
                let file = seed.file_of(group);
                let message =
                    format!("{name:?} cannot be restored from {}: {error}", file.display());
                Error::new(Code::Backup, message)
            },
        )
    }

    /// Returns what a replica on disk imports, if its log begins right after the seed.
    pub(super) fn seed_part(&self, new: &NewGroup, log_start: Option<&Cut>) -> Option<SeedPart> {
        let seed = self.seed_of(new).filter(|_| self.is_on_disk(new))?;
        let cut = log_start.filter(|cut| cut.index.0 == seed.first_index)?.clone();
        Some(seed.part_for_disk(GroupId::named(&new.name), new.kind, cut, &self.surroundings))
    }

    /// Turns the checkpoint of a replica that was on disk into a snapshot, if it is to be in memory
    /// now. `log_start` is the point after which its log begins. Returns the point of the snapshot
    /// with which the replica starts.
    pub(super) fn move_into_memory(
        &self,
        new: &NewGroup,
        log_start: Option<Cut>,
    ) -> Result<Option<Cut>> {
        let Some(data) = &self.data else { return Ok(log_start) };
        if self.is_on_disk(new) || !group_files::rows_directory(data, new.storage()).exists() {
            return Ok(log_start);
        }
        let file = self.replica_file(new, data);
        let Some(log_start) = log_start else {
            file.remove();
            return Ok(None);
        };
        let snapshots = group_files::snapshot_directory(data, new.storage());
        let mut exported = Ok(log_start.clone());
        let export = &mut || exported = export_last_checkpoint(&file, &snapshots, &log_start);
        self.surroundings.platform.run_blocking_and_wait(export)?;
        exported.map(Some).map_err(|error| {
            let message = format!(
                "{:?} is on disk, and cannot be moved into memory: {error}; correct that, or set \
                 `storage = \"disk\"` again",
                new.name
            );
            Error::new(Code::Disk, message)
        })
    }

    fn replica_file(&self, new: &NewGroup, data: &DiskPath) -> ReplicaFile {
        let group = GroupId::named(&new.name);
        let owner = Owner { directory: self.disk.directory, storage: new.storage() };
        ReplicaFile::new(new.kind.state, group, data, owner, &self.surroundings.limits)
    }
}

/// Exports a checkpoint, and returns the point of the snapshot to start with. The file of rows is
/// removed as soon as the log begins at a snapshot.
///
/// If the file is damaged, there is no such snapshot. The replica then asks a peer for one.
fn export_last_checkpoint(
    file: &ReplicaFile,
    snapshots: &DiskPath,
    log_start: &Cut,
) -> io::Result<Cut> {
    let mut cut = match file.open_checkpoint() {
        Ok(Some(cut)) => cut,
        Ok(None) => return Ok(log_start.clone()),
        Err(LoadError::File(RowError::Damaged(_))) => {
            file.set_aside();
            return Ok(log_start.clone());
        }
        Err(error) => return Err(io::Error::other(error)),
    };
    if cut.index < log_start.index {
        // The log begins at a snapshot already.
        cut = log_start.clone();
    } else if let Err(error) = file.export(&mut FileDisk::new(snapshots.clone())) {
        if !file.is_damaged() {
            return Err(io::Error::other(error));
        }
        file.set_aside();
        return Ok(log_start.clone());
    }
    // After a crash, the journal may not have recorded the checkpoint yet. Then the next start could
    // not tell which snapshot it needs, so the file stays until that start.
    if cut.index == log_start.index {
        file.remove();
    }
    Ok(cut)
}
