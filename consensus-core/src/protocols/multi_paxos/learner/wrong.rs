//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::Learner;
use crate::{
    contract::{log::Index, process::Effects},
    protocols::multi_paxos::{Role, mutant::Mutant},
};

pub(super) fn chosen_in_any_ballot(learner: &Learner) -> Option<Index> {
    learner.config.has_bug(Mutant::ChosenInAnyBallot).then(|| learner.watermarks.highest())
}

pub(super) fn forgets_before_snapshot_rests(
    learner: &Learner,
    upto: Index,
    out: &mut Effects<Role>,
) {
    if learner.config.has_bug(Mutant::ForgetsBeforeSnapshotRests) {
        learner.forget(upto, out);
    }
}
