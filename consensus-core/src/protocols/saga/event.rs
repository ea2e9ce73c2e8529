//! The input and output of the planner.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    barrier::EffectKey,
    record::{Entry, Epoch, Seq},
    state::Verdict,
};

/// The operation that a participant is requested to do for a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Op {
    /// Execute the step.
    Action,
    /// Undo the step.
    Undo,
}

impl Op {
    /// Returns the name that is used in keys and logs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Action => "action",
            Self::Undo => "undo",
        }
    }
}

/// The outcome of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttemptOutcome {
    /// The operation was done, by this attempt or an earlier one.
    Done(Bytes),
    /// The step was rejected, and has changed nothing. For a compensation: it cannot be done.
    Rejected(Bytes),
    /// The outcome is unknown: the request timed out, the reply was lost, or the participant
    /// stopped while it worked on it.
    Unknown,
}

/// An event for the planner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// All records up to this one are durable.
    Appended(Seq),
    /// An attempt has an outcome.
    Replied {
        /// The key of the requested effect.
        key: EffectKey,
        /// The number of the attempt, as counted by this executor.
        attempt: u32,
        /// The outcome.
        outcome: AttemptOutcome,
    },
    /// Time has passed.
    Tick,
}

/// An instruction from the planner to its host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Append this record to the log, after the previous one.
    Append(Entry),
    /// Send this request to a participant.
    Call(Call),
    /// The saga has ended, and its log is durable.
    Ended(Verdict),
}

/// A request to a participant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The key of the requested effect, which is the same for all attempts.
    pub key: EffectKey,
    /// The epoch of the executor.
    pub epoch: Epoch,
    /// The number of the attempt, as counted by this executor; from 1.
    pub attempt: u32,
    /// For a compensation: the output of the step, if it is known.
    pub output: Option<Bytes>,
}
