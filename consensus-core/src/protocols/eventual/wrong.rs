//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{mutant::Mutant, record::Record, replica::Replica};
use crate::contract::process::Token;

pub(super) fn reads_from_too_few(replica: &Replica, answered: usize, needed: usize) -> bool {
    replica.config.bugs.has(Mutant::ReadQuorumTooSmall) && answered + 1 >= needed
}

pub(super) fn mark_dropped_early(replica: &Replica, record: &Record) -> bool {
    replica.has_bug_in_outage(Mutant::MarkDroppedEarly)
        && replica.round.finished > 0
        && record.items.is_empty()
}

pub(super) fn store_answered_before_durable(replica: &Replica, after: Token) -> Token {
    if replica.config.bugs.has(Mutant::StoreAnsweredBeforeDurable) {
        replica.journal.durable
    } else {
        after
    }
}
