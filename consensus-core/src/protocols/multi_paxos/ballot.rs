//! Ballots: the numbers under which a leader proposes. Each belongs to the era of one
//! configuration.

use std::fmt;

use bytes::Bytes;

use crate::{
    base::codec::{Decode, DecodeError, Encode, put_u64, take_u64},
    contract::{log::Index, membership::voters::NodeId},
    protocols::single_decree::{paxos, paxos::Round},
};

/// The largest valid slot; see [`super::message`].
const ERA_MAX: Index = Index(u64::MAX >> 1);

/// A ballot of Paxos ("Paxos Made Simple", 2.2, 2.5) within an era.
///
/// All ballots of a later era are later than those of an earlier era. So an acceptor that promises
/// a ballot of an era rejects proposals under older configurations. Within an era ballots are
/// ordered by round, then by node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ballot {
    /// The slot of the configuration under which the ballot proposes. The ballot proposes only in
    /// later slots. Zero for the group's initial configuration.
    pub era: Index,
    /// The round.
    pub round: Round,
    /// The node whose proposer uses the ballot.
    pub node: NodeId,
}

impl Ballot {
    /// The encoded size in bytes.
    pub(super) const BYTES: usize = 24;

    /// Returns whether a real proposer could have reached this ballot.
    pub(super) fn is_plausible(self) -> bool {
        let Self { era, round, node } = self;
        paxos::Ballot { round, node }.is_plausible() && era <= ERA_MAX
    }
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.era > Index::ZERO {
            write!(f, "{}/", self.era)?;
        }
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
        put_u64(out, self.era.0);
        put_u64(out, self.round.0);
        put_u64(out, self.node.number());
    }
}

impl Decode for Ballot {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let era = Index(take_u64(input)?);
        let round = Round(take_u64(input)?);
        let node = NodeId::new(take_u64(input)?).ok_or(DecodeError::Invalid("node of a ballot"))?;
        Ok(Self { era, round, node })
    }
}
