//! Files and directories in memory, which know what a loss of power would leave of them.

use std::{
    collections::BTreeMap,
    io,
    path::{Component, Path},
};

use crate::{surroundings::disk::Kind, testing::simulator::random::Random};

/// A disk writes a sector completely or not at all.
const SECTOR_BYTES: usize = 512;

/// The number of a file or directory, which stays the same when it is renamed.
pub(super) type Inode = u64;

const ROOT: Inode = 0;

type Names = BTreeMap<String, Inode>;

#[derive(Clone, Default)]
struct Directory {
    names: Names,
    /// The names after the last sync, and after each later change but the last. A loss of power
    /// may leave any of these.
    earlier_names: Vec<Names>,
}

#[derive(Clone, Default)]
struct File {
    bytes: Vec<u8>,
    synced_length: usize,
    /// The durable content of each sector that was changed since the last sync.
    synced_sectors: BTreeMap<usize, Vec<u8>>,
}

/// How many sectors that were written and not synced have survived a loss of power.
#[derive(Clone, Copy, Default)]
pub(super) struct Damage {
    pub(super) kept: u64,
    pub(super) lost: u64,
}

#[derive(Clone)]
pub(super) struct FileSystem {
    directories: BTreeMap<Inode, Directory>,
    /// Removed files stay here until the process ends, because it may still have them open.
    files: BTreeMap<Inode, File>,
    next_inode: Inode,
}

impl FileSystem {
    pub(super) fn new() -> Self {
        let directories = BTreeMap::from([(ROOT, Directory::default())]);
        Self { directories, files: BTreeMap::new(), next_inode: ROOT + 1 }
    }

    pub(super) fn find(&self, path: &Path) -> io::Result<Inode> {
        let mut inode = ROOT;
        for component in path.components() {
            if let Component::Normal(name) = component {
                let found = self.directory(inode)?.names.get(&*name.to_string_lossy());
                inode = *found.ok_or(io::ErrorKind::NotFound)?;
            }
        }
        Ok(inode)
    }

