//! The encoding of the types that both protocols share. A tag never changes its meaning.

use bytes::Bytes;

use super::{PARTICIPANTS_MAX, Transaction, Vote};
use crate::{
    base::codec::{Decode, DecodeError, Encode, put_u32, put_u64, take_u8, take_u32},
    contract::membership::{take_node, voters::Members},
};

impl Encode for Vote {
    fn size_hint(&self) -> usize {
        1
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.push(match self {
            Self::Prepared => 1,
            Self::Aborted => 2,
        });
    }
}

impl Decode for Vote {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            1 => Ok(Self::Prepared),
            2 => Ok(Self::Aborted),
            tag => Err(DecodeError::UnknownTag { what: "vote", tag }),
        }
    }
}

impl Encode for Transaction {
    fn size_hint(&self) -> usize {
        12 + 8 * self.participants.voters().len()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.coordinator.number());
        put_u32(out, self.participants.voters().len() as u32);
        for node in self.participants.voters() {
            put_u64(out, node.number());
        }
    }
}

impl Decode for Transaction {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let coordinator = take_node(input)?;
        let participants = (0..take_count(input)?).map(|_| take_node(input));
        let participants = participants.collect::<Result<Members, _>>()?;
        Self::new(coordinator, participants).ok_or(DecodeError::Invalid("number of participants"))
    }
}

/// Reads a number of participants.
pub(super) fn take_count(input: &mut Bytes) -> Result<usize, DecodeError> {
    let count = take_u32(input)? as usize;
    let valid = Some(count).filter(|count| *count <= PARTICIPANTS_MAX);
    valid.ok_or(DecodeError::Invalid("number of participants"))
}
