//! The messages and records of [`Transactions`](super::Transactions). Each names its transaction,
//! and the nodes of the transaction.

use bytes::Bytes;

use super::{Transaction, TransactionId};
use crate::{
    base::codec::{
        Decode, DecodeError, Encode, put_bytes, put_list, take_bytes, take_list, take_u8,
    },
    contract::colocated_roles::{Addressed, Entry},
};

/// The maximum number of transactions in a question.
pub(super) const IDS_MAX: usize = 1 << 12;

/// A message between the nodes of transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message<M> {
    /// A message between the roles of a transaction.
    Role {
        /// The transaction.
        id: TransactionId,
        /// Its nodes.
        transaction: Transaction,
        /// The message.
        message: Addressed<M>,
    },
    /// Asks which of these transactions have ended on the receiver.
    HaveEnded(Vec<TransactionId>),
    /// These transactions have ended on the sender.
    Ended(Vec<TransactionId>),
}

/// A record of a node's transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record<R> {
    /// A record of a role.
    Role {
        /// The transaction.
        id: TransactionId,
        /// Its nodes.
        transaction: Transaction,
        /// What the host has noted with its vote.
        note: Bytes,
        /// The record.
        entry: Entry<R>,
    },
    /// The transaction was deleted, so its earlier records are void.
    Removed {
        /// The transaction.
        id: TransactionId,
    },
}

impl<M: Encode> Encode for Message<M> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Role { id, transaction, message } => {
                out.push(1);
                id.encode(out);
                transaction.encode(out);
                message.encode(out);
            }
            Self::HaveEnded(ids) => {
                out.push(2);
                put_list(out, ids);
            }
            Self::Ended(ids) => {
                out.push(3);
                put_list(out, ids);
            }
        }
    }
}

impl<M: Decode> Decode for Message<M> {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(match take_u8(input)? {
            1 => Self::Role {
                id: TransactionId::decode(input)?,
                transaction: Transaction::decode(input)?,
                message: Addressed::decode(input)?,
            },
            2 => Self::HaveEnded(take_list(input, IDS_MAX)?),
            3 => Self::Ended(take_list(input, IDS_MAX)?),
            tag => return Err(DecodeError::UnknownTag { what: "message about transactions", tag }),
        })
    }
}

impl<R: Encode> Encode for Record<R> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Role { id, transaction, note, entry } => {
                out.push(1);
                id.encode(out);
                transaction.encode(out);
                put_bytes(out, note);
                entry.encode(out);
            }
            Self::Removed { id } => {
                out.push(2);
                id.encode(out);
            }
        }
    }
}

impl<R: Decode> Decode for Record<R> {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let tag = take_u8(input)?;
        let id = TransactionId::decode(input)?;
        match tag {
            1 => {
                let transaction = Transaction::decode(input)?;
                let note = take_bytes(input)?;
                Ok(Self::Role { id, transaction, note, entry: Entry::decode(input)? })
            }
            2 => Ok(Self::Removed { id }),
            tag => Err(DecodeError::UnknownTag { what: "record of a transaction", tag }),
        }
    }
}