    pub(super) fn kind(&self, path: &Path) -> Option<Kind> {
        let inode = self.find(path).ok()?;
        Some(if self.files.contains_key(&inode) { Kind::File } else { Kind::Directory })
    }

    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        Ok(self.directory(self.find(path)?)?.names.keys().cloned().collect())
    }

    /// Creates an empty file or directory.
    pub(super) fn create(&mut self, path: &Path, kind: Kind) -> io::Result<Inode> {
        if self.find(path).is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let inode = self.next_inode;
        self.next_inode += 1;
        self.names_to_change(path)?.insert(name_of(path), inode);
        match kind {
            Kind::File => drop(self.files.insert(inode, File::default())),
            Kind::Directory => drop(self.directories.insert(inode, Directory::default())),
        }
        Ok(inode)
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        assert_eq!(from.parent(), to.parent(), "a node renames only within a directory");
        let inode = self.find(from)?;
        let names = self.names_to_change(from)?;
        names.remove(&name_of(from));
        names.insert(name_of(to), inode);
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        self.find(path)?;
        self.names_to_change(path)?.remove(&name_of(path));
        Ok(())
    }

    pub(super) fn sync_directory(&mut self, path: &Path) -> io::Result<()> {
        let inode = self.find(path)?;
        let directory = self.directories.get_mut(&inode).ok_or(io::ErrorKind::NotADirectory)?;
        directory.earlier_names.clear();
        Ok(())
    }

    pub(super) fn content(&self, inode: Inode) -> io::Result<&[u8]> {
        Ok(&self.files.get(&inode).ok_or(io::ErrorKind::IsADirectory)?.bytes)
    }

    pub(super) fn write(&mut self, inode: Inode, offset: usize, bytes: &[u8]) {
        let file = self.file(inode);
        let end = offset + bytes.len();
        file.remember_sectors(offset, end);
        // In a debug build, `resize` would take long for each byte.
        file.bytes.extend_from_slice(&vec![0; end.saturating_sub(file.bytes.len())]);
        file.bytes[offset..end].copy_from_slice(bytes);
    }

    pub(super) fn set_length(&mut self, inode: Inode, length: usize) {
        let file = self.file(inode);
        file.remember_sectors(length, file.bytes.len());
        file.bytes.extend_from_slice(&vec![0; length.saturating_sub(file.bytes.len())]);
        file.bytes.truncate(length);
    }

    pub(super) fn sync(&mut self, inode: Inode) {
        self.file(inode).mark_synced();
    }

    /// Undoes all changes of a file since its last sync.
    pub(super) fn undo_writes(&mut self, inode: Inode) {
        self.file(inode).lose_changes(&mut || true);
    }

    /// Returns the bytes of all files that have a name.
    pub(super) fn used_bytes(&self) -> u64 {
        let named = self.named_inodes().into_iter().filter_map(|inode| self.files.get(&inode));
        named.map(|file| file.bytes.len() as u64).sum()
    }

    /// Undoes a random part of all changes that are not durable.
    pub(super) fn lose_power(&mut self, random: &mut Random) -> Damage {
        for directory in self.directories.values_mut() {
            let mut versions = std::mem::take(&mut directory.earlier_names);
            let surviving = random.between(0, versions.len() as u64) as usize;
            if surviving < versions.len() {
                directory.names = versions.swap_remove(surviving);
            }
        }
        let named = self.named_inodes();
        self.files.retain(|inode, _| named.contains(inode));
        let mut damage = Damage::default();
        for file in self.files.values_mut() {
            file.lose_changes(&mut || {
                let is_lost = random.chance(500);
                *(if is_lost { &mut damage.lost } else { &mut damage.kept }) += 1;
                is_lost
            });
        }
        damage
    }

    fn named_inodes(&self) -> Vec<Inode> {
        let mut inodes = vec![ROOT];
        let mut visited = 0;
        while let Some(inode) = inodes.get(visited) {
            if let Some(directory) = self.directories.get(inode) {
                inodes.extend(directory.names.values());
            }
            visited += 1;
        }
        inodes
    }

    fn directory(&self, inode: Inode) -> io::Result<&Directory> {
        self.directories.get(&inode).ok_or_else(|| io::ErrorKind::NotADirectory.into())
    }

    fn file(&mut self, inode: Inode) -> &mut File {
        self.files.get_mut(&inode).expect("an open file stays")
    }

    /// Returns the names in the directory that `path` is in, and remembers their present state.
    fn names_to_change(&mut self, path: &Path) -> io::Result<&mut Names> {
        let parent = self.find(path.parent().ok_or(io::ErrorKind::InvalidInput)?)?;
        let directory = self.directories.get_mut(&parent).ok_or(io::ErrorKind::NotADirectory)?;
        directory.earlier_names.push(directory.names.clone());
        Ok(&mut directory.names)
    }
}

impl File {
    /// Saves the durable content of the sectors from `start` to `end`, which are about to change.
    fn remember_sectors(&mut self, start: usize, end: usize) {
        for sector in start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES) {
            let first = (sector * SECTOR_BYTES).min(self.bytes.len());
            let last = (first + SECTOR_BYTES).min(self.bytes.len());
            self.synced_sectors.entry(sector).or_insert_with(|| self.bytes[first..last].to_vec());
        }
    }

    fn mark_synced(&mut self) {
        self.synced_length = self.bytes.len();
        self.synced_sectors.clear();
    }

    /// Asks `is_lost` for a changed length, and for each changed sector.
    fn lose_changes(&mut self, is_lost: &mut dyn FnMut() -> bool) {
        if self.bytes.len() != self.synced_length && is_lost() {
            self.bytes.resize(self.synced_length, 0);
        }
        for (sector, mut synced) in std::mem::take(&mut self.synced_sectors) {
            let changed = self.bytes.chunks_mut(SECTOR_BYTES).nth(sector);
            if let Some(changed) = changed.filter(|_| is_lost()) {
                synced.resize(changed.len(), 0);
                changed.copy_from_slice(&synced);
            }
        }
        self.mark_synced();
    }
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
