//! Tests of writing to the journal: commits, disk space, and disk errors.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
};

use bytes::Bytes;

use super::*;

const ID: JournalId = JournalId(0x0123_4567_89ab_cdef_0011_2233_4455_6677);
const SEGMENT_BYTES: usize = 4 << 10;
const GROUPS: [GroupId; 3] = [GroupId(1), GroupId(7), GroupId(u64::MAX)];

type Records = BTreeMap<GroupId, Vec<(Token, Bytes)>>;

fn config() -> Config {
    Config::builder().segment_bytes(SEGMENT_BYTES).build().expect("4 KiB are allowed")
}

fn open<D: Disk>(disk: D) -> Result<(Journal<D>, Recovered), JournalError> {
    Journal::open(disk, ID, config())
}

/// Returns `length` bytes, most of them not zero, which depend on `seed`.
fn filled(seed: u64, length: usize) -> Vec<u8> {
    (0..length as u64).map(|position| (seed * 31 + position * 7) as u8).collect()
}

/// Appends the next record of `group` to both `journal` and `records`.
fn append<D: Disk>(
    journal: &mut Journal<D>,
    records: &mut Records,
    group: GroupId,
    bytes: Vec<u8>,
) {
    let list = records.entry(group).or_default();
    let token = list.last().map_or(Token(1), |(last, _)| last.next());
    journal.append(group, token, &bytes).expect("the disk is sound");
    list.push((token, bytes.into()));
}

// Goal: one write and one sync make all staged records of all groups durable. Without a commit,
// none is durable.
// Method: count the disk's operations; crash before and after the commit.
#[test]
fn a_commit_is_one_write_and_one_sync() {
    let (mut journal, _) = open(MemoryDisk::new()).expect("the disk is empty");
    let mut records = Records::new();
    append(&mut journal, &mut records, GROUPS[0], filled(1, 10));
    journal.commit().expect("the disk is sound");
    for group in GROUPS {
        for seed in 0..9 {
            append(&mut journal, &mut records, group, filled(seed, 30));
        }
    }
    assert_eq!(journal.staged(), 27);
    let before = journal.disk_mut().changes();
    journal.commit().expect("the disk is sound");
    assert_eq!(journal.disk_mut().changes() - before, 2);
    assert_eq!((journal.staged(), journal.staged_bytes()), (0, 0));
    journal.commit().expect("nothing is to be done");
    assert_eq!(journal.disk_mut().changes() - before, 2);
    let expected = Stats { segments: 1, batches: 2, bytes: 128 + 1_472, records: 28 };
    assert_eq!(journal.stats(), expected);

    journal.append(GROUPS[0], Token(11), b"staged only").expect("the disk is sound");
    let mut disk = journal.into_disk();
    disk.crash();
    assert_eq!(open(disk).expect("the journal is sound").1.records, records);
}

// Goal: segments whose records were all released are removed, oldest first. The remaining segments
// are a valid journal.
// Method: keep the first record of one group, which keeps every segment. Then release it, reopen
// the journal, and compare.
#[test]
fn released_segments_are_removed() {
    let [keeper, busy, _] = GROUPS;
    let (mut journal, _) = open(MemoryDisk::new()).expect("the disk is empty");
    let mut records = Records::new();
    append(&mut journal, &mut records, keeper, filled(1, 10));
    for seed in 0..40 {
        append(&mut journal, &mut records, busy, filled(seed, 500));
        journal.commit().expect("the disk is sound");
    }
    let segments = journal.stats().segments;
    assert!(segments > 5);
    let all = journal.disk_mut().clone();

    journal.release(busy, Token(38)).expect("the disk is sound");
    assert_eq!(journal.stats().segments, segments, "the oldest one holds the keeper's record");
    append(&mut journal, &mut records, keeper, filled(2, 10));
    journal.release(keeper, Token(2)).expect("the disk is sound");
    assert_eq!(journal.stats().segments, segments, "what replaces the first record is only staged");
    journal.commit().expect("the disk is sound");
    assert!(journal.stats().segments <= 2);

    let mut disk = journal.into_disk();
    assert!(disk.list().expect("the disk is sound").len() <= 2);
    let (_, recovered) = open(&mut disk).expect("the journal is sound");
    assert_eq!(recovered.records[&keeper], records[&keeper][1..]);
    let kept = &recovered.records[&busy];
    assert!(kept.len() >= 3 && records[&busy].ends_with(kept), "an unbroken end is left");

    // Releases are not stored, so they must be repeated. The current segment stays.
    let (mut journal, _) = open(all).expect("the journal is sound");
    assert_eq!(journal.stats().segments, segments);
    for group in GROUPS {
        journal.release(group, Token(u64::MAX)).expect("the disk is sound");
    }
    assert_eq!(journal.stats().segments, 1);
}

