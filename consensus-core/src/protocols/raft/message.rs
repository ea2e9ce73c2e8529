//! The messages between the replicas of a group.
//!
//! The answers of a follower that receives a snapshot.

use std::time::Duration;

use bytes::Bytes;

use crate::{
    base::codec::{
        Decode, DecodeError, Encode, put_bytes, put_u32, put_u64, take_bytes, take_u8, take_u32,
        take_u64,
    },
    contract::{log::Index, membership::Membership},
    storage::snapshot::SnapshotId,
};

/// A term, Raft's logical clock for leadership: each term has at most one leader (5.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

impl Term {
    /// Returns the term that follows.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// A log entry. Its index is its position in the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The term in which a leader received it.
    pub term: Term,
    /// The content.
    pub payload: Payload,
}

impl Entry {
    /// Returns the entry as it is sent to a witness: a command without its bytes, any other entry
    /// unchanged.
    #[must_use]
    pub fn stripped(&self) -> Self {
        let payload = match &self.payload {
            Payload::Command(_) => Payload::Stripped,
            Payload::NoOp | Payload::Stripped | Payload::Membership(_) => self.payload.clone(),
        };
        Self { term: self.term, payload }
    }
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Payload {
    /// Nothing. A new leader's first entry: once it is committed, the leader knows what is
    /// committed (8).
    NoOp,
    /// A command for the state machine, opaque to Raft.
    Command(Bytes),
    /// A command without its bytes. Witnesses receive and store only this.
    Stripped,
    /// A configuration, in effect as soon as it is in a log (dissertation 4.1).
    Membership(Membership),
}

impl Payload {
    /// Returns the number of bytes of the command; zero for entries of the protocol itself.
    pub fn size(&self) -> usize {
        match self {
            Self::NoOp | Self::Stripped | Self::Membership(_) => 0,
            Self::Command(command) => command.len(),
        }
    }
}

/// A message between replicas. Every one carries its sender's term (5.1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Asks a replica whether it would vote for the sender (dissertation 9.6). It changes no
    /// replica's term.
    PreVote {
        /// The term that the sender would campaign in.
        term: Term,
        /// The last index of the sender's log.
        last_index: Index,
        /// The term of the entry at `last_index`.
        last_term: Term,
    },
    /// Answers [`Message::PreVote`].
    PreVoteReply {
        /// The term of the request if the vote would be granted, else the voter's own term.
        term: Term,
        /// Whether the sender would vote for the candidate.
        granted: bool,
    },
    /// Asks for a vote (RequestVote, 5.2).
    Vote {
        /// The candidate's term.
        term: Term,
        /// The last index of the candidate's log.
        last_index: Index,
        /// The term of the entry at `last_index`.
        last_term: Term,
        /// Whether the leader of the previous term told the candidate to campaign. Voters then need
        /// not stay loyal to that leader (dissertation 4.2.3).
        transfer: bool,
    },
    /// Answers [`Message::Vote`].
    VoteReply {
        /// The voter's term.
        term: Term,
        /// Whether the sender votes for the candidate.
        granted: bool,
    },
    /// Appends entries to a follower's log (AppendEntries, 5.3).
    Append {
        /// The leader's term.
        term: Term,
        /// The index before the first of `entries`.
        prev_index: Index,
        /// The term of the entry at `prev_index`; the follower must hold that entry.
        prev_term: Term,
        /// The entries that follow `prev_index`.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: Index,
    },
    /// Answers [`Message::Append`].
    AppendReply {
        /// The follower's term.
        term: Term,
        /// The result of the Append.
        result: AppendResult,
    },
    /// Shows that the leader is alive, and carries a round number that confirms reads (5.2, 8).
    ///
    /// Separate from Append, since it needs neither the consistency check nor the disk.
    Heartbeat {
        /// The leader's term.
        term: Term,
        /// The smaller of the leader's commit index and the last index that the follower is known
        /// to hold.
        commit: Index,
        /// The leader's latest read round, increasing within the term.
        round: u64,
    },
    /// Answers [`Message::Heartbeat`].
    HeartbeatReply {
        /// The follower's term.
        term: Term,
        /// The round of the heartbeat that this message answers.
        round: u64,
        /// The follower's priority as a leader; `None` while it is unfit to lead.
        priority: Option<u8>,
        /// For how long after that heartbeat, by the clock of any member, the follower refuses its
        /// vote to candidates that the leader did not tell to campaign. `None` if the leader may
        /// not rely on this.
        promise: Option<Duration>,
    },
    /// Asks the leader for the index that reads must see (dissertation 6.4).
    ReadIndex {
        /// The follower's term.
        term: Term,
        /// Identifies the request in the answer. The sender never uses the id for other reads.
        id: u64,
        /// Whether a lease is enough to confirm the reads.
        lease: bool,
    },
    /// Answers [`Message::ReadIndex`], once it is confirmed that no later leader had been elected
    /// when the request was first sent.
    ReadIndexReply {
        /// The leader's term.
        term: Term,
        /// The id of the request.
        id: u64,
        /// The index that the reads must see.
        index: Index,
    },
    /// Tells a follower to campaign at once (dissertation 3.10), if its log ends at the given index
    /// and term.
    TimeoutNow {
        /// The leader's term.
        term: Term,
        /// The last index of the leader's log.
        last_index: Index,
        /// The term of the entry at `last_index`.
        last_term: Term,
    },
    /// A part of a snapshot, for a follower that needs entries which the leader has compacted (7).
    InstallSnapshot {
        /// The leader's term.
        term: Term,
        /// The id of the snapshot.
        snapshot: SnapshotId,
        /// The number of the part: 0 is the manifest, the chunks follow.
        part: u32,
        /// The part's bytes.
        bytes: Bytes,
    },
    /// Answers [`Message::InstallSnapshot`] with the progress of the transfer, or requests a
    /// snapshot. It promises nothing about the log. The follower reports an installed snapshot by
    /// [`Message::AppendReply`], as it does for entries.
    SnapshotReply {
        /// The follower's term.
        term: Term,
        /// The result.
        result: SnapshotResult,
    },
    /// States that the group is idle, and that no heartbeat follows until there is something to do.
    /// See the module `rest`.
    Rest {
        /// The leader's term.
        term: Term,
        /// The leader's commit index. The follower is known to hold all entries up to it.
        commit: Index,
    },
    /// Answers [`Message::Rest`]: the follower has stopped its election timer.
    RestReply {
        /// The follower's term.
        term: Term,
        /// The commit index of the message that this message answers.
        commit: Index,
    },
}

