use std::sync::{
    Mutex,
    atomic::{AtomicUsize, Ordering},
};

use bytes::Bytes;
use consensus_core::{
    codec::Encode,
    journal::{Config, DiskError, JournalId, MemoryDisk},
};

use super::*;

/// The recorded events, in order.
type Events = Arc<Mutex<Vec<&'static str>>>;

/// A disk that records its syncs. It is full for the given number of attempts to create a file.
struct RecordingDisk(MemoryDisk, Events, Arc<AtomicUsize>);

impl Disk for RecordingDisk {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        self.0.list()
    }

    fn read(&mut self, file: &str) -> Result<Bytes, DiskError> {
        self.0.read(file)
    }

    fn read_at(&mut self, file: &str, offset: u64, length: usize) -> Result<Bytes, DiskError> {
        self.0.read_at(file, offset, length)
    }

    fn append(&mut self, file: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.0.append(file, bytes)
    }

    fn create(&mut self, file: &str, length: u64) -> Result<(), DiskError> {
        let left = self.2.load(Ordering::Relaxed);
        if left > 0 {
            self.2.store(left - 1, Ordering::Relaxed);
            return Err(DiskError::Full);
        }
        self.0.create(file, length)
    }

    fn write(&mut self, file: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.0.write(file, offset, bytes)
    }

    fn sync(&mut self, file: &str) -> Result<(), DiskError> {
        lock(&self.1).push("synced");
        self.0.sync(file)
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.0.rename(from, to)
    }

    fn remove(&mut self, file: &str) -> Result<(), DiskError> {
        self.0.remove(file)
    }
}

/// Records the notifications that a group receives.
struct RecordingDurability(Events);

struct Record;

impl Encode for Record {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[7; 100]);
    }
}

impl Durability for RecordingDurability {
    fn persisted(&self, upto: Token) {
        lock(&self.0).push(if upto == Token(2) { "all persisted" } else { "some persisted" });
    }

    fn storage_full(&self, full: bool) {
        lock(&self.0).push(if full { "full" } else { "room" });
    }

    fn make_room(&self) {
        lock(&self.0).push("asked for room");
    }
}

/// Starts the actor of an empty journal on this thread.
fn launch(disk: NodeDisk, config: Config) -> Records {
    let (journal, _) = Journal::open(disk, JournalId(1), config).expect("it is empty");
    JournalActor::new(journal, Box::new(|error| panic!("{error}"))).launch_here()
}

// Goal: records are reported as durable after the sync that makes them durable, not earlier, and
// not while the disk is full.
#[test]
fn records_are_reported_after_the_sync() {
    let events = Events::default();
    let disk = RecordingDisk(MemoryDisk::new(), Arc::clone(&events), Arc::new(1.into()));
    let group = GroupId(1);
    actix::System::new().block_on(async {
        tokio::time::pause();
        let records = launch(Box::new(disk), Config::default());
        let durability = Arc::new(RecordingDurability(Arc::clone(&events)));
        records.register(group, durability);
        for token in 1..=2 {
            assert_eq!(records.append(group, &[(Token(token), Record)]), None);
        }
        tokio::time::sleep(2 * FULL_RETRY).await;
    });
    // The header of the segment is synced, then the batch.
    let expected = ["full", "synced", "synced", "room", "all persisted"];
    assert_eq!(*lock(&events), expected);
}

