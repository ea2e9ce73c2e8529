//! The outcomes of steps and of compensations.

use std::fmt;

use bytes::Bytes;
use consensus_core::saga as core;
use serde::{Serialize, de::DeserializeOwned};

use super::unknown;
use crate::{base::error::Error, group::calls::encoding::encode_outcome};

/// The maximum size of a step's output and of a saga's input, encoded. Both are kept in the log,
/// and many log records must fit into one command.
pub const PAYLOAD_BYTES_MAX: usize = 64 << 10;

/// The maximum size of a cause. Longer causes are cut off.
const CAUSE_BYTES_MAX: usize = 1 << 10;

/// The outcome of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepOutcome<T, E = String> {
    /// The step was carried out, by this attempt or an earlier one.
    Done(T),
    /// The step was refused for good, and has changed nothing.
    Rejected(E),
    /// It is not known whether the step was carried out. It is requested again, under the same key.
    Unknown,
}

impl<T, E> StepOutcome<T, E> {
    /// Converts the result of a call to a replicated actor whose commands are never refused.
    ///
    /// Every error becomes [`StepOutcome::Unknown`], even an error which says that nothing was
    /// applied. Errors such as no leader, no room or a missed deadline are not refusals by the
    /// actor. They are reasons to send the request again, and the saga does that.
    pub fn called(result: Result<T, Error>) -> Self {
        result.map_or_else(Self::unknown, Self::Done)
    }

    /// Returns [`StepOutcome::Unknown`] and records the reason. Operators see the reason in the
    /// node's log and in the step's entry in [`Sagas::show`](super::Sagas::show).
    pub fn unknown(reason: impl fmt::Display) -> Self {
        unknown::record(reason);
        Self::Unknown
    }
}

/// An error that never says that a service has refused a step. Only the framework's own is known
/// to be one: any other may stand for a refusal as well as for a lost reply.
#[diagnostic::on_unimplemented(
    message = "the error `{Self}` does not tell whether the step has taken effect",
    label = "choose the outcome of the step",
    note = "return `StepOutcome::Rejected(error)` only if the service has said no, because such a \
            step is not compensated",
    note = "return `StepOutcome::unknown(error)` otherwise, as after a timeout: \
            `result.map_or_else(StepOutcome::unknown, StepOutcome::Done)`"
)]
pub trait NeverRejects: fmt::Display {}

impl NeverRejects for Error {}

/// See [`StepOutcome::called`]. A `Result` with another error does not convert.
impl<T, E: NeverRejects> From<Result<T, E>> for StepOutcome<T, E> {
    fn from(result: Result<T, E>) -> Self {
        result.map_or_else(Self::unknown, Self::Done)
    }
}

/// Converts the reply of a replicated actor, whose `Err` is a rejection. See
/// [`StepOutcome::called`] for errors of the framework.
impl<T, E: DeserializeOwned> From<Result<Result<T, E>, Error>> for StepOutcome<T, E> {
    fn from(result: Result<Result<T, E>, Error>) -> Self {
        match result {
            Ok(Ok(value)) => Self::Done(value),
            Ok(Err(refusal)) => Self::Rejected(refusal),
            Err(error) => Self::unknown(error),
        }
    }
}

/// See [`StepOutcome::called`] for why an error of the framework is no refusal.
impl<T, E> From<Error> for StepOutcome<T, E> {
    fn from(error: Error) -> Self {
        Self::unknown(error)
    }
}

impl<T: Serialize, E: fmt::Display> StepOutcome<T, E> {
    /// Returns the outcome as the log stores it: the value encoded, the cause as text.
    ///
    /// A value that cannot be encoded, or that is larger than [`PAYLOAD_BYTES_MAX`], cannot be
    /// stored. The outcome is then unknown, although the step was carried out.
    pub fn encoded(self) -> StepOutcome<Bytes> {
        match self {
            Self::Done(value) => match encode_outcome(&value) {
                Ok(bytes) => StepOutcome::Done(bytes),
                Err(error) => StepOutcome::unknown(format_args!(
                    "cannot store the output of the step: {error}"
                )),
            },
            Self::Rejected(cause) => StepOutcome::Rejected(cause.to_string()),
            Self::Unknown => StepOutcome::Unknown,
        }
    }
}

/// The outcome of a compensation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Undo {
    /// The step is undone, or there was nothing to undo.
    Done,
    /// The step cannot be undone. An operator has to act.
    Failed(String),
    /// It is not known whether the step was undone. The compensation is requested again, under the
    /// same key.
    Unknown,
}

impl Undo {
    /// Returns [`Undo::Unknown`] and records the reason, as [`StepOutcome::unknown`] does.
    pub fn unknown(reason: impl fmt::Display) -> Self {
        unknown::record(reason);
        Self::Unknown
    }
}

impl<E: fmt::Display> From<StepOutcome<(), E>> for Undo {
    fn from(outcome: StepOutcome<(), E>) -> Self {
        match outcome {
            StepOutcome::Done(()) => Self::Done,
            StepOutcome::Rejected(cause) => Self::Failed(cause.to_string()),
            StepOutcome::Unknown => Self::Unknown,
        }
    }
}

/// See [`StepOutcome::called`] for why an error of the framework is no refusal.
impl From<Result<(), Error>> for Undo {
    fn from(result: Result<(), Error>) -> Self {
        result.map_or_else(Self::unknown, |()| Self::Done)
    }
}

/// Converts the outcome of a step for the planner.
pub(super) fn of_action(outcome: StepOutcome<Bytes>) -> core::AttemptOutcome {
    match outcome {
        StepOutcome::Done(output) if output.len() > PAYLOAD_BYTES_MAX => {
            unknown::record(format_args!(
                "the output of the step takes {} bytes, more than {PAYLOAD_BYTES_MAX}; store the \
                 data elsewhere, and return a reference to it",
                output.len()
            ));
            core::AttemptOutcome::Unknown
        }
        StepOutcome::Done(output) => core::AttemptOutcome::Done(output),
        StepOutcome::Rejected(cause) => core::AttemptOutcome::Rejected(truncate_cause(&cause)),
        StepOutcome::Unknown => core::AttemptOutcome::Unknown,
    }
}

/// Converts the outcome of a compensation for the planner.
pub(super) fn of_undo(undo: Undo) -> core::AttemptOutcome {
    match undo {
        Undo::Done => core::AttemptOutcome::Done(Bytes::new()),
        Undo::Failed(cause) => core::AttemptOutcome::Rejected(truncate_cause(&cause)),
        Undo::Unknown => core::AttemptOutcome::Unknown,
    }
}

/// Returns a cause, cut to the maximum size.
pub(crate) fn truncate_cause(cause: &str) -> Bytes {
    let end = cause.floor_char_boundary(CAUSE_BYTES_MAX);
    Bytes::copy_from_slice(cause.get(..end).unwrap_or_default().as_bytes())
}
