//! The answers of groups to the entries and queries of transactions.

use bytes::Bytes;

use super::{
    command::{Decision, put_blobs, take_blobs},
    scope::{KeptReplies, KeyTask},
};
use crate::{
    base::{
        codec::{
            Decode, DecodeError, Encode, put_bytes, put_u32, put_u64, take_bool, take_bytes,
            take_u8, take_u32, take_u64,
        },
        time::WallTime,
    },
    state::{
        reply::{Rejection, put_reply, take_reply},
        transaction_id::TransactionId,
    },
};

/// The answer of a group to an entry or a query of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Prepare: the vote is yes. Commit: the transaction is committed. Read: the queries are
    /// answered.
    Accepted {
        /// The replies, in the order of the calls.
        replies: Vec<Bytes>,
    },
    /// The vote is yes, for a branch whose calls may read the time.
    Tried {
        /// The replies, in the order of the calls.
        replies: Vec<Bytes>,
        /// The time that the calls have seen.
        at: WallTime,
    },
    /// The vote is no, because a command has refused.
    Refused {
        /// The position of the call.
        call: u32,
        /// Its reply.
        reply: Bytes,
    },
    /// The vote is no, because a call has no reply.
    Failed {
        /// The position of the call.
        call: u32,
        /// The reason.
        rejection: Rejection,
    },
    /// The vote is no, because another transaction has locked something that the calls use.
    Locked {
        /// The other transaction.
        by: TransactionId,
    },
    /// The vote is no, because other transactions have locked keys that the procedure uses.
    Blocked {
        /// These keys.
        keys: Vec<Bytes>,
    },
    /// The transaction is too old to commit.
    Expired,
    /// The group has too many transactions that are not finished.
    Full,
    /// A transaction with the same idempotency key was committed before. As the answer to `Resolve`: it
    /// is committed, and a participant must store these replies under its key.
    Repeated {
        /// The replies of the home group.
        replies: Vec<Bytes>,
        /// The replies of the other participants, as the coordinator has encoded them.
        others: Bytes,
    },
    /// A later attempt with the same idempotency key has begun.
    Superseded,
    /// The idempotency key was used for other calls.
    KeyReused,
    /// Resolve: the decision; `None` if there is none yet.
    Decided(Option<Decision>),
    /// Finish: the decision is carried out, unless an operator has decided otherwise.
    Finished {
        /// The operator's decision, if it is another one.
        overridden: Option<Decision>,
    },
    /// The entry is carried out, and there is nothing to return.
    Done,
    /// Whether nothing has changed since the queries were answered.
    IsUnchanged(bool),
}

fn put_decision(out: &mut Vec<u8>, decision: Option<Decision>) {
    out.push(match decision {
        None => 0,
        Some(Decision::Abort) => 1,
        Some(Decision::Commit) => 2,
    });
}

fn take_decision(input: &mut Bytes) -> Result<Option<Decision>, DecodeError> {
    match take_u8(input)? {
        0 => Ok(None),
        1 => Ok(Some(Decision::Abort)),
        2 => Ok(Some(Decision::Commit)),
        tag => Err(DecodeError::UnknownTag { what: "decision", tag }),
    }
}

impl Encode for Answer {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Accepted { replies } => {
                out.push(1);
                put_blobs(out, replies);
            }
            Self::Refused { call, reply } => {
                out.push(2);
                put_u32(out, *call);
                put_bytes(out, reply);
            }
            Self::Failed { call, rejection } => {
                out.push(3);
                put_u32(out, *call);
                put_reply(out, &Err::<Bytes, _>(*rejection));
            }
            Self::Locked { by } => {
                out.push(4);
                by.encode(out);
            }
            Self::Expired => out.push(5),
            Self::Full => out.push(6),
            Self::Repeated { replies, others } => {
                out.push(7);
                put_blobs(out, replies);
                put_bytes(out, others);
            }
            Self::Superseded => out.push(8),
            Self::KeyReused => out.push(9),
            Self::Decided(decision) => {
                out.push(10);
                put_decision(out, *decision);
            }
            Self::Finished { overridden } => {
                out.push(11);
                put_decision(out, *overridden);
            }
            Self::Tried { replies, at } => {
                out.push(14);
                put_blobs(out, replies);
                put_u64(out, at.0);
            }
            Self::Blocked { keys } => {
                out.push(15);
                put_blobs(out, keys);
            }
            Self::Done => out.push(12),
            Self::IsUnchanged(unchanged) => out.extend([13, u8::from(*unchanged)]),
        }
    }
}

impl Decode for Answer {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(match take_u8(input)? {
            1 => Self::Accepted { replies: take_blobs(input)? },
            2 => Self::Refused { call: take_u32(input)?, reply: take_bytes(input)? },
            3 => {
                let call = take_u32(input)?;
                let rejection = take_reply(input)?.err();
                let rejection = rejection.ok_or(DecodeError::Invalid("rejection"))?;
                Self::Failed { call, rejection }
            }
            4 => Self::Locked { by: TransactionId::decode(input)? },
            5 => Self::Expired,
            6 => Self::Full,
            7 => Self::Repeated { replies: take_blobs(input)?, others: take_bytes(input)? },
            8 => Self::Superseded,
            9 => Self::KeyReused,
            10 => Self::Decided(take_decision(input)?),
            11 => Self::Finished { overridden: take_decision(input)? },
            12 => Self::Done,
            15 => Self::Blocked { keys: take_blobs(input)? },
            14 => Self::Tried { replies: take_blobs(input)?, at: WallTime(take_u64(input)?) },
            13 => Self::IsUnchanged(take_bool(input)?),
            tag => return Err(DecodeError::UnknownTag { what: "answer to a transaction", tag }),
        })
    }
}

impl Answer {
    /// Turns an answer to `Resolve` into [`Self::Decided`], and the task for the `Finish` that follows.
    pub fn split_off_replies(self) -> (Self, Option<KeyTask>) {
        let Self::Repeated { replies, others } = self else { return (self, None) };
        let task = KeyTask::Store(KeptReplies::new(replies, others));
        (Self::Decided(Some(Decision::Commit)), Some(task))
    }

    /// Returns what a region would answer that was deleted, after it had finished all transactions.
    pub fn of_deleted_group(command: &super::TransactionCommand) -> Self {
        match command {
            super::TransactionCommand::Resolve { .. } => Self::Decided(Some(Decision::Abort)),
            super::TransactionCommand::Finish { .. } => Self::Finished { overridden: None },
            _ => Self::Expired,
        }
    }
}
