//! The snapshots of a group on a disk: the complete ones, and the one that is being received from a
//! peer.

use bytes::Bytes;

use super::{Cut, Manifest, Reader, Saved, SnapshotError, SnapshotId, draft::publish};
use crate::{
    base::{
        codec::{Decode, Encode},
        sorted::SortedMap,
    },
    contract::{log::Index, process::GroupId},
    storage::journal::{Disk, DiskError},
};

const BODY: &str = ".snapshot";
const MANIFEST: &str = ".manifest";
const UNFINISHED: &str = ".new";
const RECEIVING: &str = ".part";

fn name(id: SnapshotId) -> String {
    format!("{:016x}-{:016x}-{:016x}", id.index.0, id.term, id.digest)
}

pub(super) fn body_name(id: SnapshotId) -> String {
    name(id) + BODY
}

pub(super) fn manifest_name(id: SnapshotId) -> String {
    name(id) + MANIFEST
}

pub(super) fn unfinished_manifest_name(id: SnapshotId) -> String {
    manifest_name(id) + UNFINISHED
}

/// Returns the temporary name of a body that is being written on this node. Its digest is not known
/// yet.
pub(super) fn draft_name(cut: &Cut) -> String {
    format!("{:016x}-{:016x}{BODY}{UNFINISHED}", cut.index.0, cut.term)
}

fn receiving_name(id: SnapshotId) -> String {
    body_name(id) + RECEIVING
}

/// Returns the snapshot whose manifest has the name `file`; `None` if that is not the name of a
/// manifest.
fn named(file: &str) -> Option<SnapshotId> {
    let mut numbers = file.strip_suffix(MANIFEST)?.split('-');
    let mut next = || u64::from_str_radix(numbers.next()?, 16).ok();
    let id = SnapshotId { index: Index(next()?), term: next()?, digest: next()? };
    (manifest_name(id) == file).then_some(id)
}

/// The snapshots of a group.
#[derive(Debug)]
pub struct Store<D> {
    disk: D,
    group: GroupId,
    whole: SortedMap<SnapshotId, Manifest>,
    receiving: Option<Receiving>,
}

/// A snapshot that is being received from a peer.
#[derive(Debug)]
struct Receiving {
    id: SnapshotId,
    manifest: Manifest,
    /// The next expected chunk.
    next: usize,
}

/// The findings when a store was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Opened {
    /// The names of damaged manifests. Their snapshots are not used, and their files are left
    /// unchanged.
    pub damaged: Vec<String>,
}

/// The progress of a snapshot that is being received from a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// The first part that is still missing.
    pub next: u32,
    /// The complete snapshot, once it is durable.
    pub whole: Option<Saved>,
}

