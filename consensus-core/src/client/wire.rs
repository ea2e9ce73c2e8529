//! The messages between a client and a replica.

use bytes::Bytes;

use super::{Admin, Attempt};
use crate::{
    base::codec::{
        Decode, DecodeError, Encode, put_duration, put_u64, take_duration, take_u8, take_u64,
    },
    contract::{
        error::{SubmitError, TransferError},
        log::Index,
        membership::{change::ChangeError, voters::NodeId},
        read::ReadLevel,
    },
    state::replica::Rejection,
};

/// A client's request to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Write this envelope to the log, and answer when it is applied.
    Propose(Bytes),
    /// Answer this query.
    Query {
        /// The query in named MessagePack.
        query: Bytes,
        /// The consistency level.
        level: ReadLevel,
    },
    /// Carry out an operator's request.
    Admin(Admin),
}

impl Request {
    /// Returns the size in bytes of the caller's data in the request.
    pub fn size(&self) -> usize {
        match self {
            Self::Propose(bytes) | Self::Query { query: bytes, .. } => bytes.len(),
            Self::Admin(_) => 0,
        }
    }
}

/// A request with the id of its attempt, as it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempted {
    /// The attempt.
    pub attempt: Attempt,
    /// The request.
    pub request: Request,
}

/// The answer to an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The attempt.
    pub attempt: Attempt,
    /// The reply, or the reason why there is none.
    pub result: Result<Answered, Failure>,
}

/// A reply, and the index of the state that it is based on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answered {
    /// The reply, encoded.
    pub reply: Bytes,
    /// For a command, an index at or after its entry. For a query, the last index that it saw.
    /// `None` if the reply does not depend on the state.
    pub index: Option<Index>,
}

impl From<Bytes> for Answered {
    fn from(reply: Bytes) -> Self {
        Self { reply, index: None }
    }
}

/// The reason why an attempt has no reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The protocol did not accept the request, or did not complete it.
    Refused(SubmitError),
    /// The request was committed, but there is no reply.
    Rejected(Rejection),
}

impl Encode for Request {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Propose(envelope) => {
                out.push(1);
                out.extend_from_slice(envelope);
            }
            Self::Query { query, level } => {
                match level {
                    ReadLevel::Linearizable => out.push(2),
                    ReadLevel::Stale { max_lag } => {
                        out.push(4);
                        put_duration(out, *max_lag);
                    }
                    ReadLevel::Lease => out.push(6),
                    ReadLevel::After { index } => {
                        out.push(5);
                        put_u64(out, index.0);
                    }
                }
                out.extend_from_slice(query);
            }
            Self::Admin(admin) => {
                out.push(3);
                admin.encode(out);
            }
        }
    }
}

impl Decode for Request {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let level = match take_u8(input)? {
            1 => return Ok(Self::Propose(std::mem::take(input))),
            2 => ReadLevel::Linearizable,
            3 => return Ok(Self::Admin(Admin::decode(input)?)),
            4 => ReadLevel::Stale { max_lag: take_duration(input)? },
            6 => ReadLevel::Lease,
            5 => ReadLevel::After { index: Index(take_u64(input)?) },
            tag => return Err(DecodeError::UnknownTag { what: "request", tag }),
        };
        Ok(Self::Query { query: std::mem::take(input), level })
    }
}

impl Encode for Attempted {
    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.attempt.0);
        self.request.encode(out);
    }
}

impl Decode for Attempted {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let attempt = Attempt(take_u64(input)?);
        Ok(Self { attempt, request: Request::decode(input)? })
    }
}

fn put_transfer(out: &mut Vec<u8>, error: &TransferError) {
    let (tag, node) = match error {
        TransferError::NotAVoter { to } => (6, Some(to)),
        TransferError::NoFollower => (7, None),
        TransferError::UnderWay { to } => (8, Some(to)),
        TransferError::Aborted { to } => (9, Some(to)),
    };
    out.push(tag);
    if let Some(node) = node {
        put_u64(out, node.number());
    }
}

fn take_node(input: &mut Bytes) -> Result<NodeId, DecodeError> {
    NodeId::new(take_u64(input)?).ok_or(DecodeError::Invalid("node"))
}

fn take_limit(input: &mut Bytes) -> Result<usize, DecodeError> {
    usize::try_from(take_u64(input)?).map_err(|_| DecodeError::Invalid("limit"))
}

impl Response {
    /// Returns the same answer in a form that clients of every release can decode. They send the
    /// call again, as they would for [`Rejection::Locked`].
    #[must_use]
    pub fn for_external_client(mut self) -> Self {
        if self.result == Err(Failure::Rejected(Rejection::Locked)) {
            self.result = Err(Failure::Rejected(Rejection::SessionWindow));
        }
        self
    }
}

