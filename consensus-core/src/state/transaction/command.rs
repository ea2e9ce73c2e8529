//! The entries of transactions in the logs of groups, and the queries of read-only participants.

use bytes::Bytes;

use crate::{
    base::{
        codec::{
            Decode, DecodeError, Encode, put_all, put_bytes, put_list, put_u64, take_bool,
            take_bytes, take_list, take_u8, take_u64, take_u128,
        },
        time::WallTime,
    },
    contract::{log::Index, process::GroupId},
    state::{request::Call, transaction_id::TransactionId},
};

/// The maximum number of calls that a transaction makes to one group.
pub const CALLS_MAX: usize = 1_024;

/// The maximum number of participants of a transaction.
pub const PARTICIPANTS_MAX: usize = 64;

/// The same limit if some participants are regions. Each call may then be in another one.
pub const REGIONS_MAX: usize = 4_096;

/// Whether a transaction takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Decision {
    /// All of it takes effect.
    Commit,
    /// Nothing of it takes effect.
    Abort,
}

/// A participant that has voted yes and must be told the decision.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Participant {
    /// A replicated group.
    Group(GroupId),
    /// A service, by its name.
    Service(String),
}

/// The idempotency key of a transaction. The transaction is committed only once for a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionKey {
    /// The key.
    pub key: Bytes,
    /// A hash of the transaction's calls: the key is valid for these calls only.
    pub digest: u128,
}

/// What a procedure gets from the earlier calls of its transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcedureInput {
    /// Their replies, as a list in MessagePack.
    pub replies: Bytes,
    /// The latest time that they have seen.
    pub not_before: WallTime,
    /// Whether any of them is a command, or the branch of a service.
    pub follows_changes: bool,
}

/// An entry of a transaction in the log of a group.
///
/// A group is a participant, or the home of the transaction, or both. The home stores the decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionCommand {
    /// Participant: try the calls, lock what they use, and vote. After a yes, the group keeps the
    /// branch until it knows the decision.
    Prepare {
        /// The transaction.
        id: TransactionId,
        /// The group that stores the decision.
        home: GroupId,
        /// The home's time after which it does not commit any more.
        expires: WallTime,
        /// Whether the entry waits for locks. Otherwise the vote is no.
        waits: bool,
        /// The calls.
        calls: Vec<Call>,
        /// Whether a yes is an [`Answer::Tried`](super::Answer::Tried), which has the calls' time.
        reports_time: bool,
    },
    /// Participant: try the prepared calls again at a later time, which another participant has
    /// reported, and vote again. After a no, the branch is gone.
    Retime {
        /// The transaction.
        id: TransactionId,
        /// The time. The group's time advances to it.
        to: WallTime,
    },
    /// Home: commit the transaction, unless a call of its own is refused.
    ///
    /// This one entry is the vote of the home group, the decision, and its effect there. A
    /// transaction with a single participant needs nothing else.
    Commit {
        /// The transaction.
        id: TransactionId,
        /// The home's time after which it does not commit any more.
        expires: WallTime,
        /// Whether the entry waits for locks. Otherwise the transaction is refused.
        waits: bool,
        /// The idempotency key, if the caller has given one.
        key: Option<TransactionKey>,
        /// The calls to the home group, unless it has prepared them already.
        calls: Vec<Call>,
        /// The other participants. All of them have voted yes.
        participants: Vec<Participant>,
        /// The replies of the other participants. They are returned if the key is used again.
        replies: Bytes,
        /// Set if the only call is a procedure. The home may then have prepared other calls too.
        procedure: Option<ProcedureInput>,
    },
    /// Participant: the decision.
    Finish {
        /// The transaction.
        id: TransactionId,
        /// The decision.
        decision: Decision,
    },
    /// Home: all participants have carried out these committed transactions.
    Forget {
        /// The transactions.
        ids: Vec<TransactionId>,
    },
    /// Home: a participant asks for the decision.
    Resolve {
        /// The transaction.
        id: TransactionId,
        /// The home's time after which it does not commit any more, as in the prepared branch.
        expires: WallTime,
    },
    /// Home: a transaction with an idempotency key begins. An earlier attempt with the same key can
    /// no longer commit.
    Begin {
        /// The transaction.
        id: TransactionId,
        /// The key.
        key: TransactionKey,
    },
    /// Participant: an operator decides, because the home cannot be reached.
    Override {
        /// The transaction.
        id: TransactionId,
        /// The operator's decision.
        decision: Decision,
    },
    /// Participant: an operator has dealt with an overridden transaction.
    ForgetOverride {
        /// The transaction.
        id: TransactionId,
    },
}

