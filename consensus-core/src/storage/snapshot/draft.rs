//! Writing a snapshot.

use std::{
    borrow::Borrow,
    fmt::Display,
    io::{self, BufReader},
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
};

use super::{
    Cut, Manifest, Reader, SnapshotError,
    manifest::{CHUNK_BYTES_MAX, is_too_long, sum},
    parts::Outline,
    store,
};
use crate::{
    base::{
        codec::Encode,
        msgpack::{EncodeError, Nils},
        time::WallTime,
    },
    contract::process::GroupId,
    state::{
        effects::Tables,
        replica::{AnyReplica, AnyState, Replica, RestoreError, StateType, skip_tables},
        state_machine::StateMachine,
    },
    storage::journal::{Disk, DiskError},
};

/// The number of chunks after which the file is synced. A single sync of the whole file would block
/// the journal on the same disk for a long time.
const SYNC_CHUNKS: usize = 2;

/// A snapshot of up to this length is always read back at once.
const WHOLE_BYTES: u64 = 1 << 20;

const IN_PARTS: &str = "it was read in parts for lack of memory, which not every type allows; a \
                        higher memory limit may help";

/// A snapshot that is being written. Its body is written through [`io::Write`].
///
/// Its file has a temporary name until it is [finished](Self::finish).
#[derive(Debug)]
pub struct Draft<D: Disk> {
    disk: D,
    group: GroupId,
    cut: Cut,
    chunk_bytes: usize,
    chunk: Vec<u8>,
    sums: Vec<u64>,
    length: u64,
    failure: Option<SnapshotError>,
}

impl<D: Disk> Draft<D> {
    /// Begins a snapshot of `group` at `cut`, in chunks of `chunk_bytes`, at most
    /// [`CHUNK_BYTES_MAX`].
    ///
    /// # Errors
    /// [`SnapshotError::Disk`].
    pub fn begin(
        mut disk: D,
        group: GroupId,
        cut: Cut,
        chunk_bytes: usize,
    ) -> Result<Self, SnapshotError> {
        disk.create(&store::draft_name(&cut), 0)?;
        Ok(Self {
            disk,
            group,
            cut,
            chunk_bytes: chunk_bytes.clamp(1, CHUNK_BYTES_MAX),
            chunk: Vec::new(),
            sums: Vec::new(),
            length: 0,
            failure: None,
        })
    }

    /// Writes `replica`, reads it back, and makes the snapshot durable.
    ///
    /// The thread needs a stack of [`STATE_STACK_BYTES`](crate::encoding::STATE_STACK_BYTES).
    ///
    /// # Errors
    /// [`SnapshotError`], also when the state that is read back differs from the written one. The
    /// file is then removed, if the disk allows it.
    pub fn save<S: StateMachine>(self, replica: &Replica<S>) -> Result<Manifest, SnapshotError> {
        self.save_within::<S>(replica, || u64::MAX)
    }

    /// Writes `replica` as [`save`](Self::save) does. An owned one is freed before the snapshot is
    /// read back, so that only one copy of the state is in memory. It then calls `bytes_max`, and
    /// reads a longer snapshot back in parts of at most that length.
    ///
    /// # Errors
    /// As [`save`](Self::save), also if the state cannot be divided into such parts.
    pub fn save_within<S: AnyState + ?Sized>(
        mut self,
        replica: impl Borrow<Replica<S>>,
        bytes_max: impl Fn() -> u64,
    ) -> Result<Manifest, SnapshotError> {
        let written = self.write_replica(replica.borrow());
        let at = replica.borrow().now();
        if replica.borrow().is_on_disk() {
            // Each state was read back when its row was written.
            return match written {
                Ok(_) => self.finish(at),
                Err(error) => self.clean_up(Err(error)),
            };
        }
        let mut empty = replica.borrow().state_type().replica(self.group);
        empty.set_program(replica.borrow().program());
        let key_bytes = replica.borrow().saved_key_bytes() as u64;
        let has_effects = replica.borrow().versions().has_effects();
        drop(replica);
        self.finish_if_read_back(written, empty, at, key_bytes, has_effects, bytes_max)
    }

