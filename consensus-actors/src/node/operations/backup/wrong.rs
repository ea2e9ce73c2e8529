//! The deliberately wrong code of the known bugs in `recover`.
//! No function changes anything unless its bug is put back.

use consensus_core::GroupId;

use crate::{base::known_bugs::KnownBug, node::data_directory::seed::Seed};

pub(super) fn skips_lost_group(seed: &Seed, group: GroupId) -> bool {
    KnownBug::LostGroupBeginsAtZero.is_back()
        && seed.settlement(group).is_none_or(|settled| settled.epoch == 0)
}
