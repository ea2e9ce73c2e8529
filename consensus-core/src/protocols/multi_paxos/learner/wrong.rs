//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::Learner;
use crate::{contract::log::Index, protocols::multi_paxos::mutant::Mutant};

pub(super) fn chosen_in_any_ballot(learner: &Learner) -> Option<Index> {
    learner.config.has_bug(Mutant::ChosenInAnyBallot).then(|| learner.watermarks.highest())
}
