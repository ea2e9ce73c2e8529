//! Gives a group of a restored cluster its first state.

use std::io;

use consensus_core::{
    GroupId,
    replica::{AnyReplica, AnyState},
    snapshot::{Cut, Draft, Store},
};

use super::Seed;
use crate::{
    group::{
        hosted::HostedType,
        replica::disk::file::{LoadError, ReplicaFile, RowError},
    },
    storage::journal::FileDisk,
    surroundings::{DiskPath, Surroundings},
};

/// Provides the seed's state to a group that is starting. `cut` is the position of the snapshot
/// after which the protocol's log begins.
///
/// Without a `cut`, the protocol loads no snapshot, so the state is returned. Otherwise the result
/// is `None`, and the group loads a snapshot from `directory` as after any restart. If `cut` is at
/// the seed's index, that snapshot is written here, once. If it is later, the group has a snapshot
/// of its own, and its file in the seed is removed as obsolete. A replica on disk, which has `rows`,
/// imports and removes its file in the background instead.
pub(in crate::node) fn first_state(
    surroundings: &Surroundings,
    kind: &HostedType,
    seed: &Seed,
    directory: &DiskPath,
    rows: Option<&ReplicaFile>,
    group: GroupId,
    cut: Option<&Cut>,
) -> io::Result<Option<Box<AnyReplica>>> {
    let build = || {
        seed.replace_by_result(group, kind, surroundings)?;
        let mut replica = kind.state.replica(group);
        seed.build(&mut replica, group, kind, &surroundings.platform).map(|()| replica)
    };
    let provide = || match (cut, rows) {
        (None, _) => build().map(Some),
        // Only a group that has run has a directory. It has removed its file in the seed.
        (Some(_), _) if directory.exists() && !seed.file_of(group).exists() => Ok(None),
        (Some(cut), Some(rows)) if cut.index.0 == seed.first_index => {
            check_no_earlier_rows(rows, cut).map(|()| None)
        }
        (Some(cut), None) if cut.index.0 == seed.first_index => {
            directory.create_directory()?;
            let (store, _) =
                Store::open(FileDisk::new(directory.clone()), group).map_err(io::Error::other)?;
            let is_written = store.manifests().any(|manifest| manifest.cut == *cut);
            if !is_written {
                let replica = build()?;
                let chunk_bytes = surroundings.limits.chunk_bytes;
                let draft = Draft::begin(store.into_disk(), group, cut.clone(), chunk_bytes)
                    .map_err(io::Error::other)?;
                draft
                    .save_within::<dyn AnyState>(replica, || u64::MAX)
                    .map_err(io::Error::other)?;
            }
            Ok(None)
        }
        (Some(_), _) => {
            seed.file_of(group).remove().ok();
            Ok(None)
        }
    };
    let mut provided = Ok(None);
    surroundings.platform.run_blocking_and_wait(&mut || provided = provide())?;
    provided
}

/// Refuses a file that the import of the seed would replace, and that may be a last copy.
fn check_no_earlier_rows(rows: &ReplicaFile, cut: &Cut) -> io::Result<()> {
    let is_in_the_way = match rows.open_checkpoint() {
        Ok(found) => found.is_some_and(|found| found.index < cut.index),
        // The replica deals with other errors as after any restart.
        Err(error) => matches!(error, LoadError::File(RowError::Foreign(_))),
    };
    if is_in_the_way {
        let path = rows.path();
        let reason = format!("{} is of an earlier cluster; move it away", path.display());
        return Err(io::Error::other(reason));
    }
    Ok(())
}
