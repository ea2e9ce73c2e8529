//! `regions.json` in the data directory: the sharded families, and this node's replicas.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use consensus_core::{
    GroupId,
    ranges::Layout,
    regions::{LocalReplicas, RegionMap, root_of},
};
use serde::{Deserialize, Serialize};

use crate::{
    base::error::{Code, Error, Result},
    config::sharding::is_split_off,
    node::{IdentityFile, Seed},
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
    pub(crate) families: BTreeMap<String, Layout>,
    pub(crate) splits: Splits,
    pub(crate) replicas: LocalReplicas,
}

/// What splits and merges have made. Copies of any age can be added up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Splits {
    /// The regions that are no roots, each with whether an operator has split it off.
    pub(crate) regions: BTreeMap<String, bool>,
    pub(crate) deleted: BTreeSet<GroupId>,
    /// The id of the last hand-over.
    pub(crate) last_id: u64,
}

impl Splits {
    pub(super) fn of_map(map: &RegionMap) -> Self {
        let regions = map
            .regions
            .values()
            .filter(|it| is_split_off(&it.name))
            .map(|it| (it.name.clone(), it.keys.is_pinned));
        Self { regions: regions.collect(), deleted: map.deleted.clone(), last_id: map.last_id }
    }

    /// Adds a region of which only the name is known, unless it is a root or was deleted.
    pub(super) fn add_name(&mut self, name: &str) {
        if is_split_off(name) && !self.deleted.contains(&GroupId::named(name)) {
            self.regions.entry(name.to_owned()).or_default();
            self.last_id = self.last_id.max(root_of(name).1);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.last_id == 0
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.regions.extend(other.regions.clone());
        self.deleted.extend(&other.deleted);
        self.regions.retain(|name, _| !self.deleted.contains(&GroupId::named(name)));
        self.last_id = self.last_id.max(other.last_id);
    }
}

impl RegionFile {
    pub(crate) fn read(data: &DiskPath, seed: Option<&Seed>) -> Result<Self> {
        let path = data.join(FILE);
        let is_required = IdentityFile::read(data)?.is_some_and(|it| it.has_regions());
        let read = match path.read() {
            Err(error) if error.kind() == io::ErrorKind::NotFound && !is_required => {
                Ok(Self::default())
            }
            bytes => bytes.and_then(|it| Ok(serde_json::from_slice::<Self>(&it)?)),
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
            file.families.extend(
                seed.sharded
                    .iter()
                    .filter_map(|(name, it)| Some((name.clone(), it.values().next()?.layout))),
            );
            file.splits.add(&seed.splits);
        }
        Ok(file)
    }

    pub(super) fn write(&self, data: &DiskPath) -> io::Result<()> {
        replace_vital_json(data, FILE, self)
    }

    /// Sets space aside, so that the file can be written while the disk is full.
    pub(super) fn keep_reserve(data: &DiskPath) {
        keep_reserve_for(data, FILE);
    }

    pub(super) fn is_deleted(&self, storage: GroupId) -> bool {
        self.replicas.owner(storage).is_some_and(|(_, is_deleted)| is_deleted)
    }

    /// Removes the files of deleted replicas. A later call removes what is left.
    pub(super) fn remove_deleted(&self, data: &DiskPath) {
        for storage in group_files::with_snapshots(data)
            .into_iter()
            .flatten()
            .filter(|it| self.is_deleted(*it))
        {
            group_files::divergence_marker(data, storage).remove().ok();
            group_files::snapshot_directory(data, storage).remove().ok();
        }
    }
}