// Goal: if the disk has no space for the next segment, the actor waits for space. The group is
// notified that the disk is full, and later that its records are durable.
#[test]
fn actor_waits_until_the_disk_has_space() {
    let events = Events::default();
    let refused = Arc::new(AtomicUsize::new(0));
    let disk = RecordingDisk(MemoryDisk::new(), Arc::clone(&events), Arc::clone(&refused));
    let config = Config::builder().segment_bytes(16_384).build().expect("segments may be short");
    let group = GroupId(1);
    actix::System::new().block_on(async {
        tokio::time::pause();
        let records = launch(Box::new(disk), config);
        records.register(group, Arc::new(RecordingDurability(Arc::clone(&events))));
        let append = async |token| {
            lock(&events).clear();
            records.append(group, &[(Token(token), Record)]);
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        let mut last = 1;
        append(last).await;
        refused.store(2, Ordering::Relaxed);
        while !records.is_disk_full() {
            last += 1;
            append(last).await;
        }
        assert!(last > 2, "the segment has room for some");
        tokio::time::sleep(2 * FULL_RETRY).await;
    });
    let expected = ["full", "synced", "synced", "room", "some persisted"];
    assert_eq!(*lock(&events), expected);
}

struct CountSegments;

impl Message for CountSegments {
    type Result = usize;
}

impl Handler<CountSegments> for JournalActor {
    type Result = usize;

    fn handle(&mut self, _: CountSegments, _: &mut Self::Context) -> usize {
        self.writer.segments()
    }
}

/// Lets a busy group fill a journal whose first record belongs to an idle group. That group starts
/// when the journal is too long already, and never makes room. Returns how many requests it gets
/// while the journal grows by three more segments.
fn requests_to_a_late_group() -> usize {
    let events = Events::default();
    let config = Config::builder().segment_bytes(16_384).build().expect("segments may be short");
    let [idle, busy] = [1, 2].map(GroupId);
    actix::System::new().block_on(async {
        let records = launch(Box::new(MemoryDisk::new()), config);
        let Records::Durable { journal, .. } = &records else { panic!("it has a journal") };
        let mut token = Token::default();
        let mut grow_to = async |segments: usize| {
            while journal.send(CountSegments).await.expect("it runs") < segments {
                token = token.next();
                records.append(busy, &[(token, Record)]);
                records.compact(busy, token);
                records.flush().await;
            }
        };
        records.append(idle, &[(Token(1), Record)]);
        grow_to(SEGMENTS_MAX + 2).await;
        records.register(idle, Arc::new(RecordingDurability(Arc::clone(&events))));
        grow_to(SEGMENTS_MAX + 5).await;
    });
    lock(&events).iter().filter(|event| **event == "asked for room").count()
}

// Goal: a group that has missed a request for room, or could not follow it, is asked again for each
// new segment. Otherwise an idle group would let the journal grow without bound.
#[test]
fn request_for_room_is_repeated() {
    assert_eq!(requests_to_a_late_group(), 3);
}

// Goal: a journal that uses many files, each prepared while the previous one is written, contains
// after each start exactly the records that were committed and not released.
// Method: write batches of all lengths to short segments, release most records soon, and open the
// same directory again from time to time.
#[test]
fn journal_uses_many_files() {
    const SEGMENT_BYTES: usize = 8 << 10;
    let directory = tempfile::tempdir().expect("there is room");
    let group = GroupId::named("hits");
    let open = || {
        let disk =
            FileDisk::new(DiskPath::local(directory.path())).with_spare(SEGMENT_BYTES as u64);
        let config = Config::builder().segment_bytes(SEGMENT_BYTES).build().expect("it is valid");
        Journal::open(disk, JournalId(7), config).expect("nothing is wrong")
    };
    let record = |token: u64| vec![token as u8 | 1; (token * 37 % 900) as usize + 1];
    let (mut journal, _) = open();
    let mut next = 1_u64;
    let mut kept = 1_u64;
    let mut most = 0;
    for round in 0..400_u64 {
        for _ in 0..round % 4 + 1 {
            journal.append(group, Token(next), &record(next)).expect("it fits");
            next += 1;
        }
        journal.commit().expect("there is room");
        kept = kept.max(next.saturating_sub(20));
        journal.release(group, Token(kept)).expect("there is room");
        most = most.max(journal.stats().segments);
        if round % 23 == 0 {
            drop(journal);
            let (opened, recovered) = open();
            journal = opened;
            let records = &recovered.records[&group];
            let tokens: Vec<u64> = records.iter().map(|(token, _)| token.0).collect();
            let first = tokens[0];
            assert!(first <= kept, "{first} and {kept}");
            assert_eq!(tokens, (first..next).collect::<Vec<_>>());
            assert!(records.iter().all(|(token, bytes)| *bytes == record(token.0)));
        }
    }
    assert!(most <= 4, "{most} segments at a time, so that many came and went");
}

// Goal: a disk counts as stalled if a test write fails, unless it only lacks space.
// Method: the file of the probe is a link to a device that has no room, or that cannot be synced.
#[cfg(target_os = "linux")]
#[test]
fn failed_probe_counts_as_a_stall() {
    let health_with = |device: &str| {
        let directory = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(device, directory.path().join("probe")).unwrap();
        actix::System::new().block_on(async {
            tokio::time::pause();
            let records = launch(Box::new(MemoryDisk::new()), Config::default());
            records.probe_disk(&DiskPath::local(directory.path())).await;
            records.disk_health()
        })
    };
    assert_eq!(health_with("/dev/full"), DiskHealth::Writable);
    assert_eq!(health_with("/dev/null"), DiskHealth::Stalled);
}