// Goal: a segment that was being created when its node stopped is created again. A segment with its
// final name was complete before, and may have held confirmed records: if it is damaged, it is
// refused and left unchanged.
// Method: shorten and zero the second segment, under either name; open the journal, and append more
// than the first segment has room for.
#[test]
fn unfinished_segment_is_created_again() {
    for length in [0, 300, SEGMENT_BYTES] {
        let (mut journal, _) = open(MemoryDisk::new()).expect("the disk is empty");
        let mut records = Records::new();
        append(&mut journal, &mut records, GROUPS[0], filled(1, 3_000));
        journal.commit().expect("the disk is sound");
        let mut disk = journal.into_disk();
        let mut shortened = disk.clone();
        shortened.replace(&segment::name(2), vec![0; length]);
        let refused = open(&mut shortened).map(|_| ());
        assert_eq!(refused, Err(JournalError::Shortened { file: segment::name(2) }));
        assert_eq!(shortened.contents(&segment::name(2)), Some(&vec![0; length][..]));

        disk.replace(&segment::unfinished_name(2), vec![0; length]);
        let (mut journal, recovered) = open(&mut disk).expect("the journal is sound");
        assert_eq!(recovered.cut, None);
        append(&mut journal, &mut records, GROUPS[0], filled(2, 3_000));
        journal.commit().expect("the disk is sound");
        assert_eq!(disk.list(), Ok(vec![segment::name(1), segment::name(2)]));
        assert_eq!(open(disk).expect("the journal is sound").1.records, records);
    }
}

// Goal: a recovery that is stopped while it removes a torn batch can be repeated.
// Method: stop it after every change, with every number of bytes of the unsynced sector kept.
#[test]
fn interrupted_recovery_can_be_repeated() {
    let (mut journal, _) = open(MemoryDisk::new()).expect("the disk is empty");
    let mut records = Records::new();
    append(&mut journal, &mut records, GROUPS[0], filled(1, 50));
    journal.commit().expect("the disk is sound");
    append(&mut journal, &mut records.clone(), GROUPS[0], filled(2, 1_500));
    journal.disk_mut().stop_after(1);
    journal.commit().expect_err("the node stops before the sync");
    let mut torn = journal.into_disk();
    torn.crash_keeping(|_, offset| if offset == 1_024 { 0 } else { 512 });

    for stop in 0..7 {
        for kept in 0..=512 {
            let mut disk = torn.clone();
            disk.stop_after(stop);
            let stopped = open(&mut disk).is_err();
            assert_eq!(stopped, stop < 6, "batch, end of the header and the rest: written, synced");
            disk.crash_keeping(|_, offset| if offset == 512 { kept } else { 0 });
            let (_, recovered) = open(&mut disk).expect("a crash is no corruption");
            assert_eq!(recovered.records, records, "{stop} {kept}");
        }
    }
}

