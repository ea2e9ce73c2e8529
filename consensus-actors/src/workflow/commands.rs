//! The commands and queries of a run, and their replies. The user's values are encoded in them, so
//! that every release of a program can apply them.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::is_default;
use serde::{Deserialize, Serialize};

use super::{
    brood::{ChildOrder, Parent},
    history::{Ending, Finish, HistoryId, LastOperations, Planned},
};
use crate::base::error::{Code, Error};

/// `tools.rs` describes each of them.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Command {
    Start {
        input: Bytes,
        /// The [origin](HistoryId::origin) that the sender gives the run.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        origin: Option<u64>,
    },
    Signal {
        name: String,
        value: Bytes,
    },
    Cancel {},
    CancelNow {},
    Retry {
        #[serde(default)]
        force: bool,
    },
    Skip {
        position: usize,
        result: String,
    },
    Abandon {
        keep_for: Duration,
    },
    Release {
        #[serde(default)]
        force: bool,
    },
    MarkCommitted {
        history: HistoryId,
        position: usize,
    },
    Report {
        ticket: u64,
        report: Report,
    },
    Wake {},
    Ask {
        name: String,
        value: Bytes,
    },
    Pause {},
    Resume {},
    StartChild {
        input: Bytes,
        origin: u64,
        parent: Parent,
    },
    TellChild {
        parent: Parent,
        order: ChildOrder,
    },
    ChildEnded {
        wait: u64,
        member: usize,
        ending: Ending<Bytes>,
    },
}

impl Command {
    pub(super) fn start(input: Bytes) -> Self {
        Self::Start { input, origin: None }
    }

    /// A batch is refused as a whole, so a signal must not share one with a start.
    pub(super) fn may_batch(&self) -> bool {
        matches!(self, Self::Start { .. })
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum Query {
    Summary {},
    Describe {},
    EncodedEnding {},
    Load { ticket: Option<u64> },
    Progress {},
    EncodedAnswer { question: u64 },
    IsWanted { ticket: u64 },
}

/// What the executor has found out about a task.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Report {
    /// The task is done. A mere replay has no `finish`. There is no `next` if concurrent steps were
    /// still open, or if the code after the operation has failed.
    Done {
        finish: Option<Finish>,
        next: Option<Box<Next>>,
        /// It counts only together with `next`.
        #[serde(default, skip_serializing_if = "is_default")]
        said: Box<Said>,
    },
    /// The run is paused, so no attempt was made.
    Deferred,
    /// The attempt has failed, and is repeated after the pause.
    Failed { error: String, pause: Duration },
    /// The node has crashed, and an attempt with this ticket may have been the cause.
    Interrupted { pause: Duration },
    /// The run needs a person, and checks after the pause whether the cause is gone.
    Stuck { error: String, pause: Duration },
    /// The run needs an operator. See [`Stage::Parked`](super::history::Stage::Parked).
    Parked { error: String, needs_force: bool },
}

/// What the function does after the last recorded operation.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Next {
    Begin(Vec<Planned>),
    Restart {
        input: Bytes,
    },
    End {
        ending: Ending<Bytes>,
        keep_for: Duration,
        /// Where a retry would go on, if the run has failed.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        last_operations: Option<LastOperations>,
    },
}

/// What the function has shown and answered after the last recorded operation.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Said {
    pub(super) progress: Option<Bytes>,
    /// The number of each question, with its answer.
    pub(super) answers: Vec<(u64, Bytes)>,
}

pub(super) type Reply = Result<Receipt, Refusal>;

/// What a command has done to a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Receipt {
    /// The command has taken effect.
    Accepted,
    /// The run was already started with this input, already cancelled or paused, or not held or paused.
    Unchanged,
    /// The run has ended, or an operator's order has found no run.
    Ignored,
    /// The run was already started with this input, and has ended. No new run has begun.
    Ended,
    /// There is no run with this key. One that starts within a day gets the signal or cancellation.
    Kept,
    /// `skip` has dropped a signal, and the run waits for the next one. The given result is not used.
    SignalDropped,
    /// The run has the question, and gives it this number.
    Asked(u64),
}

/// Why a run has refused a command. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Refusal {
    /// The key has a run that was started with another input.
    #[error(
        "a run with this key was started with another input; see `workflow show`, or use a new key"
    )]
    OtherInput,
    /// A value is larger than its limit.
    #[error("the value is too large for a run; store the data elsewhere, and pass a reference")]
    TooLarge,
    /// The run has too many signals that it has not received. This is the reason of a dead letter.
    /// Callers get [`Code::Busy`] instead, once all nodes run release 0.2.
    #[error("the run has too many unread signals; send this one when it has received some")]
    TooManySignals,
    /// The run is held after a restore.
    #[error("the run is held after a restore; check it, and then use `workflow release`")]
    Held,
    /// The stuck operation is done, or was to be skipped.
    #[error("a retry would repeat the operation's effect; use `workflow skip`, or add `--force`")]
    NeedsForce,
    /// The held run may repeat work that the old cluster has done long ago.
    #[error(
        "the old cluster may have continued the run over 18 hours ago, so its idempotency keys may \
         have expired; check its receivers, and then use `workflow release --force`"
    )]
    KeysMayHaveExpired,
    /// The position names no operation for which the command is possible.
    #[error("no failing, stuck or held step is open at this position; see `workflow show`")]
    WrongPosition,
    /// No run has started within a day of the signal. This is the reason of a dead letter.
    #[error("no run with this key has started within a day of the signal")]
    NeverStarted,
    /// The held run would carry out further steps before it stops for its cancellation.
    #[error(
        "the run is cancelled, but would first catch up, and may then get further than the old run; \
         if that was cancelled too, use `workflow cancel --now`, and otherwise `workflow release --force`"
    )]
    CancelledWhileHeld,
    /// A question has found no run that is under way.
    #[error("no run with this key is under way, so none can answer; see `workflow show`")]
    NotUnderWay,
    /// The failed run is a child.
    #[error(
        "the run's parent knows that it has failed; if the parent has failed too, retry that, and \
         otherwise add `--force` to run the child alone"
    )]
    ParentHasEnding,
    /// The failed run has carried out further operations after the one that has failed, or was cancelled.
    #[error(
        "the run has cleaned up after its failure, or was cancelled, so it cannot go on; start a run \
         with a new key"
    )]
    WentOnAfterFailure,
    /// The step that has given up began so long ago that its receiver may have forgotten its key.
    #[error(
        "the step may have taken effect over 18 hours ago, so its idempotency key may have expired; \
         check its receiver, and then add `--force`"
    )]
    GaveUpLongAgo,
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let code = match refusal {
            Refusal::OtherInput => Code::KeyReused,
            Refusal::TooLarge => Code::TooLarge,
            Refusal::TooManySignals => Code::Busy,
            Refusal::NeverStarted | Refusal::NotUnderWay => Code::UnknownRun,
            Refusal::Held
            | Refusal::NeedsForce
            | Refusal::KeysMayHaveExpired
            | Refusal::CancelledWhileHeld
            | Refusal::ParentHasEnding
            | Refusal::WentOnAfterFailure
            | Refusal::GaveUpLongAgo
            | Refusal::WrongPosition => Code::OrderRefused,
        };
        Self::new(code, refusal.to_string())
    }
}
