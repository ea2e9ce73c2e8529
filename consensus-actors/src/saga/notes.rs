//! What operators and callers are told about a saga that is stuck or has ended.

use consensus_core::saga::{Graph, Reason, Saga, State, Verdict};

use super::{
    listed::text,
    store::{Ending, Note},
    unknown::Reasons,
};

pub(super) fn restored_note() -> Note {
    let cause = "it was under way when the cluster was restored, and may have gone on in the old \
                 one; check its services, then retry, cancel or abandon it";
    Note { cause: cause.to_owned(), ..Note::default() }
}

/// Returns why a saga does not continue by itself; `None` if it does.
pub(super) fn stuck_note(saga: &Saga, unknown: &Reasons) -> Option<Note> {
    let state = saga.state();
    let graph = saga.graph();
    if let Some(step) = state.stuck(graph).first() {
        let step = *step;
        let cause = match &state.step(step).cause {
            Some(cause) if !cause.is_empty() => text(cause),
            _ => unknown_outcome(unknown.get(&step)),
        };
        let step = graph.step(step).map(|step| step.name.clone());
        return Some(Note { step, cause, is_unknown: false });
    }
    state.is_quarantined().then(|| {
        let cause = "it made no progress although many executors resumed it; one of its steps may \
                     be what makes them crash";
        Note { cause: cause.to_owned(), ..Note::default() }
    })
}

pub(super) fn ending_of(saga: &Saga, verdict: &Verdict, unknown: &Reasons) -> Ending {
    let state = saga.state();
    let graph = saga.graph();
    match verdict {
        Verdict::Completed => {
            let last = graph.steps().next_back().expect("a saga has at least one step").0;
            Ending::Completed(state.step(last).output.clone().unwrap_or_default())
        }
        Verdict::Compensated(reason) => compensated(state, graph, reason, unknown),
        Verdict::Abandoned => Ending::Abandoned,
    }
}

/// Returns the cause for a step with an unknown outcome, with the reason if that is known.
fn unknown_outcome(reason: Option<&String>) -> String {
    let cause = "its outcome is still unknown after all attempts";
    reason.map_or_else(|| cause.to_owned(), |reason| format!("{cause}: {reason}"))
}

fn compensated(state: &State, graph: &Graph, reason: &Reason, unknown: &Reasons) -> Ending {
    let name = |step| graph.step(step).map(|step| step.name.clone());
    let (failed, cause) = match reason {
        Reason::Rejected(step) => {
            let cause = state.step(*step).cause.as_ref().map(text);
            (name(*step), cause.unwrap_or_default())
        }
        Reason::Unresolved(step) => (name(*step), unknown_outcome(unknown.get(step))),
        Reason::Deadline => (None, "it was not decided before its deadline".to_owned()),
        Reason::Cancelled => (None, "it was cancelled".to_owned()),
        Reason::Revoked => (None, "its parent saga is being undone".to_owned()),
    };
    Ending::Compensated { failed, cause }
}
