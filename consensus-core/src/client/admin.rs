//! Requests of operators to a group's protocol. They travel like other calls: any node takes them,
//! and repeats them to the leader until it answers. So a request must have no further effect when
//! it is repeated.

use bytes::Bytes;

use crate::{
    base::codec::{Decode, DecodeError, Encode, put_u64, take_u8, take_u64},
    contract::membership::{change::Change, voters::NodeId},
};

/// An operator's request. Its reply is the leader's node number in MessagePack, or nil if no leader
/// is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admin {
    /// Transfer leadership.
    Transfer {
        /// The member that must lead; `None` for the most suitable one.
        to: Option<NodeId>,
    },
    /// Change the membership.
    Change(Change),
}

impl Admin {
    /// Returns the reply to a completed request, while `leader` leads.
    pub fn reply(leader: Option<NodeId>) -> Bytes {
        let encoded = rmp_serde::to_vec_named(&leader);
        encoded.expect("a number can be encoded").into()
    }

    /// Returns whether the request is already fulfilled because `leader` leads. `first_target` is
    /// the node that received the first attempt.
    pub(super) fn is_met_by(&self, leader: NodeId, first_target: Option<NodeId>) -> bool {
        match self {
            // If the next leader received the request again, it would hand over, too.
            Self::Transfer { to: None } => first_target.is_some_and(|first| first != leader),
            Self::Transfer { to: Some(_) } | Self::Change(_) => false,
        }
    }
}

impl Encode for Admin {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Transfer { to } => {
                out.push(1);
                put_u64(out, to.map_or(0, NodeId::number));
            }
            Self::Change(change) => {
                out.push(2);
                change.encode(out);
            }
        }
    }
}

impl Decode for Admin {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            1 => Ok(Self::Transfer { to: NodeId::new(take_u64(input)?) }),
            2 => Ok(Self::Change(Change::decode(input)?)),
            tag => Err(DecodeError::UnknownTag { what: "operator's request", tag }),
        }
    }
}
