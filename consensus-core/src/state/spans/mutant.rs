//! Known bugs of the hand-over.

crate::base::bug_switch::mutants! {
    pinned by test, "the test in `tests/regions`";
    /// The target is activated before the source has released the span.
    ActivatedBeforeRelease = "range-activated-before-release",
        "every_order_of_a_hand_over_is_safe",
        "at most one group serves a position";
    /// A key that is deleted during the copy stays in the target.
    DeletesForgotten = "range-deletes-forgotten",
        "soak_finds_bugs",
        "the activated data has no deleted key";
    /// A command changes a frozen key.
    FrozenKeyChanged = "range-frozen-key-changed",
        "every_order_of_a_hand_over_is_safe",
        "ownership is checked when a command is applied";
    /// The source answers a query for a released key.
    MovedKeyRead = "range-moved-key-read",
        "soak_finds_bugs",
        "ownership is checked when a query is answered";
    /// A span is released while a transaction has locked one of its keys.
    LocksIgnored = "range-locks-ignored",
        "soak_finds_bugs",
        "no released key is locked";
}
