//! The file `progress`, which has a [`Slot`] for each replica.
//!
//! A replica writes its slot without a sync, because the system's cache outlives the process. The
//! file is synced only at the start, which makes new holds durable.
//!
//! ```text
//! slot   checksum u64 | the slot in MessagePack, and zeros up to 128 bytes
//! ```

use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use consensus_core::{GroupId, Index, internal::Hold, sorted::SortedMap};
use twox_hash::XxHash3_64;

use super::slot::{Slot, Writer};
use crate::{
    base::sync::lock,
    surroundings::{DiskPath, Platform, disk::File},
};

/// It divides a sector, so a loss of power tears no slot.
const SLOT_BYTES: usize = 128;

const CHECKSUM_BYTES: usize = size_of::<u64>();

pub(crate) struct ProgressFile {
    path: DiskPath,
    file: Box<dyn File>,
    platform: Arc<dyn Platform>,
    writer: Writer,
    offsets: Mutex<Offsets>,
    is_closed: AtomicBool,
    /// A replica holds this while it runs its suspect.
    pub(super) suspects: Mutex<()>,
}

#[derive(Default)]
struct Offsets {
    used: SortedMap<GroupId, u64>,
    free: Vec<u64>,
    end: u64,
}

impl ProgressFile {
    /// Opens the file for a new process. Returns `None` if it cannot be written, as on a full disk.
    pub(crate) fn open(
        data: &DiskPath,
        platform: &Arc<dyn Platform>,
        has_crashed: bool,
    ) -> io::Result<Option<Arc<Self>>> {
        let path = data.join("progress");
        let build = XxHash3_64::oneshot(&platform.build()?.0);
        let writer = Writer { cache: data.cache_id(), build };
        let (file, offsets) = match renew_slots(&path, writer, has_crashed) {
            Ok(renewed) => renewed,
            Err(error) => return give_up(&path, &error).map(|()| None),
        };
        let platform = Arc::clone(platform);
        let offsets = Mutex::new(offsets);
        Ok(Some(Arc::new(Self {
            path,
            file,
            platform,
            writer,
            offsets,
            is_closed: AtomicBool::new(false),
            suspects: Mutex::new(()),
        })))
    }

    /// Returns the slot of a replica that begins at a `snapshot`. With `has_past`, it may have run
    /// before. Returns `None` if there is no room for another slot.
    pub(crate) fn slot_of(
        self: &Arc<Self>,
        storage: GroupId,
        has_past: bool,
        snapshot: Index,
    ) -> Option<Progress> {
        let mut offsets = lock(&self.offsets);
        let known = offsets.used.get(&storage).copied();
        let offset = known.or_else(|| offsets.free.pop()).unwrap_or(offsets.end);
        let stored = known.and_then(|offset| self.read_slot(offset));
        let mut slot = stored.unwrap_or_else(|| Slot::new(storage, self.writer, has_past));
        slot.forget_up_to(snapshot);
        if known.is_some() {
            self.write(offset, &encode(&slot));
        } else {
            self.file.write_at(offset, &encode(&slot)).ok()?;
            offsets.used.insert(storage, offset);
            offsets.end = offsets.end.max(offset + SLOT_BYTES as u64);
        }
        Some(Progress { file: Arc::clone(self), offset, slot })
    }

    /// Ends all writes. A slow turn may outlast its node, and the next node may have the file then.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Relaxed);
    }

    fn read_slot(&self, offset: u64) -> Option<Slot> {
        let mut bytes = [0; SLOT_BYTES];
        self.file.read_at(offset, &mut bytes).ok()?;
        decode(&bytes)
    }

    fn write(&self, offset: u64, bytes: &[u8; SLOT_BYTES]) {
        if self.is_closed.load(Relaxed) {
            return;
        }
        let written = self.file.write_at(offset, bytes);
        if let Err(error) = written.or_else(|error| give_up(&self.path, &error)) {
            self.platform.end_process("the file `progress`", &error);
        }
    }
}

