//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{Mutant, votes::Rank};
use crate::base::bug_switch::Bugs;

/// Misjudges a participant whose latest vote is missing, or not known to be chosen.
pub(super) fn is_prepared(bugs: Bugs<Mutant>, latest: Option<(Rank, bool)>) -> Option<bool> {
    match latest {
        Some((rank, _)) if !rank.is_chosen() && bugs.has(Mutant::OpenCommitsAborted) => Some(false),
        Some(_) | None => None,
    }
}
