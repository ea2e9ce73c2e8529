//! Known bugs of the placement of regions.

crate::base::bug_switch::mutants! {
    pinned by test, "the test in `tests/regions`";
    /// A node keeps no record of a deleted replica, and starts it again.
    NoTombstone = "no-tombstone", "soak_finds_bugs",
        "a node never starts a replica that it has deleted";
    /// A node deletes a replica because a map from before its start lacks it.
    OldMapDeletes = "old-map-deletes", "soak_finds_bugs",
        "only a map that has known a replica deletes it";
}
