//! A run as callers and operators see it.

use bytes::Bytes;
use consensus_core::WallTime;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{
    brood::Brood,
    calls::decode_refusal,
    history::{Ending, Entry, Finish, Kind, Operation, Outcome, Stage, Task},
    limits::SIGNALS_MAX,
    record::Record,
};
use crate::base::json::to_value;

/// A description shows values up to this total, so that it fits into a reply.
const SHOWN_BYTES_MAX: usize = 512 << 10;

/// A description names so many children of an operation.
const SHOWN_CHILDREN_MAX: usize = 100;

/// What a run does. The statuses before `Completed`, and `Paused`, are those of runs that are under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Status {
    /// An operation is queued or running.
    Running,
    /// An attempt has failed, and the operation is repeated.
    Retrying,
    /// The run sleeps, or waits for a signal or for its children.
    Waiting,
    /// The run needs a corrected release or an operator.
    Stuck,
    /// The cluster was restored, and an operator has not released the run yet.
    Held,
    /// See [`Ending::Completed`].
    Completed,
    /// See [`Ending::Failed`].
    Failed,
    /// See [`Ending::Cancelled`].
    Cancelled,
    /// See [`Ending::Abandoned`].
    Abandoned,
    /// Signals or a cancellation wait for the start of the run.
    Unstarted,
    /// An operator has paused the run.
    Paused,
}

impl<T> Ending<T> {
    pub(crate) fn status(&self) -> Status {
        match self {
            Self::Completed(_) => Status::Completed,
            Self::Failed(_) => Status::Failed,
            Self::Cancelled => Status::Cancelled,
            Self::Abandoned => Status::Abandoned,
        }
    }
}

/// A run in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Summary {
    /// What it does.
    pub status: Status,
    /// Its [`Flow::version`](super::Flow::version).
    pub version: u32,
    /// When it was started, or else when the first signal for it has arrived.
    pub started_at: WallTime,
    /// When it has ended.
    pub ended_at: Option<WallTime>,
    /// Its open operation in words. Among several, this is one with an error.
    pub waits_for: Option<String>,
    /// When its wait ends, or its next attempt begins.
    pub wakes_at: Option<WallTime>,
    /// The last error of that operation, or why the run has failed.
    pub error: Option<String>,
}

/// A run with its history. Its values are shown as JSON. Once they have taken 512 KiB, a text with
/// the size stands for each further one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Description {
    /// Its status.
    pub summary: Summary,
    /// The input of its start or last restart.
    pub input: Value,
    /// Its output; `null` unless it is completed.
    pub output: Value,
    /// How often it has restarted.
    pub restarts: u64,
    /// Whether its cancellation was requested.
    pub is_cancel_requested: bool,
    /// The operations that have ended since its start or last restart.
    pub history: Vec<FinishedOperation>,
    /// The operations for which it waits.
    pub open: Vec<OpenOperation>,
    /// The first 1,000 signals that it has not received.
    pub unread_signals: Vec<UnreadSignal>,
    /// What it has last passed to [`Flow::show`](super::Flow::show); `null` before that.
    #[serde(default)]
    pub progress: Value,
    /// The run that has started it as a child.
    #[serde(default)]
    pub parent: Option<RunName>,
    /// The first 100 children for which it waits.
    #[serde(default)]
    pub open_children: Vec<RunName>,
}

/// Names a run of any workflow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunName {
    /// Its family.
    pub workflow: String,
    /// Its key.
    pub key: String,
}

/// An operation that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FinishedOperation {
    /// Its place in the history, from 0.
    pub position: usize,
    /// Its kind.
    pub kind: Kind,
    /// Its name; empty for a sleep.
    pub name: String,
    /// When it has ended.
    pub ended_at: WallTime,
    /// `done`, `elapsed`, `rejected`, `refused`, `gave_up`, `interrupted`, `cancelled` or `abandoned`.
    pub outcome: String,
    /// Its result, or the reason why it has none. For children, it has their number and the first 100
    /// endings, beginning with those that are not completed.
    pub value: Value,
}

