//! The file system as the journal and snapshots see it.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use consensus_core::{
    journal::{Disk, DiskError, Operation},
    sorted::SortedMap,
};

use super::{
    released::{self, free_space_if_full, with_room},
    sequential::SequentialWriter,
    spare::{self, Spare},
};
use crate::base::descriptors;

/// Called after the first rename on a disk, when a file has its final name and before anything else
/// is written.
pub(crate) type OnFirstRename = Box<dyn FnMut() -> io::Result<()> + Send>;

/// A directory of files.
pub(crate) struct FileDisk {
    directory: PathBuf,
    open: SortedMap<String, File>,
    /// The file that [`Disk::write_last`] wrote last. `None` after any other change of that file.
    tail: Option<(String, SequentialWriter)>,
    /// Prepares the next file, if all files have the same length.
    spare: Option<Spare>,
    on_first_rename: Option<OnFirstRename>,
}

impl FileDisk {
    /// Makes the disk that keeps its files in `directory`, which must exist.
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self { directory, open: SortedMap::new(), tail: None, spare: None, on_first_rename: None }
    }

    /// Prepares the next file of `length` while the current one is written.
    pub(crate) fn with_spare(mut self, length: u64) -> Self {
        self.spare = Some(Spare::new(&self.directory, length));
        self
    }

    /// Prepares the first file before it is needed. If that fails, [`Disk::create`] tries again and
    /// reports the error.
    pub(crate) fn prepare_first_file(&mut self) {
        if let Some(spare) = &mut self.spare {
            spare.prepare_now();
        }
    }

    /// Sets the function to call after the first rename. It records what must be true once that
    /// file exists.
    pub(crate) fn with_on_first_rename(mut self, on_first_rename: OnFirstRename) -> Self {
        self.on_first_rename = Some(on_first_rename);
        self
    }

    fn file(&mut self, name: &str) -> io::Result<&File> {
        if !self.open.contains_key(name) {
            self.open.insert(name.to_owned(), open_existing(&self.directory.join(name))?);
        }
        self.open.get(name).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Drops the writer of a file that is changed in another way, because it keeps a block of it.
    fn drop_tail(&mut self, name: &str) {
        self.tail.take_if(|(of, _)| of == name);
    }

    fn close(&mut self, name: &str) {
        self.drop_tail(name);
        self.open.remove(name);
    }

    /// Creates a file of zeros. The zeros are written, not only reserved, so that a later fdatasync
    /// has no metadata to write. [`Spare`] has an exception for large batches.
    fn create_zeroed(&mut self, name: &str, length: u64) -> io::Result<()> {
        let path = self.directory.join(name);
        let spare = self.spare.as_mut().and_then(|spare| spare.take(length));
        let file = match spare {
            Some((file, spare_path)) => {
                fs::rename(spare_path, &path)?;
                file
            }
            // Snapshots begin as empty files, which need no writer.
            None if length == 0 => {
                let file = create_sparse(&path, length)?;
                file.sync_all()?;
                file
            }
            None => create_filled(&path, length)?,
        };
        self.open.insert(name.to_owned(), file);
        sync_directory(&self.directory)
    }
}

/// Creates a file of `length` that has no space on the disk yet. An existing file is replaced.
pub(super) fn create_sparse(path: &Path, length: u64) -> io::Result<File> {
    let file = descriptors::open(|| {
        OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path)
    })?;
    file.set_len(length)?;
    Ok(file)
}

/// Opens an existing file to read and write it.
pub(super) fn open_existing(path: &Path) -> io::Result<File> {
    descriptors::open(|| OpenOptions::new().read(true).write(true).open(path))
}

/// Creates a durable file of `length` zeros, as fast as the disk allows.
pub(super) fn create_filled(path: &Path, length: u64) -> io::Result<File> {
    let file = create_sparse(path, length)?;
    let writer = SequentialWriter::open(&file, path, 0);
    write_zeros(&file, writer, length, 1 << 20, |_| Ok(()))?;
    Ok(file)
}

/// Fills a file of `length` with zeros and makes it durable. After each piece of `piece` bytes
/// it calls `pause` with the number of bytes written.
pub(super) fn write_zeros(
    file: &File,
    mut writer: SequentialWriter,
    length: u64,
    piece: usize,
    mut pause: impl FnMut(u64) -> io::Result<()>,
) -> io::Result<()> {
    let zeros = vec![0; piece.min(usize::try_from(length).unwrap_or(piece))];
    let mut done = 0;
    while done < length {
        let piece = usize::try_from(length - done).unwrap_or(usize::MAX).min(zeros.len());
        writer.write(file, zeros.get(..piece).unwrap_or_default())?;
        done += piece as u64;
        pause(done)?;
    }
    file.sync_all()
}

