//! The disk operations that the journal and snapshots need: a directory of named files that holds
//! no other files.

use std::fmt;

use bytes::Bytes;

/// A directory of files. The length of a file is fixed when it is created, unless it is
/// [appended](Disk::append) to.
///
/// The journal relies on three guarantees. A successful sync makes every earlier write to that file
/// durable. After a crash, each sector of 512 bytes holds either its old content or its new
/// content. A file that was never written to reads as zeros.
pub trait Disk {
    /// Returns the names of all files, in any order. After this call, each of these names survives
    /// a crash.
    ///
    /// If only the process was restarted, a file name may not be durable yet before this call.
    ///
    /// # Errors
    /// [`DiskError::Failed`].
    fn list(&mut self) -> Result<Vec<String>, DiskError>;

    /// Returns the whole content of `file`.
    ///
    /// # Errors
    /// [`DiskError::Failed`].
    fn read(&mut self, file: &str) -> Result<Bytes, DiskError>;

    /// Returns `length` bytes of `file` from `offset` on.
    ///
    /// # Errors
    /// [`DiskError::Failed`], also when the file ends before.
    fn read_at(&mut self, file: &str, offset: u64, length: usize) -> Result<Bytes, DiskError>;

    /// Creates `file` with `length` zeros; replaces a file of that name. It is durable when this
    /// returns.
    ///
    /// The space is allocated now, so no later write within the file finds the disk full, except on
    /// copy-on-write file systems.
    ///
    /// # Errors
    /// [`DiskError::Full`] when there is no room for it, [`DiskError::Failed`] otherwise.
    fn create(&mut self, file: &str, length: u64) -> Result<(), DiskError>;

    /// Writes `bytes` at `offset`, within the length of `file`; durable after the next
    /// [`Disk::sync`].
    ///
    /// # Errors
    /// [`DiskError::Full`] when there is no room; part of `bytes` may have been written.
    /// [`DiskError::Failed`] otherwise.
    fn write(&mut self, file: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError>;

    /// Writes as [`Disk::write`] does, where the file has only zeros after `bytes`. The disk may
    /// write some of these zeros again.
    ///
    /// # Errors
    /// Those of [`Disk::write`].
    fn write_last(&mut self, file: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.write(file, offset, bytes)
    }

    /// Writes `bytes` at the end of `file`, which grows; durable after the next [`Disk::sync`].
    ///
    /// # Errors
    /// [`DiskError::Full`] when there is no room; part of `bytes` may have been written.
    /// [`DiskError::Failed`] otherwise.
    fn append(&mut self, file: &str, bytes: &[u8]) -> Result<(), DiskError>;

    /// Makes every write to `file` durable.
    ///
    /// # Errors
    /// [`DiskError::Full`] and [`DiskError::Failed`]. The writes since the last sync may or may not
    /// be lost then.
    fn sync(&mut self, file: &str) -> Result<(), DiskError>;

    /// Renames `from` to `to` atomically; replaces a file of that name. It is durable when this
    /// returns.
    ///
    /// # Errors
    /// [`DiskError::Failed`].
    fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError>;

    /// Removes `file`; durable when it returns.
    ///
    /// # Errors
    /// [`DiskError::Failed`].
    fn remove(&mut self, file: &str) -> Result<(), DiskError>;
}

/// Implements [`Disk`] for pointers to a disk.
macro_rules! forward {
    ($($pointer:ty),+) => {
        $(impl<D: Disk + ?Sized> Disk for $pointer {
            fn list(&mut self) -> Result<Vec<String>, DiskError> {
                (**self).list()
            }

            fn read(&mut self, file: &str) -> Result<Bytes, DiskError> {
                (**self).read(file)
            }

            fn read_at(
                &mut self,
                file: &str,
                offset: u64,
                length: usize,
            ) -> Result<Bytes, DiskError> {
                (**self).read_at(file, offset, length)
            }

            fn create(&mut self, file: &str, length: u64) -> Result<(), DiskError> {
                (**self).create(file, length)
            }

            fn write(&mut self, file: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
                (**self).write(file, offset, bytes)
            }

            fn write_last(
                &mut self,
                file: &str,
                offset: u64,
                bytes: &[u8],
            ) -> Result<(), DiskError> {
                (**self).write_last(file, offset, bytes)
            }

            fn append(&mut self, file: &str, bytes: &[u8]) -> Result<(), DiskError> {
                (**self).append(file, bytes)
            }

            fn sync(&mut self, file: &str) -> Result<(), DiskError> {
                (**self).sync(file)
            }

            fn rename(&mut self, from: &str, to: &str) -> Result<(), DiskError> {
                (**self).rename(from, to)
            }

            fn remove(&mut self, file: &str) -> Result<(), DiskError> {
                (**self).remove(file)
            }
        })+
    };
}

forward!(&mut D, Box<D>);

/// An operation of a [`Disk`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Operation {
    /// [`Disk::create`].
    Create,
    /// [`Disk::list`].
    List,
    /// [`Disk::read`].
    Read,
    /// [`Disk::remove`].
    Remove,
    /// [`Disk::rename`].
    Rename,
    /// [`Disk::sync`].
    Sync,
    /// [`Disk::write`].
    Write,
}

impl Operation {
    /// Returns whether the operation can change the disk.
    pub(super) fn changes_something(self) -> bool {
        match self {
            Self::Create | Self::Remove | Self::Rename | Self::Sync | Self::Write => true,
            Self::List | Self::Read => false,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Create => "create",
            Self::List => "list",
            Self::Read => "read",
            Self::Remove => "remove",
            Self::Rename => "rename",
            Self::Sync => "sync",
            Self::Write => "write",
        })
    }
}

/// The reason why a disk operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DiskError {
    /// The disk has no room for another file; nothing has changed.
    #[error("the disk is full")]
    Full,
    /// The operating system reported an error; the state of the disk is unknown.
    #[error("cannot {operation} {file}: {reason}")]
    Failed {
        /// The operation that failed.
        operation: Operation,
        /// The file of the operation; the directory itself for [`Operation::List`].
        file: String,
        /// The error message of the operating system.
        reason: String,
    },
}
