//! The real engine on a file that fails, compared with a map in memory.

use std::{collections::BTreeMap, io, sync::Mutex};

use consensus_core::{GroupId, sim::Random};

use super::{
    checked_pages::{PAGE_BYTES, Pages},
    *,
};
use crate::{
    base::{known_bugs::KnownBug, sync::lock},
    group::replica::disk::file::{DirectoryId, rewrite::Rewrite},
    surroundings::disk::Lock,
};

type Model = BTreeMap<Bytes, Bytes>;

const SECTOR: usize = 512;

const REPEATED_BYTE: u8 = 2;

#[derive(Default)]
struct FaultyFile(Mutex<Content>);

#[derive(Default)]
struct Content {
    written: Vec<u8>,
    synced: Vec<u8>,
    /// How many more writes and syncs succeed.
    operations_left: Option<u64>,
    /// How many more sectors of zeros can be written. They stand for the holes of a sparse file.
    room: Option<usize>,
    bytes_read: usize,
    /// How often a page full of `REPEATED_BYTE` was written over an equal one.
    repeated_pages: usize,
    /// So many of the next reads fail.
    failing_reads: u32,
}

impl FaultyFile {
    fn with(bytes: Vec<u8>) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Content {
            written: bytes.clone(),
            synced: bytes,
            ..Content::default()
        })))
    }

    /// Returns the file after a loss of power: any sector, and the length, may be old or new.
    fn after_crash(&self, random: &mut Random) -> Arc<Self> {
        let Content { written, synced, .. } = &*lock(&self.0);
        let mut kept = synced.clone();
        if random.below(2) == 0 {
            kept.resize(written.len(), 0);
        }
        for (old, new) in kept.chunks_mut(SECTOR).zip(written.chunks(SECTOR)) {
            if old != new && random.below(2) == 0 {
                old.copy_from_slice(new);
            }
        }
        Self::with(kept)
    }

    fn change(&self, change: impl FnOnce(&mut Content) -> io::Result<()>) -> io::Result<()> {
        let content = &mut *lock(&self.0);
        if let Some(left) = &mut content.operations_left {
            *left = left.checked_sub(1).ok_or(io::ErrorKind::Other)?;
        }
        change(content)
    }
}