/// The result of an Append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendResult {
    /// The follower's log agrees with the leader's up to this index, and is durable up to there.
    Matched(Index),
    /// The follower does not hold the entry that the first entry of the Append must follow.
    Conflict {
        /// The `prev_index` that was refused.
        refused: Index,
        /// The largest index at which the logs may agree, as far as the follower can tell (5.3).
        hint: Index,
        /// The term of the follower's entry at `hint`.
        hint_term: Term,
    },
}

/// The highest plausible term. No group reaches it, and every term below it has a successor.
const TERM_MAX: Term = Term(u64::MAX >> 1);

impl Message {
    /// Tells whether a replica that follows the protocol could have sent this message. Its content
    /// may still be untrue.
    pub(super) fn is_plausible(&self) -> bool {
        // Index zero, before the first entry, has term zero. All other indices have a term above
        // zero.
        let is_position = |index: Index, term: Term| (index == Index::ZERO) == (term.0 == 0);
        let term = self.term();
        if term.0 == 0 || term > TERM_MAX {
            return false;
        }
        match self {
            Self::PreVote { last_index, last_term, .. }
            | Self::Vote { last_index, last_term, .. } => {
                is_position(*last_index, *last_term) && *last_term < term
            }
            Self::TimeoutNow { last_index, last_term, .. } => {
                is_position(*last_index, *last_term) && *last_term <= term
            }
            Self::Append { prev_index, prev_term, entries, .. } => {
                let terms = entries.iter().map(|entry| entry.term);
                // A configuration without voters could never commit anything.
                let decides = |entry: &Entry| match &entry.payload {
                    Payload::Membership(membership) => !membership.voters().is_empty(),
                    Payload::NoOp | Payload::Command(_) | Payload::Stripped => true,
                };
                is_position(*prev_index, *prev_term)
                    && prev_index.0.checked_add(entries.len() as u64).is_some()
                    && entries.first().is_none_or(|first| first.term.0 > 0)
                    && entries.iter().all(decides)
                    && [*prev_term].into_iter().chain(terms).chain([term]).is_sorted()
            }
            Self::AppendReply {
                result: AppendResult::Conflict { refused, hint, hint_term },
                ..
            } => is_position(*hint, *hint_term) && hint <= refused,
            Self::InstallSnapshot { snapshot, .. } => {
                let SnapshotId { index, term: of, .. } = *snapshot;
                index > Index::ZERO && index.0 < u64::MAX && of > 0 && of <= term.0
            }
            Self::PreVoteReply { .. }
            | Self::VoteReply { .. }
            | Self::AppendReply { result: AppendResult::Matched(_), .. }
            | Self::Heartbeat { .. }
            | Self::HeartbeatReply { .. }
            | Self::ReadIndex { .. }
            | Self::ReadIndexReply { .. }
            | Self::Rest { .. }
            | Self::RestReply { .. }
            | Self::SnapshotReply { .. } => true,
        }
    }