// Goal: a full disk neither loses nor reorders records. Commits succeed again once there is room,
// or records were released.
// Method: fill a disk of two segments, and append while it is full. Then enlarge it, or release
// records.
#[test]
fn full_disk_keeps_staged_records() {
    for enlarge in [false, true] {
        let mut disk = MemoryDisk::new();
        disk.set_capacity(Some(2 * SEGMENT_BYTES as u64));
        let (mut journal, _) = open(disk).expect("the disk is empty");
        let mut records = Records::new();
        let mut durable = Records::new();
        let mut commits = 0;
        while journal.commit() == Ok(()) {
            durable.clone_from(&records);
            commits += 1;
            append(&mut journal, &mut records, GROUPS[commits % 2], filled(commits as u64, 700));
        }
        append(&mut journal, &mut records, GROUPS[2], filled(3, 3_000));
        append(&mut journal, &mut records, GROUPS[0], filled(4, 3_000));
        assert_eq!(journal.commit(), Err(JournalError::Full));
        assert_eq!(journal.staged(), 3);
        let (_, recovered) = open(journal.disk_mut().clone()).expect("reading needs no space");
        assert_eq!(recovered.records, durable);

        if !enlarge {
            for group in &GROUPS[..2] {
                let last = durable[group].last().expect("each has records").0;
                journal.release(*group, last).expect("the disk is sound");
            }
            assert_eq!(journal.commit(), Err(JournalError::Full), "there is room for one segment");
            assert_eq!(journal.staged(), 2);
        }
        journal.disk_mut().set_capacity(None);
        journal.commit().expect("there is room again");
        let (_, recovered) = open(journal.into_disk()).expect("the journal is sound");
        assert_eq!(recovered.records == records, enlarge, "else the oldest segment is gone");
        for (group, list) in &records {
            assert!(list.ends_with(&recovered.records[group]), "{group:?} is in order");
        }
    }
}

// Goal: no record is lost if a copy-on-write disk is full although the space was allocated,
// whichever part of the failed write is stored. Records that are appended meanwhile are written
// after it.
// Method: refuse writes or syncs while more is appended. Crash with each sector kept or lost;
// without a crash, continue.
#[test]
fn full_copy_on_write_disk_loses_no_record() {
    for full in [Operation::Write, Operation::Sync] {
        let (mut journal, _) = open(MemoryDisk::new()).expect("the disk is empty");
        let mut records = Records::new();
        append(&mut journal, &mut records, GROUPS[0], filled(1, 700));
        journal.commit().expect("there is room");
        let confirmed = records.clone();
        append(&mut journal, &mut records, GROUPS[1], filled(2, 1_300));
        let refused = records.clone();
        journal.disk_mut().run_out_in(Some(full));
        for seed in 3..6 {
            assert_eq!(journal.commit(), Err(JournalError::Full));
            append(&mut journal, &mut records, GROUPS[0], filled(seed, 100));
        }
        for kept in 0..16 {
            let mut disk = journal.disk_mut().clone();
            disk.run_out_in(None);
            let mut sector = 0;
            disk.crash_keeping(|_, _| {
                sector += 1;
                if kept >> (sector - 1) & 1 == 1 { usize::MAX } else { 0 }
            });
            let (_, recovered) = open(disk).expect("what is left is a tear");
            let is_whole = recovered.records == refused;
            assert!(is_whole || recovered.records == confirmed, "{full:?} {kept:04b}");
        }
        journal.disk_mut().run_out_in(None);
        journal.commit().expect("there is room again");
        assert_eq!(journal.staged(), 0);
        let mut disk = journal.into_disk();
        disk.crash();
        let (_, recovered) = open(disk).expect("the journal is sound");
        assert_eq!(recovered.records, records);
    }
}

