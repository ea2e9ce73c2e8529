//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{Mutant, RegionMap, local::LocalReplica};

pub(super) fn no_tombstone<'a>(
    map: &RegionMap,
    local: Option<&'a LocalReplica>,
) -> Option<&'a LocalReplica> {
    if map.bugs.has(Mutant::NoTombstone) { local.filter(|local| !local.is_deleted) } else { local }
}
