//! Snapshots: the state of a replica at a point of its log, which replaces the log up to that
//! point.
//!
//! The consensus protocol decides when a snapshot is [taken](Order::Take), sent and installed. The
//! replica determines its content ([`Replica::save`](crate::replica::Replica::save)). This module
//! stores snapshots, splits them into parts and verifies them. It uses the journal's
//! [`Disk`](crate::journal::Disk), so that the simulator and the actors run the same code.
//!
//! # Layout
//!
//! Each group has its own directory. A snapshot consists of two files, named after its index, term
//! and digest:
//!
//! ```text
//! ....snapshot    the body, as the replica wrote it
//! ....manifest    magic, version, group, point of the log, time, lengths, a sum of each chunk of
//!                 the body, and a sum of all that: the digest
//! ```
//!
//! The manifest gets its name last, when the body is durable. A body without a manifest was never
//! finished, and is removed when the [`Store`] is opened. Each checksum ("sum") is valid only at
//! one place of one snapshot.
//!
//! The same state always has the same body. So two replicas that take a snapshot at the same index
//! get the same digest, and a node that receives a snapshot can continue with another sender where
//! the first one stopped.
//!
//! # How a snapshot is used
//!
//! When a replica has committed enough entries since the last snapshot, it takes the next one, in
//! order with the entries that it applies. It copies its state, and a worker thread encodes the
//! copy (state, sessions, keys, time) and writes it while the replica applies further commands. The
//! worker then frees the copy, reads the snapshot back, and compares. If it reads back another
//! state, the snapshot is discarded and the log is kept. Without the memory for a copy, the replica
//! lends its state to the worker, and the snapshot is read back in parts (`parts.rs`).
//!
//! When body and manifest are durable, a record in the journal says that the log starts at this
//! snapshot. When that record is durable, older records and snapshots are removed. In memory, some
//! older entries are kept for followers that are slightly behind. After a crash between any two of
//! these steps, the restarted node finds the snapshot and does the remaining steps. So memory and
//! disk are limited by the size of the state, `snapshot.every` and `snapshot.bytes`.
//!
//! A follower whose next entry was removed from the leader's log receives the snapshot, in parts of
//! up to 1 MiB, four at a time. Each part is verified against the manifest before it is written. If
//! another leader sends the same snapshot, the transfer continues where it stopped. Meanwhile the
//! sender keeps the entries that the follower needs next, up to a limit. The complete snapshot
//! replaces the follower's log. If the log contains the snapshot's last entry, the entries after it
//! are kept.
//!
//! A witness has no state to save. It removes old entries at the same thresholds, with only the
//! record in the journal. A witness that lacks removed entries receives a manifest without a body:
//! index, term and membership of a committed entry (`raft/snapshots.rs`). Only the
//! membership at that point shows that there is no state for it. So both happen only after the
//! membership that makes the replica a witness is committed. The node of a witness sends all
//! queries to the leader, whatever their consistency level.
//!
//! A snapshot that does not match its checksums is never used. If the log starts at a damaged
//! snapshot, the replica keeps its log and its vote, but starts no election and serves no requests,
//! and it requests the leader's snapshot. If there is no intact copy (in a group of one node, or if
//! all copies are damaged), the group has no leader. Each node then logs this, and an operator must
//! restore a backup of a data directory.

mod draft;
mod manifest;
mod parts;
mod reader;
mod schedule;
mod store;

pub use draft::Draft;
pub use manifest::{CHUNK_BYTES_MAX, Manifest};
pub use reader::Reader;
pub(crate) use schedule::{SnapshotSchedule, SnapshotThresholds};
pub use store::{Opened, Received, Store};

pub use crate::contract::snapshots::{Cut, Order, Report, Saved, SnapshotId};
use crate::storage::journal::disk::DiskError;

impl From<&Manifest> for Saved {
    fn from(manifest: &Manifest) -> Self {
        let id = manifest.id();
        let cut = manifest.cut.clone();
        Self { id, cut, parts: manifest.parts(), length: manifest.length }
    }
}

/// The reason why a snapshot cannot be written, read or received.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The content of the snapshot is not what was written.
    #[error("snapshot {id} is damaged: {reason}")]
    Damaged {
        /// The snapshot.
        id: SnapshotId,
        /// The check that failed.
        reason: &'static str,
    },
    /// There is no such snapshot.
    #[error("snapshot {id} does not exist on this node")]
    Unknown {
        /// The snapshot.
        id: SnapshotId,
    },
    /// The snapshot would have more chunks than a manifest can list.
    #[error("a snapshot of {bytes} bytes is too long")]
    TooLong {
        /// The length that it had reached.
        bytes: u64,
    },
    /// The state cannot be encoded.
    #[error("the state cannot be saved: {reason}")]
    Unencodable {
        /// The reason.
        reason: String,
    },
    /// The written state cannot be read back, or differs from the original.
    #[error("the state cannot be read back from a snapshot: {reason}")]
    Unreadable {
        /// The field that differs, the reason, and what to do.
        reason: String,
    },
    /// The disk failed, or is full.
    #[error(transparent)]
    Disk(#[from] DiskError),
}
