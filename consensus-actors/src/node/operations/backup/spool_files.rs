//! Moves the segments of the [spool](Spool) to files, reads them, and keeps them within their limits.
//!
//! The files are never synced, and a node deletes them when it starts.

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

use crate::{
    base::sync::lock,
    config::table::BACKUP_SPOOL,
    group::spool::{Segment, Spool},
    node::{
        Shared,
        data_directory::seed::{format::Part, read_parts, write_all_parts},
    },
    surroundings::{DiskPath, disk::Open},
};

pub(in crate::node) const SPOOL: &str = "spool";

/// Entries stay for so long, and so long after an archiver's last request the spool is turned off.
const LIFETIME: Duration = Duration::from_secs(3_600);

/// An entry keeps the whole buffer in memory in which it has arrived, so no segment stays open long.
const SEAL_EVERY: Duration = Duration::from_secs(10);

const REVIEW_EVERY: Duration = Duration::from_secs(1);

/// The disk keeps so many times the size of the spool free.
const FREE_SPACE_FACTOR: u64 = 4;

/// An erasure leaves an archiver this time for the last entries. It would otherwise need new bases.
const LAST_FETCH_WAIT: Duration = Duration::from_secs(10);

/// At most so many threads wait for a disk that hangs.
const READERS_MAX: usize = 4;

pub(crate) struct SpoolFiles {
    pub(super) spool: Arc<Spool>,
    wanted_at: Mutex<Instant>,
    /// The oldest comes first. The lock is held while a file is written or removed.
    files: tokio::sync::Mutex<VecDeque<SegmentFile>>,
    readers: Arc<Semaphore>,
}

struct SegmentFile {
    number: u64,
    bytes: u64,
    written_at: Instant,
}

impl SpoolFiles {
    pub(in crate::node) fn new(spool: Arc<Spool>) -> Self {
        Self {
            spool,
            wanted_at: Instant::now().into(),
            files: Default::default(),
            readers: Arc::new(Semaphore::new(READERS_MAX)),
        }
    }
}

/// Notes that an archiver follows the cluster.
pub(super) fn keep_on(node: &Arc<Shared>) {
    *lock(&node.backups.spool_files.wanted_at) = Instant::now();
    if node.backups.spool_files.spool.turn_on(node.surroundings.limits.chunk_bytes) {
        tracing::info!(node = %node.id, "this node keeps its entries for an archiver");
        node.thread.spawn(tend(Arc::clone(node)));
    }
}

/// Returns `None` if the segment is gone, or the disk is busy.
pub(super) async fn read(node: &Shared, number: u64) -> Option<Segment> {
    let SpoolFiles { spool, readers, .. } = &node.backups.spool_files;
    if let Some(segment) = spool.in_memory(number) {
        return Some(segment);
    }
    let permit = Arc::clone(readers).try_acquire_owned().ok()?;
    let path = path_of(node, number);
    let reading = node.surroundings.platform.unblock(move || {
        let _permit = permit;
        read_file(&path)
    });
    reading.await.inspect_err(|_| spool.drop_before(number + 1)).ok()
}

/// Removes all entries that were applied before this call.
pub(in crate::node) async fn erase(node: &Shared) -> io::Result<()> {
    let SpoolFiles { spool, files, .. } = &node.backups.spool_files;
    let first_kept = spool.seal();
    if spool.is_on() {
        sleep(LAST_FETCH_WAIT).await;
    }
    let _no_writes = files.lock().await;
    spool.drop_before(first_kept);
    let directory = node.data().join(SPOOL);
    let kept = first_kept..spool.seal();
    // The directory also has the files whose removal has failed before.
    let remove = move || {
        let names = if directory.exists() { directory.list()? } else { Vec::new() };
        let is_kept = |name: &str| name.parse().is_ok_and(|number| kept.contains(&number));
        let mut old = names.iter().filter(|name| !is_kept(name));
        old.try_for_each(|name| directory.join(name).remove_if_present())
    };
    node.surroundings.platform.unblock(remove).await
}

/// Writes and removes files until the spool is no longer wanted.
async fn tend(node: Arc<Shared>) {
    let SpoolFiles { spool, wanted_at, files, .. } = &node.backups.spool_files;
    let mut sealed_at = Instant::now();
    while lock(wanted_at).elapsed() < LIFETIME {
        if spool.first_unwritten().is_none() {
            timeout(REVIEW_EVERY, spool.sealed.notified()).await.ok();
        }
        if sealed_at.elapsed() >= SEAL_EVERY {
            sealed_at = Instant::now();
            spool.seal();
        }
        let mut files = files.lock().await;
        files.extend(write_next(&node).await);
        remove_excess(&node, &mut files).await;
    }
    spool.turn_off();
    remove_excess(&node, &mut *files.lock().await).await;
}

async fn write_next(node: &Shared) -> Option<SegmentFile> {
    let spool = &node.backups.spool_files.spool;
    let (number, segment) = spool.first_unwritten()?;
    let path = path_of(node, number);
    let written = node.surroundings.platform.unblock(move || write_file(&path, &segment)).await;
    match written {
        Ok(_) => spool.on_written(number),
        Err(_) => spool.drop_before(number + 1),
    }
    // The part of a file is removed like any dropped segment.
    Some(SegmentFile { number, bytes: written.unwrap_or(0), written_at: Instant::now() })
}

async fn remove_excess(node: &Shared, files: &mut VecDeque<SegmentFile>) {
    let spool = &node.backups.spool_files.spool;
    let platform = &node.surroundings.platform;
    let data = node.data();
    let space = platform.unblock(move || data.used_and_free()).await;
    let share_of_disk = space.map_or(u64::MAX, |(_, free)| free / FREE_SPACE_FACTOR);
    let setting = node.settings.lock().get(&BACKUP_SPOOL).0;
    let bytes_max = if node.records.is_disk_full() { 0 } else { setting.min(share_of_disk) };

    let mut bytes: u64 = files.iter().map(|file| file.bytes).sum();
    let is_obsolete = |file: &SegmentFile| {
        file.number < spool.first_number() || file.written_at.elapsed() >= LIFETIME
    };
    while let Some(file) = files.pop_front_if(|file| bytes > bytes_max || is_obsolete(file)) {
        bytes -= file.bytes;
        spool.drop_before(file.number + 1);
        let path = path_of(node, file.number);
        platform.unblock(move || path.remove()).await.ok();
    }
}

fn path_of(node: &Shared, number: u64) -> DiskPath {
    node.data().join(SPOOL).join(number.to_string())
}

/// Returns the length of the file.
fn write_file(path: &DiskPath, segment: &Segment) -> io::Result<u64> {
    let mut content = Vec::new();
    write_all_parts(&mut content, |out| {
        segment.iter().try_for_each(|entries| out.put(&Part::Entries(entries.clone())))
    })?;
    path.parent().create_directory()?;
    path.open(Open::Create)?.write_at(0, &content)?;
    Ok(content.len() as u64)
}

fn read_file(path: &DiskPath) -> io::Result<Segment> {
    let mut parts = read_parts(path)?;
    let mut segment = Vec::new();
    while let Some(Part::Entries(entries)) = parts.next_part()? {
        segment.push(entries);
    }
    Ok(segment.into())
}
