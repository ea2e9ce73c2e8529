//! A node's snapshots on the same kind of faulty disk as its journal.

use std::io;

use super::journal_disk::FaultyDisk;
use crate::{
    contract::process::GroupId,
    protocols::sim_hooks::{fault::Faults, log::Snapshots, random::Random},
    state::replica::{AnyReplica, AnyState, RestoreError, StopReason},
    storage::{
        journal::DiskError,
        snapshot::{Cut, Draft, Manifest, Opened, Received, SnapshotError, SnapshotId, Store},
    },
};

/// The reason why a replica cannot be read from a snapshot.
#[derive(Clone, Debug)]
pub(crate) enum SnapshotReadError {
    /// The snapshot is damaged or gone.
    Damaged(String),
    /// The snapshot is intact, but this release of the program cannot read it.
    OfAnotherRelease(StopReason),
}

impl From<RestoreError> for SnapshotReadError {
    fn from(error: RestoreError) -> Self {
        match error {
            RestoreError::OtherVersion(reason) => Self::OfAnotherRelease(reason),
            damaged => Self::Damaged(damaged.to_string()),
        }
    }
}

/// Where a node keeps its snapshots.
#[derive(Debug)]
pub(crate) struct SnapshotDisk {
    group: GroupId,
    snapshots: Snapshots,
    store: Option<Store<FaultyDisk>>,
    /// The disk while the node is down.
    idle_disk: FaultyDisk,
    random: Random,
    faults: Faults,
}

const SNAPSHOT_DISKS: u64 = 4 << 32;

impl SnapshotDisk {
    /// Makes an empty disk for the node of this number.
    pub(crate) fn new(
        seed: u64,
        node: u64,
        group: GroupId,
        snapshots: Snapshots,
        faults: Faults,
    ) -> Self {
        Self {
            group,
            snapshots,
            store: None,
            idle_disk: FaultyDisk::default(),
            random: Random::new(seed, SNAPSHOT_DISKS + node),
            faults,
        }
    }

    /// Opens the disk when the node starts.
    pub(crate) fn open(&mut self) -> Result<Opened, DiskError> {
        let (store, opened) = Store::open(std::mem::take(&mut self.idle_disk), self.group)?;
        self.store = Some(store);
        Ok(opened)
    }

    fn store(&mut self) -> &mut Store<FaultyDisk> {
        self.store.as_mut().expect("a running node has opened its snapshots")
    }

    /// Returns the manifests of complete snapshots, oldest first.
    pub(crate) fn manifests(&mut self) -> Vec<Manifest> {
        self.store().manifests().cloned().collect()
    }

    /// Writes a snapshot of `replica`.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(crate) fn save(
        &mut self,
        cut: Cut,
        replica: &AnyReplica,
    ) -> Result<Manifest, SnapshotError> {
        let group = self.group;
        let chunk_bytes = self.snapshots.chunk_bytes;
        let store = self.store();
        let draft = Draft::begin(store.disk_mut(), group, cut, chunk_bytes)?;
        let manifest = draft.save_within::<dyn AnyState>(replica, || u64::MAX)?;
        store.add(manifest.clone());
        Ok(manifest)
    }

    /// Reads a snapshot into a new replica.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(crate) fn restore(
        &mut self,
        mut replica: Box<AnyReplica>,
        id: SnapshotId,
    ) -> Result<Box<AnyReplica>, SnapshotReadError> {
        let store = self.store();
        let read = store.read(id).map_err(|error| SnapshotReadError::Damaged(error.to_string()));
        let restored = read.and_then(|mut reader| {
            reader.load(&mut replica).map(|()| replica).map_err(|error| {
                // The snapshot may also be damaged, so the rest is read too.
                let rest = io::copy(&mut reader, &mut io::sink());
                rest.err().map_or(error, RestoreError::from).into()
            })
        });
        if matches!(restored, Err(SnapshotReadError::Damaged(_))) {
            store.forget(id);
        }
        restored
    }

    /// Returns a part of a snapshot; `None` if it is damaged or gone.
    pub(crate) fn part(&mut self, id: SnapshotId, part: u32) -> Option<bytes::Bytes> {
        self.store().part(id, part).ok()
    }

    /// Stores a part that a peer has sent.
    pub(crate) fn receive(
        &mut self,
        id: SnapshotId,
        part: u32,
        bytes: &[u8],
    ) -> Result<Received, SnapshotError> {
        let store = self.store();
        let received = store.receive(id, part, bytes);
        if received == Err(SnapshotError::Disk(DiskError::Full)) {
            store.give_up_receiving()?;
            return Ok(Received { next: 0, whole: None });
        }
        received
    }

    /// Removes old snapshots, except those that are `used`.
    pub(crate) fn prune(&mut self, used: &[SnapshotId]) -> Result<(), DiskError> {
        let keep = self.snapshots.keep;
        self.store().prune(keep, used)
    }

    pub(crate) fn disk(&mut self) -> &mut FaultyDisk {
        match &mut self.store {
            Some(store) => store.disk_mut(),
            None => &mut self.idle_disk,
        }
    }

    /// Flips a bit in a file. Returns false if there is none.
    pub(crate) fn rot(&mut self) -> bool {
        let pick = self.random.any();
        self.disk().rot(pick)
    }

    /// Replaces the disk while the node is down. Returns the previous disk.
    pub(crate) fn replace(&mut self, idle_disk: FaultyDisk) -> FaultyDisk {
        std::mem::replace(&mut self.idle_disk, idle_disk)
    }

    /// Empties the disk.
    pub(crate) fn wipe(&mut self) {
        self.idle_disk = FaultyDisk::default();
    }

    /// Ends the process. If `with_power`, the machine loses its power too.
    pub(crate) fn stop(&mut self, with_power: bool) {
        if let Some(store) = self.store.take() {
            self.idle_disk = store.into_disk();
        }
        let torn = self.faults.has(crate::protocols::sim_hooks::fault::Fault::TornWrite);
        self.idle_disk.end(with_power, || if torn { self.random.below(2) == 0 } else { false });
    }
}
