//! The records that a replica writes to the journal.

use bytes::Bytes;

use super::message::{Entry, Term, entries_bytes, take_entries};
use crate::{
    base::codec::{Decode, DecodeError, Encode, put_list, put_u64, take_bool, take_u8, take_u64},
    contract::{log::Index, membership::voters::NodeId},
    storage::snapshot::Cut,
};

/// One durable fact of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The current term and the vote in it. Never merged with entries: it must precede them.
    Vote {
        /// The current term.
        term: Term,
        /// The node that this replica voted for in it.
        voted_for: Option<NodeId>,
    },
    /// Deletes the entries after `after` and appends `entries`, in one record: a crash cannot
    /// separate the two (RAFT-P05).
    Append {
        /// The index before the first of `entries`.
        after: Index,
        /// The entries that follow it.
        entries: Vec<Entry>,
    },
    /// A durable snapshot covers everything up to `cut`. The log before it is no longer needed.
    Snapshot {
        /// The point of the log that the snapshot covers.
        cut: Cut,
        /// Whether the snapshot replaces the whole log, since that ended before the point or had
        /// another entry there (RAFT-P21).
        replaces: bool,
    },
}

impl Encode for Record {
    fn size_hint(&self) -> usize {
        match self {
            Self::Append { entries, .. } => 9 + entries_bytes(entries),
            Self::Vote { .. } | Self::Snapshot { .. } => 64,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Vote { term, voted_for } => {
                out.push(1);
                put_u64(out, term.0);
                put_u64(out, voted_for.map_or(0, NodeId::number));
            }
            Self::Append { after, entries } => {
                out.push(2);
                put_u64(out, after.0);
                put_list(out, entries);
            }
            Self::Snapshot { cut, replaces } => {
                out.push(3);
                cut.encode(out);
                out.push(u8::from(*replaces));
            }
        }
    }
}

impl Decode for Record {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            1 => Ok(Self::Vote {
                term: Term(take_u64(input)?),
                voted_for: NodeId::new(take_u64(input)?),
            }),
            2 => Ok(Self::Append { after: Index(take_u64(input)?), entries: take_entries(input)? }),
            3 => Ok(Self::Snapshot { cut: Cut::decode(input)?, replaces: take_bool(input)? }),
            tag => Err(DecodeError::UnknownTag { what: "Raft record", tag }),
        }
    }
}