impl<D: Disk> Store<D> {
    /// Opens the snapshots of `group` on `disk`, and removes unfinished ones.
    ///
    /// Manifests are verified here, bodies only when they are read.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn open(disk: D, group: GroupId) -> Result<(Self, Opened), DiskError> {
        let mut store = Self { disk, group, whole: SortedMap::new(), receiving: None };
        let mut opened = Opened::default();
        let files = store.disk.list()?;
        for file in &files {
            let Some(id) = named(file) else { continue };
            let manifest = Manifest::decode_all(store.disk.read(file)?).ok();
            let manifest = manifest.filter(|manifest| {
                manifest.group == group && manifest.id() == id && files.contains(&body_name(id))
            });
            match manifest {
                Some(manifest) => {
                    store.whole.insert(id, manifest);
                }
                None => opened.damaged.push(file.clone()),
            }
        }
        let is_kept = |file: &String| {
            named(file).is_some() || store.whole.keys().any(|id| body_name(*id) == *file)
        };
        let of_damaged = |file: &String| {
            opened
                .damaged
                .iter()
                .any(|damaged| damaged.strip_suffix(MANIFEST) == file.strip_suffix(BODY))
        };
        for file in files.iter().filter(|file| !is_kept(file) && !of_damaged(file)) {
            store.disk.remove(file)?;
        }
        Ok((store, opened))
    }

    /// Returns the manifests of all complete snapshots, oldest first.
    pub fn manifests(&self) -> impl DoubleEndedIterator<Item = &Manifest> {
        self.whole.values()
    }

    /// Adds a snapshot that was written to the same disk.
    pub fn add(&mut self, manifest: Manifest) {
        self.whole.insert(manifest.id(), manifest);
    }

    /// Removes a damaged snapshot from the list; its files are left unchanged.
    pub fn forget(&mut self, id: SnapshotId) {
        self.whole.remove(&id);
    }

    /// Returns the disk, to write or read a snapshot.
    pub fn disk_mut(&mut self) -> &mut D {
        &mut self.disk
    }

    /// Closes the store.
    pub fn into_disk(self) -> D {
        self.disk
    }

    /// Returns a reader for the body of a snapshot.
    ///
    /// # Errors
    /// [`SnapshotError::Unknown`]. Damage is detected only while the body is read.
    pub fn read(&mut self, id: SnapshotId) -> Result<Reader<&mut D>, SnapshotError> {
        let manifest = self.whole.get(&id).ok_or(SnapshotError::Unknown { id })?;
        Ok(Reader::new(&mut self.disk, manifest.clone()))
    }

    /// Returns a verified part of a snapshot.
    ///
    /// # Errors
    /// [`SnapshotError`].
    pub fn part(&mut self, id: SnapshotId, part: u32) -> Result<Bytes, SnapshotError> {
        let manifest = self.whole.get(&id).ok_or(SnapshotError::Unknown { id })?;
        let Some(chunk) = (part as usize).checked_sub(1) else {
            return Ok(manifest.encoded().into());
        };
        let Some((start, length)) = manifest.extent(chunk) else {
            return Err(SnapshotError::Unknown { id });
        };
        let bytes = self.disk.read_at(&body_name(id), start, length)?;
        if manifest.verifies(chunk, &bytes) {
            return Ok(bytes);
        }
        Err(SnapshotError::Damaged { id, reason: "a chunk does not match its sum" })
    }

    /// Stores a part that a peer sent, if it is the next one. A part that does not match its
    /// checksum is ignored.
    ///
    /// # Errors
    /// [`SnapshotError::Disk`].
    pub fn receive(
        &mut self,
        id: SnapshotId,
        part: u32,
        bytes: &[u8],
    ) -> Result<Received, SnapshotError> {
        if let Some(manifest) = self.whole.get(&id) {
            let saved = Saved::from(manifest);
            return Ok(Received { next: saved.parts, whole: Some(saved) });
        }
        if part == 0 && self.receiving.as_ref().is_none_or(|receiving| receiving.id != id) {
            self.begin(id, bytes)?;
        }
        let mine = self.receiving.as_mut().filter(|receiving| receiving.id == id);
        let Some(receiving) = mine else { return Ok(Received { next: 0, whole: None }) };
        let next = receiving.next as u32 + 1;
        let fits = receiving.manifest.verifies(receiving.next, bytes);
        if part == next && fits {
            self.disk.append(&receiving_name(receiving.id), bytes)?;
            receiving.next += 1;
        }
        self.finish()
    }

    fn begin(&mut self, id: SnapshotId, manifest: &[u8]) -> Result<(), SnapshotError> {
        let manifest = Manifest::decode_all(Bytes::copy_from_slice(manifest)).ok();
        let Some(manifest) =
            manifest.filter(|manifest| manifest.group == self.group && manifest.id() == id)
        else {
            return Ok(());
        };
        self.give_up_receiving()?;
        self.disk.create(&receiving_name(id), 0)?;
        self.receiving = Some(Receiving { id, manifest, next: 0 });
        Ok(())
    }

    /// Completes the received snapshot if no part is missing.
    fn finish(&mut self) -> Result<Received, SnapshotError> {
        let Some(receiving) = &self.receiving else { return Ok(Received { next: 0, whole: None }) };
        let next = receiving.next as u32 + 1;
        let complete = self.receiving.take_if(|receiving| next >= receiving.manifest.parts());
        let Some(Receiving { id, manifest, .. }) = complete else {
            return Ok(Received { next, whole: None });
        };
        publish(&mut self.disk, &receiving_name(id), &manifest)?;
        let saved = Saved::from(&manifest);
        self.whole.insert(id, manifest);
        Ok(Received { next, whole: Some(saved) })
    }

    /// Stops receiving the current snapshot, because the disk is full or another peer sends one.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn give_up_receiving(&mut self) -> Result<(), DiskError> {
        match self.receiving.take() {
            Some(receiving) => self.disk.remove(&receiving_name(receiving.id)),
            None => Ok(()),
        }
    }

    /// Removes the files of all snapshots before `first`, also of damaged and unfinished ones. No
    /// snapshot may be written meanwhile.
    pub fn remove_before(&mut self, first: Index) -> Result<(), DiskError> {
        self.receiving.take_if(|receiving| receiving.id.index < first);
        let kept = Vec::from_iter(self.whole.keys().copied().filter(|id| id.index >= first));
        self.prune(0, &kept)?;
        for file in self.disk.list()? {
            let Some((digits, _)) = file.split_once('-') else { continue };
            if u64::from_str_radix(digits, 16).is_ok_and(|index| index < first.0) {
                self.disk.remove(&file)?;
            }
        }
        Ok(())
    }

    /// Removes all snapshots except the newest `keep` and those in `used`.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn prune(&mut self, keep: usize, used: &[SnapshotId]) -> Result<(), DiskError> {
        let old = self.whole.len().saturating_sub(keep);
        let old: Vec<_> = self.whole.keys().take(old).copied().collect();
        for id in old.into_iter().filter(|id| !used.contains(id)) {
            // The manifest is removed first: without it, the rest is not a snapshot.
            self.whole.remove(&id);
            self.disk.remove(&manifest_name(id))?;
            self.disk.remove(&body_name(id))?;
        }
        Ok(())
    }
}
