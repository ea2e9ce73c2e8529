//! The messages between replicas, the records in the journal, and their encodings.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::instance::{Ballot, Batch, Footprint, Id, IdSet, Phase, Rank, Value, Vector, Vote};
use crate::{
    base::codec::{Decode, DecodeError, Encode, compact_codec, take_u8},
    contract::{log::Index, snapshots::SnapshotId},
};

/// A message between replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message(pub(super) Box<Body>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Body {
    Request(Id, Ballot, Request),
    Reply(Id, Ballot, Reply),
    /// No dependencies stand for a Nop. The batch is left out if the receiver should have it.
    Commit(Id, Option<Vector>, Option<Batch>),
    /// A recovery waits for other instances. It has found so many votes for the fast path.
    Waiting(Id, usize),
    Heartbeat(Heartbeat),
    /// Asks for the instances that interfere with each footprint.
    Read(u64, Vec<Footprint>),
    ReadReply(u64, Vec<Vector>),
    /// Asks for the committed instances after the first vector, up to the second.
    Fetch(Vector, Vector),
    /// Follows the commits that answer `Fetch`.
    FetchReply,
    /// Asks for a snapshot at this index or later.
    FindSnapshot(Index),
    /// Has the number of the snapshot's parts.
    FindSnapshotReply(Checkpoint, SnapshotId, u32),
    FetchPart(SnapshotId, u32),
    FetchPartReply(SnapshotId, u32, Bytes),
}

/// A request of the coordinator of an instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Request {
    PreAccept(Value),
    Accept(Option<Value>),
    Recover,
    Validate(Value),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Reply {
    PreAccept(Vector),
    Accept,
    Recover(Vote, Option<Batch>),
    /// The uncommitted instances that may rule out the fast path; `None` if a committed one does.
    Validate(Option<Vec<Id>>),
    /// The sender has joined the higher ballot of this message.
    Refused,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Heartbeat {
    /// The instances whose commits are durable at the sender.
    pub(super) committed: Vector,
    /// The instances that the sender has dropped.
    pub(super) floor: Vector,
    /// The highest ids that the sender has heard of.
    pub(super) highest: Vector,
    /// A bit for each node that the sender does not hear.
    pub(super) unheard: u8,
    /// Whether the sender can commit instances.
    pub(super) commits: bool,
    /// Whether it also takes calls.
    pub(super) serves: bool,
    /// The lowest node that takes calls, of those that the sender can call.
    pub(super) first_serving: Option<Rank>,
}

/// What a snapshot contains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub(super) index: Index,
    pub(super) term: u64,
    pub(super) executed: IdSet,
    /// The instance that was executed last.
    pub(super) barrier: Option<Id>,
}

/// A durable fact of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record(pub(super) Box<Fact>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Fact {
    /// Only one record of an instance has its batch.
    Vote(Id, Vote, Option<Batch>),
    /// The snapshot from which the replica starts, and the instances that are dropped.
    Snapshot(Checkpoint, Vector),
}

/// The first byte of each record. Other protocols do not use it.
pub(super) const TAG: u8 = 0x90;

/// No owner reaches this counter, and each one up to it has a successor.
const COUNTER_MAX: u64 = u64::MAX >> 2;

compact_codec!(Body, "EPaxos message");
compact_codec!(Fact, "EPaxos record");

impl Encode for Message {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for Message {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(Self(Body::decode(input)?.into()))
    }
}

impl Encode for Record {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(TAG);
        self.0.encode(out);
    }
}

impl Decode for Record {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            TAG => Ok(Self(Fact::decode(input)?.into())),
            tag => Err(DecodeError::UnknownTag { what: "EPaxos record", tag }),
        }
    }
}