    /// Writes a replica; returns the data that is needed to compare it later.
    fn write_replica<S: AnyState + ?Sized>(
        &mut self,
        replica: &Replica<S>,
    ) -> Result<Nils, SnapshotError> {
        let written = replica.write(self, Nils::noted());
        written.map_err(|error| match self.failure.take() {
            Some(failure) => failure,
            None => SnapshotError::Unencodable { reason: error.to_string() },
        })
    }

    /// Makes the snapshot durable if the state that is read back equals the written one. This is
    /// checked first, because the log may start at the snapshot as soon as it has its final name,
    /// also after a crash.
    fn finish_if_read_back(
        mut self,
        written: Result<Nils, SnapshotError>,
        empty: Box<AnyReplica>,
        at: WallTime,
        key_bytes: u64,
        has_effects: bool,
        bytes_max: impl Fn() -> u64,
    ) -> Result<Manifest, SnapshotError> {
        let saved = written.and_then(|nils| {
            let manifest = self.complete(at)?;
            let read = catch_unwind(AssertUnwindSafe(|| {
                // Idempotency keys are not kept when they are read back.
                let length = manifest.length.saturating_sub(key_bytes);
                let bytes_max = if length <= WHOLE_BYTES { u64::MAX } else { bytes_max() };
                if length <= bytes_max {
                    return self.read_back(empty, &manifest, &nils);
                }
                let read = match nils.first_error() {
                    Some(error) => Err(io::Error::other(error)),
                    None => {
                        self.read_back_parts(&manifest, has_effects, bytes_max, empty.state_type())
                    }
                };
                read.map_err(|error| unreadable(format_args!("{error} ({IN_PARTS})")))
            }));
            read.unwrap_or_else(|_| Err(unreadable("reading it panics")))?;
            self.publish(manifest)
        });
        self.clean_up(saved)
    }

    /// Reads the state back, and checks that it equals the written one.
    fn read_back(
        &mut self,
        mut replica: Box<AnyReplica>,
        manifest: &Manifest,
        nils: &Nils,
    ) -> Result<(), SnapshotError> {
        let file = store::draft_name(&self.cut);
        let mut reader = Reader::of_file(&mut self.disk, manifest.clone(), file);
        reader.load_with(&mut replica, false).map_err(|error| match error {
            RestoreError::Unreadable(error) => match error.downcast::<SnapshotError>() {
                Ok(failure) => failure,
                Err(error) => unreadable(error),
            },
            // The type of the state cannot have changed since it was written, so the encoding is at
            // fault.
            RestoreError::OtherState(error) => unreadable(EncodeError::unreadable(&error)),
            other => unreadable(other),
        })?;
        reader.compare(&replica, nils).map_err(unreadable)
    }

