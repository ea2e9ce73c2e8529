//! The errors that callers and operators receive.

mod membership;
mod transaction;

use std::fmt;

use bytes::Bytes;
use consensus_core::{
    ChangeError, Outcome, SubmitError,
    client::CallError,
    replica::{REPLY_BYTES_MAX, Rejection},
};
use membership::{describe_change_error, describe_transfer_error};

/// The result of an operation of this crate.
pub type Result<T = (), E = Error> = std::result::Result<T, E>;

/// An error: a code to search for, whether the command was applied, and a sentence that says what
/// to do.
#[derive(Clone, PartialEq, Eq)]
pub struct Error {
    code: Code,
    outcome: Outcome,
    message: String,
    /// The call that has refused a transaction, and its reply.
    refusal: Option<Box<(usize, Bytes)>>,
}

/// The kinds of errors. `CX1..` concern a call, `CX2..` a transaction, `CX4..` a node that cannot
/// start or continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Code {
    /// CX101: no leader accepted the call before its deadline.
    NoLeader,
    /// CX102: the deadline passed after the command was sent.
    Deadline,
    /// CX103: the session expired while the command was retried.
    SessionExpired,
    /// CX110: too many calls are in flight.
    Busy,
    /// CX111: the leader's disk is full.
    StorageFull,
    /// CX112: the command is larger than a log entry may be.
    TooLarge,
    /// CX113: the state could not be proven to be as fresh as the query requires.
    TooStale,
    /// CX114: the node has not applied the entries that the query must see.
    Behind,
    /// CX115: the query requires a leader lease, but the group's members use no leases.
    NoLeases,
    /// CX120: only a voting member of the group can lead it.
    NotAVoter,
    /// CX121: the leader has received no recent message from a node that could take over.
    NoSuccessor,
    /// CX122: a transfer of leadership is in progress.
    TransferUnderWay,
    /// CX123: the chosen node did not become leader in time.
    TransferAborted,
    /// CX130: another membership change is in progress.
    ChangeUnderWay,
    /// CX131: the learner lacks too many log entries to become a voter.
    CatchingUp,
    /// CX132: the change would leave too few voters that are up.
    NoMajority,
    /// CX133: the id belonged to a member that was removed.
    IdUsed,
    /// CX134: the node is not a member of the group.
    NotAMember,
    /// CX135: the change is not possible with the current membership.
    BadChange,
    /// CX136: the node to be added cannot be reached, or cannot become a member.
    CannotJoin,
    /// CX138: a snapshot could not be taken.
    SnapshotFailed,
    /// CX140: the command panicked, or its encoded reply cannot be decoded to the same value. This
    /// happened on every replica.
    Panicked,
    /// CX141: the command was applied before, and its reply is no longer stored.
    AlreadyAnswered,
    /// CX150: an argument is missing, unknown, or of the wrong type.
    InvalidArgument,
    /// CX151: the node hosts no such group.
    UnknownGroup,
    /// CX152: the group has no such command or query.
    UnknownOperation,
    /// CX153: the body is not JSON.
    MalformedBody,
    /// CX154: no such URL path.
    UnknownPath,
    /// CX155: the URL path requires another HTTP method.
    WrongMethod,
    /// CX156: the request comes from a web page of another machine.
    ForeignOrigin,
    /// CX157: no value has been decided under this name.
    Undecided,
    /// CX158: no such saga, or it ended so long ago that its record was removed.
    UnknownSaga,
    /// CX159: the current state of the saga does not allow the requested operation.
    OrderRefused,
    /// CX160: the idempotency key was used with another body.
    KeyReused,
    /// CX161: the idempotency key is invalid.
    InvalidKey,
    /// CX162: the commit token belongs to another group, or is invalid.
    ForeignToken,
    /// CX163: another saga holds a key that this saga requires.
    KeyHeld,
    /// CX170: the node is stopping.
    Stopping,
    /// CX171: the node has just started and may host the group soon.
    Starting,
    /// CX172: the node is not an active member of its cluster.
    NoPart,
    /// CX180: this program cannot decode the reply.
    Undecodable,
    /// CX190: no node answers at the address.
    Unreachable,
    /// CX191: the nodes use another version of the wire protocol.
    OtherVersion,
    /// CX192: the group has another type than the client.
    OtherType,
    /// CX193: the node has reached its maximum number of clients.
    TooManyClients,
    /// CX401: the data directory, or the called node, belongs to another cluster.
    OtherCluster,
    /// CX402: the data directory belongs to another node.
    OtherNode,
    /// CX403: the data directory is in use by another process.
    DirectoryInUse,
    /// CX404: an address cannot be listened on.
    AddressInUse,
    /// CX405: the configuration is invalid.
    Config,
    /// CX406: the journal is damaged.
    JournalCorrupt,
    /// CX407: the address is not a loopback address, and there is no TLS.
    NotLoopback,
    /// CX408: the node already hosts a group of this name.
    GroupExists,
    /// CX409: the disk failed.
    Disk,
    /// CX410: an error of the application.
    Application,
    // Codes that were added after the first release are last, because programs may use the numbers
    // of the other variants.
    /// CX116: not all members run a release that knows the command.
    NotYet,
    /// CX117: no node can apply the group's commands.
    GroupStopped,
    /// CX118: until the deadline, a transaction had locked what the call uses.
    Locked,
    /// CX201: a call has refused the transaction that it is part of.
    Refused,
    /// CX202: other transactions were in the way until the deadline.
    Conflict,
    /// CX203: the node knows no such unfinished transaction.
    UnknownTransaction,
}

