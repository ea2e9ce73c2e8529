//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{State, Zxid, mutant::Mutant};
use crate::{contract::log::Index, protocols::raft::Payload};

/// Misstates where the history ends.
pub(super) fn last_zxid(state: &State, mut last: Zxid) -> Zxid {
    if state.has_bug(Mutant::EpochAheadOfHistory) {
        last.epoch = state.epoch();
    } else if state.has_bug(Mutant::CurrentEpochIgnored) {
        let entries = state.log.log().from(Index::ZERO);
        let last_proposal = entries.iter().rfind(|entry| entry.payload != Payload::NoOp);
        last.epoch = last_proposal.map_or(0, |entry| entry.term.0);
    }
    last
}
