//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{mutant::Mutant, proposer::Proposer};
use crate::contract::process::Ticket;

/// Tells whether the proposer acts as if no promise had reported a value.
pub(super) fn overlooks_accepted(proposer: &Proposer, reads: &[Ticket]) -> bool {
    match proposer.value {
        Some(_) => proposer.config.has_bug(Mutant::OwnValueFirst),
        None => proposer.config.has_bug(Mutant::ReadOverlooksAccepted) && !reads.is_empty(),
    }
}
