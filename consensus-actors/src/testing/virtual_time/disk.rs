//! A disk that fails at the worst moments, and loses what was not synced.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use consensus_core::journal::{Disk, DiskError, MemoryDisk, Operation};

use super::{
    random::{Random, Trace},
    run_state::RunState,
    tally::Tally,
};
use crate::{base::sync::lock, storage::journal::NodeDisk};

/// A failure that happens at a later disk operation, and ends the run of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlannedFailure {
    /// A write fails.
    FailedWrite,
    /// A sync fails, and the data that it had to write is lost.
    FailedSync,
    /// The power fails after a write, before its sync.
    PowerBeforeSync,
    /// The power fails after a sync, before anything is reported.
    PowerAfterSync,
}

/// The disk of a node, which remains when the node crashes.
#[derive(Clone)]
pub(super) struct TestDisk(Arc<Mutex<Inner>>);

struct Inner {
    disk: MemoryDisk,
    generation: u64,
    random: Random,
    trace: Trace,
    tally: Tally,
    full: bool,
    /// How long each sync keeps the disk busy.
    sync_delay: Duration,
    planned_failure: Option<(PlannedFailure, u64)>,
    last_failure: Option<PlannedFailure>,
}

impl TestDisk {
    /// Makes an empty disk.
    pub(super) fn new(random: Random) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            disk: MemoryDisk::new(),
            generation: 0,
            random,
            trace: Trace::default(),
            tally: Tally::default(),
            full: false,
            sync_delay: Duration::ZERO,
            planned_failure: None,
            last_failure: None,
        })))
    }

    /// Returns the disk for one run of the node. The disks of its former runs fail from now on.
    pub(super) fn attach(&self, run_state: Arc<RunState>) -> NodeDisk {
        lock(&self.0).generation = run_state.node_run.generation;
        Box::new(AttachedDisk { disk: self.clone(), run_state })
    }

    /// Makes `planned_failure` happen at the `operations`-th suitable operation from now on.
    pub(super) fn plan_failure(&self, planned_failure: PlannedFailure, operations: u64) {
        lock(&self.0).planned_failure = Some((planned_failure, operations));
    }

    /// Removes the trap.
    pub(super) fn cancel_failure(&self) {
        lock(&self.0).planned_failure = None;
    }

    /// Tells whether a trap has ended the run of the node.
    pub(super) fn has_failed(&self) -> bool {
        lock(&self.0).last_failure.is_some()
    }

    pub(super) fn set_full(&self, full: bool) {
        lock(&self.0).full = full;
    }

    pub(super) fn set_sync_delay(&self, sync_delay: Duration) {
        lock(&self.0).sync_delay = sync_delay;
    }

    /// Decides what is on the disk after its node crashed. If only the process ended, everything
    /// is. If the `machine` did, any sectors that were not synced may be lost.
    pub(super) fn apply_crash(&self, machine: bool) {
        let mut guard = lock(&self.0);
        let Inner { disk, random, last_failure, planned_failure, tally, .. } = &mut *guard;
        *planned_failure = None;
        let power = match last_failure.take() {
            Some(PlannedFailure::PowerBeforeSync | PlannedFailure::PowerAfterSync) => true,
            Some(PlannedFailure::FailedWrite | PlannedFailure::FailedSync) | None => machine,
        };
        if !power {
            return disk.restart();
        }
        let (mut kept, mut lost) = (0, 0);
        disk.crash_keeping(|_, _| {
            let keep = random.chance(500);
            *(if keep { &mut kept } else { &mut lost }) += 1;
            if keep { 512 } else { 0 }
        });
        tally.add("sector lost", lost);
        tally.add("write torn", u64::from(kept > 0 && lost > 0));
    }

    /// Returns the hash of all operations, and the counts of events.
    pub(super) fn seen(&self) -> (Trace, Tally) {
        let inner = lock(&self.0);
        (inner.trace, inner.tally.clone())
    }
}

