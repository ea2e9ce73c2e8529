//! The next file of a journal, prepared while the current one is written. Filling a file with zeros
//! takes time, and no record would become durable meanwhile.
//!
//! A sync waits for the zeros that the disk has got before. So they are written in small pieces,
//! at the pace of the records. In a burst, they would delay each sync by milliseconds.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use super::{
    local_files::{create_filled, create_sparse, open_existing, reserve, write_zeros},
    released::{ReleasedFiles, free_space_if_full},
    sequential::SequentialWriter,
};

/// The name of the spare file. It contains no records and is not part of the journal.
pub(super) const NAME: &str = "spare";

/// The smallest piece of zeros that is written at once. A piece is as long as an average batch.
const PIECE_BYTES_MIN: u64 = 64 << 10;

/// The pause after which the progress of the current file is checked again.
const PAUSE: Duration = Duration::from_millis(2);

/// The maximum number of pauses after a piece. The spare file of an idle node is completed, too.
const PAUSES_MAX: usize = 8;

/// From this average size of batches on, the spare file is reserved and not filled. Zeros save each
/// sync a write of metadata, but double the bytes that are written.
const LARGE_BATCH_BYTES: u64 = 256 << 10;

/// The spare file, complete or in preparation.
#[derive(Debug)]
pub(super) struct Spare {
    path: PathBuf,
    length: u64,
    /// The position up to which the current file is written.
    written: Arc<AtomicU64>,
    /// The number of writes to the current file by this process, and their bytes.
    writes: u64,
    bytes: u64,
    preparation: Option<Preparation>,
    /// The files that are used before a new one is created.
    pub(super) released: ReleasedFiles,
}

#[derive(Debug)]
enum Preparation {
    Running(JoinHandle<io::Result<File>>),
    Complete(File),
}

impl Preparation {
    /// Waits for the file. Returns `None` if its preparation has failed.
    fn wait(self) -> Option<File> {
        match self {
            Self::Running(thread) => thread.join().ok()?.ok(),
            Self::Complete(file) => Some(file),
        }
    }
}

impl Spare {
    /// Starts without a spare file. One that an earlier process left is removed, because its
    /// content is unknown.
    pub(super) fn new(directory: &Path, length: u64) -> Self {
        let path = directory.join(NAME);
        fs::remove_file(&path).ok();
        let written = Arc::default();
        let released = ReleasedFiles::new(directory, length);
        Self { path, length, written, writes: 0, bytes: 0, preparation: None, released }
    }

    /// Prepares the file on this thread, without pauses. After an error there is no spare file.
    pub(super) fn prepare_now(&mut self) {
        match create_filled(&self.path, self.length) {
            Ok(file) => self.preparation = Some(Preparation::Complete(file)),
            // An incomplete file would use space that other files need.
            Err(_) => {
                let _ = fs::remove_file(&self.path);
            }
        }
    }

    /// Records how far the current file is written. Beyond an eighth of it, the preparation of the
    /// next file begins.
    pub(super) fn notify_written(&mut self, offset: u64, bytes: u64) {
        let written = offset + bytes;
        self.written.store(written, Ordering::Relaxed);
        self.writes += 1;
        self.bytes += bytes;
        if written > self.length / 8 && self.preparation.is_none() {
            self.prepare_in_background(self.bytes / self.writes);
        }
    }

    fn prepare_in_background(&mut self, batch_bytes: u64) {
        let length = self.length;
        let written = Arc::clone(&self.written);
        // The file is opened here, not on the new thread. Otherwise a thread that outlives its
        // journal could open the spare file of the next journal.
        let opened = if self.released.move_to(&self.path) {
            open_existing(&self.path)
        } else {
            create_sparse(&self.path, length)
        };
        let Ok(file) = opened else { return };
        let writer = SequentialWriter::open(&file, &self.path, 0);
        let is_direct = writer.is_direct();
        let make = move || {
            if batch_bytes >= LARGE_BATCH_BYTES && reserve(&file, length).is_ok() {
                return Ok(file);
            }
            let pause = |done: u64| {
                // The page cache would collect the pieces, and write them all at once.
                if !is_direct {
                    file.sync_data()?;
                }
                let is_ahead =
                    |_: &usize| done > zeros_due(length, written.load(Ordering::Relaxed));
                for _ in (0..PAUSES_MAX).take_while(is_ahead) {
                    thread::sleep(PAUSE);
                }
                Ok(())
            };
            let piece = batch_bytes.clamp(PIECE_BYTES_MIN, LARGE_BATCH_BYTES).next_power_of_two();
            if let Err(error) = write_zeros(&file, writer, length, piece as usize, pause) {
                free_space_if_full(&error);
                // An incomplete file would use space that other files need.
                file.set_len(0).ok();
                return Err(error);
            }
            Ok(file)
        };
        let thread = thread::Builder::new().name("consensus-spare".to_owned());
        self.preparation = thread.spawn(make).ok().map(Preparation::Running);
    }

