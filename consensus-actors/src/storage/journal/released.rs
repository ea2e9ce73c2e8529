//! Files that the journal has released. They are kept to become its next files.
//!
//! To delete a file, the file system frees its space, and may report that to the disk. This can
//! take many milliseconds, and no record becomes durable meanwhile. A rename frees nothing.
//!
//! A released file still has its old records. [`Spare`](super::spare::Spare) replaces them with
//! zeros before the journal gets the file.
//!
//! When a write of this process finds a disk full, all released files are deleted.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Mutex,
};

use super::SEGMENTS_MAX;
use crate::base::sync::lock;

/// The start of the name of a released file. A number follows.
pub(super) const PREFIX: &str = "released-";

/// The maximum number of files that are kept. One snapshot can release all complete segments.
const FILES_MAX: usize = SEGMENTS_MAX;

/// The directories of the open journals. The nodes of one process usually share a disk.
static DIRECTORIES: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// Runs a write that can be repeated. If the disk is full, it deletes the released files and tries
/// once more.
pub(crate) fn with_room<T>(mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    write().or_else(|error| if free_space_if_full(&error) { write() } else { Err(error) })
}

/// Returns whether the error means a full disk.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns whether the error means a full disk, and then deletes the released files.
pub(super) fn free_space_if_full(error: &io::Error) -> bool {
    let is_full = is_full(error);
    if is_full {
        for directory in lock(&DIRECTORIES).iter() {
            delete_in(directory);
        }
    }
    is_full
}

/// Any thread may call this: the journal renames a file before it uses it.
fn delete_in(directory: &Path) {
    for number in 0..FILES_MAX {
        fs::remove_file(directory.join(format!("{PREFIX}{number}"))).ok();
    }
}

/// The released files of a directory. Their numbers are those below `count`. Some may be deleted.
#[derive(Debug)]
pub(super) struct ReleasedFiles {
    directory: PathBuf,
    /// The length of each file.
    length: u64,
    count: usize,
}

impl ReleasedFiles {
    /// Starts without files. Those that an earlier process left are deleted.
    pub(super) fn new(directory: &Path, length: u64) -> Self {
        delete_in(directory);
        lock(&DIRECTORIES).push(directory.to_owned());
        Self { directory: directory.to_owned(), length, count: 0 }
    }

    /// Renames a file to keep it. Returns false if it is unchanged, and must be deleted.
    ///
    /// The caller must sync the directory before the file is taken. Otherwise a crash could leave a
    /// file with zeros under its old name.
    pub(super) fn keep(&mut self, path: &Path) -> bool {
        // A file with a second name may be part of a copy of the directory, which must not change.
        let is_usable =
            |file: fs::Metadata| file.is_file() && file.nlink() == 1 && file.len() == self.length;
        let is_kept = self.count < FILES_MAX
            && fs::symlink_metadata(path).is_ok_and(is_usable)
            && fs::rename(path, self.path(self.count)).is_ok();
        self.count += usize::from(is_kept);
        is_kept
    }

    /// Renames one of the files to `path`. Returns false if there is none.
    pub(super) fn move_to(&mut self, path: &Path) -> bool {
        let moved =
            (0..self.count).rev().find(|number| fs::rename(self.path(*number), path).is_ok());
        self.count = moved.unwrap_or(0);
        moved.is_some()
    }

    /// Deletes the files, so that other files can have their space.
    pub(super) fn delete_all(&mut self) {
        self.count = 0;
        delete_in(&self.directory);
    }

    fn path(&self, number: usize) -> PathBuf {
        self.directory.join(format!("{PREFIX}{number}"))
    }
}

impl Drop for ReleasedFiles {
    fn drop(&mut self) {
        let mut directories = lock(&DIRECTORIES);
        if let Some(place) = directories.iter().position(|directory| *directory == self.directory) {
            directories.swap_remove(place);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use consensus_core::journal::Disk;

    use super::*;
    use crate::{storage::journal::FileDisk, surroundings::DiskPath};

    const LENGTH: u64 = 1 << 20;

    /// Returns a disk with files of these names. None of their bytes is zero.
    fn disk_with(directory: &Path, names: &[impl AsRef<Path>]) -> FileDisk {
        for name in names {
            fs::write(directory.join(name), vec![7; LENGTH as usize]).unwrap();
        }
        FileDisk::new(DiskPath::local(directory)).with_spare(LENGTH)
    }

    fn file_count(directory: &Path) -> usize {
        fs::read_dir(directory).unwrap().count()
    }

    // Goal: a removed file becomes the next one, and has none of its old bytes then.
    // Method: short batches, after which it is filled, and a large one, after which it is reserved.
    #[test]
    fn removed_file_is_used_again_with_only_zeros() {
        for batch_bytes in [4 << 10, 512 << 10] {
            let directory = tempfile::tempdir().unwrap();
            let mut disk = disk_with(directory.path(), &["old"]);
            // The open file keeps its inode, so that no new file can get the same one.
            let old = File::open(directory.path().join("old")).unwrap();
            disk.create("current", LENGTH).unwrap();
            disk.remove("old").unwrap();
            assert_eq!(disk.list().unwrap(), ["current"]);
            disk.write_last("current", LENGTH / 2, &vec![1; batch_bytes]).unwrap();
            disk.create("next", LENGTH).unwrap();
            let next = fs::metadata(directory.path().join("next")).unwrap();
            assert_eq!(next.ino(), old.metadata().unwrap().ino());
            assert!(disk.read("next").unwrap() == vec![0; LENGTH as usize], "{batch_bytes}");
            assert_eq!(file_count(directory.path()), 2);
        }
    }

    // Goal: a file that a copy of the directory shares is not changed. A file of another length is
    // not kept either.
    #[test]
    fn shared_file_is_not_used_again() {
        let directory = tempfile::tempdir().unwrap();
        let copy = tempfile::tempdir().unwrap();
        let mut disk = disk_with(directory.path(), &["linked"]);
        disk.create("current", LENGTH).unwrap();
        fs::hard_link(directory.path().join("linked"), copy.path().join("linked")).unwrap();
        fs::write(copy.path().join("target"), vec![7; LENGTH as usize]).unwrap();
        let symbolic = directory.path().join("symbolic");
        std::os::unix::fs::symlink(copy.path().join("target"), symbolic).unwrap();
        fs::write(directory.path().join("short"), "a shorter file").unwrap();
        for name in ["linked", "symbolic", "short"] {
            disk.remove(name).unwrap();
            assert_eq!(file_count(directory.path()), disk.list().unwrap().len(), "{name}");
        }
        disk.write_last("current", LENGTH / 2, b"a batch").unwrap();
        disk.create("next", LENGTH).unwrap();
        for name in ["linked", "target"] {
            assert!(fs::read(copy.path().join(name)).unwrap() == vec![7; LENGTH as usize]);
        }
    }

    // Goal: the number of kept files is limited. A restart frees their space, and so does a file
    // that was not prepared, which may follow a full disk.
    #[test]
    fn kept_files_are_limited_and_deleted() {
        let names: Vec<String> = (0..FILES_MAX + 2).map(|number| number.to_string()).collect();
        let directory = tempfile::tempdir().unwrap();
        let release_all = || {
            let mut disk = disk_with(directory.path(), &names);
            assert_eq!(file_count(directory.path()), names.len());
            for name in &names {
                disk.remove(name).unwrap();
            }
            assert_eq!(file_count(directory.path()), FILES_MAX);
            disk
        };
        drop(release_all());
        release_all().create("unprepared", LENGTH).unwrap();
        assert_eq!(file_count(directory.path()), 1);
    }
}
