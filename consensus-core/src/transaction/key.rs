//! Idempotency keys of transactions. They are in the same table as those of commands.

use bytes::Bytes;

use super::{
    command::{put_blobs, take_blobs},
    id::TransactionId,
};
use crate::codec::{Decode, DecodeError, Encode, put_bytes, take_bytes, take_u8};

/// What is known of the transactions with a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeyState {
    /// This is the latest attempt. It is not committed.
    Begun(TransactionId),
    /// An attempt is committed.
    Committed {
        /// The replies of the home group.
        replies: Vec<Bytes>,
        /// The replies of the other participants.
        others: Bytes,
    },
}

impl Encode for KeyState {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Begun(id) => {
                out.push(1);
                id.encode(out);
            }
            Self::Committed { replies, others } => {
                out.push(2);
                put_blobs(out, replies);
                put_bytes(out, others);
            }
        }
    }
}

impl Decode for KeyState {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            1 => TransactionId::decode(input).map(Self::Begun),
            2 => Ok(Self::Committed { replies: take_blobs(input)?, others: take_bytes(input)? }),
            tag => Err(DecodeError::UnknownTag { what: "state of a transaction's key", tag }),
        }
    }
}
