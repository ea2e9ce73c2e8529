//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{Directory, Mutant, votes::Rank};
use crate::{base::bug_switch::Bugs, contract::process::GroupId};

pub(super) fn too_few_sealed(bugs: Bugs<Mutant>, needed: usize) -> usize {
    if bugs.has(Mutant::TooFewSealed) { needed - 1 } else { needed }
}

pub(super) fn origin_replaced(directory: &mut Directory, group: GroupId) {
    if directory.bugs.has(Mutant::OriginReplaced) {
        directory.groups.remove(&group);
    }
}

/// Misjudges a participant whose latest vote is missing, or not known to be chosen.
pub(super) fn is_prepared(bugs: Bugs<Mutant>, latest: Option<(Rank, bool)>) -> Option<bool> {
    match latest {
        Some((rank, _)) if !rank.is_chosen() && bugs.has(Mutant::OpenCommitsAborted) => Some(false),
        None if bugs.has(Mutant::MissingVoteCommits) => Some(true),
        Some(_) | None => None,
    }
}
