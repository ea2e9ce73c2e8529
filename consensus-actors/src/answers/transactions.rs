//! The answers about transactions and sagas.

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Decided {
    pub(crate) value: Value,
}

/// The replies of a committed transaction.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Replies<R = Value> {
    pub(crate) replies: Vec<R>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Transactions {
    pub(crate) transactions: Vec<OpenTransaction>,
    /// The number of regions without a leader, whose transactions are missing.
    #[serde(skip_serializing_if = "consensus_core::is_default")]
    pub(crate) unlisted_regions: usize,
}

/// A transaction that a group has not finished. Its state says which fields it has.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OpenTransaction {
    pub(crate) id: String,
    pub(crate) group: String,
    pub(crate) age_ms: u64,
    pub(crate) state: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) home: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) waits_for: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) decision: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) actual: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) locks: Option<Locks>,
}

/// What a transaction has locked in a group.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Locks {
    /// The number of keys; `None` for the whole state.
    pub(crate) count: Option<usize>,
    /// The beginnings of the first keys, if the caller may list keys.
    pub(crate) keys: Vec<String>,
}

/// The answer to an operator's request about a saga or a transaction.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Done {
    pub(crate) done: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) groups: Option<Vec<String>>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sagas {
    pub(crate) sagas: Vec<SagaRow>,
}

/// A saga. Its standing says which fields it has.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SagaRow {
    pub(crate) id: String,
    pub(crate) saga: String,
    pub(crate) records: u64,
    pub(crate) standing: String,
    /// When it was started, unless an earlier release did that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) started_ms: Option<u64>,
    /// The time from then until its end, or until now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) duration_ms: Option<u64>,
    /// Why the last attempt of a step that is being repeated has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_error: Option<String>,
    /// The key that it waits for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) r#for: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) held_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) output: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) failed: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) step: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) cause: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hint: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SagaDetails {
    #[serde(flatten)]
    pub(crate) row: SagaRow,
    pub(crate) input: Value,
    pub(crate) in_charge: Option<u64>,
    pub(crate) is_live: bool,
    pub(crate) steps: Vec<SagaStep>,
    pub(crate) log: Vec<SagaRecord>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SagaStep {
    pub(crate) step: String,
    pub(crate) depth: usize,
    pub(crate) class: String,
    pub(crate) after: Vec<String>,
    pub(crate) standing: String,
    pub(crate) asked_ms: Option<u64>,
    pub(crate) ended_ms: Option<u64>,
    pub(crate) undone_ms: Option<u64>,
    pub(crate) attempts: u32,
    pub(crate) undo_attempts: u32,
    pub(crate) refused: u32,
    pub(crate) now: Option<StepRequest>,
    pub(crate) output: Option<Value>,
    pub(crate) cause: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StepRequest {
    pub(crate) op: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) asked_ms_ago: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next_in_ms: Option<u64>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SagaRecord {
    pub(crate) seq: u64,
    pub(crate) epoch: u64,
    pub(crate) spent_ms: u64,
    pub(crate) record: String,
    /// The name of the step, or its number if the definition is unknown.
    pub(crate) step: Value,
    pub(crate) detail: Value,
    pub(crate) attempts: Option<u32>,
}
