//! Tests of snapshots on a disk: complete ones survive, and incomplete ones are never used.

use std::io::{Read, Write};

use consensus_core::{
    GroupId, Index, Members, WallTime,
    journal::{Disk, MemoryDisk},
    snapshot::{Cut, Draft, Manifest, Opened, Received, SnapshotError, Store},
};

use crate::{encoding, runner::id};

const GROUP: GroupId = GroupId(5);
const CHUNK_BYTES: usize = 16;

fn cut(index: u64) -> Cut {
    let members: Members = (1..=3).map(id).collect();
    Cut { index: Index(index), term: 2, membership: members.into() }
}

fn body(index: u64, length: usize) -> Vec<u8> {
    (0..length as u64).map(|at| (at * 7 + index) as u8).collect()
}

fn write<D: Disk>(disk: D, index: u64, length: usize) -> Result<Manifest, SnapshotError> {
    let mut draft = Draft::begin(disk, GROUP, cut(index), CHUNK_BYTES)?;
    // `finish` returns the disk's error again.
    draft.write_all(&body(index, length)).ok();
    draft.finish(WallTime(9))
}

fn open<D: Disk>(disk: D) -> (Store<D>, Opened) {
    Store::open(disk, GROUP).expect("memory does not fail")
}

fn add(store: &mut Store<MemoryDisk>, index: u64, length: usize) -> Manifest {
    let manifest = write(store.disk_mut(), index, length).expect("the disk is sound");
    store.add(manifest.clone());
    manifest
}

fn read<D: Disk>(store: &mut Store<D>, manifest: &Manifest) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    store.read(manifest.id()).expect("it is there").read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Sends all parts of a snapshot from one store to another. Returns the result of the last part.
fn send(from: &mut Store<MemoryDisk>, to: &mut Store<MemoryDisk>, manifest: &Manifest) -> Received {
    let mut received = Received { next: 0, whole: None };
    while received.whole.is_none() {
        let part = from.part(manifest.id(), received.next).expect("it is there");
        let next = to.receive(manifest.id(), received.next, &part).expect("memory does not fail");
        assert!(next.next > received.next || next.whole.is_some(), "each part brings it further");
        received = next;
    }
    received
}

// Goal: S4, after a crash at any write to the disk, the former snapshot is still there, and the new
// one is complete or absent. A snapshot that was reported as complete survives the loss of all data
// that was not synced (7).
#[test]
fn whole_snapshot_survives_a_crash() {
    for length in [0, 1, 16, 100] {
        for changes in 0.. {
            let mut disk = MemoryDisk::new();
            let former = write(&mut disk, 3, 40).expect("the disk is sound");
            disk.stop_after(changes);
            let written = write(&mut disk, 8, length);
            disk.crash();
            let (mut store, opened) = open(disk);
            assert_eq!(opened.damaged, Vec::<String>::new());
            assert_eq!(read(&mut store, &former).ok(), Some(body(3, 40)));
            let whole: Vec<_> = store.manifests().cloned().collect();
            if let Some(manifest) = whole.get(1) {
                assert_eq!(read(&mut store, manifest).ok(), Some(body(8, length)));
            }
            if let Ok(manifest) = written {
                assert_eq!(whole, [former, manifest]);
                break;
            }
            let files = store.disk_mut().list().expect("memory does not fail");
            assert_eq!(files.len(), whole.len() * 2, "nothing unfinished is left: {files:?}");
        }
    }
}

// Goal: a state that reads back as another one is not saved. The former snapshot stays, and the
// error names the field (7).
#[test]
fn state_that_reads_back_differently_is_not_saved() {
    let mut disk = MemoryDisk::new();
    let former = encoding::ended(&[("a", Some(1)), ("b", Some(2))]);
    encoding::save(&mut disk, former).expect("it is read back");
    let replica = encoding::ended(&[("a", Some(1)), ("b", None), ("c", Some(3))]);
    let refused = encoding::save(&mut disk, replica).expect_err("it reads back as another");
    assert_eq!(
        refused.to_string(),
        "the state cannot be read back from a snapshot: `jobs.b.result`: `Some(None)` reads back as \
         `None`; use an enum, or a struct around the inner `Option`"
    );
    assert_eq!(disk.list().map(|files| files.len()), Ok(2), "the former one is left");
}

