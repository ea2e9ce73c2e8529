//! The answers of a follower that receives a snapshot.

use bytes::Bytes;

use crate::{
    codec::{Decode, DecodeError, Encode, put_u32, put_u64, take_u8, take_u32, take_u64},
    log::Index,
    snapshot::SnapshotId,
};

/// More parts than any snapshot has. As the next part, it means that the follower needs none.
pub(super) const ALL_PARTS: u32 = u32::MAX;

/// The result of receiving parts of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotResult {
    /// The parts before `next` are stored and verified.
    Stored {
        /// The id of the snapshot.
        snapshot: SnapshotId,
        /// The next part that the follower needs. Larger than the last part if it needs none.
        next: u32,
    },
    /// The follower's own snapshot is damaged, and it needs another one.
    Wanted {
        /// The snapshot must cover at least this index.
        index: Index,
    },
}

impl Encode for SnapshotResult {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Stored { snapshot, next } => {
                out.push(0);
                snapshot.encode(out);
                put_u32(out, *next);
            }
            Self::Wanted { index } => {
                out.push(1);
                put_u64(out, index.0);
            }
        }
    }
}

impl Decode for SnapshotResult {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            0 => Ok(Self::Stored { snapshot: SnapshotId::decode(input)?, next: take_u32(input)? }),
            1 => Ok(Self::Wanted { index: Index(take_u64(input)?) }),
            tag => Err(DecodeError::UnknownTag { what: "answer to a snapshot", tag }),
        }
    }
}
