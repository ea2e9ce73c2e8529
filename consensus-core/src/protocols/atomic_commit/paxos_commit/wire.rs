//! The encoding of messages and records. A tag never changes its meaning.

use bytes::Bytes;

use super::{Accepted, Message, Record, Votes};
use crate::{
    base::codec::{
        Decode, DecodeError, Encode, put_option, put_u32, put_u64, take_option, take_u8, take_u64,
    },
    contract::membership::take_node,
    protocols::{
        atomic_commit::{Decision, Transaction, Vote, wire::take_count},
        single_decree::paxos::{Ballot, Round},
    },
};

fn put_votes(out: &mut Vec<u8>, votes: &Votes) {
    put_u32(out, votes.len() as u32);
    for (node, vote) in votes {
        put_u64(out, node.number());
        vote.encode(out);
    }
}

fn take_votes(input: &mut Bytes) -> Result<Votes, DecodeError> {
    (0..take_count(input)?).map(|_| Ok((take_node(input)?, Vote::decode(input)?))).collect()
}

impl Encode for Accepted {
    fn encode(&self, out: &mut Vec<u8>) {
        put_option(out, self.ballot.as_ref());
        put_votes(out, &self.votes);
    }
}

impl Decode for Accepted {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(Self { ballot: take_option(input)?, votes: take_votes(input)? })
    }
}

impl Encode for Message {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Prepare { transaction } => {
                out.push(1);
                transaction.encode(out);
            }
            Self::Vote { transaction, vote } => {
                out.push(2);
                transaction.encode(out);
                vote.encode(out);
            }
            Self::Phase1a { ballot, transaction } => {
                out.push(3);
                ballot.encode(out);
                transaction.encode(out);
            }
            Self::Phase1b { ballot, accepted } => {
                out.push(4);
                ballot.encode(out);
                put_option(out, accepted.as_ref());
            }
            Self::Phase2a { ballot, transaction, votes } => {
                out.push(5);
                ballot.encode(out);
                transaction.encode(out);
                put_votes(out, votes);
            }
            Self::Phase2b { accepted } => {
                out.push(6);
                accepted.encode(out);
            }
            Self::Nack { ballot, promised } => {
                out.push(7);
                ballot.encode(out);
                promised.encode(out);
            }
            Self::Decided { decision } => {
                out.push(8);
                decision.encode(out);
            }
            Self::Ack => out.push(9),
            Self::Ask { transaction } => {
                out.push(10);
                transaction.encode(out);
            }
            Self::Forget { decision } => {
                out.push(11);
                decision.encode(out);
            }
        }
    }
}

impl Decode for Message {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(match take_u8(input)? {
            1 => Self::Prepare { transaction: Transaction::decode(input)? },
            2 => {
                Self::Vote { transaction: Transaction::decode(input)?, vote: Vote::decode(input)? }
            }
            3 => {
                let ballot = Ballot::decode(input)?;
                let transaction = Transaction::decode(input)?;
                Self::Phase1a { ballot, transaction }
            }
            4 => Self::Phase1b { ballot: Ballot::decode(input)?, accepted: take_option(input)? },
            5 => {
                let ballot = Ballot::decode(input)?;
                let transaction = Transaction::decode(input)?;
                Self::Phase2a { ballot, transaction, votes: take_votes(input)? }
            }
            6 => Self::Phase2b { accepted: Accepted::decode(input)? },
            7 => Self::Nack { ballot: Ballot::decode(input)?, promised: Ballot::decode(input)? },
            8 => Self::Decided { decision: Decision::decode(input)? },
            9 => Self::Ack,
            10 => Self::Ask { transaction: Transaction::decode(input)? },
            11 => Self::Forget { decision: Decision::decode(input)? },
            tag => return Err(DecodeError::UnknownTag { what: "Paxos Commit message", tag }),
        })
    }
}

impl Encode for Record {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Round(round) => {
                out.push(1);
                put_u64(out, round.0);
            }
            Self::Voted { transaction, vote } => {
                out.push(2);
                transaction.encode(out);
                vote.encode(out);
            }
            Self::Accepted { transaction, promised, accepted } => {
                out.push(3);
                transaction.encode(out);
                put_option(out, promised.as_ref());
                put_option(out, accepted.as_ref());
            }
            Self::Decided(decision) => {
                out.push(4);
                decision.encode(out);
            }
        }
    }
}

impl Decode for Record {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(match take_u8(input)? {
            1 => Self::Round(Round(take_u64(input)?)),
            2 => {
                Self::Voted { transaction: Transaction::decode(input)?, vote: Vote::decode(input)? }
            }
            3 => Self::Accepted {
                transaction: Transaction::decode(input)?,
                promised: take_option(input)?,
                accepted: take_option(input)?,
            },
            4 => Self::Decided(Decision::decode(input)?),
            tag => return Err(DecodeError::UnknownTag { what: "Paxos Commit record", tag }),
        })
    }
}
