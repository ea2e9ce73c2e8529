//! What a process orders its host to do with snapshots, and what the host reports.

use std::fmt;

use bytes::Bytes;

use crate::{
    base::codec::{Decode, DecodeError, Encode, put_u64, take_u64},
    contract::{
        log::Index,
        membership::{Membership, voters::NodeId},
    },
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

impl Cut {
    /// Returns whether two cuts have the same state. Their memberships may differ, because an
    /// EPaxos group begins a new epoch from the last snapshot of the previous one.
    pub fn is_same_point(&self, other: &Self) -> bool {
        self.index == other.index && self.term == other.term
    }
}

/// The identity of a snapshot.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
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
