//! The file system as the journal and snapshots see it.

use std::io;

use bytes::Bytes;
use consensus_core::{
    journal::{Disk, DiskError, Operation},
    sorted::SortedMap,
};

use super::{
    is_full,
    local_files::LocalFiles,
    released::{self, free_space_if_full, with_room},
    spare,
};
use crate::surroundings::{
    DiskPath,
    disk::{File, Open},
};

/// How many zeros are written at once when a file is created.
const ZEROS_BYTES: u64 = 1 << 20;

/// Called after the first rename on a disk, when a file has its final name and before anything else
/// is written.
pub(crate) type OnFirstRename = Box<dyn FnMut() -> io::Result<()> + Send>;

/// A directory of files.
pub(crate) struct FileDisk {
    directory: DiskPath,
    open: SortedMap<String, Box<dyn File>>,
    /// Set for a journal in the file system of this machine.
    local: Option<LocalFiles>,
    on_first_rename: Option<OnFirstRename>,
}

impl FileDisk {
    /// Makes the disk that keeps its files in `directory`, which must exist.
    pub(crate) fn new(directory: DiskPath) -> Self {
        Self { directory, open: SortedMap::new(), local: None, on_first_rename: None }
    }

    /// Prepares the next file of `length` while the current one is written, if the directory is in
    /// the file system of this machine.
    pub(crate) fn with_spare(mut self, length: u64) -> Self {
        if self.directory.is_local() {
            self.local = Some(LocalFiles::new(self.directory.path(), length));
        }
        self
    }

    /// Prepares the first file before it is needed. If that fails, [`Disk::create`] tries again and
    /// reports the error.
    pub(crate) fn prepare_first_file(&mut self) {
        if let Some(local) = &mut self.local {
            local.prepare_first_file();
        }
    }

    /// Sets the function to call after the first rename. It records what must be true once that
    /// file exists.
    pub(crate) fn with_on_first_rename(mut self, on_first_rename: OnFirstRename) -> Self {
        self.on_first_rename = Some(on_first_rename);
        self
    }

    fn file(&mut self, name: &str) -> io::Result<&dyn File> {
        if !self.open.contains_key(name) {
            self.open.insert(name.to_owned(), self.directory.join(name).open(Open::Write)?);
        }
        self.open.get(name).map(Box::as_ref).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Must be called before a file is changed by anything but [`Disk::write_last`].
    fn drop_tail(&mut self, name: &str) {
        if let Some(local) = &mut self.local {
            local.drop_tail(name);
        }
    }

    fn close(&mut self, name: &str) {
        self.drop_tail(name);
        self.open.remove(name);
    }

    /// Creates a file of zeros. The zeros are written, not only reserved, so that a later sync has
    /// no metadata to write, and no later write finds the disk full.
    fn create_zeroed(&mut self, name: &str, length: u64) -> io::Result<()> {
        if let Some(local) = &mut self.local {
            local.create(name, length)?;
        } else {
            let file = self.directory.join(name).open(Open::Create)?;
            let zeros = vec![0; length.min(ZEROS_BYTES) as usize];
            for offset in (0..length).step_by(ZEROS_BYTES as usize) {
                let count = (length - offset).min(ZEROS_BYTES) as usize;
                file.write_at(offset, &zeros[..count])?;
            }
            file.sync()?;
            self.open.insert(name.to_owned(), file);
        }
        self.directory.sync_directory()
    }
}

/// Returns the files in a directory, without those that the journal only keeps for later use.
pub(crate) fn list_files(directory: &DiskPath) -> io::Result<Vec<String>> {
    let mut names = directory.list()?;
    names.retain(|name| name != spare::NAME && !name.starts_with(released::PREFIX));
    Ok(names)
}

/// Converts an error. If the disk is full, it also frees space for the next attempt.
pub(crate) fn disk_error(operation: Operation, file: &str) -> impl FnOnce(io::Error) -> DiskError {
    move |error| {
        if free_space_if_full(&error) {
            DiskError::Full
        } else {
            DiskError::Failed { operation, file: file.to_owned(), reason: error.to_string() }
        }
    }
}

impl Disk for FileDisk {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        // Listed files must still exist after the next crash.
        self.directory
            .sync_directory()
            .and_then(|()| list_files(&self.directory))
            .map_err(disk_error(Operation::List, "."))
    }

    fn read(&mut self, name: &str) -> Result<Bytes, DiskError> {
        let read = self.directory.join(name).read();
        read.map(Bytes::from).map_err(disk_error(Operation::Read, name))
    }

    fn read_at(&mut self, name: &str, offset: u64, length: usize) -> Result<Bytes, DiskError> {
        let read = |disk: &mut Self| {
            let mut bytes = vec![0; length];
            disk.file(name)?.read_at(offset, &mut bytes)?;
            Ok(Bytes::from(bytes))
        };
        read(self).map_err(disk_error(Operation::Read, name))
    }

    fn create(&mut self, name: &str, length: u64) -> Result<(), DiskError> {
        self.close(name);
        with_room(|| self.create_zeroed(name, length)).map_err(|error| {
            // An incomplete file would use the space that the next attempt needs.
            self.close(name);
            self.directory.join(name).remove().ok();
            disk_error(Operation::Create, name)(error)
        })
    }

    fn write(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.drop_tail(name);
        let written = self.file(name).and_then(|file| file.write_at(offset, bytes));
        // The journal writes its last batch again when it is opened, to make sure that it is durable.
        // A file system that copies on write has no room for that while it is full.
        if written.as_ref().is_err_and(is_full)
            && let Some(local) = &self.local
            && local.is_on_device(name, offset, bytes).unwrap_or(false)
        {
            return Ok(());
        }
        written.map_err(disk_error(Operation::Write, name))
    }

    fn write_last(&mut self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        // The handle for the sync is opened first, so that it learns of an error of this write.
        self.file(name).map_err(disk_error(Operation::Write, name))?;
        let Some(local) = &mut self.local else { return self.write(name, offset, bytes) };
        local.write_last(name, offset, bytes).map_err(disk_error(Operation::Write, name))
    }

    fn append(&mut self, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        self.drop_tail(name);
        let append = |disk: &mut Self| {
            let file = disk.file(name)?;
            let end = file.length()?;
            with_room(|| file.write_at(end, bytes))
        };
        append(self).map_err(disk_error(Operation::Write, name))
    }

    fn sync(&mut self, name: &str) -> Result<(), DiskError> {
        self.file(name).and_then(File::sync).map_err(disk_error(Operation::Sync, name))
    }

    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
        self.close(from);
        self.close(to);
        let mut rename = || {
            self.directory.join(from).rename_to(&self.directory.join(to))?;
            self.directory.sync_directory()?;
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
        let is_kept = self.local.as_mut().is_some_and(|local| local.keep_for_reuse(name));
        let removed = if is_kept { Ok(()) } else { self.directory.join(name).remove() };
        removed
            .and_then(|()| self.directory.sync_directory())
            .map_err(disk_error(Operation::Remove, name))
    }
}
