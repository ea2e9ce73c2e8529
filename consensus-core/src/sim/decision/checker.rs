//! The check at the end of a decision: callers must have received one value, which a caller had
//! proposed before. A read that begins after a caller received the value must return it.

use bytes::Bytes;

use super::world::DecisionWorld;
use crate::{
    protocols::sim_hooks::decision::Deciding,
    sim::{
        Failure, Flaw,
        common::operations::{Asked, Ended},
        histories::history::Moment,
        node::service::milliseconds,
        workloads::workload::Body,
    },
};

/// Describes an operation, for people.
pub(crate) fn describe_operation(body: &Body) -> String {
    match body {
        Body::Command(value) => format!("propose {}", text(value)),
        Body::Query(_) => "read".to_owned(),
    }
}

/// Describes an answer, for people.
pub(crate) fn describe_answer(value: &Bytes) -> String {
    if value.is_empty() { "no value is chosen".to_owned() } else { text(value) }
}

fn text(value: &Bytes) -> String {
    String::from_utf8_lossy(value).into_owned()
}

/// Returns what an operation was answered, and when.
fn answer(asked: &Asked) -> Option<(Moment, &Bytes)> {
    let (moment, _, ended) = asked.returned.as_ref()?;
    match ended {
        Ended::Ok(value) => Some((*moment, value)),
        Ended::Applied(_)
        | Ended::Undone
        | Ended::Unanswered(_)
        | Ended::NotApplied(_)
        | Ended::Unknown(_) => None,
    }
}

impl<P: Deciding> DecisionWorld<'_, P> {
    /// Checks the whole decision: the answers to callers, and the values that nodes hold.
    pub(crate) fn check_results(&self) -> Result<(), Failure> {
        let all = self.engine.operations.all().get(self.first..).unwrap_or_default();
        let told_value = |asked: &&Asked| answer(asked).is_some_and(|(_, value)| !value.is_empty());
        let mut told: Vec<&Asked> = all.iter().filter(told_value).collect();
        told.sort_by_key(|asked| answer(asked).map(|(moment, _)| moment));
        let Some((first, value)) =
            told.first().copied().and_then(|first| answer(first).map(|(_, value)| (first, value)))
        else {
            return Ok(());
        };
        let flawed = |flaw, what: &str, evidence: &[&Asked]| {
            let mut failure = self.engine.failure(flaw, what);
            failure.evidence = evidence.iter().map(|asked| line(asked)).collect();
            Err(failure)
        };
        let other = |asked: &&&Asked| answer(asked).is_some_and(|(_, other)| other != value);
        if let Some(other) = told.iter().find(other) {
            let what = "callers received two different values";
            return flawed(Flaw::Divergence, what, &[first, other]);
        }
        let ended = answer(first).map(|(moment, _)| moment);
        let proposes = |asked: &&Asked| {
            let is_it = matches!(&asked.body, Body::Command(proposed) if proposed == value);
            is_it && Some(asked.invoked) < ended
        };
        if !all.iter().any(|asked| proposes(&asked)) {
            return flawed(
                Flaw::Outcome,
                "a value is chosen that no caller had proposed",
                &[first],
            );
        }
        let misses = |asked: &&Asked| {
            let misses = answer(asked).is_some_and(|(_, told)| told.is_empty());
            misses && Some(asked.invoked) > ended
        };
        if let Some(stale) = all.iter().find(misses) {
            let what = "a read found no value, although a caller had received one before";
            return flawed(Flaw::Linearizability, what, &[first, stale]);
        }
        if let Some((node, held)) = self.held().find(|(_, held)| *held != value) {
            let what = format!(
                "{node} has the chosen value {}, but callers received {}",
                text(held),
                text(value)
            );
            return flawed(Flaw::Divergence, &what, &[first]);
        }
        Ok(())
    }
}

/// Describes an operation and its answer, for people.
fn line(asked: &Asked) -> String {
    let process = asked.process;
    let begin = milliseconds(asked.invoked_at);
    let end = asked.returned.as_ref().map(|(_, at, _)| milliseconds(*at)).unwrap_or_default();
    let came = answer(asked).map(|(_, value)| describe_answer(value)).unwrap_or_default();
    format!("process {process}, {begin} to {end}: {} -> {came}", describe_operation(&asked.body))
}
