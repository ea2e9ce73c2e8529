//! Known bugs of the code that stores snapshots.

crate::base::bug_switch::mutants! {
    // Simulations have only states that can be read back without a difference.
    pinned by test, "the test in `snapshot.rs`",
        seldom SnapshotNotReadBack;

    /// A received part is stored even if it belongs to another snapshot or position.
    AnyPartTaken = "any-part-taken", "part_of_another_snapshot_is_refused",
        "a part is stored only if it matches the manifest at its position (7)";
    /// A snapshot counts as complete before all of it is synced.
    SnapshotNotSynced = "snapshot-not-synced", "whole_snapshot_survives_a_crash",
        "a snapshot is complete when all of it is durable (7)";
    /// The log starts at a snapshot that was not read back.
    #[doc(hidden)]
    SnapshotNotReadBack = "snapshot-not-read-back",
        "state_that_reads_back_differently_is_not_saved",
        "the log starts only at a snapshot that reads back without a difference";
}
