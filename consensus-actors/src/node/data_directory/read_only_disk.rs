//! A directory that is only read. Opening a journal or a snapshot store removes what a crash has
//! left unfinished; here these changes are dropped.

use bytes::Bytes;
use consensus_core::journal::{Disk, DiskError, Operation};

use crate::{
    storage::journal::{disk_error, list_files},
    surroundings::{DiskPath, disk::Open},
};

pub(crate) struct ReadOnlyDisk(pub(crate) DiskPath);

impl Disk for ReadOnlyDisk {
    fn list(&mut self) -> Result<Vec<String>, DiskError> {
        list_files(&self.0).map_err(disk_error(Operation::List, "."))
    }

    fn read(&mut self, file: &str) -> Result<Bytes, DiskError> {
        self.0.join(file).read().map(Bytes::from).map_err(disk_error(Operation::Read, file))
    }

    fn read_at(&mut self, file: &str, offset: u64, length: usize) -> Result<Bytes, DiskError> {
        let mut bytes = vec![0; length];
        let opened =
            self.0.join(file).open(Open::Read).map_err(disk_error(Operation::Read, file))?;
        opened.read_at(offset, &mut bytes).map_err(disk_error(Operation::Read, file))?;
        Ok(bytes.into())
    }

    fn create(&mut self, _: &str, _: u64) -> Result<(), DiskError> {
        Ok(())
    }

    fn write(&mut self, _: &str, _: u64, _: &[u8]) -> Result<(), DiskError> {
        Ok(())
    }

    fn append(&mut self, _: &str, _: &[u8]) -> Result<(), DiskError> {
        Ok(())
    }

    fn sync(&mut self, _: &str) -> Result<(), DiskError> {
        Ok(())
    }

    fn rename(&mut self, _: &str, _: &str) -> Result<(), DiskError> {
        Ok(())
    }

    fn remove(&mut self, _: &str) -> Result<(), DiskError> {
        Ok(())
    }
}
