//! Reading a snapshot.

use std::io::{self, BufReader, Read};

use bytes::{Buf, Bytes};

use super::{Manifest, SnapshotError};
use crate::{
    base::msgpack::{EncodeError, Nils},
    state::{
        replica::{AnyReplica, Replica, RestoreError},
        state_machine::StateMachine,
    },
    storage::journal::Disk,
};

/// The size of the read buffer. It is needed because a state is decoded in pieces of a few bytes.
const BUFFER_BYTES: usize = 1 << 16;

/// The body of a snapshot, read chunk by chunk. Each chunk is verified before any of its bytes are
/// returned.
#[derive(Debug)]
pub struct Reader<D> {
    disk: D,
    manifest: Manifest,
    file: String,
    next: usize,
    chunk: Bytes,
}

impl<D: Disk> Reader<D> {
    /// Reads the snapshot of `manifest` from `disk`, which must give access to the files of the
    /// snapshot's store.
    pub fn new(disk: D, manifest: Manifest) -> Self {
        let file = super::store::body_name(manifest.id());
        Self::of_file(disk, manifest, file)
    }

    /// Reads the snapshot from `file`, before it has its final name.
    pub(super) fn of_file(disk: D, manifest: Manifest, file: String) -> Self {
        Self { disk, manifest, file, next: 0, chunk: Bytes::new() }
    }

    /// Restores the replica from the snapshot. If a field of its state does not match, the error
    /// names the field.
    ///
    /// The thread needs a stack of [`STATE_STACK_BYTES`](crate::encoding::STATE_STACK_BYTES).
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn restore<S: StateMachine>(&mut self) -> Result<Replica<S>, RestoreError> {
        let mut replica = Replica::<S>::new(self.manifest.group);
        self.load(&mut replica).map(|()| replica)
    }

    /// Reads the snapshot into a replica that has applied nothing, as [`Self::restore`] does.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub fn load(&mut self, replica: &mut AnyReplica) -> Result<(), RestoreError> {
        self.load_with(replica, true)
    }

    pub(super) fn load_with(
        &mut self,
        replica: &mut AnyReplica,
        keeps_keys: bool,
    ) -> Result<(), RestoreError> {
        match replica.load_with(&mut self.rewind(), keeps_keys) {
            Err(RestoreError::OtherState(error)) => {
                Err(replica.locate_error(&mut self.rewind(), error))
            }
            loaded => loaded,
        }
    }

    /// Checks that the snapshot equals `replica`, which was restored from it. `nils` were noted
    /// when it was written.
    pub(super) fn compare(&mut self, replica: &AnyReplica, nils: &Nils) -> Result<(), EncodeError> {
        match replica.compare(&mut self.rewind(), nils) {
            Err(_) if replica.is_reordered(&mut self.rewind(), nils) => Ok(()),
            compared => compared,
        }
    }

    fn rewind(&mut self) -> BufReader<&mut Self> {
        self.next = 0;
        self.chunk = Bytes::new();
        BufReader::with_capacity(BUFFER_BYTES, self)
    }

    fn advance(&mut self) -> Result<(), SnapshotError> {
        if let Some((start, length)) = self.manifest.extent(self.next) {
            let chunk = self.disk.read_at(&self.file, start, length)?;
            if !self.manifest.verifies(self.next, &chunk) {
                let reason = "a chunk does not match its sum";
                return Err(SnapshotError::Damaged { id: self.manifest.id(), reason });
            }
            self.chunk = chunk;
            self.next += 1;
        }
        Ok(())
    }
}

impl<D: Disk> Read for Reader<D> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() {
            self.advance().map_err(io::Error::other)?;
        }
        let count = out.len().min(self.chunk.len());
        if let Some(out) = out.get_mut(..count) {
            self.chunk.copy_to_slice(out);
        }
        Ok(count)
    }
}
