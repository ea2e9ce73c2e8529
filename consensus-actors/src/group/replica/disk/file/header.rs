//! The first sector of a file of rows in format 2, which says whose file it is.
//!
//! | bytes | content |
//! | --- | --- |
//! | 8 | `CXROWS02` |
//! | 64 | the beginning of the cluster's name, followed by zeros |
//! | 16 | the incarnation of the data directory |
//! | 8 | the id of the replica's files |
//! | 408 | the *body*, which belongs to `engine/chained_pages.rs` |
//! | 8 | the XXH3 of all bytes before it |
//!
//! Numbers are little-endian. A file in format 1 begins with eight zeros, and names no owner.

#![cfg_attr(not(feature = "disk"), allow(dead_code, reason = "only the engine writes headers"))]

use std::io;

use bytes::Buf;
use consensus_core::GroupId;
use twox_hash::XxHash3_64;

use super::RowError;
use crate::surroundings::disk::File;

/// A crash does not tear a sector.
pub(super) const SECTOR_BYTES: usize = 512;
pub(super) const BODY_BYTES: usize = 408;

const MAGIC: [u8; 8] = *b"CXROWS02";
const NAME_BYTES: usize = 64;

/// How often a read is tried before its error counts.
const READ_ATTEMPTS: usize = 3;

/// A data directory. Two clusters may have the same name, but never the same incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DirectoryId {
    cluster: [u8; NAME_BYTES],
    incarnation: u128,
}

/// The replica that a file belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) directory: DirectoryId,
    /// The id of the replica's files.
    pub(crate) storage: GroupId,
}

impl DirectoryId {
    pub(crate) fn new(cluster: &str, incarnation: u128) -> Self {
        let cluster = std::array::from_fn(|at| cluster.as_bytes().get(at).copied().unwrap_or(0));
        Self { cluster, incarnation }
    }
}

impl Owner {
    pub(super) fn header(&self, body: &[u8]) -> Vec<u8> {
        assert_eq!(body.len(), BODY_BYTES, "the header fills one sector");
        let mut sector = MAGIC.to_vec();
        sector.extend(self.directory.cluster);
        sector.extend(self.directory.incarnation.to_le_bytes());
        sector.extend(self.storage.0.to_le_bytes());
        sector.extend(body);
        sector.extend(XxHash3_64::oneshot(&sector).to_le_bytes());
        sector
    }

    /// Checks that a file is this owner's, and returns the body of its header. Returns `None` for a
    /// file in format 1.
    pub(super) fn read_body(&self, file: &dyn File) -> Result<Option<Vec<u8>>, RowError> {
        let mut sector = [0; SECTOR_BYTES];
        read_at(file, 0, &mut sector)?;
        if sector.starts_with(&[0; MAGIC.len()]) {
            return Ok(None);
        }
        let (content, mut checksum) = sector.split_at(SECTOR_BYTES - size_of::<u64>());
        if !content.starts_with(b"CXROWS") || XxHash3_64::oneshot(content) != checksum.get_u64_le()
        {
            return Err(RowError::Damaged("its header does not match its checksum".to_owned()));
        }
        let Some(mut rest) = content.strip_prefix(&MAGIC) else {
            return Err(RowError::OtherRelease("its format is unknown".to_owned()));
        };
        let mut cluster = [0; NAME_BYTES];
        rest.copy_to_slice(&mut cluster);
        let directory = DirectoryId { cluster, incarnation: rest.get_u128_le() };
        let storage = GroupId(rest.get_u64_le());
        if (Self { directory, storage }) == *self {
            return Ok(Some(rest.to_vec()));
        }
        let owner = if directory == self.directory {
            format!("the replica in rows/{:016x}", storage.0)
        } else {
            let name = String::from_utf8_lossy(&cluster);
            format!("another data directory, of a cluster named {:?}", name.trim_end_matches('\0'))
        };
        Err(RowError::Foreign(format!("{owner}; mount the right volume, or move that file away")))
    }
}

/// Reads from a file of rows. An error of the disk says nothing about the file's content.
pub(super) fn read_at(file: &dyn File, offset: u64, buffer: &mut [u8]) -> Result<(), RowError> {
    let mut result = file.read_at(offset, buffer);
    for _ in 1..READ_ATTEMPTS {
        result = result.or_else(|_| file.read_at(offset, buffer));
    }
    result.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => RowError::Damaged("it is too short".to_owned()),
        _ => RowError::Unreadable(error.to_string()),
    })
}
