//! Gives a group of a restored cluster its first state.

use std::io;

use consensus_core::{
    GroupId,
    replica::{AnyReplica, AnyState, StateType},
    snapshot::{Cut, Draft, Store},
};

use super::Seed;
use crate::{
    storage::journal::FileDisk,
    surroundings::{DiskPath, Surroundings},
};

/// Provides the state at which a group's log begins, if that is the seed's.
///
/// If the protocol expects a snapshot at `cut`, the snapshot is written. Otherwise the state is
/// returned. Once the log begins later, the group's file in the seed is removed.
pub(in crate::node) fn first_state(
    surroundings: &Surroundings,
    state: &'static StateType,
    seed: &Seed,
    directory: &DiskPath,
    group: GroupId,
    cut: Option<&Cut>,
) -> io::Result<Option<Box<AnyReplica>>> {
    let provide = || match cut {
        None => seed.build(state, group).map(Some),
        Some(cut) if cut.index.0 == seed.first_index => {
            directory.create_directory()?;
            let (store, _) =
                Store::open(FileDisk::new(directory.clone()), group).map_err(io::Error::other)?;
            let is_written = store.manifests().any(|manifest| manifest.cut == *cut);
            if !is_written {
                let replica = seed.build(state, group)?;
                let chunk_bytes = surroundings.limits.chunk_bytes;
                let draft = Draft::begin(store.into_disk(), group, cut.clone(), chunk_bytes)
                    .map_err(io::Error::other)?;
                draft
                    .save_within::<dyn AnyState>(replica, || u64::MAX)
                    .map_err(io::Error::other)?;
            }
            Ok(None)
        }
        Some(_) => {
            seed.file_of(group).remove().ok();
            Ok(None)
        }
    };
    let mut provided = Ok(None);
    surroundings.platform.run_blocking_and_wait(&mut || provided = provide())?;
    provided
}
