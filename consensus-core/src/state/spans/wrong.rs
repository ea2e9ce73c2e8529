//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{
    Action, Mutant, Progress,
    hand_over::{HandOver, Next, Sent},
};
use crate::state::any_state::AnyReplica;

/// Sends the target a step that contradicts what the source has decided.
pub(super) fn step(
    hand_over: &mut HandOver,
    source: &AnyReplica,
    reply: &Progress,
) -> Option<Next> {
    let bugs = source.hand_over_bugs();
    let is_loaded = hand_over.sent == Sent::LastLoad && !matches!(reply, Progress::Failed(_));
    if is_loaded && bugs.has(Mutant::ActivatedBeforeRelease) {
        return Some(hand_over.send(Sent::Decision, Action::Activate(source.counters())));
    }
    None
}
