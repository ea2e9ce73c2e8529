//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{
    Action, Mutant, Progress,
    hand_over::{HandOver, Next, Sent},
    ownership::{Ownership, Phase},
};
use crate::{base::bug_switch::Bugs, state::any_state::AnyReplica};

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
    let is_not_activated = hand_over.sent == Sent::Activate && !matches!(reply, Progress::Done);
    if is_not_activated && bugs.has(Mutant::DiscardedAfterRelease) {
        return Some(hand_over.send(Sent::Discard, Action::Discard));
    }
    None
}

/// Keeps a hand-over open after its abort, or takes a piece after the last one.
pub(super) fn after_step(
    bugs: Bugs<Mutant>,
    ownership: &Ownership,
    action: &Action,
) -> Option<Ownership> {
    let phase = match (action, &ownership.phase) {
        (Action::Abort, Phase::Frozen(given)) if bugs.has(Mutant::ReleasedAfterAbort) => {
            Phase::Copying(given.clone())
        }
        (Action::Load { .. }, Phase::Loaded(_)) if bugs.has(Mutant::OldLoadAccepted) => {
            ownership.phase.clone()
        }
        _ => return None,
    };
    Some(Ownership { phase, ..ownership.clone() })
}