// Goal: a journal opens although a full copy-on-write disk keeps it from clearing a torn batch. That
// batch is cleared before the next one is written.
#[test]
fn torn_batch_is_cleared_when_there_is_room() {
    let (mut journal, _) = open(MemoryDisk::new()).expect("the disk is empty");
    journal.begin_segment().expect("there is room");
    let (mut journal, _) = open(journal.into_disk()).expect("the journal is sound");
    journal.disk_mut().run_out_in(Some(Operation::Write));
    append(&mut journal, &mut Records::new(), GROUPS[0], filled(1, 3_000));
    assert_eq!(journal.commit(), Err(JournalError::Full));

    let (mut journal, recovered) = open(journal.into_disk()).expect("opening needs no room");
    assert!(recovered.cut.is_some());
    let mut records = Records::new();
    append(&mut journal, &mut records, GROUPS[0], filled(2, 10));
    assert_eq!(journal.commit(), Err(JournalError::Full));
    journal.disk_mut().run_out_in(None);
    journal.commit().expect("there is room again");
    let (_, recovered) = open(journal.into_disk()).expect("the journal is sound");
    assert_eq!(recovered.records, records);
    assert!(recovered.cut.is_none(), "nothing of the torn batch is left");
}

// Goal: F1, the first failure of the disk is final: after it, nothing is confirmed, staged or
// retried.
// Method: fail each operation once. Then reopen from the operating system's cache, and again after
// a power loss.
#[test]
fn first_disk_failure_is_final() {
    use Operation::{Create, Remove, Rename, Sync, Write};
    for operation in [Create, Remove, Rename, Sync, Write] {
        let (mut journal, _) = open(MemoryDisk::new()).expect("the disk is empty");
        let mut records = Records::new();
        append(&mut journal, &mut records, GROUPS[0], filled(1, 1_000));
        journal.commit().expect("the disk is sound");
        journal.disk_mut().fail_next(operation);
        let confirmed = records.clone();
        let large = if operation == Sync || operation == Write { 100 } else { 3_400 };
        append(&mut journal, &mut records, GROUPS[0], filled(2, large));
        journal.release(GROUPS[0], Token(2)).expect("it waits for the commit");
        let failed = journal.commit().expect_err("the disk failed");
        assert!(matches!(failed, JournalError::Failed(_)), "{failed}");
        let again = Err(failed);
        assert_eq!(journal.commit(), again);
        assert_eq!(journal.append(GROUPS[0], Token(3), b"late"), again);
        assert_eq!(journal.release(GROUPS[0], Token(2)), again);

        let mut disk = journal.into_disk();
        let (_, seen) = open(&mut disk).expect("the disk works again");
        assert!(seen.records == confirmed || seen.records == records, "{operation}");
        disk.crash();
        let (_, recovered) = open(&mut disk).expect("the journal is sound");
        assert_eq!(recovered.records, seen.records, "{operation}: what was seen is durable");
    }
}

// Goal: a record that fits in no segment is refused before anything is staged. The longest record
// that fits is accepted.
#[test]
fn a_record_larger_than_a_segment_is_refused() {
    let (mut journal, _) = open(MemoryDisk::new()).expect("the disk is empty");
    let mut records = Records::new();
    let limit = config().payload_bytes_max();
    let refused = journal.append(GROUPS[0], Token(1), &vec![1; limit + 1]);
    assert_eq!(refused, Err(JournalError::TooLarge { length: limit + 1, limit }));
    assert_eq!(journal.staged(), 0);
    append(&mut journal, &mut records, GROUPS[0], vec![1; limit]);
    append(&mut journal, &mut records, GROUPS[1], vec![2; limit]);
    journal.commit().expect("the disk is sound");
    assert_eq!(open(journal.into_disk()).expect("the journal is sound").1.records, records);
}

// Goal: a token that does not follow the last one is a bug of the caller. It causes a panic before
// it can damage the journal.
// Method: append a gap and a repetition; records that were staged before stay.
#[test]
fn token_with_gap_or_repetition_panics() {
    let (mut journal, _) = open(MemoryDisk::new()).expect("the disk is empty");
    journal.append(GROUPS[0], Token(5), b"any may be the first").expect("the disk is empty");
    for token in [Token(4), Token(5), Token(7)] {
        let append = AssertUnwindSafe(|| journal.append(GROUPS[0], token, b""));
        assert!(catch_unwind(append).is_err(), "{token:?} does not follow");
        assert_eq!(journal.staged(), 1);
    }
}