/// A query of a transaction that only reads a group. It has no entry in the log.
///
/// It must be sent as a linearizable read, also if the queries in it have a weaker level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionQuery {
    /// Answer these queries from one state, which no transaction has locked.
    Read(Vec<Bytes>),
    /// Return whether the parts of the state that these queries read have not changed since an
    /// index, and are not locked.
    IsUnchanged {
        /// The index at which the queries were answered.
        since: Index,
        /// The queries.
        queries: Vec<Bytes>,
    },
}

impl TransactionCommand {
    /// Returns whether the entry serves to give a transaction one time.
    pub(crate) fn concerns_time(&self) -> bool {
        matches!(self, Self::Prepare { reports_time: true, .. } | Self::Retime { .. })
    }

    /// Returns the calls of the entry.
    pub fn calls(&self) -> &[Call] {
        match self {
            Self::Prepare { calls, .. } | Self::Commit { calls, .. } => calls,
            Self::Finish { .. }
            | Self::Retime { .. }
            | Self::Forget { .. }
            | Self::Resolve { .. }
            | Self::Begin { .. }
            | Self::Override { .. }
            | Self::ForgetOverride { .. } => &[],
        }
    }
}

impl TransactionQuery {
    /// Returns the queries of the user in it.
    pub(crate) fn queries(&self) -> &[Bytes] {
        match self {
            Self::Read(queries) | Self::IsUnchanged { queries, .. } => queries,
        }
    }
}

impl Encode for Decision {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self == Self::Commit));
    }
}

impl Decode for Decision {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(if take_bool(input)? { Self::Commit } else { Self::Abort })
    }
}

impl Encode for Participant {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Group(group) => {
                out.push(1);
                put_u64(out, group.0);
            }
            Self::Service(name) => {
                out.push(2);
                put_bytes(out, name.as_bytes());
            }
        }
    }
}

impl Decode for Participant {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            1 => Ok(Self::Group(GroupId(take_u64(input)?))),
            2 => {
                let name = String::from_utf8(take_bytes(input)?.into());
                name.map(Self::Service).map_err(|_| DecodeError::Invalid("name of a participant"))
            }
            tag => Err(DecodeError::UnknownTag { what: "participant", tag }),
        }
    }
}

impl Encode for TransactionKey {
    fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, &self.key);
        out.extend_from_slice(&self.digest.to_le_bytes());
    }
}

impl Decode for TransactionKey {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(Self { key: take_bytes(input)?, digest: take_u128(input)? })
    }
}

impl Decode for ProcedureInput {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(Self {
            replies: take_bytes(input)?,
            not_before: WallTime(take_u64(input)?),
            follows_changes: take_bool(input)?,
        })
    }
}

/// A byte string in a list.
struct Blob(Bytes);

impl Decode for Blob {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        take_bytes(input).map(Self)
    }
}

/// Appends byte strings.
pub(crate) fn put_blobs(out: &mut Vec<u8>, blobs: &[Bytes]) {
    put_all(out, blobs.iter(), |out, blob| put_bytes(out, blob));
}

/// Reads what [`put_blobs`] wrote.
pub(crate) fn take_blobs(input: &mut Bytes) -> Result<Vec<Bytes>, DecodeError> {
    Ok(take_list::<Blob>(input, CALLS_MAX)?.into_iter().map(|Blob(bytes)| bytes).collect())
}

