//! The interface to the place where an archive is kept, and its implementation by a directory.

use std::{io, sync::Arc};

use crate::surroundings::{DiskPath, Platform, disk::Open};

/// Keeps objects under names with slashes. All methods may block.
pub(crate) trait Store: Send + Sync {
    /// Stores an object durably. A reader finds either all of it or nothing.
    fn put(&self, name: &str, content: &[u8]) -> io::Result<()>;

    /// Fails with [`io::ErrorKind::NotFound`] only if the object does not exist.
    fn get(&self, name: &str) -> io::Result<Vec<u8>>;

    /// Returns the names of the objects and folders in a folder, which need not exist.
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;

    /// Returns the name and the length of each object in a folder.
    fn lengths(&self, folder: &str) -> io::Result<Vec<(String, u64)>>;

    /// Removes a folder with all that is in it.
    fn remove(&self, folder: &str) -> io::Result<()>;
}

pub(crate) struct Directory {
    pub(crate) root: DiskPath,
    pub(crate) platform: Arc<dyn Platform>,
}

impl Store for Directory {
    fn put(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let path = self.root.join(name);
        let folder = path.parent();
        folder.create_directory()?;
        let draft = folder.join(format!("{:016x}.part", self.platform.random()?));
        let written = draft.open(Open::Create).and_then(|file| {
            file.write_at(0, content)?;
            file.sync()?;
            draft.rename_to(&path)
        });
        if written.is_err() {
            draft.remove().ok();
        }
        written?;
        folder.sync_directory()
    }

    fn get(&self, name: &str) -> io::Result<Vec<u8>> {
        self.root.join(name).read()
    }

    fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        match self.root.join(folder).list() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed,
        }
    }

    fn lengths(&self, folder: &str) -> io::Result<Vec<(String, u64)>> {
        let mut lengths = Vec::new();
        for name in self.list(folder)? {
            match self.root.join(folder).join(&name).open(Open::Read) {
                // A draft has been renamed meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                file => lengths.push((name, file?.length()?)),
            }
        }
        Ok(lengths)
    }

    fn remove(&self, folder: &str) -> io::Result<()> {
        let path = self.root.join(folder);
        path.remove_if_present()?;
        path.parent().sync_directory()
    }
}
