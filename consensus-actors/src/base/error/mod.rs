//! The errors that callers and operators receive.

mod code;
mod membership;
mod transaction;

use std::{fmt, path::Path};

use actix_web::http::StatusCode;
use bytes::Bytes;
pub use code::Code;
use consensus_core::{
    ChangeError, Outcome, PROCEDURE_KEYS_MAX, SubmitError,
    client::CallError,
    replica::{REPLY_BYTES_MAX, Rejection},
};
use membership::{describe_change_error, describe_transfer_error};

/// What operators are told while too few acceptors are left.
pub(crate) const ACCEPTORS_LOST: &str = "too many of the nodes that stored decisions and the votes \
    of Paxos Commit have left the cluster, so a decided value may be lost";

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
    /// That reply as JSON, once its type is known.
    refusal_json: Option<Box<str>>,
    /// The HTTP status, if the application has chosen one.
    status: Option<StatusCode>,
    /// Whether the outcome is that of a whole request to a route, and not just of one call.
    is_outcome_stated: bool,
    /// Whether the message is the program's own, or is only about the request.
    is_for_public: bool,
}

impl Error {
    /// Creates an error with the outcome that the command was not applied.
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            outcome: Outcome::NotApplied,
            message: message.into(),
            refusal: None,
            refusal_json: None,
            status: None,
            is_outcome_stated: false,
            is_for_public: false,
        }
    }

    /// Returns the error for a mistake in what the caller has given.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, message)
    }

    /// Creates an error of the application, to return from `main` or from the handler of a route.
    pub fn application(message: impl fmt::Display) -> Self {
        Self { is_for_public: true, ..Self::new(Code::Application, message.to_string()) }
    }

    /// Sets the HTTP status with which a route answers if its handler returns this error:
    /// `Error::application("there is no such lot").with_status(StatusCode::NOT_FOUND)`.
    ///
    /// A status outside of 400 to 599 is logged and ignored, so that no caller takes the error for
    /// a success.
    #[must_use]
    pub fn with_status(mut self, status: StatusCode) -> Self {
        if status.is_client_error() || status.is_server_error() {
            self.status = Some(status);
        } else {
            tracing::warn!(%status, "`with_status` is ignored; give it a status from 400 to 599");
        }
        self
    }

    pub(crate) fn chosen_status(&self) -> Option<StatusCode> {
        self.status
    }

    /// Returns the error for a file that a setting or an option names.
    pub(crate) fn of_file(path: &Path, reason: impl fmt::Display) -> Self {
        Self::new(Code::Config, format!("{}: {reason}", path.display()))
    }

    /// States whether the failed request has taken effect. Without this, the error of a route's
    /// handler has the outcome `unknown`, unless the method is GET or HEAD.
    #[must_use]
    pub fn with_outcome(self, outcome: Outcome) -> Self {
        Self { is_outcome_stated: true, ..self.having(outcome) }
    }

    /// Sets the outcome of the call that has failed.
    pub(crate) fn having(self, outcome: Outcome) -> Self {
        // The outcome of one call says nothing about the request that has made it.
        Self { outcome, is_outcome_stated: false, ..self }
    }

    /// Marks the refusal of a request to a route, before its handler has run.
    pub(crate) fn before_handler(self) -> Self {
        Self { is_for_public: true, ..self.with_outcome(Outcome::NotApplied) }
    }

    pub(crate) fn is_outcome_stated(&self) -> bool {
        self.is_outcome_stated
    }

    /// Returns whether the public may read the message.
    pub(crate) fn is_for_public(&self) -> bool {
        // The message of a refusal has only what the program's own command or service has said.
        self.is_for_public || self.code == Code::Refused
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

    /// Returns the error for a call that needs acceptors of which too few are left.
    pub(crate) fn acceptors_lost() -> Self {
        let message = format!("{ACCEPTORS_LOST}; read docs/decisions.md, then run `accept-loss`");
        Self::new(Code::NoMajority, message)
    }

    /// Returns the error for a failed call to `group`.
    pub(crate) fn of_call(error: &CallError, group: &str) -> Self {
        let outcome = error.outcome();
        let (code, message) = match error {
            CallError::Deadline { leader: None, outcome: Outcome::NotApplied } => (
                Code::NoLeader,
                format!(
                    "no leader of {group:?} accepted the call before its deadline: fewer than a \
                     majority of its members can be reached, or it is new and has not begun; start \
                     the missing nodes or run `doctor`, then call again"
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
                     {leader}); it may have been applied: retry it if it has an idempotency key, \
                     and otherwise read the state first"
                );
                (Code::Deadline, message)
            }
            CallError::Busy { limit } => (
                Code::Busy,
                format!(
                    "{group:?} is busy: its replica lags, or the maximum of {limit} calls are in \
                     flight; wait, then call again"
                ),
            ),
            CallError::Locked => (
                Code::Locked,
                format!(
                    "the call to {group:?} timed out waiting for a transaction's lock; \
                     call again, or see `tx list`"
                ),
            ),
            CallError::Moved(_) => (Code::Moved, format!("keys have moved from {group:?} to a region that this node cannot reach yet; \
                     call the family again, or see `regions list`")),
            CallError::StorageFull => (
                Code::StorageFull,
                format!(
                    "the disk of the leader of {group:?} is full; free space there, then call again"
                ),
            ),
            CallError::SessionExpired => (
                Code::SessionExpired,
                "the client's session expired while the command was retried; it may have been \
                 applied: read the state before you retry it"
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
                    "{group:?} has {limit} idempotency keys, which is the maximum; wait until some \
                     have expired, or on all nodes lower `idempotency_key_lifetime` or raise \
                     `idempotency_keys_max`"
                );
                (Code::Busy, message)
            }
            CallError::Refused(error @ SubmitError::Unsupported) => {
                (Code::OrderRefused, format!("{group:?}: {error}"))
            }
            CallError::Refused(error @ SubmitError::Forbidden) => {
                let advice = "ask an operator, unless it is `program_only`";
                (Code::Forbidden, format!("{group:?}: {error}; {advice}"))
            }
            CallError::Refused(SubmitError::NoLeases) => {
                let message = format!(
                    "the members of {group:?} use no leases; set `lease` to true on all nodes if \
                     their protocol has leases, or read linearizably"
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
        Self::new(code, message).having(outcome)
    }

    pub(crate) fn describe_rejection(rejection: Rejection) -> (Code, String) {
        let (code, message) = match rejection {
            Rejection::Panicked => (
                Code::Panicked,
                "the command was applied, but its reply cannot be decoded to the same value; see \
                 the log of a node. Before all members run release 0.2, this also means that the \
                 command panicked, and has kept its changes up to that point",
            ),
            Rejection::Undone => (
                Code::Panicked,
                "the command panicked, and has changed nothing; see the log of a node",
            ),
            Rejection::Quarantined => (
                Code::Quarantined,
                "a call with this name and key has ended or blocked the nodes that ran it, so this \
                 one has not run; look for a recursion or a loop without an end, and see \
                 `quarantine list`; a query is not listed there, and may run again after a minute",
            ),
            Rejection::NotYet => (
                Code::NotYet,
                "the command writes to a field that the group's version lacks, and has changed \
                 nothing; call again when all members run this release, without `version_max`",
            ),
            Rejection::Busy => (
                Code::Busy,
                "the run has too many unread signals; send this one again when it has received some",
            ),
            Rejection::Malformed => (
                Code::InvalidArgument,
                "the bytes are not a command of this state machine; use a client built from the \
                 same version",
            ),
            Rejection::ReplyTooLarge => {
                let message = format!(
                    "the reply is larger than {REPLY_BYTES_MAX} bytes; request less data at a time"
                );
                return (Code::TooLarge, message);
            }
            Rejection::TooManyKeys => {
                let message = format!(
                    "the call has used more than {PROCEDURE_KEYS_MAX} keys, and has changed nothing; \
                     do less in one call, and give its scans a `limit`"
                );
                return (Code::TooLarge, message);
            }
            Rejection::NothingChanged => (
                Code::OrderRefused,
                "the procedure has succeeded without a change, as it would for a repeat, so the \
                 earlier calls have not taken effect; let it answer a repeat with an `Err`, or \
                 store something if it only checks",
            ),
            Rejection::AlreadyAnswered => (
                Code::AlreadyAnswered,
                "the command was answered or cancelled before, and its reply is no longer stored; \
                 read the state",
            ),
            Rejection::ReplyDropped => (
                Code::AlreadyAnswered,
                "the command was applied, but its reply is no longer stored; read the state",
            ),
            Rejection::Fenced => {
                (Code::Fenced, "a newer task of the singleton has started; end this task")
            }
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

    /// Returns the error for a call that a gate has refused. `what` names such calls.
    pub(crate) fn overloaded(what: impl fmt::Display) -> Self {
        let message = format!(
            "more {what} arrive than can be served in time; call again after a pause, and see \
             docs/failures.md#overload if it lasts"
        );
        Self::new(Code::Busy, message)
    }

    /// Returns the error for a request that has no commit token because it is neither a command nor
    /// a query.
    pub(crate) fn without_token() -> Self {
        let message = "only commands and queries of a group with a log have a commit token; in an \
                       eventual group, use `.write(level).token()` or `.read(level).token()`";
        Self::new(Code::InvalidArgument, message).having(Outcome::Applied)
    }

    /// Returns the error for a call that was in progress when the node began to stop.
    pub(crate) fn stopping(outcome: Outcome) -> Self {
        Self::new(Code::Stopping, "the node is stopping; call another node").having(outcome)
    }
}

/// An error as a node sends it to a remote client.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(remote = "Error")]
pub(crate) struct ErrorFields {
    code: Code,
    outcome: Outcome,
    message: String,
    refusal: Option<Box<(usize, Bytes)>>,
    #[serde(skip)]
    refusal_json: Option<Box<str>>,
    #[serde(skip)]
    status: Option<StatusCode>,
    #[serde(skip)]
    is_outcome_stated: bool,
    #[serde(skip)]
    is_for_public: bool,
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
