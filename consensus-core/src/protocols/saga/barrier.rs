//! The memory of a participant. It makes sure that each step and each compensation is executed once
//! and in the right order, even if requests are lost, repeated or reordered.

use std::{collections::BTreeMap, fmt, str::FromStr};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{
    event::Op,
    graph::StepId,
    record::{Age, Epoch, Place},
};

/// The id of a saga. It is unique among all sagas that its coordinator ever runs.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct SagaId(pub u128);

/// The key of an effect that is requested from a participant. It is the same for all attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EffectKey {
    /// The saga.
    pub saga: SagaId,
    /// The step.
    pub step: StepId,
    /// Whether the step is to be executed or undone.
    pub op: Op,
    /// The number of the round: a step that was rejected may be requested again as a new effect.
    pub round: u32,
}

impl fmt::Display for EffectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let saga = self.saga.0;
        let step = self.step.0;
        let round = self.round;
        write!(f, "{saga:032x}-{step}-{}-{round}", self.op.name())
    }
}

/// The error for a text that is not an [`EffectKey`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not the key of an effect; a key has the form `saga-step-action-round` or \
     `saga-step-undo-round`"
)]
pub struct NoEffectKey(String);

impl FromStr for EffectKey {
    type Err = NoEffectKey;

    /// Parses the output of [`Display`](fmt::Display), and accepts no other form, so that each key
    /// has exactly one text.
    fn from_str(text: &str) -> Result<Self, NoEffectKey> {
        let key = || {
            let mut parts = text.split('-');
            let saga = SagaId(u128::from_str_radix(parts.next()?, 16).ok()?);
            let step = StepId(parts.next()?.parse().ok()?);
            let name = parts.next()?;
            let op = [Op::Action, Op::Undo].into_iter().find(|op| op.name() == name)?;
            Some(Self { saga, step, op, round: parts.next()?.parse().ok()? })
        };
        key().filter(|key| key.to_string() == text).ok_or_else(|| NoEffectKey(text.to_owned()))
    }
}

/// The id of a coordinator, which is a group of executors of which one is active at a time. Each
/// coordinator counts its own epochs.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct CoordinatorId(pub u64);

/// A request for an effect, with its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The key of the effect, which is the same for all attempts.
    pub key: EffectKey,
    /// The coordinator of the saga.
    pub coordinator: CoordinatorId,
    /// The epoch of the coordinator's executor.
    pub epoch: Epoch,
    /// The age of the saga.
    pub age: Age,
}

impl Request {
    /// Returns the key of the row for the step of this request.
    fn row(self) -> (CoordinatorId, Place, u16) {
        (self.coordinator, self.age.place, self.key.step.0)
    }
}

/// The final answer of a participant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The operation was done.
    Done(Bytes),
    /// The operation was rejected, and has changed nothing.
    Rejected(Bytes),
}

/// The decision of a participant about a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Execute it, then call [`Barrier::finish`]. For a compensation, this contains the output of
    /// the step.
    Run(Option<Bytes>),
    /// Send this answer again, and execute nothing.
    Replay(Answer),
    /// It is already being executed. A later attempt will get the answer.
    Busy,
    /// Refuse it: the compensation of the step arrived before it, or its saga has ended.
    Sealed,
    /// Refuse it: another executor has taken over.
    Stale {
        /// The latest epoch that the participant knows.
        epoch: Epoch,
    },
}

/// The progress of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Progress {
    /// It never arrived, or it has changed nothing and may be tried again.
    #[default]
    Absent,
    /// It is being executed.
    Running,
    /// It was answered.
    Answered(Answer),
}

/// The state of a step, as a participant knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The latest known round of the step.
    pub round: u32,
    /// The progress of the step in that round.
    pub action: Progress,
    /// The latest known round of the compensation.
    pub undo_round: u32,
    /// The progress of the compensation.
    pub undo: Progress,
}

impl Row {
    /// Decides about a request to execute the step.
    fn admit_action(&mut self, round: u32) -> Admission {
        if self.undo != Progress::Absent {
            return Admission::Sealed;
        }
        if round > self.round {
            self.round = round;
            self.action = Progress::Absent;
        }
        match &self.action {
            Progress::Answered(answer) => Admission::Replay(answer.clone()),
            Progress::Running => Admission::Busy,
            Progress::Absent => {
                self.action = Progress::Running;
                Admission::Run(None)
            }
        }
    }

    /// Decides about a request to undo the step.
    fn admit_undo(&mut self, round: u32) -> Admission {
        // A later round may repeat an undo that was rejected.
        if round > self.undo_round {
            self.undo_round = round;
            if matches!(self.undo, Progress::Answered(Answer::Rejected(_))) {
                self.undo = Progress::Absent;
            }
        }
        match &self.undo {
            Progress::Answered(answer) => Admission::Replay(answer.clone()),
            Progress::Running => Admission::Busy,
            Progress::Absent => self.begin_undo(),
        }
    }