impl Code {
    /// Returns the code as users search for it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoLeader => "CX101",
            Self::Deadline => "CX102",
            Self::SessionExpired => "CX103",
            Self::Busy => "CX110",
            Self::StorageFull => "CX111",
            Self::TooLarge => "CX112",
            Self::TooStale => "CX113",
            Self::Behind => "CX114",
            Self::NoLeases => "CX115",
            Self::NotYet => "CX116",
            Self::GroupStopped => "CX117",
            Self::Locked => "CX118",
            Self::Refused => "CX201",
            Self::Conflict => "CX202",
            Self::UnknownTransaction => "CX203",
            Self::NotAVoter => "CX120",
            Self::NoSuccessor => "CX121",
            Self::TransferUnderWay => "CX122",
            Self::TransferAborted => "CX123",
            Self::ChangeUnderWay => "CX130",
            Self::CatchingUp => "CX131",
            Self::NoMajority => "CX132",
            Self::IdUsed => "CX133",
            Self::NotAMember => "CX134",
            Self::BadChange => "CX135",
            Self::CannotJoin => "CX136",
            Self::SnapshotFailed => "CX138",
            Self::Panicked => "CX140",
            Self::AlreadyAnswered => "CX141",
            Self::InvalidArgument => "CX150",
            Self::UnknownGroup => "CX151",
            Self::UnknownOperation => "CX152",
            Self::MalformedBody => "CX153",
            Self::UnknownPath => "CX154",
            Self::WrongMethod => "CX155",
            Self::ForeignOrigin => "CX156",
            Self::Undecided => "CX157",
            Self::UnknownSaga => "CX158",
            Self::OrderRefused => "CX159",
            Self::KeyReused => "CX160",
            Self::InvalidKey => "CX161",
            Self::ForeignToken => "CX162",
            Self::KeyHeld => "CX163",
            Self::Stopping => "CX170",
            Self::Starting => "CX171",
            Self::NoPart => "CX172",
            Self::Undecodable => "CX180",
            Self::Unreachable => "CX190",
            Self::OtherVersion => "CX191",
            Self::OtherType => "CX192",
            Self::TooManyClients => "CX193",
            Self::OtherCluster => "CX401",
            Self::OtherNode => "CX402",
            Self::DirectoryInUse => "CX403",
            Self::AddressInUse => "CX404",
            Self::Config => "CX405",
            Self::JournalCorrupt => "CX406",
            Self::NotLoopback => "CX407",
            Self::GroupExists => "CX408",
            Self::Disk => "CX409",
            Self::Application => "CX410",
        }
    }
}