// Goal: S13, a gap in a group's records is refused, and so is a repeated record.
// Method: seal batches that the journal itself would never write.
#[test]
fn records_that_are_not_consecutive_are_refused() {
    let [group, other, _] = GROUPS;
    let file = segment::name(1);
    let expected = Token(8);
    let gap = [(group, Token(7)), (other, Token(1)), (group, Token(9))];
    let refused = open(sealed(&gap)).map(|_| ());
    let found = Token(9);
    assert_eq!(refused, Err(JournalError::Gap { file: file.clone(), group, expected, found }));
    for found in [Token(7), Token(3)] {
        let refused = open(sealed(&[(group, Token(7)), (group, found)])).map(|_| ());
        let file = file.clone();
        assert_eq!(refused, Err(JournalError::Repeated { file, group, expected, found }));
    }
    assert!(open(sealed(&[(group, Token(7)), (other, Token(7)), (group, Token(8))])).is_ok());
    assert!(open(sealed(&[(group, Token(u64::MAX)), (group, Token(u64::MAX - 1))])).is_err());
}

/// Returns a disk with one segment that holds a batch of these records.
fn sealed(records: &[(GroupId, Token)]) -> MemoryDisk {
    let mut staging = Staging::new(config().batch_bytes_max());
    for (group, token) in records {
        staging.push(*group, *token, b"sealed", config().batch_bytes_max());
    }
    let place = Place { journal: ID, segment: 1, offset: segment::HEADER_BYTES };
    let extent = staging.first_extent();
    batch::seal(extent, place, Link::FIRST, records.len() as u32);
    let header = Header { journal: ID, number: 1, length: SEGMENT_BYTES, first: Link::FIRST };
    let mut disk = MemoryDisk::new();
    let mut contents = [&header.encode()[..], extent].concat();
    contents.resize(SEGMENT_BYTES, 0);
    disk.replace(&segment::name(1), contents);
    disk
}

// Goal: an invalid configuration cannot be built.
#[test]
fn invalid_configuration_cannot_be_built() {
    let build = |bytes| Config::builder().segment_bytes(bytes).build().map(|_| ());
    for bytes in [0, 4_095, (1 << 30) + 512, usize::MAX] {
        assert_eq!(build(bytes), Err(ConfigError::SegmentLength { bytes }));
    }
    assert_eq!(build(5_000), Err(ConfigError::BrokenSector { bytes: 5_000 }));
    assert_eq!(build(16 << 20), Ok(()));
}

// Goal: with many segments, `holders` returns the group whose records keep the oldest one, and no
// longer returns it after that group has replaced its records.
#[test]
fn groups_that_keep_old_segments_are_listed() {
    let (mut journal, _) = open(MemoryDisk::new()).expect("the disk is empty");
    let mut records = Records::new();
    let [quiet, busy, _] = GROUPS;
    append(&mut journal, &mut records, quiet, filled(0, 100));
    for seed in 0..40 {
        append(&mut journal, &mut records, busy, filled(seed, 1_000));
        journal.commit().expect("the disk is sound");
    }
    let last = records[&busy].last().expect("it has some").0;
    journal.release(busy, last).expect("the disk is sound");
    let segments = journal.stats().segments;
    assert!(segments > 8, "{segments}");
    assert_eq!(journal.holders(segments), None);
    let (oldest, holders) = journal.holders(2).expect("there are more");
    assert_eq!(holders, [quiet]);

    append(&mut journal, &mut records, quiet, filled(1, 100));
    journal.release(quiet, Token(2)).expect("the disk is sound");
    assert_eq!(journal.holders(2).map(|(oldest, _)| oldest), Some(oldest), "it may be lost yet");
    journal.commit().expect("the disk is sound");
    assert_eq!(journal.holders(2), None);
    assert!(journal.stats().segments <= 2);
}
