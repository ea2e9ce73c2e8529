//! The operations of a run and their outcomes, as the run stores them and as a replay reads them.

use std::{collections::BTreeMap, fmt, time::Duration};

use bytes::Bytes;
use consensus_core::{WallTime, is_default};
use serde::{Deserialize, Serialize};

use super::{brood::Launch, definition::Stop};

/// The kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Kind {
    /// [`Flow::step`](super::Flow::step), or one of several concurrent steps.
    Step,
    /// [`Flow::call`](super::Flow::call).
    Call,
    /// [`Flow::transaction`](super::Flow::transaction).
    Transaction,
    /// [`Flow::saga`](super::Flow::saga).
    Saga,
    /// [`Flow::sleep`](super::Flow::sleep) or [`Flow::sleep_until`](super::Flow::sleep_until).
    Sleep,
    /// [`Flow::receive`](super::Flow::receive).
    Signal,
    /// The function is replayed to find its next operation. This never enters the history.
    Replay,
    /// [`Flow::select`](super::Flow::select).
    Select,
    /// [`Flow::child`](super::Flow::child) or [`Flow::children`](super::Flow::children).
    Children,
}

impl Kind {
    /// Returns whether the run's own commands end the operation, without the user's code.
    pub(super) fn is_wait(self) -> bool {
        matches!(self, Self::Sleep | Self::Signal | Self::Select | Self::Children)
    }

    /// Returns whether the operation has an idempotency key. That of children is their origin.
    fn has_key(self) -> bool {
        !self.is_wait() || self == Self::Children
    }

    /// Describes an operation in a sentence.
    pub(crate) fn with_name(self, name: &str) -> String {
        match self {
            Self::Step => format!("the step {name:?}"),
            Self::Call => format!("the call {name:?}"),
            Self::Transaction => format!("the transaction {name:?}"),
            Self::Saga => format!("the saga {name:?}"),
            Self::Sleep => "a sleep".to_owned(),
            Self::Signal => format!("the signal {name:?}"),
            Self::Select if name.is_empty() => "the first of several events".to_owned(),
            Self::Select => format!("the first of the signals {name}"),
            Self::Children => format!("the children {name:?}"),
            Self::Replay => "a replay of the function".to_owned(),
        }
    }
}

/// What a replay compares with the code.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Operation {
    pub(super) kind: Kind,
    pub(super) name: String,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind.with_name(&self.name))
    }
}

/// An operation that the function has reached.
#[derive(Serialize, Deserialize)]
pub(super) struct Planned {
    pub(super) operation: Operation,
    /// When a wait ends, or when the idempotency key of a call may have expired.
    pub(super) deadline: Option<Deadline>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_uncancellable: bool,
    /// The signals of a `select`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) signals: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) children: Option<Launch>,
}

/// The operations that a function has last run together.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct LastOperations {
    /// The position of the first one.
    pub(super) first: usize,
    pub(super) is_uncancellable: bool,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Deadline {
    At(WallTime),
    /// It counts from the entry that stores the operation.
    After(Duration),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    /// The encoded result, or the value of the signal.
    Value(Bytes),
    /// The encoded error with which a transaction was refused.
    Refused(Bytes),
    Rejected(String),
    GaveUp(String),
    /// A cancellation has ended a step that may have taken effect.
    Interrupted(String),
    /// A sleep, or the time limit for a signal, is over.
    Elapsed,
    Cancelled,
    /// The name and the value of the signal that has ended a `select`.
    Signal(Box<(String, Bytes)>),
    /// The encoded [`Brood`](super::brood::Brood), whose members have all ended.
    Children(Bytes),
}

impl Outcome {
    /// Returns what counts towards the size of a history.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Value(encoded) | Self::Refused(encoded) | Self::Children(encoded) => {
                encoded.len()
            }
            Self::Signal(signal) => signal.0.len() + signal.1.len(),
            Self::Rejected(cause) | Self::GaveUp(cause) | Self::Interrupted(cause) => cause.len(),
            Self::Elapsed | Self::Cancelled => 0,
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Finish {
    pub(super) at: WallTime,
    pub(super) outcome: Outcome,
}

