//! Sagas as JSON, for tools.

use std::time::Duration;

use bytes::Bytes;
use consensus_core::saga::{Entry, Graph, Order, Reason, Record, SagaId, StepId};
use serde_json::{Value, json};

use super::{
    listed::{Listed, Saga, text},
    tree::{Now, Shown, ShownStep},
};
use crate::{
    answers::{SagaDetails, SagaRecord, SagaRow, SagaStep, StepRequest},
    base::{
        error::{Error, Result},
        json::to_value,
    },
};

/// Parses the id of a saga.
pub(crate) fn read_id(text: &str) -> Result<SagaId> {
    let id = if text.len() == 32 { u128::from_str_radix(text, 16).ok() } else { None };
    id.map(SagaId).ok_or_else(|| {
        let message = format!("{text:?} is not the id of a saga, which has 32 hexadecimal digits");
        Error::invalid(message)
    })
}

/// Returns the state of a saga.
pub(crate) fn row(listed: &Listed) -> SagaRow {
    let hex = |id: &SagaId| format!("{:032x}", id.0);
    let row = |standing: &str| SagaRow {
        id: hex(&listed.id),
        saga: listed.definition.clone(),
        records: listed.records,
        standing: standing.into(),
        ..SagaRow::default()
    };
    match (listed.standing.clone(), &listed.waits) {
        (None, None) => row("under_way"),
        (None, Some((key, holder))) => {
            SagaRow { r#for: Some(key.clone()), held_by: Some(hex(holder)), ..row("waiting") }
        }
        (Some(Saga::Completed(output)), _) => {
            SagaRow { output: Some(value(&output)), ..row("completed") }
        }
        (Some(Saga::Compensated { failed, cause }), _) => {
            SagaRow { failed: Some(failed), cause: Some(cause), ..row("compensated") }
        }
        (Some(Saga::Stuck { step, cause, hint }), _) => {
            SagaRow { step: Some(step), cause: Some(cause), hint: Some(hint), ..row("stuck") }
        }
        (Some(Saga::Abandoned), _) => row("abandoned"),
    }
}

/// Returns everything that is known about a saga. Steps in the log have names if the definition is
/// known.
pub(crate) fn shown(shown: &Shown, graph: Option<&Graph>) -> SagaDetails {
    SagaDetails {
        row: row(&shown.listed),
        input: shown.input.as_ref().map_or(Value::Null, value),
        in_charge: shown.in_charge,
        is_live: shown.is_live,
        steps: shown.steps.iter().map(step).collect(),
        log: shown.log.iter().map(|entry| one(entry, graph)).collect(),
    }
}

/// Returns the state of a step.
fn step(step: &ShownStep) -> SagaStep {
    SagaStep {
        step: step.name.clone(),
        depth: step.depth,
        class: format!("{:?}", step.class).to_lowercase(),
        after: step.after.clone(),
        standing: step.stands.name().into(),
        asked_ms: step.asked.map(millis),
        ended_ms: step.ended.map(millis),
        undone_ms: step.undone.map(millis),
        attempts: step.attempts,
        undo_attempts: step.undo_attempts,
        refused: step.refused,
        now: step.now.map(|now| match now {
            Now::Asked(of, since) => StepRequest {
                op: of.name().into(),
                asked_ms_ago: Some(millis(since)),
                next_in_ms: None,
            },
            Now::Rests(of, left) => StepRequest {
                op: of.name().into(),
                next_in_ms: Some(millis(left)),
                asked_ms_ago: None,
            },
        }),
        output: step.output.as_ref().map(value),
        cause: step.cause.clone(),
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns one record.
pub(super) fn one(entry: &Entry, graph: Option<&Graph>) -> SagaRecord {
    let name = |step: &StepId| {
        let known = graph.and_then(|graph| graph.step(*step));
        known.map_or_else(|| Value::from(step.0), |step| Value::from(step.name.as_str()))
    };
    let (what, step, detail) = match &entry.record {
        Record::Begun { input, parent: None, .. } => ("begun", None, value(input)),
        Record::Begun { input, parent: Some(step), .. } => {
            let detail =
                json!({ "step_of": format!("{:032x}", step.saga.0), "input": value(input) });
            ("begun", None, detail)
        }
        Record::Intended(step) => ("intended", Some(step), Value::Null),
        Record::Done { step, output, .. } => ("done", Some(step), value(output)),
        Record::Rejected { step, cause, .. } => ("rejected", Some(step), text(cause).into()),
        Record::Unresolved { step, .. } => ("unresolved", Some(step), Value::Null),
        Record::Turned(reason) => match reason {
            Reason::Rejected(step) | Reason::Unresolved(step) => {
                ("turned", Some(step), Value::Null)
            }
            Reason::Deadline => ("turned", None, "deadline".into()),
            Reason::Cancelled => ("turned", None, "cancelled".into()),
            Reason::Revoked => ("turned", None, "revoked".into()),
        },
        Record::Undone { step, .. } => ("undone", Some(step), Value::Null),
        Record::UndoFailed { step, cause, .. } => ("undo_failed", Some(step), text(cause).into()),
        Record::Resumed => ("resumed", None, Value::Null),
        Record::Ordered { order, reason } => match order {
            Order::Cancel => ("cancel", None, reason.as_str().into()),
            Order::Retry(step) | Order::Repeat(step) => {
                ("retry", step.as_ref(), reason.as_str().into())
            }
            Order::Skip(step) => ("skip", Some(step), reason.as_str().into()),
            Order::Abandon => ("abandon", None, reason.as_str().into()),
            Order::Revoke => ("revoke", None, reason.as_str().into()),
        },
    };
    SagaRecord {
        seq: entry.seq.0,
        epoch: entry.epoch.0,
        spent_ms: millis(entry.spent),
        record: what.into(),
        step: step.map_or(Value::Null, name),
        detail,
        attempts: entry.record.attempts().map(|(_, attempts)| attempts),
    }
}

/// Returns an encoded value as JSON; `null` if it cannot be decoded.
pub(super) fn value(bytes: &Bytes) -> Value {
    to_value(bytes).unwrap_or(Value::Null)
}
