//! A node's disk with the real journal on it, and the faults of both.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::{
    contract::process::{GroupId, Token},
    protocols::sim_hooks::{
        fault::{Fault, Faults},
        random::Random,
    },
    storage::journal::{
        Config, Disk, DiskError, Journal, JournalError, JournalId, MemoryDisk, Operation, Recovered,
    },
};

/// A disk whose next write may go to the wrong place.
#[derive(Clone, Debug, Default)]
pub(crate) struct FaultyDisk {
    disk: MemoryDisk,
    /// By how many sectors the next write misses its place; `None` if it does not.
    misdirected_by: Option<u64>,
    /// Whether a write has missed its place since this was last read.
    was_misdirected: bool,
}

const SECTOR_BYTES: u64 = 512;

impl Disk for FaultyDisk {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        self.disk.list()
    }

    fn read(&mut self, file: &str) -> Result<Bytes, DiskError> {
        self.disk.read(file)
    }

    fn read_at(&mut self, file: &str, offset: u64, length: usize) -> Result<Bytes, DiskError> {
        self.disk.read_at(file, offset, length)
    }

    fn create(&mut self, file: &str, length: u64) -> Result<(), DiskError> {
        self.disk.create(file, length)
    }

    fn write(&mut self, file: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let length = self.disk.contents(file).map_or(0, |contents| contents.len() as u64);
        let Some(sectors) = self.misdirected_by.take() else {
            return self.disk.write(file, offset, bytes);
        };
        let room = length.saturating_sub(bytes.len() as u64) / SECTOR_BYTES + 1;
        let place = (offset / SECTOR_BYTES + sectors) % room * SECTOR_BYTES + offset % SECTOR_BYTES;
        let fits = place != offset && place + bytes.len() as u64 <= length;
        self.was_misdirected |= fits;
        self.disk.write(file, if fits { place } else { offset }, bytes)
    }

    fn append(&mut self, file: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.disk.append(file, bytes)
    }

    fn sync(&mut self, file: &str) -> Result<(), DiskError> {
        self.disk.sync(file)
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.disk.rename(from, to)
    }

    fn remove(&mut self, file: &str) -> Result<(), DiskError> {
        self.disk.remove(file)
    }
}

impl FaultyDisk {
    /// Lets `changes` more changes reach the disk before the process ends.
    pub(crate) fn stop_after(&mut self, changes: u64) {
        self.disk.stop_after(changes);
    }

    /// Fails the next operation of a kind.
    pub(crate) fn fail_next(&mut self, operation: Operation) {
        self.disk.fail_next(operation);
    }

    /// Makes the disk full, or gives it room again.
    pub(crate) fn set_full(&mut self, full: bool) {
        self.disk.set_capacity(full.then_some(0));
    }

    /// Returns a copy of the durable contents.
    pub(crate) fn copy(&self) -> Self {
        let mut copy = self.clone();
        copy.end(true, || false);
        copy
    }

    /// Cancels planned faults that have not happened.
    pub(crate) fn mend(&mut self) {
        self.misdirected_by = None;
        self.disk.restart();
    }

    /// Flips a bit that was written, chosen by `pick`. Returns false if nothing was written.
    pub(crate) fn rot(&mut self, pick: u64) -> bool {
        let files = self.disk.list().unwrap_or_default();
        let Some(file) = files.get(pick as usize % files.len().max(1)) else { return false };
        let Some(mut contents) = self.disk.contents(file).map(<[u8]>::to_vec) else {
            return false;
        };
        let written: Vec<usize> =
            (0..contents.len()).filter(|at| contents.get(*at).is_some_and(|b| *b != 0)).collect();
        let Some(place) = written.get((pick >> 16) as usize % written.len().max(1)) else {
            return false;
        };
        let Some(byte) = contents.get_mut(*place) else { return false };
        *byte ^= 1 << ((pick >> 8) % 8);
        let file = file.clone();
        self.disk.replace(&file, contents);
        true
    }

    /// Ends the process. If the machine loses its power, unsynced sectors are lost, except those
    /// for which `kept` returns true.
    pub(crate) fn end(&mut self, with_power: bool, mut kept: impl FnMut() -> bool) {
        self.misdirected_by = None;
        if with_power {
            self.disk.crash_keeping(|_, _| if kept() { SECTOR_BYTES as usize } else { 0 });
        } else {
            self.disk.restart();
        }
    }
}

/// The result of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Committed {
    /// Records up to this one are durable.
    Durable(Token),
    /// The disk is full. The staged records wait.
    Full,
    /// The disk failed, so the process must end.
    Failed(String),
    /// The journal does not accept the record.
    Refused(String),
}

/// How a process ends, as far as it matters to its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrashKind {
    /// Only the process ended. The page cache is kept.
    Process,
    /// The machine lost its power.
    Power,
}

/// A node's disk, and the journal while the node runs.
#[derive(Debug)]
pub(crate) struct JournalDisk {
    group: GroupId,
    id: JournalId,
    config: Config,
    journal: Option<Journal<FaultyDisk>>,
    /// The disk while the node is down.
    idle_disk: FaultyDisk,
    /// Records that were handed over and are not staged yet.
    queue: VecDeque<(Token, Vec<u8>)>,
    staged: Token,
    random: Random,
    faults: Faults,
}

const JOURNAL_DISKS: u64 = 2 << 32;

