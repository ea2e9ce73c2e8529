//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{State, Zxid, mutant::Mutant};
use crate::{
    contract::{log::Index, process::Input, snapshots::Report},
    protocols::raft::{Payload, Raft},
};

pub(super) fn diff_across_gap(state: &State, index: Index) -> Index {
    if state.has_bug(Mutant::DiffAcrossGap) { index.max(state.log.log().base()) } else { index }
}

pub(super) fn established_leader_ignored(state: &State) -> bool {
    state.has_bug(Mutant::EstablishedLeaderIgnored) && state.round > 2
}

/// Misstates where the history ends.
pub(super) fn last_zxid(state: &State, mut last: Zxid) -> Zxid {
    if state.has_bug(Mutant::EpochAheadOfHistory) {
        last.epoch = state.epoch();
    } else if state.has_bug(Mutant::CurrentEpochIgnored) {
        let entries = state.log.log().from(Index::ZERO);
        let last_proposal = entries.iter().rfind(|entry| entry.payload != Payload::NoOp);
        last.epoch = last_proposal.map_or(0, |entry| entry.term.0);
    } else if state.has_bug(Mutant::CounterWraps) {
        last.counter.0 &= u64::from(u32::MAX);
    }
    last
}

pub(super) fn snapshot_prevents_start(state: &State, input: &Input<Raft>) {
    if state.has_bug(Mutant::SnapshotPreventsStart)
        && let Input::Snapshot(Report::Saved(saved)) = input
    {
        let is_covered = saved.cut.term <= state.last().epoch;
        assert!(is_covered, "the current epoch is older than the snapshot");
    }
}