/// An operation that has no outcome yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OpenOperation {
    /// Its place in the history, from 0.
    pub position: usize,
    /// Its kind.
    pub kind: Kind,
    /// Its name; empty for a sleep or a replay.
    pub name: String,
    /// When it has begun.
    pub since: WallTime,
    /// When its wait ends, or its next attempt begins.
    pub wakes_at: Option<WallTime>,
    /// How many attempts have failed and were repeated.
    pub failures: u32,
    /// Its last error.
    pub error: Option<String>,
}

/// A signal that waits for [`Flow::receive`](super::Flow::receive).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UnreadSignal {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: Value,
}

impl Record {
    pub(super) fn status(&self) -> Status {
        if let Some(end) = &self.end {
            end.ending.status()
        } else if self.is_unstarted {
            Status::Unstarted
        } else if self.is_held {
            Status::Held
        } else if self.is_paused {
            Status::Paused
        } else if self.tasks.iter().any(Task::is_stuck) {
            Status::Stuck
        } else if self.tasks.iter().any(|task| task.error.is_some()) {
            Status::Retrying
        } else if self.tasks.iter().any(|task| task.stage == Stage::Waiting) {
            Status::Waiting
        } else {
            Status::Running
        }
    }

    pub(super) fn ending(&self) -> Option<&Ending<Bytes>> {
        self.end.as_ref().map(|end| &end.ending)
    }

    pub(super) fn summary(&self) -> Summary {
        let worst_task =
            self.tasks.iter().min_by_key(|task| (!task.is_stuck(), task.error.is_none()));
        let error = match self.ending() {
            Some(Ending::Failed(reason)) => Some(reason.clone()),
            Some(_) | None => worst_task.and_then(|task| task.error.clone()),
        };
        Summary {
            status: self.status(),
            version: self.history.version,
            started_at: self.history.id.started_at,
            ended_at: self.end.as_ref().map(|end| end.at),
            waits_for: worst_task.map(|task| self.in_words(task)),
            wakes_at: self.wakes_at(),
            error,
        }
    }

    pub(super) fn describe(&self) -> Description {
        let mut budget = Budget { bytes_left: SHOWN_BYTES_MAX };
        let input = budget.show(&self.history.input);
        let output = match self.ending() {
            Some(Ending::Completed(output)) => budget.show(output),
            Some(_) | None => Value::Null,
        };
        let progress =
            self.progress.as_ref().map_or(Value::Null, |shown| budget.show(&shown.value));
        let open_children =
            self.brood.as_ref().map(|brood| budget.name_open(brood)).unwrap_or_default();
        let parent = self.parent.as_ref();
        let parent = parent
            .map(|parent| RunName { workflow: parent.family.clone(), key: parent.key.clone() });
        let positions = 0..self.history.entries.len();
        let history = positions.filter_map(|at| self.describe_finished(at, &mut budget)).collect();
        let describe_signal = |(name, value): &(String, Bytes)| UnreadSignal {
            name: name.clone(),
            value: budget.show(value),
        };
        Description {
            summary: self.summary(),
            input,
            output,
            restarts: self.history.id.restarts,
            is_cancel_requested: self.cancellation.is_some(),
            history,
            open: self.tasks.iter().map(|task| self.describe_open(task)).collect(),
            unread_signals: self.signals.iter().take(SIGNALS_MAX).map(describe_signal).collect(),
            progress,
            parent,
            open_children,
        }
    }

    fn describe_finished(&self, position: usize, budget: &mut Budget) -> Option<FinishedOperation> {
        let Entry { operation: Operation { kind, name }, finish, .. } =
            &self.history.entries[position];
        let (ended_at, (outcome, value)) = match finish {
            Some(Finish { at, outcome }) => (*at, budget.show_outcome(outcome)),
            None => (self.end.as_ref()?.at, ("abandoned", Value::Null)),
        };
        let outcome = outcome.to_owned();
        Some(FinishedOperation {
            position,
            kind: *kind,
            name: name.clone(),
            ended_at,
            outcome,
            value,
        })
    }

