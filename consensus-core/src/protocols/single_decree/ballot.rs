//! Ballots: the numbers of proposals. No two proposers share one (L. Lamport, "Paxos Made Simple",
//! 2001, 2.2).

use std::fmt;

use bytes::Bytes;

use crate::{
    base::codec::{Decode, DecodeError, Encode, put_u64, take_u64},
    contract::membership::voters::NodeId,
};

/// The first part of a ballot. Each attempt of a proposer uses a higher round. Rounds start at 1;
/// zero is before the first ballot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Round(pub u64);

/// The highest plausible round. No group reaches it, and every round below it has a successor.
const ROUND_MAX: Round = Round(u64::MAX >> 1);

impl Round {
    /// Returns the round that follows.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The number of a proposal: a round, and the node of its proposer (2.5).
///
/// Ballots are ordered by round, then by node. A proposer uses each of its ballots only once,
/// crashes included: the round is durable before it is sent. Rounds are not taken from a clock,
/// since clocks can be set back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ballot {
    /// The round.
    pub round: Round,
    /// The node of the proposer.
    pub node: NodeId,
}

impl Ballot {
    /// Returns the ballot itself. In Basic Paxos it is the number of the proposal.
    pub(super) fn ballot(self) -> Self {
        self
    }

    /// Tells whether a proposer could have reached this ballot.
    pub(crate) fn is_plausible(self) -> bool {
        self.round > Round(0) && self.round <= ROUND_MAX
    }
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.round.0, self.node.number())
    }
}

impl fmt::Debug for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Encode for Ballot {
    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.round.0);
        put_u64(out, self.node.number());
    }
}

impl Decode for Ballot {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let round = Round(take_u64(input)?);
        let node = NodeId::new(take_u64(input)?).ok_or(DecodeError::Invalid("node of a ballot"))?;
        Ok(Self { round, node })
    }
}
