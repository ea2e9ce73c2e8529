//! The file as redb sees it. Every read is verified, which redb itself does not do.
//!
//! ```text
//! file     extent, extent, ..
//! extent   a page with 512 checksums, then up to 512 pages of redb
//! ```
//!
//! A checksum is the XXH3 of its page, seeded with the page's number. So a page that was written to
//! the wrong place is noticed too.
//!
//! redb writes only pages that its last commit does not use, so it does no harm if a crash keeps a
//! page and loses its checksum. The exception is the header at the start of page 0, which is
//! overwritten in place. Its checksum is therefore in the same sector, which a crash does not tear.

use std::{fmt, io, sync::Arc};

use redb::{BackendError, StorageBackend};
use twox_hash::XxHash3_64;

use super::{FirstError, RowError};
use crate::{storage::journal::is_full, surroundings::disk::File};

const PAGE_BYTES: usize = 4 << 10;
const SECTOR_BYTES: usize = 512;
const CHECKSUM_BYTES: usize = 8;

/// The pages of redb in one extent.
const EXTENT_PAGES: u64 = (PAGE_BYTES / CHECKSUM_BYTES) as u64;

/// The room for redb's header, which has 320 bytes.
const HEADER_BYTES: usize = SECTOR_BYTES - CHECKSUM_BYTES;

pub(super) struct CheckedPages {
    file: Arc<dyn File>,
    first_error: FirstError,
}

impl CheckedPages {
    pub(super) fn new(file: Arc<dyn File>, first_error: FirstError) -> Self {
        Self { file, first_error }
    }

    fn read_header(&self, buffer: &mut [u8]) -> io::Result<()> {
        let mut sector = [0; SECTOR_BYTES];
        self.file.read_at(page_offset(0), &mut sector)?;
        let (header, stored_checksum) = sector.split_at(HEADER_BYTES);
        verify(0, header, stored_checksum)?;
        buffer.copy_from_slice(&header[..buffer.len()]);
        Ok(())
    }

    fn write_header(&self, bytes: &[u8]) -> io::Result<()> {
        let mut sector = bytes.to_vec();
        sector.resize(HEADER_BYTES, 0);
        sector.extend(checksum(0, &sector));
        self.file.write_at(page_offset(0), &sector)
    }

    fn read_pages(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        for (number, page) in
            (first_page(offset, buffer.len())?..).zip(buffer.chunks_mut(PAGE_BYTES))
        {
            let mut stored_checksum = [0; CHECKSUM_BYTES];
            self.file.read_at(checksum_offset(number), &mut stored_checksum)?;
            self.file.read_at(page_offset(number), page)?;
            verify(number, page, &stored_checksum)?;
        }
        Ok(())
    }

    fn write_pages(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        for (number, page) in (first_page(offset, bytes.len())?..).zip(bytes.chunks(PAGE_BYTES)) {
            self.file.write_at(page_offset(number), page)?;
            self.file.write_at(checksum_offset(number), &checksum(number, page))?;
        }
        Ok(())
    }

    /// Uses the file, and records what an error means. After any error, the file is left alone.
    fn access<T>(
        &self,
        meaning: fn(io::Error) -> RowError,
        operation: impl FnOnce() -> io::Result<T>,
    ) -> Result<T, BackendError> {
        let result = self.first_error.check().and_then(|()| operation().map_err(meaning));
        result.map_err(|error| io::Error::other(self.first_error.record(error)).into())
    }
}

impl StorageBackend for CheckedPages {
    fn len(&self) -> Result<u64, BackendError> {
        let all_pages = self.access(damaged, || self.file.length())? / PAGE_BYTES as u64;
        let extents = all_pages.div_ceil(EXTENT_PAGES + 1);
        Ok((all_pages - extents) * PAGE_BYTES as u64)
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let pages = length.div_ceil(PAGE_BYTES as u64);
        let extents = pages.div_ceil(EXTENT_PAGES);
        self.access(full_or_unwritable, || {
            self.file.set_length((pages + extents) * PAGE_BYTES as u64)
        })
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<(), BackendError> {
        self.access(damaged, || {
            if is_header(offset, buffer) {
                self.read_header(buffer)
            } else {
                self.read_pages(offset, buffer)
            }
        })
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> Result<(), BackendError> {
        self.access(full_or_unwritable, || {
            if is_header(offset, bytes) {
                self.write_header(bytes)
            } else {
                self.write_pages(offset, bytes)
            }
        })
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        // Even a full disk is fatal here, since the kernel may have dropped what it could not write.
        self.access(unwritable, || self.file.sync())
    }
}

impl fmt::Debug for CheckedPages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckedPages").finish_non_exhaustive()
    }
}

fn is_header(offset: u64, bytes: &[u8]) -> bool {
    offset == 0 && bytes.len() <= HEADER_BYTES
}

/// Returns the number of the page at which a read or a write of whole pages begins.
fn first_page(offset: u64, length: usize) -> io::Result<u64> {
    let are_whole_pages =
        offset.is_multiple_of(PAGE_BYTES as u64) && length.is_multiple_of(PAGE_BYTES);
    if offset == 0 || !are_whole_pages {
        return Err(io::Error::other(format!("{length} bytes at {offset} are not whole pages")));
    }
    Ok(offset / PAGE_BYTES as u64)
}

fn extent_offset(page: u64) -> u64 {
    page / EXTENT_PAGES * (EXTENT_PAGES + 1) * PAGE_BYTES as u64
}

fn page_offset(page: u64) -> u64 {
    extent_offset(page) + (1 + page % EXTENT_PAGES) * PAGE_BYTES as u64
}

fn checksum_offset(page: u64) -> u64 {
    extent_offset(page) + page % EXTENT_PAGES * CHECKSUM_BYTES as u64
}

fn checksum(page: u64, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    XxHash3_64::oneshot_with_seed(page, bytes).to_le_bytes()
}

fn verify(page: u64, bytes: &[u8], stored_checksum: &[u8]) -> io::Result<()> {
    if checksum(page, bytes) != stored_checksum {
        return Err(io::Error::other(format!("page {page} does not match its checksum")));
    }
    Ok(())
}

fn damaged(error: io::Error) -> RowError {
    RowError::Damaged(error.to_string())
}

fn unwritable(error: io::Error) -> RowError {
    RowError::Unwritable(error.to_string())
}

fn full_or_unwritable(error: io::Error) -> RowError {
    if is_full(&error) { RowError::Full } else { unwritable(error) }
}
