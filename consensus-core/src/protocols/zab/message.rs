//! The messages between replicas, the records in the journal, and their encodings.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    base::codec::{
        Decode, DecodeError, Encode, compact_codec, put_u64, take_bool, take_u8, take_u64,
    },
    contract::{log::Index, membership::voters::NodeId},
    protocols::{
        log_protocol::LogProtocol,
        raft::{self, Raft},
    },
};

/// The id of an entry. Zxids are ordered by their epochs first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Zxid {
    /// The epoch of the leader that has proposed the entry.
    pub epoch: u64,
    /// The position in the log.
    pub counter: Index,
}

/// A vote. The greater one is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Vote {
    /// The end of the candidate's history, which has its current epoch.
    pub last: Zxid,
    /// Whether the leader transfers its leadership to the candidate.
    pub is_successor: bool,
    /// The candidate's priority.
    pub priority: u8,
    /// The candidate.
    pub candidate: NodeId,
}

/// The role of the sender of a [`Notification`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// It looks for a leader, with the best vote that it knows.
    Looking(Option<Vote>),
    /// It follows a node.
    Following,
    /// It has won an election with this vote, and waits for followers.
    Leading(Vote),
}

/// The message of elections. It also answers a message that does not fit the receiver's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notification {
    /// The round of the election. Only the votes of one round are counted together.
    pub round: u64,
    /// The sender's accepted epoch.
    pub epoch: u64,
    /// The sender's role.
    pub standing: Standing,
}

compact_codec!(Notification, "notification");

/// A message between replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A vote, or the sender's role.
    Notification(Notification),
    /// Asks to follow the receiver (CEPOCH).
    FollowerInfo {
        /// The sender's accepted epoch.
        epoch: u64,
    },
    /// Asks the receiver to accept an epoch.
    NewEpoch {
        /// The epoch.
        epoch: u64,
        /// Whether a quorum has accepted it.
        has_quorum: bool,
    },
    /// Answers [`Self::NewEpoch`].
    AckEpoch {
        /// The epoch.
        epoch: u64,
        /// The end of the sender's history.
        last: Zxid,
        /// Whether the sender has accepted the epoch from the receiver, and from no other node.
        counts: bool,
    },
    /// A leader's message before a quorum has its history.
    Sync(raft::Message),
    /// A leader's message after that, or a follower's. The first one stands for UPTODATE.
    Broadcast(raft::Message),
}

/// A durable fact: the accepted epoch, entries, or the start of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record(pub raft::Record);

/// The first byte of each record, and the lowest one of a message. Other protocols do not use it.
pub(super) const TAG: u8 = 0x80;

/// No group reaches this epoch or round, and each one up to it has a successor.
const NUMBER_MAX: u64 = u64::MAX >> 1;

impl Encode for Record {
    fn size_hint(&self) -> usize {
        1 + self.0.size_hint()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.push(TAG);
        self.0.encode(out);
    }
}

impl Decode for Record {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            TAG => raft::Record::decode(input).map(Self),
            tag => Err(DecodeError::UnknownTag { what: "Zab record", tag }),
        }
    }
}

impl Encode for Message {
    fn size_hint(&self) -> usize {
        if let Self::Sync(message) | Self::Broadcast(message) = self {
            1 + message.size_hint()
        } else {
            64
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Notification(notification) => {
                out.push(TAG);
                notification.encode(out);
            }
            Self::FollowerInfo { epoch } => {
                out.push(TAG + 1);
                put_u64(out, *epoch);
            }
            Self::NewEpoch { epoch, has_quorum } => {
                out.extend([TAG + 2, u8::from(*has_quorum)]);
                put_u64(out, *epoch);
            }
            Self::AckEpoch { epoch, last, counts } => {
                out.extend([TAG + 3, u8::from(*counts)]);
                put_u64(out, *epoch);
                put_u64(out, last.epoch);
                put_u64(out, last.counter.0);
            }
            Self::Sync(message) => {
                out.push(TAG + 4);
                message.encode(out);
            }
            Self::Broadcast(message) => {
                out.push(TAG + 5);
                message.encode(out);
            }
        }
    }
}

impl Decode for Message {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let tag = take_u8(input)?;
        let message = match tag.wrapping_sub(TAG) {
            0 => Self::Notification(Notification::decode(input)?),
            1 => Self::FollowerInfo { epoch: take_u64(input)? },
            2 => Self::NewEpoch { has_quorum: take_bool(input)?, epoch: take_u64(input)? },
            3 => Self::AckEpoch {
                counts: take_bool(input)?,
                epoch: take_u64(input)?,
                last: Zxid { epoch: take_u64(input)?, counter: Index(take_u64(input)?) },
            },
            4 => Self::Sync(raft::Message::decode(input)?),
            5 => Self::Broadcast(raft::Message::decode(input)?),
            _ => return Err(DecodeError::UnknownTag { what: "Zab message", tag }),
        };
        // Epochs and rounds get incremented, so numbers that could overflow are rejected.
        let is_valid = match &message {
            Self::Notification(Notification { round, epoch, .. }) => {
                *round.max(epoch) <= NUMBER_MAX
            }
            Self::FollowerInfo { epoch }
            | Self::NewEpoch { epoch, .. }
            | Self::AckEpoch { epoch, .. } => *epoch <= NUMBER_MAX,
            // Zab has its own election, so the shared log must never see a message of Raft's.
            Self::Sync(message) | Self::Broadcast(message) => !message.is_of_election(),
        };
        if is_valid { Ok(message) } else { Err(DecodeError::Invalid("Zab message")) }
    }
}

impl fmt::Display for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.counter, self.epoch)
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Notification(Notification { round, epoch, standing }) => {
                write!(f, "Notification@{epoch} round {round}, ")?;
                match standing {
                    Standing::Looking(Some(vote)) => {
                        write!(f, "votes for {} with {}", vote.candidate, vote.last)
                    }
                    Standing::Looking(None) => write!(f, "has no vote"),
                    Standing::Following => write!(f, "follows"),
                    Standing::Leading(_) => write!(f, "leads"),
                }
            }
            Self::FollowerInfo { epoch } => write!(f, "FollowerInfo@{epoch}"),
            Self::NewEpoch { epoch, has_quorum } => {
                write!(f, "NewEpoch@{epoch}{}", if *has_quorum { " has a quorum" } else { "" })
            }
            Self::AckEpoch { epoch, last, counts } => {
                let remark = if *counts { "" } else { ", does not count" };
                write!(f, "AckEpoch@{epoch} history ends at {last}{remark}")
            }
            Self::Sync(message) => write!(f, "{}, synchronizes", Raft::describe_message(message)),
            Self::Broadcast(message) => f.write_str(&Raft::describe_message(message)),
        }
    }
}