impl Error {
    /// Creates an error with the outcome that the command was not applied.
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        let (outcome, message) = (Outcome::NotApplied, message.into());
        Self { code, outcome, message, refusal: None }
    }

    /// Creates an error of the application, to return from `main`.
    pub fn application(message: impl fmt::Display) -> Self {
        Self::new(Code::Application, message.to_string())
    }

    /// Returns the error with another outcome.
    pub(crate) fn with_outcome(mut self, outcome: Outcome) -> Self {
        self.outcome = outcome;
        self
    }

    /// Returns the error for a refused membership change of `group`.
    pub(crate) fn of_change(error: &ChangeError, group: &str) -> Self {
        let (code, message) = describe_change_error(error, group);
        Self::new(code, message)
    }

    /// Returns the error with `place` in front of its message.
    pub(crate) fn with_prefix(mut self, place: &str) -> Self {
        self.message.insert_str(0, place);
        self
    }

    /// Returns the kind of error.
    pub fn code(&self) -> Code {
        self.code
    }

    /// Returns whether the command was applied.
    pub fn outcome(&self) -> Outcome {
        self.outcome
    }

    /// Returns the sentence that says what happened and what to do.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// Returns the error for a node that cannot reach the leader of `group`, with the known cause.
    pub(crate) fn without_leader(group: &str, cause: &str) -> Self {
        let message = format!("this node cannot reach a leader of {group:?}: {cause}");
        Self::new(Code::NoLeader, message)
    }

    /// Returns the error for a failed call to `group`.
    pub(crate) fn of_call(error: &CallError, group: &str) -> Self {
        let outcome = error.outcome();
        let (code, message) = match error {
            CallError::Deadline { leader: None, outcome: Outcome::NotApplied } => (
                Code::NoLeader,
                format!(
                    "no leader of {group:?} accepted the call before its deadline: fewer than a \
                     majority of its members can be reached; start the missing nodes, then call \
                     again"
                ),
            ),
            CallError::Deadline { leader: Some(leader), outcome: Outcome::NotApplied } => (
                Code::Deadline,
                format!(
                    "{leader}, the leader of {group:?}, did not answer before the deadline; call \
                     again, or allow more time"
                ),
            ),
            CallError::Deadline { leader, .. } => {
                let leader = leader.map_or_else(|| "none known".to_owned(), |id| id.to_string());
                let message = format!(
                    "the deadline passed before the command was answered (leader of {group:?}: \
                     {leader}); it may have been applied: read the state before you repeat it, or \
                     use an idempotency key: `.key(\"order-17\")`"
                );
                (Code::Deadline, message)
            }
            CallError::Busy { limit } => (
                Code::Busy,
                format!(
                    "{limit} calls to {group:?} are in flight, which is the maximum; wait, then \
                     call again"
                ),
            ),
            CallError::Locked => (
                Code::Locked,
                format!(
                    "until the deadline, a transaction had locked what the call to {group:?} uses; \
                     call again, or see `tx list`"
                ),
            ),
            CallError::StorageFull => (
                Code::StorageFull,
                format!(
                    "the disk of the leader of {group:?} is full; free space there, then call again"
                ),
            ),
            CallError::SessionExpired => (
                Code::SessionExpired,
                "the client's session expired while the command was retried; it may have been \
                 applied: read the state before you repeat it"
                    .to_owned(),
            ),
            CallError::TooStale { max_lag, age } => {
                let known = match age {
                    Some(age) => format!("the state of this node is at most {age:.1?} old"),
                    None => "the age of this node's state is unknown".to_owned(),
                };
                let message = format!(
                    "the state of {group:?} could not be proven to be at most {max_lag:?} old \
                     before the deadline: {known}, and no leader confirmed a newer one; allow more \
                     lag, or call a node that can reach the leader"
                );
                (Code::TooStale, message)
            }
            CallError::Behind { index } => {
                let message = format!(
                    "this node has not applied entry {index} of {group:?}, which the commit token \
                     requires, before the deadline; allow more time, or call another node"
                );
                (Code::Behind, message)
            }
            CallError::Refused(SubmitError::Transfer(error)) => {
                describe_transfer_error(error, group)
            }
            CallError::Refused(SubmitError::Change(error)) => describe_change_error(error, group),
            CallError::Refused(SubmitError::TooManyKeys { limit }) => {
                let message = format!(
                    "{group:?} has {limit} idempotency keys of the last day, which is the maximum; \
                     call without a key, wait until some have expired, or raise \
                     `idempotency_keys_max` on all nodes"
                );
                (Code::Busy, message)
            }
            CallError::Refused(error @ SubmitError::Unsupported) => {
                (Code::OrderRefused, format!("{group:?}: {error}"))
            }
            CallError::Refused(SubmitError::NoLeases) => {
                let message = format!(
                    "the members of {group:?} use no leases; set `lease` to true on all nodes, or \
                     read linearizably"
                );
                (Code::NoLeases, message)
            }
            CallError::Unanswered(Rejection::Panicked) => (
                Code::Panicked,
                "the query panicked, or its reply cannot be decoded to the same value; see the log \
                 of the node that was called"
                    .to_owned(),
            ),
            CallError::Rejected(rejection) | CallError::Unanswered(rejection) => {
                Self::describe_rejection(*rejection)
            }
            _ => (Code::Deadline, error.to_string()),
        };
        Self { code, outcome, message, refusal: None }
    }

    pub(crate) fn describe_rejection(rejection: Rejection) -> (Code, String) {
        let (code, message) = match rejection {
            Rejection::Panicked => (
                Code::Panicked,
                "the command panicked, or its reply cannot be decoded to the same value, on every \
                 replica; its changes up to that point remain: see the log of a node, and check \
                 all conditions before the command changes the state",
            ),
            Rejection::Malformed => (
                Code::InvalidArgument,
                "the bytes are not a command of this state machine; use a client built from the \
                 same version",
            ),
            Rejection::ReplyTooLarge => {
                let message = format!(
                    "the reply is larger than {REPLY_BYTES_MAX} bytes; request less data at a time \
                     (a command was applied)"
                );
                return (Code::TooLarge, message);
            }
            Rejection::AlreadyAnswered => (
                Code::AlreadyAnswered,
                "the command was answered or cancelled before, and its reply is no longer stored; \
                 read the state",
            ),
            Rejection::ReplyDropped => (
                Code::AlreadyAnswered,
                "the command was applied with this idempotency key before, and its reply is no \
                 longer stored; read the state",
            ),
            Rejection::KeyReused => (
                Code::KeyReused,
                "this idempotency key was used with another body; use a new key for a new command",
            ),
            Rejection::UnknownSession | Rejection::SessionWindow | Rejection::RequestReused => {
                (Code::SessionExpired, "the session refused the request; call again")
            }
            _ => (Code::Application, "the replicas rejected the command"),
        };
        (code, message.to_owned())
    }

    /// Returns the error for a call that was refused because too many calls already wait for the
    /// node to handle them.
    pub(crate) fn too_many_waiting(limit: usize) -> Self {
        let message = format!(
            "{limit} calls already wait for this node, which is the maximum; wait, then call \
             again"
        );
        Self::new(Code::Busy, message)
    }

    /// Returns the error for a request that has no commit token because it is neither a command nor
    /// a query.
    pub(crate) fn without_token() -> Self {
        let message = "only commands and queries have a commit token";
        Self::new(Code::InvalidArgument, message)
    }

    /// Returns the error for a call that was in progress when the node began to stop.
    pub(crate) fn stopping(outcome: Outcome) -> Self {
        Self::new(Code::Stopping, "the node is stopping; call another node").with_outcome(outcome)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.code.as_str(), self.message)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self} (outcome: {:?})", self.outcome)
    }
}

impl std::error::Error for Error {}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::application(error)
    }
}