/// Removes a file that cannot be kept up to date, since the next process would trust it.
fn give_up(path: &DiskPath, cause: &io::Error) -> io::Result<()> {
    if path.exists() {
        tracing::warn!(
            %cause,
            "the file `progress` cannot be written; until the next start, the node cannot find a \
             call that ends it"
        );
    }
    path.remove_if_present()
}

/// Replaces each slot by what the new process concludes from it.
fn renew_slots(
    path: &DiskPath,
    writer: Writer,
    has_crashed: bool,
) -> io::Result<(Box<dyn File>, Offsets)> {
    let file = path.open_or_create()?;
    let mut content = path.read()?;
    let mut offsets = Offsets::default();
    for bytes in content.as_chunks_mut::<SLOT_BYTES>().0 {
        match decode(bytes) {
            Some(slot) => {
                *bytes = encode(&slot.after_restart(writer, has_crashed));
                offsets.used.insert(slot.storage, offsets.end);
            }
            None => offsets.free.push(offsets.end),
        }
        offsets.end += SLOT_BYTES as u64;
    }
    file.write_at(0, &content)?;
    file.sync()?;
    Ok((file, offsets))
}

fn encode(slot: &Slot) -> [u8; SLOT_BYTES] {
    let mut bytes = [0; SLOT_BYTES];
    let (checksum, content) = bytes.split_at_mut(CHECKSUM_BYTES);
    rmp_serde::encode::write(&mut &mut *content, slot).expect("a slot has room for its numbers");
    checksum.copy_from_slice(&XxHash3_64::oneshot(content).to_le_bytes());
    bytes
}

/// Returns `None` for a slot that is free or damaged.
fn decode(bytes: &[u8; SLOT_BYTES]) -> Option<Slot> {
    let (checksum, content) = bytes.split_at(CHECKSUM_BYTES);
    let is_intact = checksum == XxHash3_64::oneshot(content).to_le_bytes();
    rmp_serde::from_slice(content).ok().filter(|_| is_intact)
}

/// The slot of one replica.
pub(crate) struct Progress {
    pub(super) file: Arc<ProgressFile>,
    offset: u64,
    slot: Slot,
}

impl Progress {
    pub(super) fn slot(&self) -> &Slot {
        &self.slot
    }

    pub(in crate::group) fn hold(&self) -> Option<Hold> {
        self.slot.hold
    }

    /// Changes the slot, and writes it if it differs then.
    pub(super) fn update(&mut self, change: impl FnOnce(&mut Slot)) {
        let before = self.slot;
        change(&mut self.slot);
        if self.slot != before {
            self.file.write(self.offset, &encode(&self.slot));
        }
    }

    /// Frees the slot of a replica that is deleted.
    pub(super) fn free(self) {
        self.file.write(self.offset, &[0; SLOT_BYTES]);
        let mut offsets = lock(&self.file.offsets);
        offsets.used.remove(&self.slot.storage);
        offsets.free.push(self.offset);
    }
}

#[cfg(test)]
mod tests {
    use consensus_core::internal::Place;

    use super::*;

    // Goal: the largest slot fits, and no damaged one is believed.
    #[test]
    fn slot_fits_and_is_checked() {
        let index = Index(u64::MAX);
        let place = Place { index, position: u16::MAX };
        let slot = Slot {
            storage: GroupId(u64::MAX),
            writer: Writer { cache: Some(u64::MAX), build: u64::MAX },
            finished: Some(index),
            running: Some(place),
            suspect: Some(index),
            hold: Some(Hold { place, earlier: Some((index, index)), is_promise: true }),
            unfinished_copies: u8::MAX,
        };
        let bytes = encode(&slot);
        assert_eq!(decode(&bytes), Some(slot));
        assert_eq!(decode(&[0; SLOT_BYTES]), None);
        for bit in 0..8 * SLOT_BYTES {
            let mut damaged = bytes;
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&damaged), None);
        }
    }
}
