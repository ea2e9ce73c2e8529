//! The findings about sinks that hold up an outbox.

use super::Findings;
use crate::answers::{EffectReport, FailingSink};

const BREAK_CYCLE: &str = "return the command from `sink_with_reply`, or call it in the sink's own \
                           future, and not through another task, a saga, `connect` or HTTP: \
                           docs/effects.md#a-full-outbox";

/// Reports the failing sinks of a group whose outbox is full, or whose messages are late.
pub(super) fn check(group: &str, leader: u64, effects: &EffectReport, out: &mut Findings) {
    for FailingSink { name, is_refused_by_sender, error } in &effects.failing_sinks {
        let cause = error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
        let repair = format!("read the log of node {leader}, and repair the sink");
        if !effects.is_outbox_full {
            out.add(format!("the sink {name:?} fails at a message of {group}{cause}"), repair);
        } else if *is_refused_by_sender {
            let problem = format!(
                "a cycle: the full outbox of {group} waits for the sink {name:?}, which waits for \
                 a call that this outbox refuses"
            );
            out.add(problem, BREAK_CYCLE);
        } else {
            // The sink may hide the refusal or retry it, or the cycle may have several groups.
            out.add(
                format!("the full outbox of {group} waits for the failing sink {name:?}{cause}"),
                format!("{repair}; if its own calls get CX110, that may be a cycle: {BREAK_CYCLE}"),
            );
        }
    }
}
