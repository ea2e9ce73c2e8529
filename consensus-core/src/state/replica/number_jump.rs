//! The numbers of a group that is new in a restored cluster.
//!
//! The old cluster may have had a group of the same name, which was created after the backup. Other
//! systems remember its fencing tokens. A restored group begins at the time of the restore in
//! microseconds. A new group cannot, since its first members need not know of the restore. So it
//! begins at zero, and an entry lets its numbers jump to the time in the log.

use bytes::Bytes;

use super::{AnyState, Rejection, Replica, Reply};
use crate::{
    base::codec::{DecodeError, put_u64, take_u8, take_u64},
    state::reply::encode_reply,
};

/// A time in the year 2001, in microseconds. No log that began at zero reaches this index.
const JUMPED_INDEX_MIN: u64 = 1_000_000_000_000_000;

/// Precedes the offset in a snapshot. Nothing else at that place begins with this byte.
const OFFSET_MARK: u8 = 0xc0;

impl<S: AnyState + ?Sized> Replica<S> {
    /// Returns whether the group's numbers count from zero, and not from a time.
    pub(crate) fn counts_from_zero(&self) -> bool {
        self.seen_index().0 < JUMPED_INDEX_MIN
    }

    /// Raises the revisions, and the index that commands see, to the time in microseconds. Only the
    /// first such entry has an effect.
    pub(super) fn jump_numbers(&mut self) -> Reply {
        // Only a faulty replica sends it so early. A snapshot could not keep its result.
        if !self.versions.jumps_numbers() {
            return Err(Rejection::Malformed);
        }
        if self.counts_from_zero() {
            let first = self.now.0.saturating_mul(1_000).max(JUMPED_INDEX_MIN);
            self.index_offset = first - self.applied.0;
            self.tables.effects.numbers.counter = self.tables.effects.counter().max(first);
        }
        encode_reply(&mut self.local.scratch, &(), true)
    }

    pub(super) fn put_index_offset(&self, out: &mut Vec<u8>) {
        if self.index_offset > 0 {
            out.push(OFFSET_MARK);
            put_u64(out, self.index_offset);
        }
    }

    /// Reads what [`Self::put_index_offset`] wrote.
    pub(super) fn take_index_offset(&mut self, input: &mut Bytes) -> Result<(), DecodeError> {
        if input.first() == Some(&OFFSET_MARK) {
            take_u8(input)?;
            self.index_offset = take_u64(input)?;
        }
        Ok(())
    }
}