impl File for FaultyFile {
    fn length(&self) -> io::Result<u64> {
        Ok(lock(&self.0).written.len() as u64)
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.change(|Content { written, .. }| {
            written.append(&mut vec![0; (length as usize).saturating_sub(written.len())]);
            written.truncate(length as usize);
            Ok(())
        })
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let content = &mut *lock(&self.0);
        if content.failing_reads > 0 {
            content.failing_reads -= 1;
            return Err(io::ErrorKind::Other.into());
        }
        content.bytes_read += buffer.len();
        let bytes = content.written.get(offset as usize..offset as usize + buffer.len());
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.change(|Content { written, room, repeated_pages, .. }| {
            let end = offset as usize + bytes.len();
            written.append(&mut vec![0; end.saturating_sub(written.len())]);
            if bytes == [REPEATED_BYTE; PAGE_BYTES] && written[offset as usize..end] == *bytes {
                *repeated_pages += 1;
            }
            for (old, new) in
                written[offset as usize..].chunks_mut(SECTOR).zip(bytes.chunks(SECTOR))
            {
                if let Some(room) = room
                    && *old == [0; SECTOR]
                {
                    *room = room.checked_sub(1).ok_or(io::ErrorKind::StorageFull)?;
                }
                old[..new.len()].copy_from_slice(new);
            }
            Ok(())
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.change(|content| {
            content.synced.clone_from(&content.written);
            Ok(())
        })
    }

    fn try_lock(&self, _: Lock) -> io::Result<bool> {
        Ok(true)
    }
}

/// `ROW_SEEDS=0..100` chooses more seeds.
fn seeds_and_formats() -> Vec<(Random, Format)> {
    let text = std::env::var("ROW_SEEDS").unwrap_or_else(|_| "0..1".to_owned());
    let seeds =
        crate::testing::service::check::parse_seeds(&text).expect("ROW_SEEDS is FIRST..END");
    let with_formats =
        |seed| [Format::Chained, Format::Flat].map(|format| (Random::new(seed, 0), format));
    seeds.flat_map(with_formats).collect()
}

fn owner() -> Owner {
    Owner { directory: DirectoryId::new("test", 1), storage: GroupId(1) }
}

fn open(file: Arc<FaultyFile>) -> Result<RowFile, RowError> {
    RowFile::open(file, owner())
}

fn random_changes(random: &mut Random) -> Changes {
    let change = |_| {
        let key = random.below(100).to_string().into_bytes();
        let length_max = if random.below(20) == 0 { 20_000 } else { 400 };
        let value = vec![1 + random.below(255) as u8; random.below(length_max) as usize];
        (key.into(), (random.below(5) > 0).then(|| value.into()))
    };
    (0..25).map(change).collect()
}

fn with_changes(model: &Model, changes: &Changes) -> Model {
    let mut changed = model.clone();
    for (key, value) in changes.clone() {
        match value {
            Some(value) => changed.insert(key, value),
            None => changed.remove(&key),
        };
    }
    changed
}

fn read_all(view: &RowView) -> Result<Model, RowError> {
    let mut all = Model::new();
    for layer in view.ranges(&[]..&[u8::MAX], Order::Ascending).into_iter().rev() {
        all = with_changes(&all, &layer.collect());
    }
    view.check().map(|()| all)
}

/// Returns a file after a few commits, which is still open, and its rows.
fn filled(random: &mut Random, format: Format) -> (Arc<FaultyFile>, RowFile, Model) {
    let file = FaultyFile::with(Vec::new());
    let mut rows = RowFile::create(file.clone(), owner(), format).unwrap();
    let mut model = Model::new();
    for _ in 0..4 {
        let changes = random_changes(random);
        rows.commit(&changes, Commit::Checkpoint).unwrap();
        model = with_changes(&model, &changes);
    }
    (file, rows, model)
}

// Goal: a view finds single rows and ranges as they were, while commits replace them.
#[test]
fn view_keeps_its_rows() {
    let random = &mut Random::new(0, 0);
    let (_, mut rows, model) = filled(random, Format::Chained);
    let view = rows.view().unwrap();
    for _ in 0..10 {
        rows.commit(&random_changes(random), Commit::Checkpoint).unwrap();
    }
    for key in (0..100).map(|number| number.to_string().into_bytes()) {
        assert_eq!(view.get(&key).as_ref(), model.get(&*key));
    }
    let found = view.ranges(b"2"..b"7", Order::Descending).remove(0).map(|(key, _)| key);
    let expected = model.range(Bytes::from("2")..Bytes::from("7")).rev();
    assert!(found.eq(expected.map(|(key, _)| key.clone())));
}

// Goal: spilled changes are read, and join the next checkpoint. A restart forgets them.
#[test]
fn spill_leaves_the_checkpoint_alone() {
    let random = &mut Random::new(0, 0);
    let (file, mut rows, before) = filled(random, Format::Chained);
    let spilled = random_changes(random);
    let after = with_changes(&before, &spilled);
    rows.commit(&spilled, Commit::Spill).unwrap();
    assert!(read_all(&rows.view().unwrap()).unwrap() == after);
    assert!(read_all(&rows.view().unwrap().of_checkpoint()).unwrap() == before);

    let restarted = open(file.after_crash(random)).unwrap();
    for (mut rows, expected) in [(rows, after), (restarted, before)] {
        rows.commit(&Changes::new(), Commit::Checkpoint).unwrap();
        assert!(read_all(&rows.view().unwrap().of_checkpoint()).unwrap() == expected);
    }
}

// Goal: after a loss of power, the file has a whole commit or none of it, and each finished one.
// Method: the power fails at each write and sync of opening, committing and closing in turn.
#[test]
fn commit_is_atomic_and_durable() {
    for (random, format) in &mut seeds_and_formats() {
        let (first_file, _rows, before) = filled(random, *format);
        let mut changes = random_changes(random);
        changes.insert("grows the file".into(), Some(vec![7; 70_000].into()));
        let after = with_changes(&before, &changes);
        for operations in 0.. {
            let file = first_file.after_crash(random);
            lock(&file.0).operations_left = Some(operations);
            let committed =
                open(file.clone()).and_then(|mut rows| rows.commit(&changes, Commit::Checkpoint));
            assert!(matches!(committed, Ok(()) | Err(RowError::Unwritable(_))), "{committed:?}");
            let mut rows = open(file.after_crash(random)).unwrap();
            let found = read_all(&rows.view().unwrap()).unwrap();
            assert!(found == after || found == before && committed.is_err(), "at {operations}");
            if lock(&file.0).operations_left > Some(0) {
                break;
            }
        }
    }
}

#[test]
#[should_panic(expected = "Damaged")]
fn crash_would_damage_overwritten_checksums() {
    KnownBug::put_back(Some(KnownBug::ChecksumsOverwritten));
    commit_is_atomic_and_durable();
}

// Goal: the earlier pages can be verified after a crash in a sync, which may lose any sectors.
#[test]
fn crash_in_a_sync_keeps_a_whole_tree() {
    let random = &mut Random::new(0, 0);
    for operations in 0..8 {
        let file = FaultyFile::with(Vec::new());
        ChainedPages::prepare(&*file, &owner()).unwrap();
        let pages = chained_pages(&file);
        pages.write(1, &[1; PAGE_BYTES]).and_then(|()| pages.sync()).unwrap();
        lock(&file.0).operations_left = Some(operations);
        pages.write(2, &[2; PAGE_BYTES]).and_then(|()| pages.sync()).unwrap_err();
        for _ in 0..20 {
            chained_pages(&file.after_crash(random)).read(1, &mut [0; PAGE_BYTES]).unwrap();
        }
    }
}

fn chained_pages(file: &Arc<FaultyFile>) -> ChainedPages {
    let body = owner().read_body(&**file).unwrap().unwrap();
    ChainedPages::open(file.clone(), owner(), &body).unwrap()
}

// Goal: on a full disk all rows stay readable, and the commit succeeds when there is enough room.
// redb also writes after a commit is durable, to free old pages. If only that fails, the readers
// and a restart must both see the whole commit.
#[test]
fn full_disk_loses_nothing() {
    for (random, format) in &mut seeds_and_formats() {
        let (file, mut rows, before) = filled(random, *format);
        let mut changes = random_changes(random);
        changes.insert("needs room".into(), Some(vec![7; 300_000].into()));
        let after = with_changes(&before, &changes);
        let mut is_durable = false;
        for attempt in 0.. {
            let earlier_view = rows.view().unwrap();
            lock(&file.0).room = Some(attempt * 20);
            let Err(error) = rows.commit(&changes, Commit::Checkpoint) else {
                assert!(attempt > 2);
                break;
            };
            assert_eq!(error, RowError::Full);
            let mut restarted = open(file.after_crash(random)).unwrap();
            let durable_rows = read_all(&restarted.view().unwrap()).unwrap();
            is_durable |= durable_rows == after;
            let expected = if is_durable { &after } else { &before };
            assert!(durable_rows == *expected);
            assert!(read_all(&rows.view().unwrap()).unwrap() == *expected);
            assert_eq!(earlier_view.check(), Err(RowError::Full));
        }
        let mut restarted = open(file.after_crash(random)).unwrap();
        assert!(read_all(&restarted.view().unwrap()).unwrap() == after);
    }
}

// Goal: damage never gives wrong, missing or older rows.
// Method: flip a bit in each page, zero it, or replace it by its neighbour. Flip each bit of the
// header's flags, one of which chooses the latest commit. Cut the file off.
#[test]
fn damage_is_noticed() {
    const PAGE: usize = 4 << 10;
    for (random, format) in &mut seeds_and_formats() {
        let (file, _rows, model) = filled(random, *format);
        let intact = lock(&file.0).synced.clone();
        let mut noticed = 0;
        let mut check = |damage: &mut dyn FnMut(&mut Vec<u8>)| {
            let mut bytes = intact.clone();
            damage(&mut bytes);
            match open(FaultyFile::with(bytes)).and_then(|mut rows| read_all(&rows.view()?)) {
                Ok(found) => assert!(found == model),
                Err(RowError::Damaged(_)) => noticed += 1,
                Err(error) => panic!("{error}"),
            }
        };
        let is_used = |start: &usize| intact[*start..][..PAGE] != [0; PAGE];
        for start in (0..intact.len() - PAGE).step_by(PAGE).filter(is_used) {
            check(&mut |bytes| bytes[start + random.below(PAGE as u64) as usize] ^= 1);
            check(&mut |bytes| bytes[start..][..PAGE].fill(0));
            check(&mut |bytes| bytes.copy_within(start + PAGE..start + 2 * PAGE, start));
            check(&mut |bytes| bytes.truncate(start));
        }
        let flags = intact.windows(4).position(|bytes| bytes == b"redb").unwrap() + 9;
        for bit in 0..8 {
            check(&mut |bytes| bytes[flags] ^= 1 << bit);
        }
        assert!(noticed > 30, "{noticed}");
    }
}

// Goal: a start after a crash reads only a small part of a file, here one with several extents.
#[test]
fn opening_reads_little() {
    let random = &mut Random::new(0, 0);
    let (file, mut rows, model) = filled(random, Format::Chained);
    let large =
        Changes::from_iter((0..80).map(|key| (vec![key].into(), Some(vec![key; 60_000].into()))));
    rows.commit(&large, Commit::Checkpoint).unwrap();
    let file = file.after_crash(random);
    let mut rows = open(file.clone()).unwrap();
    assert!(lock(&file.0).bytes_read < 200_000, "the rows have 4.8 MB");
    assert!(read_all(&rows.view().unwrap()).unwrap() == with_changes(&model, &large));
}

// Goal: the same commits give the same bytes, so that a simulation can run the real engine.
#[test]
fn same_commits_same_file() {
    let bytes = || lock(&filled(&mut Random::new(0, 0), Format::Chained).0.0).written.clone();
    assert!(bytes() == bytes());
}

/// Sets 200 rows to one byte, repeated.
fn uniform_changes(byte: u8, length: usize) -> Changes {
    Changes::from_iter((0..200).map(|key| (vec![key].into(), Some(vec![byte; length].into()))))
}

// Goal: a part of the file that has the content of an earlier commit never gives older rows.
#[test]
fn lost_writes_are_noticed() {
    let file = FaultyFile::with(Vec::new());
    let mut rows = RowFile::create(file.clone(), owner(), Format::Chained).unwrap();
    let mut images = Vec::new();
    for byte in 1..=14 {
        rows.commit(&uniform_changes(byte, 100), Commit::Checkpoint).unwrap();
        images.push(lock(&file.0).synced.clone());
    }
    let latest = images.pop().unwrap();
    let model = read_all(&rows.view().unwrap()).unwrap();
    for image in images {
        for start in (PAGE_BYTES..image.len()).step_by(3 * PAGE_BYTES) {
            let mut bytes = latest.clone();
            bytes[start..image.len()].copy_from_slice(&image[start..]);
            let found = open(FaultyFile::with(bytes)).and_then(|mut rows| read_all(&rows.view()?));
            assert!(found.ok().is_none_or(|found| found == model), "outdated rows are read");
        }
    }
}

// Goal: a page that is outdated together with all its checksums is noticed by the header alone.
#[test]
fn header_vouches_for_each_page() {
    let file = FaultyFile::with(Vec::new());
    ChainedPages::prepare(&*file, &owner()).unwrap();
    let pages = chained_pages(&file);
    let [mut first, _, last] = [1, 2, 3].map(|byte| {
        pages.write(1, &[byte; PAGE_BYTES]).and_then(|()| pages.sync()).unwrap();
        lock(&file.0).synced.clone()
    });
    first[..SECTOR].copy_from_slice(&last[..SECTOR]);
    for bug in [None, Some(KnownBug::ChecksumsUnchained)] {
        KnownBug::put_back(bug);
        let read = chained_pages(&FaultyFile::with(first.clone())).read(1, &mut [0; PAGE_BYTES]);
        assert_eq!(read.is_ok(), bug.is_some());
    }
}

// Goal: neither errors of the disk nor another release of redb make an intact file count as damaged.
#[test]
fn intact_file_is_not_taken_for_damaged() {
    const VERSION_AT: usize = 64;
    let (file, mut rows, model) = filled(&mut Random::new(0, 0), Format::Chained);
    let view = rows.view().unwrap();
    lock(&file.0).failing_reads = 2;
    assert!(read_all(&view) == Ok(model));
    lock(&file.0).failing_reads = 3;
    assert!(matches!(read_all(&view), Err(RowError::Unreadable(_))));

    for version in [2, 200] {
        let pages = chained_pages(&file);
        let mut header = [0; VERSION_AT + 1];
        pages.read_header(&mut header).unwrap();
        header[VERSION_AT] = version;
        pages.write_header(&header).and_then(|()| pages.sync()).unwrap();
        assert!(matches!(open(file.clone()), Err(RowError::OtherRelease(_))), "{version}");
    }
}

// Goal: a commit that exceeds the cache of redb writes no unchanged page a second time.
#[test]
fn pages_are_written_once() {
    let [flat, chained] = [Format::Flat, Format::Chained].map(|format| {
        let file = FaultyFile::with(Vec::new());
        let mut rows = RowFile::create(file.clone(), owner(), format).unwrap();
        // redb syncs when its file grows, and repeats are recognized only between two syncs. So the
        // file gets free pages first, with a row behind them that keeps it from shrinking.
        rows.commit(&uniform_changes(1, 60_000), Commit::Checkpoint).unwrap();
        let last = Changes::from([(vec![250].into(), Some(vec![1; 500_000].into()))]);
        rows.commit(&last, Commit::Checkpoint).unwrap();
        for byte in [3, 4] {
            rows.commit(&uniform_changes(byte, 30_000), Commit::Checkpoint).unwrap();
        }
        rows.commit(&uniform_changes(REPEATED_BYTE, 30_000), Commit::Checkpoint).unwrap();
        lock(&file.0).repeated_pages
    });
    assert!(chained == 0 && flat > 200, "{chained} and {flat}");
}

// Goal: a rewrite does not end with a part of the rows if the old file is damaged.
#[test]
fn rewrite_notices_damage() {
    let (file, mut rows, _) = filled(&mut Random::new(0, 0), Format::Flat);
    let view = rows.view().unwrap();
    lock(&file.0).written.fill(0);
    let target = RowFile::create(FaultyFile::with(Vec::new()), owner(), Format::Chained);
    let copied = Rewrite::begin(target.unwrap()).copy(view, usize::MAX);
    assert!(copied.is_err());
}