    /// Verifies the checksums, and checks each part of the state.
    fn read_back_parts(
        &mut self,
        manifest: &Manifest,
        has_effects: bool,
        bytes_max: u64,
        state: &StateType,
    ) -> io::Result<()> {
        let file = store::draft_name(&self.cut);
        let mut body =
            BufReader::new(Reader::of_file(&mut self.disk, manifest.clone(), file.clone()));
        // The tables come first, after their length. They have no type of the user.
        let mut start = skip_tables(&mut body)?;
        if has_effects {
            start += size_of::<u64>() as u64
                + io::copy(&mut Tables::section(&mut body)?, &mut io::sink())?;
        }
        let outline = Outline::read(&mut body, start)?;
        for range in outline.ranges() {
            let mut part = Vec::new();
            let mut left = bytes_max;
            let mut source = |Range { start, end }: Range<u64>| {
                let rest = left.checked_sub(end - start);
                left = rest.ok_or_else(|| io::Error::other("a part is too large"))?;
                self.disk.read_at(&file, start, (end - start) as usize).map_err(io::Error::other)
            };
            outline.put_part(&range, &mut source, &mut part)?;
            check_part(state, &part).map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Makes the snapshot durable and returns its manifest. `at` is the time in the log at that
    /// point.
    ///
    /// # Errors
    /// [`SnapshotError::Disk`] and [`SnapshotError::TooLong`]. The file is then removed, if the
    /// disk allows it.
    pub fn finish(mut self, at: WallTime) -> Result<Manifest, SnapshotError> {
        let finished = self.complete(at).and_then(|manifest| self.publish(manifest));
        self.clean_up(finished)
    }

    /// Removes the file if the snapshot could not be finished.
    fn clean_up(
        mut self,
        finished: Result<Manifest, SnapshotError>,
    ) -> Result<Manifest, SnapshotError> {
        if finished.is_err() {
            self.disk.remove(&store::draft_name(&self.cut)).ok();
        }
        finished
    }

    /// Writes the rest of the body, and returns its manifest.
    fn complete(&mut self, at: WallTime) -> Result<Manifest, SnapshotError> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        if !self.chunk.is_empty() {
            self.put_chunk()?;
        }
        Ok(Manifest {
            group: self.group,
            cut: self.cut.clone(),
            at,
            length: self.length,
            chunk_bytes: self.chunk_bytes,
            sums: std::mem::take(&mut self.sums),
        })
    }

    fn publish(&mut self, manifest: Manifest) -> Result<Manifest, SnapshotError> {
        let draft = store::draft_name(&self.cut);
        publish(&mut self.disk, &draft, &manifest)?;
        Ok(manifest)
    }

    fn put_chunk(&mut self) -> Result<(), SnapshotError> {
        let draft = store::draft_name(&self.cut);
        self.disk.append(&draft, &self.chunk)?;
        self.length += self.chunk.len() as u64;
        if is_too_long(self.length, self.chunk_bytes) {
            return Err(SnapshotError::TooLong { bytes: self.length });
        }
        self.sums.push(sum(self.group, &self.cut, self.sums.len(), &self.chunk));
        self.chunk.clear();
        if self.sums.len().is_multiple_of(SYNC_CHUNKS) {
            self.disk.sync(&draft)?;
        }
        Ok(())
    }
}

impl<D: Disk> io::Write for Draft<D> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = self.chunk_bytes - self.chunk.len();
        let taken = bytes.get(..room).unwrap_or(bytes);
        self.chunk.extend_from_slice(taken);
        if self.chunk.len() == self.chunk_bytes {
            self.put_chunk().map_err(|failure| {
                let told = io::Error::other(failure.to_string());
                self.failure = Some(failure);
                told
            })?;
        }
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Checks that a part decodes to a state with the same encoding.
fn check_part(state_type: &StateType, part: &[u8]) -> Result<(), EncodeError> {
    let mut state = (state_type.default)();
    state
        .read_from(state_type.program.form(), &mut &*part)
        .map_err(|error| EncodeError::unreadable(&(state_type.locate)(&mut &*part, error)))?;
    match state.compare_to(&mut &*part, &Nils::noted()) {
        Err(_) if state.is_reordering_of(&mut &*part, &Nils::noted()) => Ok(()),
        compared => compared,
    }
}

fn unreadable(reason: impl Display) -> SnapshotError {
    SnapshotError::Unreadable { reason: reason.to_string() }
}

/// Makes the body in `draft` durable under its final name, and then the manifest, which completes
/// the snapshot.
pub(super) fn publish<D: Disk>(
    disk: &mut D,
    draft: &str,
    manifest: &Manifest,
) -> Result<(), DiskError> {
    disk.sync(draft)?;
    let id = manifest.id();
    disk.rename(draft, &store::body_name(id))?;
    let unfinished = store::unfinished_manifest_name(id);
    disk.create(&unfinished, 0)?;
    disk.append(&unfinished, &manifest.encoded())?;
    disk.sync(&unfinished)?;
    disk.rename(&unfinished, &store::manifest_name(id))
}