impl Body {
    /// Tells whether all ids in the message can exist in a group of so many voters, and whether an
    /// offered snapshot has the index of its checkpoint. A replica drops a message that fails this.
    pub(super) fn is_plausible(&self, voters: Rank) -> bool {
        let is_id = |id: &Id| id.owner < voters && (1..=COUNTER_MAX).contains(&id.counter);
        let is_vector = |vector: &Vector| vector.ends().all(|end| end.counter == 0 || is_id(&end));
        let is_reply = |reply: &Reply| match reply {
            Reply::PreAccept(dependencies) => is_vector(dependencies),
            Reply::Recover(vote, _) => vote.dependencies.iter().all(is_vector),
            Reply::Validate(ids) => ids.iter().flatten().all(is_id),
            Reply::Accept | Reply::Refused => true,
        };
        match self {
            Self::Request(id, _, request) => {
                is_id(id) && request.value().is_none_or(|value| is_vector(&value.dependencies))
            }
            Self::Reply(id, _, reply) => is_id(id) && is_reply(reply),
            Self::Commit(id, dependencies, _) => is_id(id) && dependencies.iter().all(is_vector),
            Self::Waiting(id, _) => is_id(id),
            Self::Heartbeat(heartbeat) => {
                [heartbeat.committed, heartbeat.floor, heartbeat.highest].iter().all(is_vector)
            }
            Self::ReadReply(_, vectors) => vectors.iter().all(is_vector),
            Self::Fetch(after, upto) => is_vector(after) && is_vector(upto),
            Self::FindSnapshotReply(checkpoint, snapshot, _) => {
                is_vector(&checkpoint.executed.highest()) && checkpoint.index == snapshot.index
            }
            Self::Read(..)
            | Self::FetchReply
            | Self::FindSnapshot(_)
            | Self::FetchPart(..)
            | Self::FetchPartReply(..) => true,
        }
    }
}

impl Request {
    pub(super) fn value(&self) -> Option<&Value> {
        match self {
            Self::PreAccept(value) | Self::Validate(value) => Some(value),
            Self::Accept(value) => value.as_ref(),
            Self::Recover => None,
        }
    }
}

fn describe(dependencies: Option<Vector>) -> String {
    dependencies.map_or_else(|| "nop".to_owned(), |dependencies| format!("after {dependencies}"))
}

impl fmt::Display for Vote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = describe(self.dependencies);
        match self.phase {
            Phase::Start => write!(f, "no vote"),
            Phase::PreAccepted => write!(f, "pre-accepted {value}"),
            Phase::Accepted(ballot) => write!(f, "accepted@{} {value}", ballot.round),
            Phase::Committed => write!(f, "committed {value}"),
        }
    }
}

impl fmt::Display for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request(id, Ballot { round, .. }, request) => {
                let value = describe(request.value().map(|value| value.dependencies));
                match request {
                    Request::PreAccept(_) => write!(f, "PreAccept {id} {value}"),
                    Request::Accept(_) => write!(f, "Accept@{round} {id} {value}"),
                    Request::Recover => write!(f, "Recover@{round} {id}"),
                    Request::Validate(_) => write!(f, "Validate@{round} {id} {value}"),
                }
            }
            Self::Reply(id, Ballot { round, .. }, reply) => match reply {
                Reply::PreAccept(dependencies) => {
                    write!(f, "PreAcceptReply {id} after {dependencies}")
                }
                Reply::Accept => write!(f, "AcceptReply@{round} {id}"),
                Reply::Recover(vote, _) => write!(f, "RecoverReply@{round} {id} {vote}"),
                Reply::Validate(None) => write!(f, "ValidateReply@{round} {id} invalid"),
                Reply::Validate(Some(rivals)) => {
                    write!(f, "ValidateReply@{round} {id} {} may invalidate it", rivals.len())
                }
                Reply::Refused => write!(f, "Refused@{round} {id}"),
            },
            Self::Commit(id, dependencies, _) => {
                write!(f, "Commit {id} {}", describe(*dependencies))
            }
            Self::Waiting(id, votes) => write!(f, "Waiting {id} with {votes} votes"),
            Self::Heartbeat(heartbeat) => {
                write!(
                    f,
                    "Heartbeat committed {}, dropped {}",
                    heartbeat.committed, heartbeat.floor
                )
            }
            Self::Read(number, _) => write!(f, "Read {number}"),
            Self::ReadReply(number, _) => write!(f, "ReadReply {number}"),
            Self::Fetch(after, upto) => write!(f, "Fetch after {after} up to {upto}"),
            Self::FetchReply => write!(f, "FetchReply"),
            Self::FindSnapshot(index) => write!(f, "FindSnapshot from {index} on"),
            Self::FindSnapshotReply(_, snapshot, _) => write!(f, "FindSnapshotReply {snapshot}"),
            Self::FetchPart(snapshot, part) => write!(f, "FetchPart {part} of {snapshot}"),
            Self::FetchPartReply(snapshot, part, _) => {
                write!(f, "FetchPartReply {part} of {snapshot}")
            }
        }
    }
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vote(id, vote, _) => write!(f, "{id} in ballot {}: {vote}", vote.ballot.round),
            Self::Snapshot(checkpoint, floor) => {
                write!(f, "snapshot up to {}, dropped {floor}", checkpoint.index)
            }
        }
    }
}
