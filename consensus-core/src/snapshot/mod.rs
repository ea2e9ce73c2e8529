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
//! index, term and membership of a committed entry (`raft/witness_snapshot.rs`). Only the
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
mod mutant;
mod parts;
mod reader;
mod schedule;
mod store;

use std::fmt;

use bytes::Bytes;
pub use draft::Draft;
pub use manifest::{CHUNK_BYTES_MAX, Manifest};
#[cfg(feature = "mutants")]
pub use mutant::Mutant;
#[cfg(not(feature = "mutants"))]
use mutant::Mutant;
pub use reader::Reader;
pub(crate) use schedule::{SnapshotSchedule, SnapshotThresholds};
pub use store::{Opened, Received, Store};

use crate::{
    codec::{Decode, DecodeError, Encode, put_u64, take_u64},
    journal::disk::DiskError,
    log::Index,
    members::NodeId,
    membership::Membership,
};

/// The point of a log up to which a snapshot contains the state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Cut {
    /// The last index that is included.
    pub index: Index,
    /// The term of the entry at that index.
    pub term: u64,
    /// The membership at that index.
    pub membership: Membership,
}

/// The identity of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotId {
    /// The last index that is included.
    pub index: Index,
    /// The term of the entry at that index.
    pub term: u64,
    /// The digest of its manifest.
    pub digest: u64,
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

/// An instruction about snapshots from a protocol to its host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Take a snapshot of the state at this point, in order with the entries that are applied. The
    /// answer is [`Report::Saved`] or [`Report::Failed`].
    Take(Cut),
    /// Take no snapshot although a caller requested one: the replica has no state, or none yet.
    Decline,
    /// Replace the replica's state with this durable snapshot, in order with the entries that are
    /// applied.
    Restore(SnapshotId),
    /// Read a part for a peer. The answer is [`Report::Fetched`].
    Fetch {
        /// The peer.
        to: NodeId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The number of the part: 0 is the manifest, and the chunks follow.
        part: u32,
    },
    /// Store a part that a peer sent. The answer is [`Report::Stored`].
    Store {
        /// The peer.
        from: NodeId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The part.
        part: u32,
        /// The part's bytes, which are not verified yet.
        bytes: Bytes,
    },
    /// Remove old snapshots, except for the newest ones and those in `used`.
    Prune {
        /// The snapshots that are being sent.
        used: Vec<SnapshotId>,
    },
}

/// A report about snapshots from a host to its protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// A snapshot is durable: it was just taken, or found on the disk at the start.
    Saved(Saved),
    /// The requested snapshot could not be taken.
    Failed,
    /// The snapshot at which the log starts is damaged or missing, so the replica has no state.
    Lost,
    /// A part for a peer.
    Fetched {
        /// The peer.
        to: NodeId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The part.
        part: u32,
        /// Its bytes; `None` if it is damaged or missing.
        bytes: Option<Bytes>,
    },
    /// The progress of a snapshot that a peer is sending.
    Stored {
        /// The peer.
        from: NodeId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The first part that is still missing.
        next: u32,
        /// The complete snapshot, once it is durable.
        whole: Option<Saved>,
    },
}

/// A durable snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Saved {
    /// The identity of the snapshot.
    pub id: SnapshotId,
    /// The point of the log up to which it contains the state.
    pub cut: Cut,
    /// The number of parts in which it is sent.
    pub parts: u32,
    /// The length of its body in bytes.
    pub length: u64,
}

impl From<&Manifest> for Saved {
    fn from(manifest: &Manifest) -> Self {
        let (id, cut) = (manifest.id(), manifest.cut.clone());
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

impl Encode for Cut {
    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.index.0);
        put_u64(out, self.term);
        self.membership.encode(out);
    }
}

impl Decode for Cut {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(Self {
            index: Index(take_u64(input)?),
            term: take_u64(input)?,
            membership: Membership::decode(input)?,
        })
    }
}

impl Encode for SnapshotId {
    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.index.0);
        put_u64(out, self.term);
        put_u64(out, self.digest);
    }
}

impl Decode for SnapshotId {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(Self {
            index: Index(take_u64(input)?),
            term: take_u64(input)?,
            digest: take_u64(input)?,
        })
    }
}