/// An operation in the history. It is stored before its first attempt, and gets its outcome later.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) operation: Operation,
    pub(super) finish: Option<Finish>,
    /// How often an operator has retried it after a refusal. Each time it gets a new idempotency key.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) reruns: u32,
}

/// All that the function of a run may depend on.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct History {
    pub(super) id: HistoryId,
    pub(super) version: u32,
    pub(super) input: Bytes,
    /// The time of the start or of the last restart.
    pub(super) began_at: WallTime,
    pub(super) entries: Vec<Entry>,
    /// `None` if the history has begun under the rules of release 0.1.4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) carried: Option<Carried>,
}

/// What the idempotency keys of a history need to know of the earlier ones.
///
/// A key must consist only of what a restored cluster arrives at again. That is not true of positions
/// or of the number of restarts, because they depend on how many waits have timed out.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Carried {
    /// The restart at which the counting has begun. It is not 0 only in a run of release 0.1.4, whose
    /// keys have the number of each earlier restart.
    #[serde(skip_serializing_if = "is_default")]
    first_restart: u64,
    /// How many operations of each name have been in the histories since then.
    #[serde(skip_serializing_if = "is_default")]
    counts: BTreeMap<String, u64>,
}

impl Carried {
    pub(super) fn from_restart(first_restart: u64) -> Self {
        Self { first_restart, counts: BTreeMap::new() }
    }
}

/// Tells an operation from the other ones of its name in its run.
#[derive(Default)]
pub(super) struct Occurrence {
    pub(super) restart: u64,
    /// The number of those that have come before it since that restart.
    pub(super) earlier: u64,
    pub(super) reruns: u32,
}

impl History {
    pub(super) fn occurrence(&self, position: usize, name: &str) -> Occurrence {
        let names = self.names_before(position);
        let mut earlier = names.filter(|earlier| *earlier == name).count() as u64;
        let reruns = self.entries.get(position).map_or(0, |entry| entry.reruns);
        let Some(Carried { first_restart, counts }) = &self.carried else {
            return Occurrence { restart: self.id.restarts, earlier, reruns };
        };
        earlier += counts.get(name).copied().unwrap_or(0);
        Occurrence { restart: *first_restart, earlier, reruns }
    }

    /// Returns what the next history carries, if this one carries anything.
    pub(super) fn carried_on(&self) -> Option<Carried> {
        let mut carried = self.carried.clone()?;
        for name in self.names_before(self.entries.len()) {
            *carried.counts.entry(name.to_owned()).or_default() += 1;
        }
        Some(carried)
    }

    /// Returns the names of the earlier operations that have idempotency keys.
    fn names_before(&self, position: usize) -> impl Iterator<Item = &str> {
        let operations = self.entries[..position].iter().map(|entry| &entry.operation);
        operations.filter(|operation| operation.kind.has_key()).map(|operation| &*operation.name)
    }

    /// Returns whether the history has begun under the present rules.
    pub(super) fn has_present_rules(&self) -> bool {
        self.carried.is_some()
    }

    pub(super) fn result_bytes(&self) -> usize {
        let finishes = self.entries.iter().filter_map(|entry| entry.finish.as_ref());
        finishes.map(|finish| finish.outcome.bytes()).sum()
    }
}

/// Tells a history from all others of its key.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HistoryId {
    /// Stands for what has started the run. It stays the same if a restored cluster repeats that,
    /// unless it is a call without an idempotency key.
    pub(super) origin: u64,
    pub(super) started_at: WallTime,
    pub(super) restarts: u64,
}

