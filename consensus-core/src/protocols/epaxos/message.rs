//! The messages between replicas, the records in the journal, and their encodings.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    epochs::Epoch,
    instance::{Ballot, Batch, Footprint, Id, IdSet, Phase, Rank, Value, Vector, Vote},
};
use crate::{
    base::codec::{Decode, DecodeError, Encode, compact_codec, put_u64, take_u8, take_u64},
    contract::{log::Index, membership::Membership, snapshots::SnapshotId},
};

/// A message between replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The number of the sender's epoch.
    pub(super) epoch: u64,
    pub(super) body: Box<Body>,
}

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
    /// Asks a voter to show that it can save a snapshot.
    Trial,
    /// Says whether it could.
    TrialReply(bool),
    /// The sender has a durable snapshot at the stop of this epoch.
    Sealed,
    /// The sender's epoch, and whether it has a durable snapshot for it.
    Announce(Epoch, bool),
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
    /// Set if the epoch has stopped here. A release without epochs cannot decode this, and so never
    /// continues from such a snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) next_members: Option<Membership>,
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
    /// The replica has entered an epoch, with this snapshot. A restart ignores all earlier records.
    Switch(Epoch, Checkpoint),
    /// `Snapshot` after the first epoch. It repeats the epoch, so that `Switch` can be deleted.
    SnapshotInEpoch(Epoch, Checkpoint, Vector),
}

/// The first byte of each record. Other protocols do not use it.
pub(super) const TAG: u8 = 0x90;

/// After the first epoch, a message begins with this byte and the epoch's number. MessagePack never
/// uses the byte, so messages of the first epoch keep the form that all releases know.
const EPOCH_MARK: u8 = 0xc1;

/// No owner reaches this counter, and each one up to it has a successor.
const COUNTER_MAX: u64 = u64::MAX >> 2;

compact_codec!(Body, "EPaxos message");
compact_codec!(Fact, "EPaxos record");

impl Encode for Message {
    fn encode(&self, out: &mut Vec<u8>) {
        if self.epoch > 0 {
            out.push(EPOCH_MARK);
            put_u64(out, self.epoch);
        }
        self.body.encode(out);
    }
}

impl Decode for Message {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let mut epoch = 0;
        if input.first() == Some(&EPOCH_MARK) {
            take_u8(input)?;
            epoch = take_u64(input)?;
        }
        Ok(Self { epoch, body: Body::decode(input)?.into() })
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
    /// Tells whether this is part of a snapshot's transfer, which outgoing members also take part in.
    pub(super) fn transfers_snapshot(&self) -> bool {
        matches!(
            self,
            Self::FindSnapshot(_)
                | Self::FindSnapshotReply(..)
                | Self::FetchPart(..)
                | Self::FetchPartReply(..)
        )
    }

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
            Self::Announce(epoch, _) => {
                Epoch::can_run_with(&epoch.members) && epoch.number <= COUNTER_MAX
            }
            Self::Read(..)
            | Self::Trial
            | Self::TrialReply(_)
            | Self::Sealed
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

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "epoch {} after {} of {}", self.number, self.start, self.members.describe())
    }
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
            Self::Trial => write!(f, "Trial"),
            Self::TrialReply(true) => write!(f, "TrialReply saved"),
            Self::TrialReply(false) => write!(f, "TrialReply failed"),
            Self::Sealed => write!(f, "Sealed"),
            Self::Announce(epoch, true) => write!(f, "Announce {epoch}, with a snapshot"),
            Self::Announce(epoch, false) => write!(f, "Announce {epoch}"),
        }
    }
}

impl fmt::Display for Fact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vote(id, vote, _) => write!(f, "{id} in ballot {}: {vote}", vote.ballot.round),
            Self::Switch(epoch, _) => write!(f, "switch to {epoch}"),
            Self::Snapshot(checkpoint, floor) | Self::SnapshotInEpoch(_, checkpoint, floor) => {
                write!(f, "snapshot up to {}, dropped {floor}", checkpoint.index)
            }
        }
    }
}