impl Encode for TransactionCommand {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Prepare { id, home, expires, waits, calls, reports_time } => {
                out.push(if *reports_time { 9 } else { 1 });
                id.encode(out);
                put_u64(out, home.0);
                put_u64(out, expires.0);
                out.push(u8::from(*waits));
                put_list(out, calls);
            }
            Self::Commit { id, expires, waits, key, calls, participants, replies, procedure } => {
                out.push(if procedure.is_some() { 11 } else { 2 });
                id.encode(out);
                put_u64(out, expires.0);
                out.push(u8::from(*waits));
                put_list(out, key.as_slice());
                put_list(out, calls);
                put_list(out, participants);
                put_bytes(out, replies);
                if let Some(ProcedureInput { replies, not_before, follows_changes }) = procedure {
                    put_bytes(out, replies);
                    put_u64(out, not_before.0);
                    out.push(u8::from(*follows_changes));
                }
            }
            Self::Finish { id, decision } => {
                out.push(3);
                id.encode(out);
                decision.encode(out);
            }
            Self::Forget { ids } => {
                out.push(4);
                put_list(out, ids);
            }
            Self::Resolve { id, expires } => {
                out.push(5);
                id.encode(out);
                put_u64(out, expires.0);
            }
            Self::Begin { id, key } => {
                out.push(6);
                id.encode(out);
                key.encode(out);
            }
            Self::Override { id, decision } => {
                out.push(7);
                id.encode(out);
                decision.encode(out);
            }
            Self::Retime { id, to } => {
                out.push(10);
                id.encode(out);
                put_u64(out, to.0);
            }
            Self::ForgetOverride { id } => {
                out.push(8);
                id.encode(out);
            }
        }
    }
}

/// The maximum number of transactions that one entry forgets.
pub const FORGET_MAX: usize = 4_096;

impl Decode for TransactionCommand {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let tag = take_u8(input)?;
        if tag == 4 {
            return Ok(Self::Forget { ids: take_list(input, FORGET_MAX)? });
        }
        let id = TransactionId::decode(input)?;
        Ok(match tag {
            1 | 9 => Self::Prepare {
                reports_time: tag == 9,
                id,
                home: GroupId(take_u64(input)?),
                expires: WallTime(take_u64(input)?),
                waits: take_bool(input)?,
                calls: take_list(input, CALLS_MAX)?,
            },
            2 | 11 => Self::Commit {
                id,
                expires: WallTime(take_u64(input)?),
                waits: take_bool(input)?,
                key: take_list(input, 1)?.pop(),
                calls: take_list(input, CALLS_MAX)?,
                participants: take_list(input, REGIONS_MAX)?,
                replies: take_bytes(input)?,
                procedure: if tag == 11 { Some(ProcedureInput::decode(input)?) } else { None },
            },
            3 => Self::Finish { id, decision: Decision::decode(input)? },
            5 => Self::Resolve { id, expires: WallTime(take_u64(input)?) },
            6 => Self::Begin { id, key: TransactionKey::decode(input)? },
            7 => Self::Override { id, decision: Decision::decode(input)? },
            8 => Self::ForgetOverride { id },
            10 => Self::Retime { id, to: WallTime(take_u64(input)?) },
            tag => return Err(DecodeError::UnknownTag { what: "entry of a transaction", tag }),
        })
    }
}

impl Encode for TransactionQuery {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Read(queries) => {
                out.push(1);
                put_blobs(out, queries);
            }
            Self::IsUnchanged { since, queries } => {
                out.push(2);
                put_u64(out, since.0);
                put_blobs(out, queries);
            }
        }
    }
}

impl Decode for TransactionQuery {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            1 => take_blobs(input).map(Self::Read),
            2 => {
                let since = Index(take_u64(input)?);
                Ok(Self::IsUnchanged { since, queries: take_blobs(input)? })
            }
            tag => Err(DecodeError::UnknownTag { what: "query of a transaction", tag }),
        }
    }
}
