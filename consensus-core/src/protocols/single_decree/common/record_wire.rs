//! The encoding of records.

use bytes::Bytes;

use super::{
    Ballot, Proposal, Record,
    record::{AcceptedRecord, NAME},
};
use crate::{
    base::codec::{Decode, DecodeError, Encode, put_u64, take_u8, take_u64},
    protocols::single_decree::Round,
};

impl Encode for Record {
    fn size_hint(&self) -> usize {
        match self {
            Self::Round(_) | Self::Promised(_) => 17,
            AcceptedRecord(proposal) | Self::Chosen(proposal) => 1 + proposal.size_hint(),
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
            AcceptedRecord(proposal) => {
                out.push(3);
                proposal.encode(out);
            }
            Self::Chosen(proposal) => {
                out.push(4);
                proposal.encode(out);
            }
        }
    }
}

impl Decode for Record {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            1 => Ok(Self::Round(Round(take_u64(input)?))),
            2 => Ok(Self::Promised(Ballot::decode(input)?)),
            3 => Ok(AcceptedRecord(Proposal::decode(input)?)),
            4 => Ok(Self::Chosen(Proposal::decode(input)?)),
            tag => Err(DecodeError::UnknownTag { what: NAME, tag }),
        }
    }
}