// Goal: a snapshot is received in parts, in order. A part that comes again, or too early, changes
// nothing. A sender of the same snapshot can continue at the first missing part.
#[test]
fn snapshot_is_received_in_parts() {
    let (mut from, mut to) = (open(MemoryDisk::new()).0, open(MemoryDisk::new()).0);
    let manifest = add(&mut from, 4, 50);
    let id = manifest.id();
    let part = |from: &mut Store<_>, part| from.part(id, part).expect("it is there");
    assert_eq!(to.receive(id, 1, &part(&mut from, 1)), Ok(Received { next: 0, whole: None }));
    assert_eq!(to.receive(id, 0, &part(&mut from, 0)), Ok(Received { next: 1, whole: None }));
    assert_eq!(to.receive(id, 2, &part(&mut from, 2)), Ok(Received { next: 1, whole: None }));
    for _ in 0..2 {
        assert_eq!(to.receive(id, 1, &part(&mut from, 1)), Ok(Received { next: 2, whole: None }));
        assert_eq!(to.receive(id, 0, &part(&mut from, 0)), Ok(Received { next: 2, whole: None }));
    }
    let received = send(&mut from, &mut to, &manifest);
    assert_eq!(received.next, manifest.parts());
    assert_eq!(read(&mut to, &manifest).ok(), Some(body(4, 50)));
    let (mut to, _) = open(to.into_disk());
    assert_eq!(read(&mut to, &manifest).ok(), Some(body(4, 50)), "it is durable");
}

// Goal: a part is refused if it belongs to another snapshot or another position, or was changed on
// its way.
#[test]
fn part_of_another_snapshot_is_refused() {
    let (mut from, mut to) = (open(MemoryDisk::new()).0, open(MemoryDisk::new()).0);
    let [first, second] = [4, 5].map(|index| add(&mut from, index, 64));
    let part = |from: &mut Store<_>, of: &Manifest, part| from.part(of.id(), part).expect("there");
    to.receive(first.id(), 0, &part(&mut from, &first, 0)).expect("memory does not fail");
    let mut changed = part(&mut from, &first, 1).to_vec();
    changed[3] ^= 1;
    let parts = [
        (second.id(), part(&mut from, &second, 1)),
        (first.id(), part(&mut from, &second, 1)),
        (first.id(), part(&mut from, &first, 2)),
        (first.id(), changed.into()),
    ];
    for (id, bytes) in parts {
        to.receive(id, 1, &bytes).expect("memory does not fail");
    }
    send(&mut from, &mut to, &first);
    assert_eq!(read(&mut to, &first).ok(), Some(body(4, 64)));
}

// Goal: if the sender has a newer snapshot, it sends that one from the start. The received parts of
// the former one are deleted.
#[test]
fn newer_snapshot_replaces_the_former() {
    let (mut from, mut to) = (open(MemoryDisk::new()).0, open(MemoryDisk::new()).0);
    let [first, second] = [4, 5].map(|index| add(&mut from, index, 64));
    for part in 0..2 {
        let bytes = from.part(first.id(), part).expect("it is there");
        to.receive(first.id(), part, &bytes).expect("memory does not fail");
    }
    send(&mut from, &mut to, &second);
    let whole: Vec<_> = to.manifests().cloned().collect();
    assert_eq!(whole, [second]);
    assert_eq!(to.disk_mut().list().map(|files| files.len()), Ok(2));
}

// Goal: if any bit in a snapshot's files changes, the snapshot is refused, and never read as
// another one.
#[test]
fn damaged_snapshot_is_never_read() {
    let mut disk = MemoryDisk::new();
    let manifest = write(&mut disk, 4, 50).expect("the disk is sound");
    for file in disk.list().expect("memory does not fail") {
        let contents = disk.contents(&file).expect("it is there").to_vec();
        for bit in 0..contents.len() * 8 {
            let mut disk = disk.clone();
            let mut changed = contents.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            disk.replace(&file, changed);
            let (mut store, opened) = open(disk);
            let found = store.manifests().next().cloned();
            match found {
                None => assert_eq!(opened.damaged.len(), 1, "it is told"),
                Some(found) => {
                    assert_eq!(found, manifest);
                    assert!(read(&mut store, &found).is_err(), "bit {bit} of {file}");
                }
            }
        }
    }
}

// Goal: the newest snapshots are kept. Older ones are kept only while they are being sent.
#[test]
fn unused_old_snapshots_are_removed() {
    let (mut store, _) = open(MemoryDisk::new());
    let written: Vec<_> = (1..=5).map(|index| add(&mut store, index, 20).id()).collect();
    let indices = |store: &Store<_>| {
        store.manifests().map(|manifest| manifest.cut.index.0).collect::<Vec<_>>()
    };
    store.prune(2, &written[..1]).expect("memory does not fail");
    assert_eq!(indices(&store), [1, 4, 5]);
    store.prune(2, &[]).expect("memory does not fail");
    assert_eq!(indices(&store), [4, 5]);
    assert_eq!(store.disk_mut().list().map(|files| files.len()), Ok(4));
}

// Goal: a full disk leaves no incomplete snapshot, and the former one stays.
#[test]
fn full_disk_takes_no_snapshot() {
    let mut disk = MemoryDisk::new();
    let former = write(&mut disk, 3, 40).expect("the disk is sound");
    disk.set_capacity(Some(400));
    assert!(matches!(write(&mut disk, 8, 300), Err(SnapshotError::Disk(_))));
    let (mut store, _) = open(disk);
    assert_eq!(read(&mut store, &former).ok(), Some(body(3, 40)));
    assert_eq!(store.disk_mut().list().map(|files| files.len()), Ok(2));
}
