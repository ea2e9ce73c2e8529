//! Gives a group of a restored cluster its first state.

use std::{fs, io, path::Path, thread};

use consensus_core::{
    GroupId,
    replica::{AnyReplica, AnyState, StateType},
    snapshot::{CHUNK_BYTES_MAX, Cut, Draft, Store},
};

use crate::{
    node::backup::seed::Seed,
    storage::{durable_file::create_durably, journal::FileDisk},
};

/// Provides the state at which a group's log begins, if that is the seed's.
///
/// If the protocol expects a snapshot at `cut`, the snapshot is written. Otherwise the state is
/// returned. Once the log begins later, the group's file in the seed is removed.
pub(super) fn first_state(
    state: &'static StateType,
    seed: &Seed,
    directory: &Path,
    group: GroupId,
    cut: Option<&Cut>,
) -> io::Result<Option<Box<AnyReplica>>> {
    let provide = || match cut {
        None => seed.build(state, group).map(Some),
        Some(cut) if cut.index.0 == seed.first_index => {
            create_durably(directory)?;
            let (store, _) = Store::open(FileDisk::new(directory.to_owned()), group)
                .map_err(io::Error::other)?;
            if store.manifests().all(|it| it.cut != *cut) {
                let replica = seed.build(state, group)?;
                let draft = Draft::begin(store.into_disk(), group, cut.clone(), CHUNK_BYTES_MAX);
                draft
                    .and_then(|it| it.save_within::<dyn AnyState>(replica, || u64::MAX))
                    .map_err(io::Error::other)?;
            }
            Ok(None)
        }
        Some(_) => {
            fs::remove_file(seed.file_of(group)).ok();
            Ok(None)
        }
    };
    thread::scope(|scope| {
        let spawn = |bytes| thread::Builder::new().stack_size(bytes).spawn_scoped(scope, provide);
        let worker = crate::base::runtime::with_state_stack(spawn)?;
        worker.join().map_err(|_| io::Error::other("reading the state panics"))?
    })
}