    /// Waits for the spare file. Returns its current path, from which the caller renames
    /// it. Returns `None` if no file of this length is being prepared. The released files are then
    /// deleted, because the caller needs space for a new file.
    pub(super) fn take(&mut self, length: u64) -> Option<PathBuf> {
        self.writes = 0;
        self.bytes = 0;
        self.end_pauses();
        let file = self.preparation.take().and_then(Preparation::wait);
        if file.is_none() || length != self.length {
            // It may be a released file that still has its records.
            fs::remove_file(&self.path).ok();
            self.released.delete_all();
            return None;
        }
        Some(self.path.clone())
    }

    /// Lets the preparation continue without pauses, as if the current file were full.
    fn end_pauses(&self) {
        self.written.store(self.length, Ordering::Relaxed);
    }
}

impl Drop for Spare {
    fn drop(&mut self) {
        self.end_pauses();
    }
}

/// Returns how many zeros must be written once the current file is `written` up to there. They are
/// spread evenly from the end of its first eighth to the start of its last one.
fn zeros_due(length: u64, written: u64) -> u64 {
    written.saturating_sub(length / 8) * 4 / 3
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use consensus_core::journal::Disk;

    use super::*;
    use crate::{storage::journal::FileDisk, surroundings::DiskPath};

    // Goal: no zeros are due at once when the preparation begins, and all of them in good time.
    #[test]
    fn zeros_follow_the_records() {
        const EIGHTH: u64 = 3 << 20;
        let due = [0, 1, 4, 7].map(|eighths| zeros_due(8 * EIGHTH, eighths * EIGHTH));
        assert_eq!(due, [0, 0, 4 * EIGHTH, 8 * EIGHTH]);
    }

    // Goal: the first file is the one that was prepared, so its creation writes no zeros.
    #[test]
    fn first_file_is_prepared_in_advance() {
        const LENGTH: u64 = 3 << 20;
        let directory = tempfile::tempdir().unwrap();
        let mut disk = FileDisk::new(DiskPath::local(directory.path())).with_spare(LENGTH);
        disk.prepare_first_file();
        assert!(disk.list().unwrap().is_empty());
        // The open file keeps its inode, so that no new file can get the same one.
        let prepared = File::open(directory.path().join(NAME)).unwrap();
        disk.create("first", LENGTH).unwrap();
        let first = fs::metadata(directory.path().join("first")).unwrap();
        assert_eq!(first.ino(), prepared.metadata().unwrap().ino());
        assert_eq!(disk.read("first").unwrap(), vec![0; LENGTH as usize]);
    }

    // Goal: the next file is ready when it is requested, has the right length and contains zeros. A
    // file in preparation is not listed. A file that an earlier process left is not used.
    #[test]
    fn next_file_is_ready() {
        const LENGTH: u64 = 3 << 20;
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(NAME), "half a file").unwrap();
        let mut disk = FileDisk::new(DiskPath::local(directory.path())).with_spare(LENGTH);
        disk.create("first", LENGTH).unwrap();
        disk.write_last("first", 0, b"a batch").unwrap();
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        disk.write_last("first", LENGTH - 7, b"another").unwrap();
        disk.write_last("first", LENGTH - 7, b"another").unwrap();
        assert_eq!(disk.list().unwrap(), ["first"]);
        disk.create("second", LENGTH).unwrap();
        assert_eq!(disk.read("second").unwrap(), vec![0; LENGTH as usize]);
        let mut names = disk.list().unwrap();
        names.sort_unstable();
        assert_eq!(names, ["first", "second"]);
        // After large batches the file is only reserved, and reads the same.
        disk.write_last("second", 0, &vec![1; 1 << 20]).unwrap();
        disk.create("reserved", LENGTH).unwrap();
        assert_eq!(disk.read("reserved").unwrap(), vec![0; LENGTH as usize]);
        // For another length a new file is created.
        disk.write_last("second", LENGTH - 7, b"another").unwrap();
        disk.create("third", 512).unwrap();
        assert_eq!(disk.read("third").unwrap().len(), 512);
    }
}