    fn describe_open(&self, task: &Task) -> OpenOperation {
        let Operation { kind, name } = self.operation_of(task);
        OpenOperation {
            position: task.position.unwrap_or(self.history.entries.len()),
            kind,
            name,
            since: task.since,
            wakes_at: task.wakes_at(),
            failures: task.attempts.failures,
            error: task.error.clone(),
        }
    }

    fn in_words(&self, task: &Task) -> String {
        let operation = self.operation_of(task);
        match &self.brood {
            Some(brood) => format!("{operation}, {} of {}", brood.open, brood.members.len()),
            None => operation.to_string(),
        }
    }

    fn operation_of(&self, task: &Task) -> Operation {
        match task.position {
            Some(_) if !task.signals.is_empty() => {
                Operation { kind: Kind::Select, name: task.signals.join(", ") }
            }
            Some(position) => self.history.entries[position].operation.clone(),
            None => Operation { kind: Kind::Replay, name: String::new() },
        }
    }
}

struct Budget {
    bytes_left: usize,
}

impl Budget {
    fn show(&mut self, encoded: &[u8]) -> Value {
        if self.spend(encoded.len())
            && let Ok(value) = to_value(encoded)
        {
            return value;
        }
        format!("({} bytes are not shown)", encoded.len()).into()
    }

    /// Returns whether there is room for so many bytes, and takes it.
    fn spend(&mut self, bytes: usize) -> bool {
        let left = self.bytes_left.checked_sub(bytes);
        self.bytes_left = left.unwrap_or(self.bytes_left);
        left.is_some()
    }

    fn name_open(&mut self, brood: &Brood) -> Vec<RunName> {
        let open = brood.members.iter().filter(|(_, ending)| ending.is_none());
        let shown = open.take(SHOWN_CHILDREN_MAX).take_while(|(key, _)| self.spend(key.len()));
        shown.map(|(key, _)| RunName { workflow: brood.family.clone(), key: key.clone() }).collect()
    }

    fn show_children(&mut self, mut brood: Brood) -> Value {
        /// What the names of an ending's fields take.
        const FIELD_BYTES: usize = 32;
        let count = brood.members.len();
        brood.members.sort_by_key(|(_, ending)| matches!(ending, Some(Ending::Completed(_))));
        let mut endings = Vec::new();
        for (key, ending) in brood.members.into_iter().take(SHOWN_CHILDREN_MAX) {
            let Some(ending) = ending.filter(|_| self.spend(key.len() + FIELD_BYTES)) else {
                break;
            };
            let value = match &ending {
                Ending::Completed(output) => self.show(output),
                Ending::Failed(reason) if self.spend(reason.len()) => reason.as_str().into(),
                Ending::Failed(_) | Ending::Cancelled | Ending::Abandoned => Value::Null,
            };
            endings.push(json!({ "key": key, "status": ending.status(), "value": value }));
        }
        json!({ "workflow": brood.family, "count": count, "endings": endings })
    }

    fn show_outcome(&mut self, outcome: &Outcome) -> (&'static str, Value) {
        match outcome {
            Outcome::Value(encoded) => ("done", self.show(encoded)),
            Outcome::Refused(encoded) => {
                ("refused", decode_refusal(encoded).ok().map(|error| error.to_string()).into())
            }
            Outcome::Rejected(cause) => ("rejected", cause.as_str().into()),
            Outcome::GaveUp(cause) => ("gave_up", cause.as_str().into()),
            Outcome::Interrupted(cause) => ("interrupted", cause.as_str().into()),
            Outcome::Elapsed => ("elapsed", Value::Null),
            Outcome::Cancelled => ("cancelled", Value::Null),
            Outcome::Signal(signal) => {
                let (name, value) = &**signal;
                ("done", json!({ name: self.show(value) }))
            }
            Outcome::Children(_) => {
                ("done", Brood::of_outcome(outcome).map(|brood| self.show_children(brood)).into())
            }
        }
    }
}
