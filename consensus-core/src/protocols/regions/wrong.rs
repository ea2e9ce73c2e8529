//! Deliberately wrong code, which only tests compile. See `base/bug_switch.rs`.

use super::{Mutant, Region, RegionMap, ReplicaId, local::LocalReplica};
use crate::base::bug_switch::Bugs;

pub(super) fn no_tombstone<'a>(
    map: &RegionMap,
    local: Option<&'a LocalReplica>,
) -> Option<&'a LocalReplica> {
    if map.bugs.has(Mutant::NoTombstone) { local.filter(|local| !local.is_deleted) } else { local }
}

pub(super) fn joiner_founds(
    map: &RegionMap,
    region: &Region,
    first: Vec<ReplicaId>,
) -> Vec<ReplicaId> {
    if first.is_empty() && map.bugs.has(Mutant::JoinerFounds) {
        region.wanted().collect()
    } else {
        first
    }
}

pub(super) fn generation_reused(bugs: Bugs<Mutant>, generation: u32) -> u32 {
    if bugs.has(Mutant::GenerationReused) { 1 } else { generation }
}

pub(super) fn dropped_before_removal(bugs: Bugs<Mutant>, region: &mut Region) {
    if bugs.has(Mutant::DroppedBeforeRemoval) {
        region.replicas = region.wanted().collect();
    }
}
