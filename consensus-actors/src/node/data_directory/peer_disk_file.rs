//! Stores what is known of the peers' disks across restarts, in the file `peers` of the data
//! directory.
//!
//! The information changes with each batch that a peer makes durable. So each peer has a sector of
//! its own, which is overwritten in place. If the process is killed, the file has everything that
//! the node received. If the machine loses power, only the last seconds are lost.

use std::{io, time::Duration};

use consensus_core::{
    NodeId,
    identity::{Process, Record},
    sorted::SortedMap,
};
use tokio::time::{Instant, sleep};

use crate::{
    net::transport::Disks,
    surroundings::{DiskPath, Thread, disk::File},
};

pub(super) const PEERS_FILE: &str = "peers";

/// The size of a sector. A disk writes a sector completely or not at all.
const SECTOR_BYTES: usize = 512;

/// The pause after each write of the file.
const PAUSE: Duration = Duration::from_millis(20);

/// How often the file is synced if no peer has started a new process.
const SYNC_EVERY: Duration = Duration::from_secs(5);

/// Returns how many batches each peer's journal had at least, as a data directory has recorded it.
pub(in crate::node) fn read_journal_lengths(data: &DiskPath) -> SortedMap<NodeId, u64> {
    let bytes = data.join(PEERS_FILE).read().unwrap_or_default();
    let records = bytes.chunks(SECTOR_BYTES).filter_map(read);
    records.map(|(peer, record)| (peer, record.batches())).collect()
}

/// The file and its content.
pub(in crate::node) struct PeerDiskFile {
    file: Box<dyn File>,
    /// The record of each peer, and the number of its sector.
    written: SortedMap<NodeId, (u64, Record)>,
    sectors: u64,
    synced: Instant,
}

impl PeerDiskFile {
    /// Opens the file, or creates it.
    ///
    /// # Errors
    /// Any error of the file system.
    pub(in crate::node) fn open(path: &DiskPath) -> io::Result<Self> {
        let is_new = !path.exists();
        let file = path.open_or_create()?;
        if is_new {
            path.parent().sync_directory()?;
        }
        let bytes = path.read()?;
        let sectors = (0..).zip(bytes.chunks(SECTOR_BYTES));
        // A damaged sector is ignored, since its content will be learnt again.
        let read = |(sector, bytes)| read(bytes).map(|(peer, record)| (peer, (sector, record)));
        let written = sectors.filter_map(read).collect();
        let sectors = bytes.len().div_ceil(SECTOR_BYTES) as u64;
        Ok(Self { file, written, sectors, synced: Instant::now() })
    }

    /// Returns the stored records.
    pub(in crate::node) fn records(&self) -> SortedMap<NodeId, Record> {
        self.written.iter().map(|(peer, (_, record))| (*peer, *record)).collect()
    }

    /// Writes the records that have changed.
    fn write(&mut self, records: &SortedMap<NodeId, Record>) -> io::Result<()> {
        let mut is_urgent = self.synced.elapsed() >= SYNC_EVERY;
        for (peer, record) in records {
            let former = self.written.get(peer).copied();
            if former.is_some_and(|(_, former)| former == *record) {
                continue;
            }
            let sector = former.map_or(self.sectors, |(sector, _)| sector);
            self.file.write_at(sector * SECTOR_BYTES as u64, &encode(*peer, record))?;
            self.sectors = self.sectors.max(sector + 1);
            self.written.insert(*peer, (sector, *record));
            is_urgent |= former.is_none_or(|(_, former)| former.process() != record.process());
        }
        if is_urgent {
            self.file.sync()?;
            self.synced = Instant::now();
        }
        Ok(())
    }

    /// Writes what this node learns about the peers' disks, until the thread ends. The thread must
    /// only write files, so that a disk that stalls delays no message.
    pub(in crate::node) fn store_changes_on(mut self, thread: &Thread, disks: Disks) {
        thread.spawn(async move {
            let mut has_failed = false;
            loop {
                disks.changed().await;
                let written = self.write(&disks.records());
                if let Err(error) = &written
                    && !has_failed
                {
                    tracing::warn!(%error, "cannot store {CONTENT}");
                }
                has_failed = written.is_err();
                sleep(PAUSE).await;
            }
        });
    }
}

/// Names, in log messages, what is lost at the end of the process if it cannot be written.
const CONTENT: &str = "how far the journals of the peers are";

fn encode(peer: NodeId, record: &Record) -> Vec<u8> {
    let process = record.process().map_or(0, |process| process.0);
    let text = format!("{} {process:016x} {}", peer.number(), record.batches());
    format!("{text:<width$}\n", width = SECTOR_BYTES - 1).into_bytes()
}

fn read(sector: &[u8]) -> Option<(NodeId, Record)> {
    let mut words = std::str::from_utf8(sector).ok()?.strip_suffix('\n')?.split_whitespace();
    let peer = NodeId::new(words.next()?.parse().ok()?)?;
    let process = u64::from_str_radix(words.next()?, 16).ok()?;
    let batches = words.next()?.parse().ok()?;
    Some((peer, Record::kept((process != 0).then_some(Process(process)), batches)))
}

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: all records are read back, and each peer keeps its sector. A damaged sector loses only
    // its own record, and its peer gets another sector.
    #[test]
    fn records_survive() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = DiskPath::local(directory.path()).join("peers");
        let node = |number| NodeId::new(number).expect("positive");
        let record = |process, batches| Record::kept(Some(Process(process)), batches);
        let mut file = PeerDiskFile::open(&path).expect("it is made");
        assert!(file.records().is_empty());
        let mut records = SortedMap::from([(node(2), record(7, 1)), (node(3), record(8, 2))]);
        file.write(&records).expect("there is room");
        records.insert(node(2), record(u64::MAX, u64::MAX));
        file.write(&records).expect("there is room");
        let file = PeerDiskFile::open(&path).expect("it is there");
        assert_eq!(file.records(), records);
        file.file.write_at(0, &[0; 9]).expect("there is room");
        let mut file = PeerDiskFile::open(&path).expect("it is there");
        assert_eq!(file.records(), SortedMap::from([(node(3), record(8, 2))]));
        file.write(&records).expect("there is room");
        assert_eq!(PeerDiskFile::open(&path).expect("it is there").records(), records);
    }
}
