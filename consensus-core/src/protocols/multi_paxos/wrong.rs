//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{config::Config, mutant::Mutant};

pub(super) fn accept_quorum_off_by_one(config: &Config, needed: usize) -> usize {
    if config.has_bug(Mutant::AcceptQuorumOffByOne) { needed - 1 } else { needed }
}