/// What the next attempt at an operation must know of the earlier ones.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Attempts {
    /// How many have failed, and when the first of them did.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) failures: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) failing_since: Option<WallTime>,
    /// How often in a row the operation was found to be stuck.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) times_stuck: u32,
    /// How often in a row a node has crashed while the operation was queued or running.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) interruptions: u32,
    /// Whether an attempt at a transaction has committed.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_committed: bool,
    /// The JSON that an operator has given as the result. Only the function knows its type.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) supplied_result: Option<String>,
}

/// An operation without an outcome.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Task {
    /// Its place in the history; `None` if the task is only to find the next operation.
    pub(super) position: Option<usize>,
    /// No attempt that may have taken effect is older than this.
    pub(super) since: WallTime,
    /// See [`Planned::deadline`].
    #[serde(skip_serializing_if = "is_default")]
    pub(super) deadline: Option<WallTime>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_uncancellable: bool,
    /// Whether the run was cancelled after the ticket of this step was sent.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_cancelled: bool,
    /// Whether its ticket was sent after all members had left release 0.1.4, although its history has
    /// begun before.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_after_switch: bool,
    /// Whether the run is paused. Only the copy for a replay has this.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) is_run_paused: bool,
    /// See [`Planned::signals`].
    #[serde(skip_serializing_if = "is_default")]
    pub(super) signals: Box<[String]>,
    pub(super) stage: Stage,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) attempts: Attempts,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) error: Option<String>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Stage {
    /// The task waits for a signal or for its deadline.
    Waiting,
    /// It needs an attempt, but has no message in the outbox yet.
    #[default]
    Ready,
    /// Its message has this ticket. Only a report with this ticket counts.
    Sent(u64),
    /// It gets another attempt at this time.
    #[serde(rename = "paused")]
    BackingOff(WallTime),
    /// It gets another attempt only from an operator, who must force that if it would repeat an effect.
    Parked { needs_force: bool },
}

impl Task {
    pub(super) fn is_stuck(&self) -> bool {
        self.attempts.times_stuck > 0
    }

    /// Returns the outcome of a step that a cancellation ends.
    pub(super) fn interruption(&self) -> Outcome {
        Outcome::Interrupted(
            self.error.clone().unwrap_or_else(|| "no attempt has ended".to_owned()),
        )
    }

    /// Returns when the task needs the run's timer.
    pub(super) fn wakes_at(&self) -> Option<WallTime> {
        match self.stage {
            Stage::Waiting => self.deadline,
            Stage::BackingOff(until) => Some(until),
            Stage::Ready | Stage::Sent(_) | Stage::Parked { .. } => None,
        }
    }
}

/// How a run has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[must_use = "the run may have failed"]
pub enum Ending<T> {
    /// The function has returned this output.
    Completed(T),
    /// The function has returned a [`Stop`](super::Stop) with this text.
    Failed(String),
    /// The function has returned [`Stop::Cancelled`](super::Stop::Cancelled).
    Cancelled,
    /// An operator has ended the run without any clean-up.
    Abandoned,
}

impl<T> Ending<T> {
    /// Returns the output of a child, for a parent that cannot go on without it.
    ///
    /// # Errors
    /// [`Stop::Cancelled`] if the child was cancelled, and otherwise [`Stop::Failed`].
    pub fn output(self) -> Result<T, Stop> {
        match self {
            Self::Completed(output) => Ok(output),
            Self::Failed(reason) => Err(Stop::Failed(format!("a child has failed: {reason}"))),
            Self::Cancelled => Err(Stop::Cancelled),
            Self::Abandoned => Err(Stop::failed("a child was abandoned")),
        }
    }

    pub(super) fn try_map<U, E>(
        self,
        read: impl FnOnce(T) -> Result<U, E>,
    ) -> Result<Ending<U>, E> {
        Ok(match self {
            Self::Completed(output) => Ending::Completed(read(output)?),
            Self::Failed(reason) => Ending::Failed(reason),
            Self::Cancelled => Ending::Cancelled,
            Self::Abandoned => Ending::Abandoned,
        })
    }
}
