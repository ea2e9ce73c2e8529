//! Format 2, in which the header vouches for every page. So a page from an earlier commit or from
//! another file is noticed, even if its checksum has come with it.
//!
//! The body of the header (`header.rs`) has the number of pages, the root of the checksums
//! (`checksum_tree.rs`), and redb's own header. It is written only in a sync, after all that it
//! refers to is durable. Between syncs, redb writes only pages that its last commit does not use.

use std::sync::{Arc, Mutex};

use bytes::Buf;

use super::{
    RowError,
    checked_pages::{Pages, REDB_HEADER_BYTES, checksum, full_or_unwritable, unwritable, verify},
    checksum_tree::{ChecksumTree, NO_NODE, page_offset},
};
use crate::{
    base::sync::lock,
    group::replica::disk::file::header::{Owner, read_at},
    surroundings::disk::File,
};

pub(super) struct ChainedPages {
    file: Arc<dyn File>,
    owner: Owner,
    /// Readers need this lock, so it is not held during a sync.
    tree: Mutex<ChecksumTree>,
    /// This one is, so that only one sync runs at a time.
    header: Mutex<Header>,
}

struct Header {
    /// The pages that redb believes to have. The file ends after the last one that was written.
    count: u64,
    of_redb: [u8; REDB_HEADER_BYTES],
}

impl Header {
    fn write(&self, file: &dyn File, owner: &Owner, root: u64) -> Result<(), RowError> {
        let body = [&self.count.to_le_bytes()[..], &root.to_le_bytes(), &self.of_redb].concat();
        file.write_at(0, &owner.header(&body)).map_err(full_or_unwritable)
    }
}

impl ChainedPages {
    /// Gives an empty file its first header.
    pub(super) fn prepare(file: &dyn File, owner: &Owner) -> Result<(), RowError> {
        Header { count: 0, of_redb: [0; REDB_HEADER_BYTES] }.write(file, owner, NO_NODE)
    }

    pub(super) fn open(
        file: Arc<dyn File>,
        owner: Owner,
        mut body: &[u8],
    ) -> Result<Self, RowError> {
        // The last process may have died before it synced this header. The nodes of the header
        // before it are about to be overwritten.
        file.sync().map_err(unwritable)?;
        let count = body.get_u64_le();
        let tree = ChecksumTree::new(Arc::clone(&file), body.get_u64_le());
        let of_redb = body.try_into().expect("the body has a fixed length");
        Ok(Self {
            file,
            owner,
            tree: Mutex::new(tree),
            header: Mutex::new(Header { count, of_redb }),
        })
    }
}

impl Pages for ChainedPages {
    fn count(&self) -> Result<u64, RowError> {
        Ok(lock(&self.header).count)
    }

    fn set_count(&self, count: u64) -> Result<(), RowError> {
        lock(&self.header).count = count;
        Ok(())
    }

    fn read_header(&self, buffer: &mut [u8]) -> Result<(), RowError> {
        buffer.copy_from_slice(&lock(&self.header).of_redb[..buffer.len()]);
        Ok(())
    }

    fn write_header(&self, bytes: &[u8]) -> Result<(), RowError> {
        lock(&self.header).of_redb[..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn read(&self, number: u64, page: &mut [u8]) -> Result<(), RowError> {
        let expected = lock(&self.tree).checksum_of(number)?;
        read_at(&*self.file, page_offset(number), page)?;
        verify(number, page, expected)
    }

    fn write(&self, number: u64, page: &[u8]) -> Result<(), RowError> {
        // In a commit that exceeds its cache, redb writes most pages twice with the same content.
        let checksum = checksum(number, page);
        let is_new = lock(&self.tree).set_checksum(number, checksum)?;
        if is_new {
            self.file.write_at(page_offset(number), page).map_err(full_or_unwritable)?;
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), RowError> {
        let header = lock(&self.header);
        let has_new_pages = lock(&self.tree).flush()?;
        if has_new_pages {
            self.file.sync().map_err(unwritable)?;
        }
        let root = lock(&self.tree).root();
        header.write(&*self.file, &self.owner, root)?;
        self.file.sync().map_err(unwritable)
    }
}