/// Allocates the `length` bytes of a file without writing them. They read as zeros, whatever the
/// file had before. Some file systems cannot do this.
#[cfg(target_os = "linux")]
pub(super) fn reserve(file: &File, length: u64) -> io::Result<()> {
    rustix::fs::fallocate(file, rustix::fs::FallocateFlags::ZERO_RANGE, 0, length)?;
    file.sync_all()
}

#[cfg(not(target_os = "linux"))]
pub(super) fn reserve(_: &File, _: u64) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Makes the entries of a directory durable.
pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    descriptors::open(|| File::open(directory))?.sync_all()
}

pub(crate) fn list_files(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in descriptors::open(|| fs::read_dir(directory))? {
        let name = entry?.file_name().into_string().ok();
        names
            .extend(name.filter(|name| name != spare::NAME && !name.starts_with(released::PREFIX)));
    }
    Ok(names)
}

/// Converts an error. If the disk is full, it also frees space for the next attempt.
pub(crate) fn disk_error(operation: Operation, file: &str) -> impl FnOnce(io::Error) -> DiskError {
    move |error| match free_space_if_full(&error) {
        true => DiskError::Full,
        false => DiskError::Failed { operation, file: file.to_owned(), reason: error.to_string() },
    }
}

impl Disk for FileDisk {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        // Listed files must still exist after the next crash.
        sync_directory(&self.directory)
            .and_then(|()| list_files(&self.directory))
            .map_err(disk_error(Operation::List, "."))
    }

    fn read(&mut self, name: &str) -> Result<Bytes, DiskError> {
        let path = self.directory.join(name);
        let read = descriptors::open(|| fs::read(&path));
        read.map(Bytes::from).map_err(disk_error(Operation::Read, name))
    }

    fn read_at(&mut self, name: &str, offset: u64, length: usize) -> Result<Bytes, DiskError> {
        let read = |disk: &mut Self| {
            let mut bytes = vec![0; length];
            disk.file(name)?.read_exact_at(&mut bytes, offset)?;
            Ok(Bytes::from(bytes))
        };
        read(self).map_err(disk_error(Operation::Read, name))
    }

    fn create(&mut self, name: &str, length: u64) -> Result<(), DiskError> {
        self.close(name);
        with_room(|| self.create_zeroed(name, length)).map_err(|error| {
            // An incomplete file would use the space that the next attempt needs.
            self.close(name);
            fs::remove_file(self.directory.join(name)).ok();
            disk_error(Operation::Create, name)(error)
        })
    }

    fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.drop_tail(name);
        let written = self.file(name).and_then(|file| file.write_all_at(bytes, offset));
        written.map_err(disk_error(Operation::Write, name))
    }

    fn write_last(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let write = |disk: &mut Self| {
            let tail = disk.tail.take().filter(|(of, it)| of == name && it.end() == offset);
            let (name, mut writer) = match tail {
                Some(tail) => tail,
                None => {
                    let path = disk.directory.join(name);
                    (name.to_owned(), SequentialWriter::open(disk.file(name)?, &path, offset))
                }
            };
            writer.write(disk.file(&name)?, bytes)?;
            disk.tail = Some((name, writer));
            if let Some(spare) = &mut disk.spare {
                spare.notify_written(offset, bytes.len() as u64);
            }
            Ok(())
        };
        write(self).map_err(disk_error(Operation::Write, name))
    }

    fn append(&mut self, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.drop_tail(name);
        let append = |disk: &mut Self| {
            let file = disk.file(name)?;
            let end = file.metadata()?.len();
            with_room(|| file.write_all_at(bytes, end))
        };
        append(self).map_err(disk_error(Operation::Write, name))
    }

    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        self.file(name).and_then(File::sync_data).map_err(disk_error(Operation::Sync, name))
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.close(from);
        self.close(to);
        let mut rename = || {
            fs::rename(self.directory.join(from), self.directory.join(to))?;
            sync_directory(&self.directory)?;
            if let Some(on_first_rename) = &mut self.on_first_rename {
                on_first_rename()?;
            }
            self.on_first_rename = None;
            io::Result::Ok(())
        };
        rename().map_err(disk_error(Operation::Rename, from))
    }

    fn remove(&mut self, name: &str) -> Result<(), DiskError> {
        self.close(name);
        let path = self.directory.join(name);
        let is_kept = self.spare.as_mut().is_some_and(|spare| spare.released.keep(&path));
        let removed = if is_kept { Ok(()) } else { fs::remove_file(path) };
        removed
            .and_then(|()| sync_directory(&self.directory))
            .map_err(disk_error(Operation::Remove, name))
    }
}