impl Inner {
    /// Makes the trap happen if it was set for this operation.
    fn take_failure(&mut self, occasion: &[PlannedFailure]) -> Option<PlannedFailure> {
        let (planned_failure, left) = self.planned_failure.as_mut()?;
        if !occasion.contains(planned_failure) {
            return None;
        }
        *left = left.saturating_sub(1);
        if *left > 0 {
            return None;
        }
        let (planned_failure, _) = self.planned_failure.take()?;
        self.last_failure = Some(planned_failure);
        self.tally.add(
            match planned_failure {
                PlannedFailure::FailedWrite => "write failed",
                PlannedFailure::FailedSync => "sync failed",
                PlannedFailure::PowerBeforeSync => "power lost before a sync",
                PlannedFailure::PowerAfterSync => "power lost after a sync",
            },
            1,
        );
        Some(planned_failure)
    }
}

/// The disk as one run of a node uses it.
struct AttachedDisk {
    disk: TestDisk,
    run_state: Arc<RunState>,
}

impl AttachedDisk {
    fn with<T>(
        &self,
        operation: Operation,
        file: &str,
        act: impl FnOnce(&mut Inner) -> Result<T, DiskError>,
    ) -> Result<T, DiskError> {
        let mut inner = lock(&self.disk.0);
        if self.run_state.has_ended() || inner.generation != self.run_state.node_run.generation {
            return Err(failed(operation, file, "the node is dead"));
        }
        inner.trace.note(&[operation as u64], file.as_bytes());
        act(&mut inner)
    }
}

impl Disk for AttachedDisk {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        self.with(Operation::List, ".", |inner| inner.disk.list())
    }

    fn read(&mut self, file: &str) -> Result<Bytes, DiskError> {
        self.with(Operation::Read, file, |inner| inner.disk.read(file))
    }

    fn read_at(&mut self, file: &str, offset: u64, length: usize) -> Result<Bytes, DiskError> {
        self.with(Operation::Read, file, |inner| inner.disk.read_at(file, offset, length))
    }

    fn append(&mut self, file: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.with(Operation::Write, file, |inner| {
            if inner.full {
                inner.tally.add("disk found full", 1);
                return Err(DiskError::Full);
            }
            inner.disk.append(file, bytes)
        })
    }

    fn create(&mut self, file: &str, length: u64) -> Result<(), DiskError> {
        self.with(Operation::Create, file, |inner| {
            if inner.full {
                inner.tally.add("disk found full", 1);
                return Err(DiskError::Full);
            }
            inner.disk.create(file, length)
        })
    }

    fn write(&mut self, file: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.with(Operation::Write, file, |inner| {
            // The last bytes of a batch are its checksum.
            let end = bytes.last_chunk::<16>().map_or(bytes, |end| end);
            inner.trace.note(&[offset, bytes.len() as u64], end);
            if inner.take_failure(&[PlannedFailure::FailedWrite]).is_some() {
                inner.disk.fail_next(Operation::Write);
            }
            inner.disk.write(file, offset, bytes)
        })
    }

    fn sync(&mut self, file: &str) -> Result<(), DiskError> {
        let run_state = &self.run_state;
        self.with(Operation::Sync, file, |inner| {
            inner.tally.add("sync", 1);
            if !inner.sync_delay.is_zero() {
                inner.tally.add("sync slow", 1);
                run_state.pause_current_thread(inner.sync_delay);
            }
            match inner.take_failure(&[
                PlannedFailure::FailedSync,
                PlannedFailure::PowerBeforeSync,
                PlannedFailure::PowerAfterSync,
            ]) {
                Some(PlannedFailure::FailedSync) => inner.disk.fail_next(Operation::Sync),
                Some(PlannedFailure::PowerBeforeSync) => {
                    run_state.end_run(true);
                    return Err(failed(Operation::Sync, file, "the power is gone"));
                }
                Some(PlannedFailure::PowerAfterSync) => run_state.end_run(true),
                Some(PlannedFailure::FailedWrite) | None => {}
            }
            inner.disk.sync(file)
        })
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.with(Operation::Rename, from, |inner| inner.disk.rename(from, to))
    }

    fn remove(&mut self, file: &str) -> Result<(), DiskError> {
        self.with(Operation::Remove, file, |inner| inner.disk.remove(file))
    }
}

fn failed(operation: Operation, file: &str, reason: &str) -> DiskError {
    DiskError::Failed { operation, file: file.to_owned(), reason: reason.to_owned() }
}
