//! Proposals: numbered values.

use bytes::Bytes;

use super::Ballot;
use crate::base::codec::{Decode, DecodeError, Encode, put_bytes, take_bytes};

/// The number by which proposals are ordered.
pub(super) type Number = Ballot;

/// A value with a number (2.2). A proposer issues at most one for each of its ballots.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Proposal {
    /// Its number.
    pub ballot: Ballot,
    /// The value, opaque to Paxos.
    pub value: Bytes,
}

impl Proposal {
    /// Returns the number by which it is ordered.
    pub(super) fn number(&self) -> Number {
        self.ballot
    }
}

impl Encode for Proposal {
    fn size_hint(&self) -> usize {
        const BESIDES_VALUE: usize = 20;
        BESIDES_VALUE + self.value.len()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.ballot.encode(out);
        put_bytes(out, &self.value);
    }
}

impl Decode for Proposal {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(Self { ballot: Ballot::decode(input)?, value: take_bytes(input)? })
    }
}
