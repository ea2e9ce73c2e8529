//! `regions.json` in the data directory: the sharded families, and this node's replicas.

use std::{collections::BTreeSet, fs, io, path::Path};

use consensus_core::{GroupId, regions::LocalReplicas};
use serde::{Deserialize, Serialize};

use crate::{
    base::error::{Code, Error, Result},
    node::{IdentityFile, Seed},
    storage::{durable_file::replace_file, group_files},
};

const FILE: &str = "regions.json";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RegionFile {
    /// The families that this node never again hosts unsharded.
    pub(crate) families: BTreeSet<String>,
    pub(crate) replicas: LocalReplicas,
}

impl RegionFile {
    pub(crate) fn read(data: &Path, seed: Option<&Seed>) -> Result<Self> {
        let path = data.join(FILE);
        let is_required = IdentityFile::read(data)?.is_some_and(|it| it.has_regions());
        let read = match fs::read(&path) {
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
        file.families.extend(seed.iter().flat_map(|it| it.sharded.keys().cloned()));
        Ok(file)
    }

    pub(super) fn write(&self, data: &Path) -> io::Result<()> {
        replace_file(data, FILE, self)
    }

    pub(super) fn is_deleted(&self, storage: GroupId) -> bool {
        self.replicas.owner(storage).is_some_and(|(_, is_deleted)| is_deleted)
    }

    /// Removes the files of deleted replicas. A later call removes what is left.
    pub(super) fn remove_deleted(&self, data: &Path) {
        for storage in group_files::with_snapshots(data)
            .into_iter()
            .flatten()
            .filter(|it| self.is_deleted(*it))
        {
            fs::remove_file(group_files::divergence_marker(data, storage)).ok();
            fs::remove_dir_all(group_files::snapshot_directory(data, storage)).ok();
        }
    }
}
