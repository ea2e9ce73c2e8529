//! The encoding of messages and records. A tag never changes its meaning.

use bytes::Bytes;

use super::{Message, Record, State};
use crate::{
    base::codec::{
        Decode, DecodeError, Encode, put_option, put_u64, take_option, take_u8, take_u64,
    },
    protocols::{
        atomic_commit::{Decision, Transaction, Vote},
        single_decree::paxos::{Ballot, Round},
    },
};

impl Encode for State {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Initial => out.push(1),
            Self::Waiting => out.push(2),
            Self::PreCommitted { epoch } => {
                out.push(3);
                put_option(out, epoch.as_ref());
            }
            Self::PreAborted { epoch } => {
                out.push(4);
                epoch.encode(out);
            }
            Self::Decided(decision) => {
                out.push(5);
                decision.encode(out);
            }
        }
    }
}

impl Decode for State {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(match take_u8(input)? {
            1 => Self::Initial,
            2 => Self::Waiting,
            3 => Self::PreCommitted { epoch: take_option(input)? },
            4 => Self::PreAborted { epoch: Ballot::decode(input)? },
            5 => Self::Decided(Decision::decode(input)?),
            tag => return Err(DecodeError::UnknownTag { what: "state of a participant", tag }),
        })
    }
}

impl Encode for Message {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::CanCommit { transaction } => {
                out.push(1);
                transaction.encode(out);
            }
            Self::Vote { vote } => {
                out.push(2);
                vote.encode(out);
            }
            Self::PreCommit { epoch } => {
                out.push(3);
                put_option(out, epoch.as_ref());
            }
            Self::PreAbort { epoch, transaction } => {
                out.push(4);
                epoch.encode(out);
                transaction.encode(out);
            }
            Self::AckPre { state } => {
                out.push(5);
                state.encode(out);
            }
            Self::DoCommit => out.push(6),
            Self::Abort => out.push(7),
            Self::StateRequest { epoch, transaction } => {
                out.push(8);
                epoch.encode(out);
                transaction.encode(out);
            }
            Self::StateReply { epoch, state } => {
                out.push(9);
                put_option(out, epoch.as_ref());
                state.encode(out);
            }
            Self::Nack { epoch, elected } => {
                out.push(10);
                put_option(out, epoch.as_ref());
                elected.encode(out);
            }
            Self::Ask { transaction } => {
                out.push(11);
                transaction.encode(out);
            }
        }
    }
}

impl Decode for Message {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(match take_u8(input)? {
            1 => Self::CanCommit { transaction: Transaction::decode(input)? },
            2 => Self::Vote { vote: Vote::decode(input)? },
            3 => Self::PreCommit { epoch: take_option(input)? },
            4 => {
                let epoch = Ballot::decode(input)?;
                let transaction = Transaction::decode(input)?;
                Self::PreAbort { epoch, transaction }
            }
            5 => Self::AckPre { state: State::decode(input)? },
            6 => Self::DoCommit,
            7 => Self::Abort,
            8 => {
                let epoch = Ballot::decode(input)?;
                let transaction = Transaction::decode(input)?;
                Self::StateRequest { epoch, transaction }
            }
            9 => Self::StateReply { epoch: take_option(input)?, state: State::decode(input)? },
            10 => Self::Nack { epoch: take_option(input)?, elected: Ballot::decode(input)? },
            11 => Self::Ask { transaction: Transaction::decode(input)? },
            tag => return Err(DecodeError::UnknownTag { what: "three-phase commit message", tag }),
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
            Self::Undecided { transaction, elected, state } => {
                out.push(2);
                transaction.encode(out);
                put_option(out, elected.as_ref());
                state.encode(out);
            }
            Self::Decided(decision) => {
                out.push(3);
                decision.encode(out);
            }
        }
    }
}

impl Decode for Record {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(match take_u8(input)? {
            1 => Self::Round(Round(take_u64(input)?)),
            2 => Self::Undecided {
                transaction: Transaction::decode(input)?,
                elected: take_option(input)?,
                state: State::decode(input)?,
            },
            3 => Self::Decided(Decision::decode(input)?),
            tag => return Err(DecodeError::UnknownTag { what: "three-phase commit record", tag }),
        })
    }
}
