//! The commands and queries of the `SagaStore`, and its replies.

use bytes::Bytes;
use consensus_core::saga::{
    AppendError, CoordinatorId, Entry, Epoch, Order, Parent, Place, Record, SagaId, Seq, StartError,
};
use serde::{Deserialize, Serialize};

use super::super::lock_keys::LockKeys;

/// How a saga ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::saga) enum Ending {
    Completed(Bytes),
    Compensated { failed: Option<String>, cause: String },
    Abandoned,
}

/// Why a saga does not go on by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::saga) struct Note {
    pub(in crate::saga) step: Option<String>,
    pub(in crate::saga) cause: String,
    /// Whether the only cause is that its definition is not registered on the node that carries out
    /// the sagas.
    pub(in crate::saga) is_unknown: bool,
}

/// A command of an operator for a saga.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::saga) struct OperatorCommand {
    pub(in crate::saga) saga: SagaId,
    pub(in crate::saga) order: Order,
    pub(in crate::saga) reason: String,
}

/// A fact that the executor writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::saga) enum Fact {
    Entry(SagaId, Entry),
    /// The saga is stuck for this reason; without a note, it is no longer stuck.
    Stuck(SagaId, Option<Note>),
    Ended(SagaId, Ending),
    /// An operator's command was carried out, or refused for this reason.
    Granted(u64, Option<String>),
}

impl Fact {
    /// Returns the approximate size in bytes.
    pub(in crate::saga) fn approx_size(&self) -> usize {
        let of = match self {
            Self::Entry(_, entry) => approx_size(entry),
            Self::Ended(_, ending) => ending.approx_size(),
            Self::Stuck(_, note) => note.as_ref().map_or(0, |note| note.cause.len()),
            Self::Granted(_, refusal) => refusal.as_ref().map_or(0, String::len),
        };
        64 + of
    }
}

impl Ending {
    pub(in crate::saga) fn approx_size(&self) -> usize {
        match self {
            Self::Completed(output) => output.len(),
            Self::Compensated { failed, cause } => {
                failed.as_ref().map_or(0, String::len) + cause.len()
            }
            Self::Abandoned => 0,
        }
    }
}

/// Returns the approximate size of a record in bytes.
pub(super) fn approx_size(entry: &Entry) -> usize {
    let payload = match &entry.record {
        Record::Begun { input, .. } => input.len(),
        Record::Done { output, .. } => output.len(),
        Record::Rejected { cause, .. } | Record::UndoFailed { cause, .. } => cause.len(),
        Record::Ordered { reason, .. } => reason.len(),
        Record::Intended(_)
        | Record::Unresolved { .. }
        | Record::Turned(_)
        | Record::Undone { .. }
        | Record::Resumed => 0,
    };
    64 + payload
}

/// A saga that is to be started.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::saga) struct Begin {
    pub(in crate::saga) definition: String,
    pub(in crate::saga) digest: u128,
    pub(in crate::saga) input: Bytes,
    pub(in crate::saga) holds: LockKeys,
    pub(in crate::saga) parent: Option<Parent>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::saga) enum Command {
    /// Starts a saga.
    Begin(SagaId, Begin),
    /// Begins the epoch of an executor. The first claim sets the id of the coordinator.
    Claim(CoordinatorId),
    /// Writes facts of the executor of this epoch.
    Write { epoch: Epoch, facts: Vec<Fact> },
    /// Sends a command of an operator.
    Want(OperatorCommand),
}

/// Why a command is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::saga) enum Refusal {
    /// The limit is reached.
    Busy(usize),
    /// The id was used with another input or definition.
    Reused,
    /// There is no such saga.
    Unknown,
    /// The saga has ended.
    Over,
    /// Another saga holds this key.
    Held(String, SagaId),
    /// The saga would wait for a saga that waits for it.
    Circle,
    /// The parent no longer requests the step that this saga is.
    Late,
}

impl From<StartError> for Refusal {
    fn from(error: StartError) -> Self {
        match error {
            StartError::Held { key, holder } => Self::Held(key, holder),
            StartError::Circle => Self::Circle,
            StartError::Late => Self::Late,
        }
    }
}

/// The claim of an executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::saga) struct Claimed {
    pub(in crate::saga) coordinator: CoordinatorId,
    pub(in crate::saga) epoch: Epoch,
    /// The place of the saga that was started last before the claim.
    pub(in crate::saga) begun: Place,
    /// The epoch at which the cluster was restored; zero if it never was.
    #[serde(default, skip_serializing_if = "consensus_core::is_default")]
    pub(in crate::saga) restored: Epoch,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::saga) enum Reply {
    Begun(Result<(), Refusal>),
    Claimed(Claimed),
    Written(Result<(), AppendError>),
    /// The number of the operator's command.
    Wanted(Result<u64, Refusal>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::saga) enum Query {
    /// Records from a position on, of all sagas or only of this one.
    Records { from: (SagaId, Seq), only: bool },
    /// News about these sagas and operators' commands, and for an executor all that is new.
    News { sagas: Vec<SagaId>, wishes: Vec<u64>, execute: Option<ReadPosition> },
    /// The sagas after this one: only the stuck ones, or all that have not ended.
    List { after: Option<SagaId>, stuck: bool },
    /// One saga.
    Look(SagaId),
    /// The definitions that unfinished sagas need.
    Needs,
}

/// How far an executor knows the store: the place of the last saga, and the number of the last
/// operator's command.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(in crate::saga) struct ReadPosition {
    pub(in crate::saga) begun: Place,
    pub(in crate::saga) wish: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::saga) enum Answer {
    Records(Vec<(SagaId, Place, Entry)>),
    News(News),
    Rows(Vec<Row>),
    Row(Option<Row>),
    Needs(Vec<Need>),
}

/// A definition that unfinished sagas need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::saga) struct Need {
    pub(in crate::saga) digest: u128,
    pub(in crate::saga) definition: String,
    pub(in crate::saga) sagas: usize,
    /// Whether some of them are stuck because the node that carries out the sagas lacks the
    /// definition.
    pub(in crate::saga) is_unknown: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::saga) struct News {
    /// The states of the requested sagas, except those that are simply under way.
    pub(in crate::saga) told: Vec<(SagaId, Standing)>,
    pub(in crate::saga) granted: Vec<(u64, Option<String>)>,
    /// New sagas with their first records, in order.
    pub(in crate::saga) begun: Vec<(Place, SagaId, Entry)>,
    /// A new saga whose caller has written further records, and these records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::saga) written_early: Option<(SagaId, Vec<Entry>)>,
    pub(in crate::saga) wishes: Vec<(u64, OperatorCommand)>,
    /// Whether there is more than fits into one page.
    pub(in crate::saga) more: bool,
}

/// The state of a saga.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::saga) enum Standing {
    Unknown,
    UnderWay,
    Stuck(Note),
    Ended(Ending),
    /// It has ended, and its result is no longer kept.
    EndedLongAgo,
}

/// A saga in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::saga) struct Row {
    pub(in crate::saga) saga: SagaId,
    pub(in crate::saga) definition: String,
    pub(in crate::saga) records: u64,
    pub(in crate::saga) standing: Standing,
    /// A key that the saga waits for before it begins, and the saga that holds the key.
    pub(in crate::saga) waits: Option<(String, SagaId)>,
}