impl JournalDisk {
    /// Makes an empty disk for the node of this number.
    pub(crate) fn new(
        seed: u64,
        node: u64,
        group: GroupId,
        config: Config,
        faults: Faults,
    ) -> Self {
        Self {
            group,
            id: JournalId(u128::from(node)),
            config,
            journal: None,
            idle_disk: FaultyDisk::default(),
            queue: VecDeque::new(),
            staged: Token::default(),
            random: Random::new(seed, JOURNAL_DISKS + node),
            faults,
        }
    }

    /// Opens the journal and returns what it holds.
    ///
    /// # Errors
    /// [`JournalError`], and then the node cannot start.
    #[cfg_attr(not(feature = "mutants"), inline)]
    pub(crate) fn open(&mut self) -> Result<Vec<(Token, Bytes)>, JournalError> {
        let idle_disk = std::mem::take(&mut self.idle_disk);
        // If the journal cannot be opened, the disk is dropped too, since the node never opens it
        // again.
        let (journal, recovered) = Journal::open(idle_disk, self.id, self.config.clone())?;
        self.journal = Some(journal);
        let Recovered { mut records, .. } = recovered;
        let records = records.remove(&self.group).unwrap_or_default();
        self.staged = records.last().map(|(token, _)| *token).unwrap_or_default();
        Ok(records)
    }

    /// Queues a record.
    pub(crate) fn push(&mut self, token: Token, record: Vec<u8>) {
        self.queue.push_back((token, record));
    }

    /// Tells whether records wait to become durable.
    pub(crate) fn is_busy(&self) -> bool {
        let staged = self.journal.as_ref().map_or(0, Journal::staged);
        staged > 0 || !self.queue.is_empty()
    }

    /// Tells whether the queued records make a write that a crash can tear. If `may_grow`, a longer
    /// write may still come, so they must fill more than two sectors. Otherwise it is enough that
    /// they may touch two.
    pub(crate) fn can_tear(&self, may_grow: bool) -> bool {
        let bytes: usize = self.queue.iter().map(|(_, record)| record.len()).sum();
        let sector = SECTOR_BYTES as usize;
        bytes > if may_grow { 2 * sector } else { sector / 4 }
    }

    /// Writes and syncs the queued records, or the older part of them.
    pub(crate) fn commit(&mut self) -> Committed {
        let Some(journal) = &mut self.journal else { return Committed::Failed("closed".into()) };
        let count = match self.random.below(4) {
            0 => 1 + self.random.place(self.queue.len()),
            _ => self.queue.len(),
        };
        for _ in 0..count.min(self.queue.len()) {
            let Some((token, record)) = self.queue.pop_front() else { break };
            if let Err(error) = journal.append(self.group, token, &record) {
                return Committed::Refused(error.to_string());
            }
            self.staged = token;
        }
        match journal.commit() {
            Ok(()) => Committed::Durable(self.staged),
            Err(JournalError::Full) => Committed::Full,
            Err(error) => Committed::Failed(error.to_string()),
        }
    }

    /// Releases the records before this one.
    pub(crate) fn release(&mut self, before: Token) -> Result<(), JournalError> {
        match &mut self.journal {
            Some(journal) => journal.release(self.group, before),
            None => Ok(()),
        }
    }

    pub(crate) fn disk(&mut self) -> &mut FaultyDisk {
        match &mut self.journal {
            Some(journal) => journal.disk_mut(),
            None => &mut self.idle_disk,
        }
    }

    /// Makes the next write go to the wrong place.
    pub(crate) fn misdirect(&mut self) {
        let sectors = 1 + self.random.below(64);
        self.disk().misdirected_by = Some(sectors);
    }

    /// Tells whether a write went to the wrong place since the last call.
    pub(crate) fn take_misdirected(&mut self) -> bool {
        std::mem::take(&mut self.disk().was_misdirected)
    }

    /// Flips a bit that was written. Returns false if nothing was written.
    pub(crate) fn rot(&mut self) -> bool {
        let pick = self.random.any();
        self.disk().rot(pick)
    }

    /// Returns how many batches are durable of all that were ever written.
    pub(crate) fn batches(&self) -> u64 {
        self.journal.as_ref().map_or(0, Journal::durable_batches)
    }

    /// Replaces the disk while the node is down. Returns the previous disk.
    pub(crate) fn replace(&mut self, idle_disk: FaultyDisk) -> FaultyDisk {
        std::mem::replace(&mut self.idle_disk, idle_disk)
    }

    /// Empties the disk, for another incarnation.
    pub(crate) fn wipe(&mut self) {
        self.id = JournalId(self.id.0 | 1 << 64);
        self.idle_disk = FaultyDisk::default();
        self.staged = Token::default();
    }

    /// Ends the process. Returns the faults that this has caused.
    pub(crate) fn stop(&mut self, kind: CrashKind) -> Faults {
        let mut happened = Faults::NONE;
        if self.is_busy() {
            happened = happened.with(Fault::LostSuffix);
        }
        self.queue.clear();
        if let Some(journal) = self.journal.take() {
            self.idle_disk = journal.into_disk();
        }
        let random = &mut self.random;
        let torn = self.faults.has(Fault::TornWrite);
        let mut kept = 0_u32;
        let mut lost = 0_u32;
        self.idle_disk.end(kind == CrashKind::Power, || {
            let keeps = torn && random.below(2) == 0;
            if keeps {
                kept += 1;
            } else {
                lost += 1;
            }
            keeps
        });
        if kept > 0 && lost > 0 {
            happened = happened.with(Fault::TornWrite);
        }
        if lost > 0 {
            happened = happened.with(Fault::LostSuffix);
        }
        happened
    }
}
