//! The file as redb sees it. Every read is verified, which redb itself does not do.

use std::{fmt, io};

use redb::{BackendError, StorageBackend};
use twox_hash::XxHash3_64;

use super::{RowError, database::FirstError};
use crate::storage::journal::is_full;

pub(super) const PAGE_BYTES: usize = 4 << 10;
pub(super) const CHECKSUM_BYTES: usize = size_of::<u64>();

/// The room for redb's header, which has 320 bytes. It stands for page 0.
pub(super) const REDB_HEADER_BYTES: usize = 392;

/// Stores the pages of redb with their checksums, in one format.
pub(super) trait Pages: Send + Sync {
    fn count(&self) -> Result<u64, RowError>;
    fn set_count(&self, count: u64) -> Result<(), RowError>;
    fn read_header(&self, buffer: &mut [u8]) -> Result<(), RowError>;
    fn write_header(&self, bytes: &[u8]) -> Result<(), RowError>;
    fn read(&self, number: u64, page: &mut [u8]) -> Result<(), RowError>;
    fn write(&self, number: u64, page: &[u8]) -> Result<(), RowError>;
    fn sync(&self) -> Result<(), RowError>;
}

pub(super) struct CheckedPages {
    pub(super) pages: Box<dyn Pages>,
    pub(super) first_error: FirstError,
}

impl CheckedPages {
    /// Uses the file, and records an error. After any error, the file is left alone.
    fn access<T>(
        &self,
        operation: impl FnOnce() -> Result<T, RowError>,
    ) -> Result<T, BackendError> {
        let result = self.first_error.check().and_then(|()| operation());
        result.map_err(|error| io::Error::other(self.first_error.record(error)).into())
    }
}

impl StorageBackend for CheckedPages {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.access(|| self.pages.count())? * PAGE_BYTES as u64)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.access(|| self.pages.set_count(length.div_ceil(PAGE_BYTES as u64)))
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), BackendError> {
        self.access(|| {
            if is_header(offset, buffer) {
                return self.pages.read_header(buffer);
            }
            let numbers = first_page(offset, buffer.len())?..;
            let mut pages = numbers.zip(buffer.chunks_mut(PAGE_BYTES));
            pages.try_for_each(|(number, page)| self.pages.read(number, page))
        })
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), BackendError> {
        self.access(|| {
            if is_header(offset, bytes) {
                return self.pages.write_header(bytes);
            }
            let numbers = first_page(offset, bytes.len())?..;
            let mut pages = numbers.zip(bytes.chunks(PAGE_BYTES));
            pages.try_for_each(|(number, page)| self.pages.write(number, page))
        })
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.access(|| self.pages.sync())
    }
}

impl fmt::Debug for CheckedPages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckedPages").finish_non_exhaustive()
    }
}

fn is_header(offset: u64, bytes: &[u8]) -> bool {
    offset == 0 && bytes.len() <= REDB_HEADER_BYTES
}

/// Returns the number of the page at which a read or a write of whole pages begins.
fn first_page(offset: u64, length: usize) -> Result<u64, RowError> {
    let are_whole_pages =
        offset.is_multiple_of(PAGE_BYTES as u64) && length.is_multiple_of(PAGE_BYTES);
    if offset == 0 || !are_whole_pages {
        return Err(RowError::Damaged(format!("{length} bytes at {offset} are not whole pages")));
    }
    Ok(offset / PAGE_BYTES as u64)
}

/// The number is the seed, so a page that was written to the wrong place is noticed too.
pub(super) fn checksum(number: u64, page: &[u8]) -> u64 {
    XxHash3_64::oneshot_with_seed(number, page)
}

pub(super) fn verify(number: u64, page: &[u8], expected: u64) -> Result<(), RowError> {
    if checksum(number, page) != expected {
        return Err(RowError::Damaged(format!("page {number} does not match its checksum")));
    }
    Ok(())
}

/// After a failed sync, even a full disk is fatal: the kernel may have dropped what it had to write.
pub(super) fn unwritable(error: io::Error) -> RowError {
    RowError::Unwritable(error.to_string())
}

pub(super) fn full_or_unwritable(error: io::Error) -> RowError {
    if is_full(&error) { RowError::Full } else { unwritable(error) }
}
