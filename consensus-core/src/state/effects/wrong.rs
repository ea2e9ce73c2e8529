//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::tables::Numbers;
use crate::{base::bug_switch::Bugs, contract::process::GroupId, state::mutant::Mutant};

pub(super) fn senders_share_revision(bugs: Bugs<Mutant>, from: GroupId) -> GroupId {
    if bugs.has(Mutant::SendersShareRevision) { GroupId(0) } else { from }
}

pub(super) fn cancelled_timer_fires(bugs: Bugs<Mutant>) -> bool {
    bugs.has(Mutant::CancelledTimerFires)
}

/// Loses numbers that were read from a snapshot.
pub(super) fn forget_numbers(bugs: Bugs<Mutant>, numbers: &mut Numbers) {
    if bugs.has(Mutant::DroppedEventsForgotten) {
        numbers.dropped = 0;
    }
    if bugs.has(Mutant::DeliveriesForgotten) {
        numbers.delivered.clear();
    }
}
