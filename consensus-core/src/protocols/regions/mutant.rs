//! Known bugs of the placement of regions.

crate::base::bug_switch::mutants! {
    pinned by test, "the test in `tests/regions`";
    /// A node keeps no record of a deleted replica, and starts it again.
    NoTombstone = "no-tombstone", "soak_finds_bugs",
        "a node never starts a replica that it has deleted";
    /// A node deletes a replica because a map from before its start lacks it.
    OldMapDeletes = "old-map-deletes", "soak_finds_bugs",
        "only a map that has known a replica deletes it";
    /// A node that returns to a region has its former id.
    GenerationReused = "generation-reused", "soak_finds_bugs",
        "each replica of a region has an id of its own";
    /// A new replica starts as a founder, with the present members.
    JoinerFounds = "joiner-founds", "soak_finds_bugs",
        "only the first replicas of a region start with a membership";
    /// The map drops a replica when its move begins.
    DroppedBeforeRemoval = "dropped-before-removal", "soak_finds_bugs",
        "a replica is deleted only after the region has committed its removal";
    /// A move begins although the region has changed since it was planned.
    OldPlanAccepted = "old-plan-accepted", "an_outdated_plan_is_ignored",
        "a move begins only in the state for which it was planned";
    /// Any difference in bytes causes a move.
    NoMargin = "no-margin", "the_driver_comes_to_rest",
        "without faults and changes of load, the driver stops planning";
    /// Bytes are balanced without regard to zones.
    ZonesIgnored = "zones-ignored", "balancing_keeps_the_zones",
        "balancing never reduces the zones of a region";
    /// Two regions are merged as soon as their load dips.
    MergedAtOnce = "merged-at-once", "a_busy_region_splits_and_merges_only_when_it_stays_quiet",
        "regions do not split and merge back and forth";
    /// A full node gets more replicas.
    CapacityIgnored = "capacity-ignored", "a_full_node_gets_nothing",
        "no move takes a node beyond its capacity";
}
