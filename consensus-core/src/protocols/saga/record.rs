//! The log of a saga, from which another executor can continue it.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{barrier::EffectKey, event::Op, graph::StepId};

/// The position of a record in the log of its saga; the first is 1.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Seq(pub u64);

impl Seq {
    /// Returns the next position.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The reason why a saga is undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// A step was rejected.
    Rejected(StepId),
    /// The outcome of a step could not be determined.
    Unresolved(StepId),
    /// The deadline passed before the pivot was requested or, without a pivot, before the saga
    /// completed.
    Deadline,
    /// A caller or an operator cancelled it.
    Cancelled,
    /// It is a step of another saga, which is being undone.
    Revoked,
}

/// An order of an operator. The log contains it together with a reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Undo the saga, unless its pivot was requested.
    Cancel,
    /// Like [`Order::Repeat`], but each compensation gets a new key, and so may take effect twice.
    /// The logs of groups that do not know the other order yet have this one.
    Retry(Option<StepId>),
    /// Continue as if the step, or its compensation, had succeeded.
    Skip(StepId),
    /// Stop the saga, even if only some of its steps are done.
    Abandon,
    /// Undo the saga even if it is completed, unless its pivot was requested. This happens when it
    /// is a step of another saga, which is being undone.
    Revoke,
    /// Request a stuck step or its compensation again; with `None`, all that are stuck. A
    /// compensation keeps its key, unless its service has refused that.
    Repeat(Option<StepId>),
}

/// A durable event of a saga.
///
/// The records of outcomes contain in `attempts` how often the step, or its compensation, was
/// requested since the saga began. This is the sum of the attempts that were already in the log and
/// those of the executor that writes the record. Attempts of an earlier executor that had no
/// outcome in the log are not counted, because the next executor does not know them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// The saga began.
    Begun {
        /// The digest of its definition.
        digest: u128,
        /// The input with which it was started.
        input: Bytes,
        /// The step of another saga that this saga executes, if any.
        parent: Option<EffectKey>,
    },
    /// A step is about to be requested. From now on it may have been executed.
    Intended(StepId),
    /// A step was executed.
    Done {
        /// The step.
        step: StepId,
        /// The output of the step.
        output: Bytes,
        /// How often the step was requested.
        attempts: u32,
    },
    /// A step was rejected, and has changed nothing. A retriable step is requested again.
    Rejected {
        /// The step.
        step: StepId,
        /// The reason.
        cause: Bytes,
        /// How often the step was requested.
        attempts: u32,
    },
    /// The outcome of a step could not be determined with the permitted number of attempts.
    Unresolved {
        /// The step.
        step: StepId,
        /// How often the step was requested.
        attempts: u32,
    },
    /// The saga is being undone, because of the deadline or a cancellation.
    Turned(Reason),
    /// A step was undone.
    Undone {
        /// The step.
        step: StepId,
        /// How often its compensation was requested.
        attempts: u32,
    },
    /// A step could not be undone.
    UndoFailed {
        /// The step.
        step: StepId,
        /// The reason of the service. It is empty if the attempts have run out without an answer.
        cause: Bytes,
        /// How often its compensation was requested.
        attempts: u32,
    },
    /// Another executor continues the saga.
    Resumed,
    /// An operator gave an order.
    Ordered {
        /// The order.
        order: Order,
        /// The reason that the operator gave.
        reason: String,
    },
}

impl Record {
    /// If the record is an outcome, returns the step or compensation and how often it was
    /// requested.
    pub fn attempts(&self) -> Option<((StepId, Op), u32)> {
        match self {
            Self::Done { step, attempts, .. }
            | Self::Rejected { step, attempts, .. }
            | Self::Unresolved { step, attempts } => Some(((*step, Op::Action), *attempts)),
            Self::Undone { step, attempts } | Self::UndoFailed { step, attempts, .. } => {
                Some(((*step, Op::Undo), *attempts))
            }
            Self::Begun { .. }
            | Self::Intended(_)
            | Self::Turned(_)
            | Self::Resumed
            | Self::Ordered { .. } => None,
        }
    }
}

/// A record with its position and origin, as stored in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The position of the record.
    pub seq: Seq,
    /// The epoch of the executor that wrote it.
    pub epoch: Epoch,
    /// The time that executors have spent on the saga until this record, by their monotonic clocks,
    /// so that it is not affected by clocks that jump.
    pub spent: Duration,
    /// The record.
    pub record: Record,
}

/// The epoch of an executor. Only the executor of the latest epoch may append to the log and send
/// requests to participants.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Epoch(pub u64);

/// The position of a saga among all sagas of its coordinator, in the order in which they began; the
/// first is 1.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Place(pub u64);

/// The age of a saga among those of its coordinator. Participants use it to remove what they
/// remember of ended sagas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Age {
    /// The position of the saga.
    pub place: Place,
    /// All sagas before this position have ended durably; no more requests are sent for them.
    pub oldest: Place,
}

impl Place {
    /// Returns the next position.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}
