//! Rounds: each ballot has a fast round, directly followed by a classic one (3.1).

use std::fmt;

use bytes::Bytes;

use crate::{
    base::codec::{Decode, DecodeError, Encode, put_bytes, take_bool, take_bytes},
    protocols::single_decree::paxos::Ballot,
};

/// How the value of a round is picked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Each acceptor picks one of the values that proposers send.
    Fast,
    /// The coordinator picks the value.
    Classic,
}

/// A round. Its number shows whether it is fast, since all nodes must agree on that (3.1).
///
/// Rounds are ordered by ballot. Within a ballot, the classic round directly follows the fast one.
/// So no other coordinator has a round between a collision and the round that recovers from it
/// (3.2).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Round {
    /// The ballot of the round.
    pub ballot: Ballot,
    /// Which of the ballot's two rounds it is.
    pub kind: Kind,
}

impl Round {
    /// Returns the fast round of a ballot.
    pub fn fast(ballot: Ballot) -> Self {
        Self { ballot, kind: Kind::Fast }
    }

    /// Returns the classic round of a ballot.
    pub fn classic(ballot: Ballot) -> Self {
        Self { ballot, kind: Kind::Classic }
    }

    /// Returns the ballot of the round.
    pub(super) fn ballot(self) -> Ballot {
        self.ballot
    }

    /// Tells whether acceptors vote for values that proposers send them.
    pub fn is_fast(self) -> bool {
        self.kind == Kind::Fast
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_fast() { 'f' } else { 'c' };
        write!(f, "{}{kind}", self.ballot)
    }
}

impl fmt::Debug for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Encode for Round {
    fn encode(&self, out: &mut Vec<u8>) {
        self.ballot.encode(out);
        out.push(u8::from(self.is_fast()));
    }
}

impl Decode for Round {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let ballot = Ballot::decode(input)?;
        let is_fast = take_bool(input)?;
        Ok(if is_fast { Self::fast(ballot) } else { Self::classic(ballot) })
    }
}

/// The number by which proposals are ordered.
pub(super) type Number = Round;

/// A value in a round, as a proposal or as a vote. An acceptor votes at most once in a round.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Proposal {
    /// The round.
    pub round: Round,
    /// The value, opaque to Fast Paxos.
    pub value: Bytes,
}

impl Proposal {
    /// Returns the number by which it is ordered.
    pub(super) fn number(&self) -> Number {
        self.round
    }
}

impl Encode for Proposal {
    fn size_hint(&self) -> usize {
        const BESIDES_VALUE: usize = 21;
        BESIDES_VALUE + self.value.len()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.round.encode(out);
        put_bytes(out, &self.value);
    }
}

impl Decode for Proposal {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(Self { round: Round::decode(input)?, value: take_bytes(input)? })
    }
}
