//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use std::time::Duration;

use crate::{base::bug_switch::Bugs, protocols::regions::Mutant};

pub(super) fn merged_at_once(bugs: Bugs<Mutant>, wait: Duration) -> Duration {
    if bugs.has(Mutant::MergedAtOnce) { Duration::ZERO } else { wait }
}
