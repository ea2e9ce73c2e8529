//! The errors of opening and writing a journal.

use super::{DiskError, JournalId};
use crate::contract::process::{GroupId, Token};

/// The reason why the journal refuses a call.
///
/// All but [`Full`](Self::Full), [`Failed`](Self::Failed) and [`TooLarge`](Self::TooLarge) come
/// from [`Journal::open`](super::Journal::open): the disk holds something that this journal did not
/// write. The journal leaves the disk unchanged then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JournalError {
    /// Bytes changed after they were durable. Peers may rely on these records, which cannot be
    /// trusted any more.
    #[error(
        "{file} was changed at byte {offset} after it was written: {reason}; restore this node \
         from its peers as a new member, and never delete the file by hand"
    )]
    Corrupt {
        /// The segment.
        file: String,
        /// The offset of the batch or header that was changed.
        offset: u64,
        /// The check that failed.
        reason: &'static str,
    },
    /// The disk failed, in this call or an earlier one; nothing is written until the node restarts.
    #[error(
        "the disk failed, and the journal has stopped: {0}; repair the disk, then restart the \
         node"
    )]
    Failed(#[source] DiskError),
    /// The segment belongs to another journal.
    #[error(
        "{file} belongs to journal {found}, not to {expected}; restore each node's own data \
         directory"
    )]
    Foreign {
        /// The segment.
        file: String,
        /// The journal to which the segment belongs.
        found: JournalId,
        /// The journal that was opened.
        expected: JournalId,
    },
    /// No room for another segment. Staged records stay staged, and the next commit tries again.
    #[error("the disk is full; staged records are written when there is free space")]
    Full,
    /// Records of a group are missing between two existing ones.
    #[error(
        "record {} of group {group:?} is missing: {file} continues with record {}; restore this \
         node from its peers as a new member, and never delete the file by hand",
        .expected.0, .found.0
    )]
    Gap {
        /// The segment with the record that does not follow the previous one.
        file: String,
        /// The group.
        group: GroupId,
        /// The expected record.
        expected: Token,
        /// The record that was found.
        found: Token,
    },
    /// The segment has the name of another segment of the same journal.
    #[error(
        "{file} has the wrong name: it is segment {number:016x}; rename each segment to its own \
         number"
    )]
    Misnamed {
        /// The segment.
        file: String,
        /// The real number of the segment.
        number: u64,
    },
    /// A segment is missing between two existing ones.
    #[error("{file} is missing; put it back, or restore this node from its peers as a new member")]
    Missing {
        /// The missing segment.
        file: String,
    },
    /// A record of a group occurs twice, or after a newer one.
    #[error(
        "record {} of group {group:?} is repeated in {file}; expected record {}; restore this node \
         from its peers as a new member, and never delete the file by hand",
        .found.0, .expected.0
    )]
    Repeated {
        /// The segment with the record that does not follow the previous one.
        file: String,
        /// The group.
        group: GroupId,
        /// The expected record.
        expected: Token,
        /// The record that was found.
        found: Token,
    },
    /// The newest segment lacks its end or its header. Both were durable before any batch was
    /// written to it, so confirmed batches may be lost.
    #[error(
        "{file} was shortened or emptied, so confirmed records may be lost; restore this node \
         from its peers as a new member, and never delete the file by hand"
    )]
    Shortened {
        /// The segment.
        file: String,
    },
    /// The record is too long for a segment; nothing was staged.
    #[error("a record of {length} bytes is too large for the journal, which takes {limit} at most")]
    TooLarge {
        /// The length of the payload.
        length: usize,
        /// The maximum length of a payload,
        /// [`Config::payload_bytes_max`](super::Config::payload_bytes_max).
        limit: usize,
    },
    /// The file is not a segment of any journal.
    #[error("{file} is not a journal segment; move it out of the journal's directory")]
    UnknownFormat {
        /// The file.
        file: String,
    },
    /// The segment was written by another version of this program.
    #[error("{file} has format version {version}, and this program reads version {known} only")]
    UnknownVersion {
        /// The segment.
        file: String,
        /// The format version of the segment.
        version: u32,
        /// The format version that this program reads and writes.
        known: u32,
    },
}

impl From<DiskError> for JournalError {
    fn from(error: DiskError) -> Self {
        match error {
            DiskError::Full => Self::Full,
            DiskError::Failed { .. } => Self::Failed(error),
        }
    }
}
