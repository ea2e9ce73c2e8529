//! The records that the roles write to the journal.

use bytes::Bytes;

use super::{
    ballot::Ballot,
    values::Values,
    wire::{take_values, values_bytes},
};
use crate::{
    base::codec::{
        Decode, DecodeError, Encode, put_list, put_option, put_u32, put_u64, take_option, take_u8,
        take_u32, take_u64,
    },
    contract::log::Index,
    protocols::single_decree::paxos::Round,
    storage::snapshot::Cut,
};

/// One durable fact of a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A proposer uses this round. The record is durable before the Prepare is sent, so that no
    /// round is used twice.
    Round(Round),
    /// An acceptor rejects ballots before this one, in all slots.
    Promised(Ballot),
    /// An acceptor has accepted values, and rejects earlier ballots. One record holds both, so that
    /// a crash cannot separate them.
    Accepted {
        /// The ballot.
        ballot: Ballot,
        /// The slot of the first value.
        first: Index,
        /// The values.
        values: Values,
        /// All slots up to here are chosen under this ballot. So the node need not ask for them
        /// after a restart.
        chosen: Index,
    },
    /// An acceptor has discarded all slots up to `upto`, which a snapshot of its node covers. This
    /// record replaces earlier records of its promise.
    Forgotten {
        /// The last slot.
        upto: Index,
        /// The latest ballot that the acceptor has promised.
        promised: Option<Ballot>,
        /// Pairs of a ballot and a slot: all slots up to this one are chosen under the ballot.
        chosen: Vec<(Ballot, Index)>,
    },
    /// A learner's log starts after this point. A durable snapshot covers everything before.
    Snapshot(Cut),
}

impl Encode for Record {
    fn size_hint(&self) -> usize {
        match self {
            Self::Accepted { values, .. } => 17 + Ballot::BYTES + values_bytes(values),
            Self::Round(_) | Self::Promised(_) => 1 + Ballot::BYTES,
            Self::Forgotten { chosen, .. } => 32 + (Ballot::BYTES + 8) * (1 + chosen.len()),
            Self::Snapshot(_) => 64,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Round(round) => {
                out.push(1);
                put_u64(out, round.0);
            }
            Self::Promised(ballot) => {
                out.push(2);
                ballot.encode(out);
            }
            Self::Accepted { ballot, first, values, chosen } => {
                out.push(3);
                ballot.encode(out);
                put_u64(out, first.0);
                put_u64(out, chosen.0);
                put_list(out, values);
            }
            Self::Forgotten { upto, promised, chosen } => {
                out.push(4);
                put_u64(out, upto.0);
                put_option(out, promised.as_ref());
                put_u32(out, chosen.len() as u32);
                for (ballot, slot) in chosen {
                    ballot.encode(out);
                    put_u64(out, slot.0);
                }
            }
            Self::Snapshot(cut) => {
                out.push(5);
                cut.encode(out);
            }
        }
    }
}

impl Decode for Record {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            1 => Ok(Self::Round(Round(take_u64(input)?))),
            2 => Ok(Self::Promised(Ballot::decode(input)?)),
            3 => Ok(Self::Accepted {
                ballot: Ballot::decode(input)?,
                first: Index(take_u64(input)?),
                chosen: Index(take_u64(input)?),
                values: take_values(input)?,
            }),
            4 => {
                let upto = Index(take_u64(input)?);
                let promised = take_option(input)?;
                let mut chosen = Vec::new();
                for _ in 0..take_u32(input)? {
                    chosen.push((Ballot::decode(input)?, Index(take_u64(input)?)));
                }
                Ok(Self::Forgotten { upto, promised, chosen })
            }
            5 => Ok(Self::Snapshot(Cut::decode(input)?)),
            tag => Err(DecodeError::UnknownTag { what: "Multi-Paxos record", tag }),
        }
    }
}