impl Encode for Response {
    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.attempt.0);
        match &self.result {
            Ok(Answered { reply, index: None }) => {
                out.push(0);
                out.extend_from_slice(reply);
            }
            Ok(Answered { reply, index: Some(index) }) => {
                out.push(32);
                put_u64(out, index.0);
                out.extend_from_slice(reply);
            }
            Err(Failure::Refused(SubmitError::NoLeases)) => out.push(36),
            Err(Failure::Refused(SubmitError::Unsupported)) => out.push(38),
            Err(Failure::Refused(SubmitError::Forbidden)) => out.push(39),
            Err(Failure::Refused(SubmitError::TooStale { age: None })) => out.push(33),
            Err(Failure::Refused(SubmitError::TooStale { age: Some(age) })) => {
                out.push(34);
                put_duration(out, *age);
            }
            Err(Failure::Refused(SubmitError::NoState { leader })) => {
                out.push(35);
                put_u64(out, leader.map_or(0, NodeId::number));
            }
            Err(Failure::Refused(SubmitError::NotLeader { leader })) => {
                out.push(1);
                put_u64(out, leader.map_or(0, NodeId::number));
            }
            Err(Failure::Refused(SubmitError::Busy { limit })) => {
                out.push(2);
                put_u64(out, *limit as u64);
            }
            Err(Failure::Refused(SubmitError::TooManyKeys { limit })) => {
                out.push(37);
                put_u64(out, *limit as u64);
            }
            Err(Failure::Refused(SubmitError::StorageFull)) => out.push(3),
            Err(Failure::Refused(SubmitError::LeadershipLost)) => out.push(4),
            Err(Failure::Refused(SubmitError::Transferring { to })) => {
                out.push(5);
                put_u64(out, to.number());
            }
            Err(Failure::Refused(SubmitError::Transfer(error))) => put_transfer(out, error),
            Err(Failure::Refused(SubmitError::Change(error))) => {
                out.push(10);
                error.encode(out);
            }
            Err(Failure::Rejected(rejection)) => out.push(match rejection {
                Rejection::Panicked => 16,
                Rejection::Malformed => 17,
                Rejection::UnknownSession => 18,
                Rejection::AlreadyAnswered => 19,
                Rejection::SessionWindow => 20,
                Rejection::RequestReused => 21,
                Rejection::KeyReused => 22,
                Rejection::ReplyTooLarge => 23,
                Rejection::ReplyDropped => 24,
                Rejection::Locked => 25,
                Rejection::Fenced => 26,
                Rejection::Moved => 27,
                Rejection::Undone => 28,
                Rejection::NotYet => 29,
                Rejection::Busy => 30,
                Rejection::OutOfTurn => 31,
                Rejection::Quarantined => 40,
                Rejection::Deferred => 41,
                Rejection::TooManyKeys => 42,
                Rejection::NothingChanged => 43,
            }),
        }
    }
}

impl Decode for Response {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let attempt = Attempt(take_u64(input)?);
        let refused = |error| Err(Failure::Refused(error));
        let rejected = |rejection| Err(Failure::Rejected(rejection));
        let result = match take_u8(input)? {
            0 => Ok(std::mem::take(input).into()),
            1 => refused(SubmitError::NotLeader { leader: NodeId::new(take_u64(input)?) }),
            2 => refused(SubmitError::Busy { limit: take_limit(input)? }),
            3 => refused(SubmitError::StorageFull),
            4 => refused(SubmitError::LeadershipLost),
            5 => refused(SubmitError::Transferring { to: take_node(input)? }),
            6 => refused(TransferError::NotAVoter { to: take_node(input)? }.into()),
            7 => refused(TransferError::NoFollower.into()),
            8 => refused(TransferError::UnderWay { to: take_node(input)? }.into()),
            9 => refused(TransferError::Aborted { to: take_node(input)? }.into()),
            10 => refused(ChangeError::decode(input)?.into()),
            16 => rejected(Rejection::Panicked),
            17 => rejected(Rejection::Malformed),
            18 => rejected(Rejection::UnknownSession),
            19 => rejected(Rejection::AlreadyAnswered),
            20 => rejected(Rejection::SessionWindow),
            21 => rejected(Rejection::RequestReused),
            22 => rejected(Rejection::KeyReused),
            23 => rejected(Rejection::ReplyTooLarge),
            24 => rejected(Rejection::ReplyDropped),
            25 => rejected(Rejection::Locked),
            26 => rejected(Rejection::Fenced),
            27 => rejected(Rejection::Moved),
            28 => rejected(Rejection::Undone),
            29 => rejected(Rejection::NotYet),
            30 => rejected(Rejection::Busy),
            31 => rejected(Rejection::OutOfTurn),
            40 => rejected(Rejection::Quarantined),
            41 => rejected(Rejection::Deferred),
            42 => rejected(Rejection::TooManyKeys),
            43 => rejected(Rejection::NothingChanged),
            32 => {
                let index = Some(Index(take_u64(input)?));
                Ok(Answered { reply: std::mem::take(input), index })
            }
            33 => refused(SubmitError::TooStale { age: None }),
            34 => refused(SubmitError::TooStale { age: Some(take_duration(input)?) }),
            35 => refused(SubmitError::NoState { leader: NodeId::new(take_u64(input)?) }),
            36 => refused(SubmitError::NoLeases),
            39 => refused(SubmitError::Forbidden),
            38 => refused(SubmitError::Unsupported),
            37 => refused(SubmitError::TooManyKeys { limit: take_limit(input)? }),
            tag => return Err(DecodeError::UnknownTag { what: "response", tag }),
        };
        Ok(Self { attempt, result })
    }
}