    /// Tells whether the message names a term that no node has started yet. The receiver keeps its
    /// own term.
    pub(super) fn is_tentative(&self) -> bool {
        matches!(self, Self::PreVote { .. } | Self::PreVoteReply { granted: true, .. })
    }

    /// Tells whether this is an answer to a message of the receiver.
    pub(super) fn is_reply(&self) -> bool {
        match self {
            Self::PreVoteReply { .. }
            | Self::VoteReply { .. }
            | Self::AppendReply { .. }
            | Self::HeartbeatReply { .. }
            | Self::ReadIndexReply { .. }
            | Self::RestReply { .. }
            | Self::SnapshotReply { .. } => true,
            Self::PreVote { .. }
            | Self::Vote { .. }
            | Self::Append { .. }
            | Self::InstallSnapshot { .. }
            | Self::Heartbeat { .. }
            | Self::TimeoutNow { .. }
            | Self::ReadIndex { .. }
            | Self::Rest { .. } => false,
        }
    }

    /// Returns the sender's term; for a pre-vote, the term that it asks about.
    pub fn term(&self) -> Term {
        match self {
            Self::PreVote { term, .. }
            | Self::PreVoteReply { term, .. }
            | Self::Vote { term, .. }
            | Self::VoteReply { term, .. }
            | Self::Append { term, .. }
            | Self::AppendReply { term, .. }
            | Self::Heartbeat { term, .. }
            | Self::HeartbeatReply { term, .. }
            | Self::ReadIndex { term, .. }
            | Self::ReadIndexReply { term, .. }
            | Self::TimeoutNow { term, .. }
            | Self::Rest { term, .. }
            | Self::RestReply { term, .. }
            | Self::InstallSnapshot { term, .. }
            | Self::SnapshotReply { term, .. } => *term,
        }
    }
}

impl Encode for Entry {
    fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.term.0);
        match &self.payload {
            Payload::NoOp => out.push(0),
            Payload::Command(command) => {
                out.push(1);
                put_bytes(out, command);
            }
            Payload::Membership(membership) => {
                out.push(2);
                membership.encode(out);
            }
            Payload::Stripped => out.push(3),
        }
    }
}

impl Decode for Entry {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        let term = Term(take_u64(input)?);
        let payload = match take_u8(input)? {
            0 => Payload::NoOp,
            1 => Payload::Command(take_bytes(input)?),
            2 => Payload::Membership(Membership::decode(input)?),
            3 => Payload::Stripped,
            tag => return Err(DecodeError::UnknownTag { what: "entry", tag }),
        };
        Ok(Self { term, payload })
    }
}

/// Returns the approximate number of bytes of an encoded list of entries.
pub(super) fn entries_bytes(entries: &[Entry]) -> usize {
    const ENTRY_BYTES: usize = 13;
    4 + entries.iter().map(|entry| ENTRY_BYTES + entry.payload.size()).sum::<usize>()
}

/// Reads the number of entries, then each entry.
pub(super) fn take_entries(input: &mut Bytes) -> Result<Vec<Entry>, DecodeError> {
    // An entry takes at least nine bytes. The check keeps a false count from allocating memory.
    const ENTRY_BYTES_MIN: usize = 9;
    let count = take_u32(input)? as usize;
    if count > input.len() / ENTRY_BYTES_MIN {
        return Err(DecodeError::Truncated);
    }
    let mut entries = Vec::with_capacity(count);
    for _ in 0..count {
        entries.push(Entry::decode(input)?);
    }
    Ok(entries)
}

/// More parts than any snapshot has. As the next part, it means that the follower needs none.
pub(super) const ALL_PARTS: u32 = u32::MAX;

/// The result of receiving parts of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotResult {
    /// The parts before `next` are stored and verified.
    Stored {
        /// The id of the snapshot.
        snapshot: SnapshotId,
        /// The next part that the follower needs. Larger than the last part if it needs none.
        next: u32,
    },
    /// The follower's own snapshot is damaged, and it needs another one.
    Wanted {
        /// The snapshot must cover at least this index.
        index: Index,
    },
}

impl Encode for SnapshotResult {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Stored { snapshot, next } => {
                out.push(0);
                snapshot.encode(out);
                put_u32(out, *next);
            }
            Self::Wanted { index } => {
                out.push(1);
                put_u64(out, index.0);
            }
        }
    }
}

impl Decode for SnapshotResult {
    fn decode(input: &mut Bytes) -> Result<Self, DecodeError> {
        match take_u8(input)? {
            0 => Ok(Self::Stored { snapshot: SnapshotId::decode(input)?, next: take_u32(input)? }),
            1 => Ok(Self::Wanted { index: Index(take_u64(input)?) }),
            tag => Err(DecodeError::UnknownTag { what: "answer to a snapshot", tag }),
        }
    }
}
