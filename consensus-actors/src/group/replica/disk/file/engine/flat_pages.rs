//! Format 1, in which release 0.1.3 has written its files. They keep it until they are rewritten.
//!
//! ```text
//! file     extent, extent, ..
//! extent   a page with 512 checksums, then up to 512 pages of redb
//! ```
//!
//! This format does not notice if a page is outdated together with its checksum.
//!
//! redb writes only pages that its last commit does not use, so it does no harm if a crash keeps a
//! page and loses its checksum. The exception is the header at the start of page 0, which is
//! overwritten in place. Its checksum is therefore in the same sector, which a crash does not tear.

use std::sync::Arc;

use super::{
    RowError,
    checked_pages::{
        CHECKSUM_BYTES, PAGE_BYTES, Pages, checksum, full_or_unwritable, unwritable, verify,
    },
};
use crate::{
    group::replica::disk::file::header::{SECTOR_BYTES, read_at},
    surroundings::disk::File,
};

/// The pages of redb in one extent.
const EXTENT_PAGES: u64 = (PAGE_BYTES / CHECKSUM_BYTES) as u64;

/// The room for redb's header, which has 320 bytes.
const HEADER_BYTES: usize = SECTOR_BYTES - CHECKSUM_BYTES;

pub(super) struct FlatPages(pub(super) Arc<dyn File>);

impl FlatPages {
    fn read_checksum(&self, offset: u64) -> Result<u64, RowError> {
        let mut bytes = [0; CHECKSUM_BYTES];
        read_at(&*self.0, offset, &mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }
}

impl Pages for FlatPages {
    fn count(&self) -> Result<u64, RowError> {
        let length = self.0.length().map_err(|error| RowError::Unreadable(error.to_string()))?;
        let all_pages = length / PAGE_BYTES as u64;
        let extents = all_pages.div_ceil(EXTENT_PAGES + 1);
        Ok(all_pages - extents)
    }

    fn set_count(&self, count: u64) -> Result<(), RowError> {
        let extents = count.div_ceil(EXTENT_PAGES);
        self.0.set_length((count + extents) * PAGE_BYTES as u64).map_err(full_or_unwritable)
    }

    fn read_header(&self, buffer: &mut [u8]) -> Result<(), RowError> {
        let mut header = [0; HEADER_BYTES];
        read_at(&*self.0, page_offset(0), &mut header)?;
        buffer.copy_from_slice(&header[..buffer.len()]);
        verify(0, &header, self.read_checksum(page_offset(0) + HEADER_BYTES as u64)?)
    }

    fn write_header(&self, bytes: &[u8]) -> Result<(), RowError> {
        let mut sector = bytes.to_vec();
        sector.resize(HEADER_BYTES, 0);
        sector.extend(checksum(0, &sector).to_le_bytes());
        self.0.write_at(page_offset(0), &sector).map_err(full_or_unwritable)
    }

    fn read(&self, number: u64, page: &mut [u8]) -> Result<(), RowError> {
        read_at(&*self.0, page_offset(number), page)?;
        verify(number, page, self.read_checksum(checksum_offset(number))?)
    }

    fn write(&self, number: u64, page: &[u8]) -> Result<(), RowError> {
        self.0.write_at(page_offset(number), page).map_err(full_or_unwritable)?;
        let checksum = checksum(number, page).to_le_bytes();
        self.0.write_at(checksum_offset(number), &checksum).map_err(full_or_unwritable)
    }

    fn sync(&self) -> Result<(), RowError> {
        self.0.sync().map_err(unwritable)
    }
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