    fn begin_undo(&mut self) -> Admission {
        match &self.action {
            // The step is still being executed, so it is not known yet what must be undone.
            Progress::Running => Admission::Busy,
            Progress::Answered(Answer::Done(output)) => {
                self.undo = Progress::Running;
                Admission::Run(Some(output.clone()))
            }
            Progress::Absent | Progress::Answered(Answer::Rejected(_)) => {
                // The step has changed nothing, and later requests for it are refused.
                let nothing = Answer::Done(Bytes::new());
                self.undo = Progress::Answered(nothing.clone());
                Admission::Replay(nothing)
            }
        }
    }
}

/// The latest information that a participant has received from a coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heard {
    /// The latest epoch.
    pub epoch: Epoch,
    /// All sagas before this position have ended.
    pub oldest: Place,
}

impl Heard {
    /// Returns this information, updated from a request.
    #[must_use]
    pub fn and(self, Request { epoch, age, .. }: Request) -> Self {
        Self { epoch: epoch.max(self.epoch), oldest: age.oldest.max(self.oldest) }
    }
}

/// The data that a participant with a database must read before it decides about a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recalled {
    /// The latest information from the coordinator of the request.
    pub heard: Heard,
    /// The state of the step.
    pub row: Row,
}

/// The memory of a participant. It must be made durable together with the effects that it protects:
/// in the same replicated state, or in the same transaction.
///
/// The memory of ended sagas is removed. Each request contains the position before which all sagas
/// of its coordinator have ended, and later requests for those sagas are refused. So the barrier
/// remembers only steps of sagas that began no earlier than the oldest saga that is still running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Barrier {
    /// The latest information from each coordinator. Coordinators are independent of each other.
    heard: BTreeMap<CoordinatorId, Heard>,
    /// The steps, by the position of the saga and the number of the step.
    rows: BTreeMap<(CoordinatorId, Place, u16), Row>,
}

impl Barrier {
    /// Creates a barrier with only the data that is needed for one request. This is for
    /// participants that keep their memory in rows of a database. They must write the changed
    /// [`row`](Self::row) back in the same transaction as the effect.
    pub fn recall(of: Request, Recalled { heard, row }: Recalled) -> Self {
        Self {
            heard: BTreeMap::from([(of.coordinator, heard)]),
            rows: BTreeMap::from([(of.row(), row)]),
        }
    }

    /// Returns the state of the step of a request.
    pub fn row(&self, of: Request) -> Option<&Row> {
        self.rows.get(&of.row())
    }

    /// Returns the latest information from a coordinator.
    pub fn heard(&self, coordinator: CoordinatorId) -> Heard {
        self.heard.get(&coordinator).copied().unwrap_or_default()
    }

    /// Decides what to do about a request.
    pub fn admit(&mut self, of: Request) -> Admission {
        let key = of.key;
        let before = self.heard(of.coordinator);
        if of.epoch < before.epoch {
            return Admission::Stale { epoch: before.epoch };
        }
        let heard = before.and(of);
        self.heard.insert(of.coordinator, heard);
        if heard.oldest > before.oldest {
            self.remove_before(of.coordinator, heard.oldest);
        }
        if of.age.place < heard.oldest {
            return Admission::Sealed;
        }
        let row = self.rows.entry(of.row()).or_default();
        match key.op {
            Op::Action => row.admit_action(key.round),
            Op::Undo => row.admit_undo(key.round),
        }
    }

    /// Records the result of a request that was admitted; `None` if it has changed nothing and may
    /// be tried again.
    pub fn finish(&mut self, of: Request, answer: Option<Answer>) {
        let Some(row) = self.rows.get_mut(&of.row()) else { return };
        let progress = match of.key.op {
            Op::Action => &mut row.action,
            Op::Undo => &mut row.undo,
        };
        if *progress == Progress::Running {
            *progress = answer.map_or(Progress::Absent, Progress::Answered);
        }
    }

    /// Resets requests that were being executed when the participant stopped: none of them became
    /// durable.
    pub fn restart(&mut self) {
        for row in self.rows.values_mut() {
            for progress in [&mut row.action, &mut row.undo] {
                if *progress == Progress::Running {
                    *progress = Progress::Absent;
                }
            }
        }
    }

    /// Removes the steps of all sagas before a position. These sagas have ended.
    fn remove_before(&mut self, coordinator: CoordinatorId, before: Place) {
        let ended = (coordinator, Place::default(), 0)..(coordinator, before, 0);
        self.rows.extract_if(ended, |_, _| true).for_each(drop);
    }

    /// Returns the number of steps in memory.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns whether no steps are in memory.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}
