//! The messages between replicas.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    completeness::{Claim, DotRange},
    store::{Branch, Subtree},
    view::View,
};
use crate::{
    base::{codec::compact_codec, time::WallTime},
    contract::membership::voters::NodeId,
    state::dot::{Context, VersionVector, Writer},
};

/// A message with records is full at this length. Its last record may exceed it.
pub(super) const MESSAGE_BYTES: usize = 256 << 10;

/// A message between replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub(super) view: View,
    pub(super) round: u64,
    /// Whether the sender counts for quorums.
    pub(super) is_counted: bool,
    pub(crate) body: Body,
}

compact_codec!(Message, "message of an eventual group");

/// The id of a request, unique across the starts of its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RequestId(pub(super) Writer, pub(super) u64);

/// The optional fields are left out until the group reports completeness.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Body {
    /// Merge these records, and answer when they are durable.
    Store {
        id: RequestId,
        records: Vec<(Bytes, Bytes)>,
        /// The records have all of the sender's changes in this range.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        dots: Option<DotRange>,
    },
    StoreReply {
        id: RequestId,
    },
    /// Send the records that differ. `first` counts the keys of this read that were answered.
    Read {
        id: RequestId,
        first: usize,
        keys: Vec<WantedKey>,
    },
    /// Answers the keys before `upto`.
    ReadReply {
        id: RequestId,
        upto: usize,
        records: Vec<(Bytes, Bytes)>,
        /// The sender's writer, which tells its processes apart.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        process: Option<Writer>,
    },
    /// Describe the subtrees that have another hash.
    Compare {
        id: RequestId,
        hashes: Vec<(Branch, u64)>,
    },
    CompareReply {
        id: RequestId,
        differing: Vec<(Branch, Subtree)>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        claim: Option<Claim>,
    },
    Report(Report),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WantedKey {
    pub(super) key: Bytes,
    /// The hash of the reader's record.
    pub(super) digest: u64,
    /// The dots that the reader has or waits for. The reply adds those that its sender has for
    /// all keys.
    pub(super) context: Context,
}

/// A replica's progress in the view and the round of its message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(super) writer: Writer,
    pub(super) wall: WallTime,
    /// The version of its program.
    pub(super) version: u32,
    /// The replicas that it has pulled from in this view.
    pub(super) pulled: BTreeSet<NodeId>,
    /// Whether it has all that a quorum stored in earlier views.
    pub(super) is_synced: bool,
    /// Whether it has pulled from all replicas in this round.
    pub(super) has_finished: bool,
    pub(super) seen: VersionVector,
    /// Whether more rounds would let it drop something.
    pub(super) wants_round: bool,
    /// How long it is set to keep idempotency keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) key_lifetime: Option<Duration>,
}

impl Body {
    /// Returns the name of the message, and its id if it has one.
    pub(crate) fn label(&self) -> (&'static str, Option<RequestId>) {
        match self {
            Self::Store { id, .. } => ("Store", Some(*id)),
            Self::StoreReply { id } => ("StoreReply", Some(*id)),
            Self::Read { id, .. } => ("Read", Some(*id)),
            Self::ReadReply { id, .. } => ("ReadReply", Some(*id)),
            Self::Compare { id, .. } => ("Compare", Some(*id)),
            Self::CompareReply { id, .. } => ("CompareReply", Some(*id)),
            Self::Report(_) => ("Report", None),
        }
    }
}
