//! The manifest of a snapshot, and the verification of its chunks.

use bytes::Bytes;
use twox_hash::XxHash3_64;

use super::{Cut, SnapshotId};
use crate::{
    base::{
        codec::{Decode, DecodeError, Encode, put_u32, put_u64, take_u32, take_u64},
        time::WallTime,
    },
    contract::{log::Index, process::GroupId},
};

/// The first bytes of a manifest.
const MAGIC: u64 = u64::from_le_bytes(*b"rsnapsht");
/// The version of the format. Magic and version have the same offsets in every version.
const VERSION: u32 = 1;

/// The maximum length of a chunk. With its headers it is much smaller than a frame of the
/// transport.
pub const CHUNK_BYTES_MAX: usize = 1 << 20;

/// The maximum number of chunks in a snapshot. This allows 256 GiB, with a manifest that still fits
/// into a frame.
const CHUNKS_MAX: usize = 1 << 18;

/// The manifest of a snapshot: its group, its point of the log, and a checksum of each chunk of its
/// body.
///
/// All chunks are verified against the manifest. The checksum at its end is the digest of the
/// snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// The group.
    pub group: GroupId,
    /// The point of the log up to which the snapshot contains the state.
    pub cut: Cut,
    /// The time in the log at that point.
    pub at: WallTime,
    /// The length of the body in bytes.
    pub length: u64,
    /// The length of each chunk except the last one, in bytes.
    pub chunk_bytes: usize,
    /// The sum of each chunk.
    pub(super) sums: Vec<u64>,
}

impl Manifest {
    /// Creates the manifest of a snapshot without a body, for a replica that stores no commands.
    pub(crate) fn without_body(group: GroupId, cut: Cut) -> Self {
        let at = WallTime::default();
        let chunk_bytes = CHUNK_BYTES_MAX;
        Self { group, cut, at, length: 0, chunk_bytes, sums: Vec::new() }
    }

    /// Returns whether there is a body. The body of a state is never empty.
    pub fn has_body(&self) -> bool {
        self.length > 0
    }

    /// Returns the identity of the snapshot. Two snapshots with the same identity have the same
    /// content.
    pub fn id(&self) -> SnapshotId {
        let mut bytes = Vec::new();
        self.put(&mut bytes);
        let Cut { index, term, .. } = self.cut;
        SnapshotId { index, term, digest: XxHash3_64::oneshot(&bytes) }
    }

    /// Returns the number of parts in which the snapshot is sent: the manifest, then each chunk.
    pub fn parts(&self) -> u32 {
        self.sums.len() as u32 + 1
    }

    /// Returns the offset and the length of a chunk; `None` after the last one. `chunk` counts from
    /// 0.
    pub(super) fn extent(&self, chunk: usize) -> Option<(u64, usize)> {
        self.sums.get(chunk)?;
        let start = chunk as u64 * self.chunk_bytes as u64;
        let rest = usize::try_from(self.length - start).unwrap_or(usize::MAX);
        Some((start, rest.min(self.chunk_bytes)))
    }

    /// Returns whether `bytes` are the content of this chunk.
    pub(super) fn verifies(&self, chunk: usize, bytes: &[u8]) -> bool {
        let length = self.extent(chunk).map(|(_, length)| length);
        let sum = sum(self.group, &self.cut, chunk, bytes);
        length == Some(bytes.len()) && self.sums.get(chunk) == Some(&sum)
    }

    fn put(&self, out: &mut Vec<u8>) {
        put_u64(out, MAGIC);
        put_u32(out, VERSION);
        put_u64(out, self.group.0);
        self.cut.encode(out);
        put_u64(out, self.at.0);
        put_u64(out, self.length);
        put_u32(out, self.chunk_bytes as u32);
        put_u32(out, self.sums.len() as u32);
        for sum in &self.sums {
            put_u64(out, *sum);
        }
    }
}

/// Returns the checksum of a chunk. It is valid only for this group, point of the log and position.
pub(super) fn sum(group: GroupId, cut: &Cut, chunk: usize, bytes: &[u8]) -> u64 {
    let mut place = Vec::with_capacity(32);
    for number in [group.0, cut.index.0, cut.term, chunk as u64] {
        put_u64(&mut place, number);
    }
    XxHash3_64::oneshot_with_seed(XxHash3_64::oneshot(&place), bytes)
}

impl Encode for Manifest {
    fn encode(&self, out: &mut Vec<u8>) {
        self.put(out);
        put_u64(out, self.id().digest);
    }
}

impl Decode for Manifest {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        if take_u64(input)? != MAGIC {
            return Err(DecodeError::Invalid("start of a snapshot's manifest"));
        }
        if take_u32(input)? != VERSION {
            return Err(DecodeError::Invalid("version of a snapshot"));
        }
        let group = GroupId(take_u64(input)?);
        let cut = Cut::decode(input)?;
        let at = WallTime(take_u64(input)?);
        let length = take_u64(input)?;
        let chunk_bytes = take_u32(input)? as usize;
        let count = take_u32(input)? as usize;
        if !(1..=CHUNK_BYTES_MAX).contains(&chunk_bytes)
            || count > CHUNKS_MAX
            || count as u64 != length.div_ceil(chunk_bytes as u64)
        {
            return Err(DecodeError::Invalid("length of a snapshot"));
        }
        if cut.index == Index::ZERO || cut.term == 0 || cut.membership.is_empty() {
            return Err(DecodeError::Invalid("point of a snapshot"));
        }
        if input.len() / 8 < count {
            return Err(DecodeError::Truncated);
        }
        let sums = (0..count).map(|_| take_u64(input)).collect::<Result<_, _>>()?;
        let manifest = Self { group, cut, at, length, chunk_bytes, sums };
        if take_u64(input)? != manifest.id().digest {
            return Err(DecodeError::Invalid("sum of a snapshot's manifest"));
        }
        Ok(manifest)
    }
}

/// Returns whether a body of `length` bytes would have too many chunks.
pub(super) fn is_too_long(length: u64, chunk_bytes: usize) -> bool {
    length.div_ceil(chunk_bytes.max(1) as u64) > CHUNKS_MAX as u64
}
