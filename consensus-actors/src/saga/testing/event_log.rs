//! The events of a run, one line each.

use bytes::Bytes;
use consensus_core::saga::{AttemptOutcome, Entry, Graph};
use serde_json::Value;

use super::script::effect_name;
use crate::saga::{Saga, executor::Attempt, json};

/// The events of a run.
#[derive(Default)]
pub(super) struct EventLog(Vec<String>);

impl EventLog {
    /// Adds a record that is durable.
    pub(super) fn record(&mut self, entry: &Entry, graph: &Graph) {
        let told = json::one(entry, Some(graph));
        let detail = match &told.detail {
            Value::Null => String::new(),
            detail => format!(" {detail}"),
        };
        self.0.push(format!("{:>4}  {}{detail}", entry.seq.0, Self::record_name(entry, graph)));
    }

    /// Returns a record as text, like `goods done`.
    pub(super) fn record_name(entry: &Entry, graph: &Graph) -> String {
        let told = json::one(entry, Some(graph));
        let words = [told.step.as_str().unwrap_or_default(), &told.record];
        words.join(" ").trim_start().replace('_', " ")
    }

    /// Adds a remark.
    pub(super) fn note(&mut self, text: &str) {
        self.0.push(format!("      ({text})"));
    }

    /// Adds a request that did not reach a participant.
    pub(super) fn not_delivered(&mut self, attempt: &Attempt, graph: &Graph, why: &str) {
        self.0.push(format!("      request {}: {why}", Self::request_name(attempt, graph)));
    }

    /// Adds the answer of a participant.
    pub(super) fn answered(
        &mut self,
        attempt: &Attempt,
        graph: &Graph,
        outcome: &AttemptOutcome,
        why: Option<String>,
        is_reply_lost: bool,
    ) {
        let asked = Self::request_name(attempt, graph);
        let outcome = Self::outcome(outcome);
        let why = why.map(|why| format!(", {why}")).unwrap_or_default();
        let heard = if is_reply_lost { " (reply lost)" } else { "" };
        self.0.push(format!("      request {asked}: {outcome}{why}{heard}"));
    }

    fn request_name(attempt: &Attempt, graph: &Graph) -> String {
        let call = &attempt.call;
        let what = effect_name(graph, (call.key.step, call.key.op));
        let epoch = call.epoch.0;
        if epoch > 1 { format!("{what} in epoch {epoch}") } else { what }
    }

    /// Returns the outcome of a request as text.
    pub(super) fn outcome(outcome: &AttemptOutcome) -> String {
        match outcome {
            AttemptOutcome::Done(output) if output.is_empty() => "done".to_owned(),
            AttemptOutcome::Done(output) => format!("done {}", json::value(output)),
            AttemptOutcome::Rejected(cause) => {
                format!("refused: {}", String::from_utf8_lossy(cause))
            }
            AttemptOutcome::Unknown => "unknown".to_owned(),
        }
    }

    /// Returns the end of a saga as text.
    pub(super) fn ending(ended: &Saga<Bytes>) -> String {
        match ended {
            Saga::Completed(_) => "has completed".to_owned(),
            Saga::Compensated { failed: Some(failed), cause } => {
                format!("is undone because of {failed} ({cause})")
            }
            Saga::Compensated { failed: None, cause } => format!("is undone ({cause})"),
            Saga::Stuck { cause, .. } => format!("is stuck: {cause}"),
            Saga::Abandoned => "is abandoned".to_owned(),
        }
    }

    /// Returns all lines.
    pub(super) fn lines(self) -> Vec<String> {
        self.0
    }
}
