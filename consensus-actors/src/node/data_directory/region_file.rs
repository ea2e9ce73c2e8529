//! `regions.json` in the data directory: the sharded families, and this node's replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use consensus_core::{
    GroupId,
    regions::{LocalReplicas, RegionMap, root_of},
    sorted::SortedMap,
    spans::Layout,
};
use serde::{Deserialize, Serialize};

use super::{identity_file::IdentityFile, seed::Seed};
use crate::{
    base::error::{Code, Error, Result},
    config::sharding::is_split_off,
    group::replica::disk::file::remove_own_files,
    storage::{
        durable_file::{keep_reserve_for, replace_vital_json},
        group_files,
    },
    surroundings::DiskPath,
};

const FILE: &str = "regions.json";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RegionFile {
    /// The families that this node never again hosts unsharded.
    pub(crate) families: SortedMap<String, Layout>,
    pub(crate) splits: Splits,
    pub(crate) replicas: LocalReplicas,
}

/// The regions that splits have made and merges have deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Splits {
    /// The regions that were split off, each with whether an operator has asked for that.
    pub(crate) regions: BTreeMap<String, bool>,
    pub(crate) deleted: BTreeSet<GroupId>,
    /// The id of the last hand-over.
    pub(crate) last_id: u64,
}

impl Splits {
    pub(in crate::node) fn of_map(map: &RegionMap) -> Self {
        let regions = map
            .regions
            .values()
            .filter(|region| is_split_off(&region.name))
            .map(|region| (region.name.clone(), region.keys.is_pinned));
        Self { regions: regions.collect(), deleted: map.deleted.clone(), last_id: map.last_id }
    }

    /// Adds a region of which only the name is known, unless it is a root or was deleted.
    pub(in crate::node) fn add_name(&mut self, name: &str) {
        if is_split_off(name) && !self.deleted.contains(&GroupId::named(name)) {
            self.regions.entry(name.to_owned()).or_default();
            let (_, split_id) = root_of(name);
            self.last_id = self.last_id.max(split_id);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.last_id == 0
    }

    /// Adds what `other` knows, which may be older or newer. A deleted region stays deleted.
    pub(crate) fn add(&mut self, other: &Self) {
        self.regions.extend(other.regions.clone());
        self.deleted.extend(&other.deleted);
        self.regions.retain(|name, _| !self.deleted.contains(&GroupId::named(name)));
        self.last_id = self.last_id.max(other.last_id);
    }
}

impl RegionFile {
    /// Reads the file, and adds the families and splits of the seed. The file may be missing only
    /// if the identity file does not say that it was written.
    pub(crate) fn read(data: &DiskPath, seed: Option<&Seed>) -> Result<Self> {
        let path = data.join(FILE);
        let is_required = IdentityFile::read(data)?.is_some_and(|identity| identity.has_regions());
        let read = match path.read() {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !is_required => {
                Ok(Self::default())
            }
            Err(error) => Err(error),
            Ok(bytes) => serde_json::from_slice::<Self>(&bytes).map_err(io::Error::from),
        };
        let mut file = read.map_err(|error| {
            Error::new(
                Code::Disk,
                format!(
                    "cannot read {}: {error}; replace this node with a new one",
                    path.display()
                ),
            )
        })?;
        if let Some(seed) = seed {
            for (family, settlements) in &seed.sharded {
                // All regions of a family have the same layout.
                if let Some(settlement) = settlements.values().next() {
                    file.families.insert(family.clone(), settlement.layout);
                }
            }
            file.splits.add(&seed.splits);
        }
        Ok(file)
    }

    pub(in crate::node) fn write(&self, data: &DiskPath) -> io::Result<()> {
        replace_vital_json(data, FILE, self)
    }

    /// Sets space aside, so that the file can be written while the disk is full.
    pub(in crate::node) fn keep_reserve(data: &DiskPath) {
        keep_reserve_for(data, FILE);
    }

    /// Returns whether the files with the id `storage` belong to a deleted replica.
    pub(in crate::node) fn is_deleted(&self, storage: GroupId) -> bool {
        self.replicas.owner(storage).is_some_and(|(_, is_deleted)| is_deleted)
    }

    /// Removes the files of deleted replicas. A later call removes what is left.
    pub(in crate::node) fn remove_deleted(&self, data: &DiskPath) {
        let Ok(stored) = group_files::with_snapshots(data) else { return };
        for storage in stored.into_iter().filter(|storage| self.is_deleted(*storage)) {
            group_files::chained_marker(data, storage).remove().ok();
            group_files::divergence_marker(data, storage).remove().ok();
            if let Ok(Some(identity)) = IdentityFile::read(data) {
                remove_own_files(
                    &group_files::rows_directory(data, storage),
                    identity.owner_of(storage),
                );
            }
            group_files::snapshot_directory(data, storage).remove().ok();
        }
    }
}
