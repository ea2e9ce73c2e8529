//! Known bugs of the hand-over.

crate::base::bug_switch::mutants! {
    pinned by test, "the test in `tests/regions`";
    /// The target is activated before the source has released the span.
    ActivatedBeforeRelease = "range-activated-before-release",
        "every_order_of_a_hand_over_is_safe",
        "at most one group serves a position";
    /// The target drops its data when its activation does not succeed at once.
    DiscardedAfterRelease = "range-discarded-after-release",
        "every_order_of_a_hand_over_is_safe",
        "each position is owned, or released to a target that has its data";
    /// A late `Release` takes effect after `Abort`.
    ReleasedAfterAbort = "range-released-after-abort",
        "every_order_of_a_hand_over_is_safe",
        "a hand-over is released or aborted, never both";
    /// A late `Load` overwrites newer data.
    OldLoadAccepted = "range-old-load-accepted",
        "every_order_of_a_hand_over_is_safe",
        "the activated data equals the frozen data";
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
    /// The session does not keep `Moved`, so a late attempt takes effect if the key returns.
    MovedNotStored = "range-moved-not-stored",
        "a_late_attempt_has_no_effect_when_its_key_returns",
        "a command takes effect at most once, across groups";
    /// Idempotency keys stay in the source.
    KeysLeftBehind = "range-keys-left-behind",
        "soak_finds_bugs",
        "idempotency keys move with their states";
    /// A span is released while a transaction has locked one of its keys.
    LocksIgnored = "range-locks-ignored",
        "soak_finds_bugs",
        "no released key is locked";
    /// The target counts `cx.index()` by its own log.
    IndexNotRaised = "range-index-not-raised",
        "soak_finds_bugs",
        "for one key, the index never decreases";
    /// The target keeps its own time.
    TimeNotRaised = "range-time-not-raised",
        "time_goes_on_in_a_target_whose_clock_is_behind",
        "for one key, the time never decreases";
    /// An emptied group counts as finished while it has the decision of a transaction.
    FinishedTooEarly = "range-finished-too-early",
        "an_emptied_group_keeps_its_decisions",
        "a deleted group has no unfinished transaction";
    /// A group is raised during a hand-over.
    RaisedDuringCopy = "range-raised-during-copy",
        "versions_stay_equal",
        "source and target use equal versions";
    /// A group answers a scan for a span that it owns in part.
    PartialSpanRead = "range-partial-span-read",
        "soak_finds_bugs",
        "a scan returns each key that exists throughout once";
    /// A backup lacks a span that is released and not activated.
    StagedDataIgnored = "range-staged-data-ignored",
        "every_order_of_a_hand_over_is_safe",
        "a backup covers each position once";
    /// The target numbers effects by its own counter.
    CounterNotRaised = "range-counter-not-raised",
        "soak_finds_bugs",
        "a subscriber gets all events of a key in order";
    /// Timers stay in the source.
    TimersLeftBehind = "range-timers-left-behind",
        "soak_finds_bugs",
        "timers move with their states";
    /// The target does not learn which messages the source has had.
    MarksLeftBehind = "range-marks-left-behind",
        "soak_finds_bugs",
        "a message is applied once, also if its receiver moves";
    /// A mark covers the messages of all keys.
    MarkIgnoresSpans = "range-mark-ignores-spans",
        "soak_finds_bugs",
        "no message is lost";
    /// Two regions are merged although the time in one log is far ahead.
    TimesNotCompared = "range-times-not-compared",
        "regions_with_different_times_stay_apart",
        "a merge fires no timer early, and expires no idempotency key";
    /// A commit that is out of the order of locks waits for frozen keys.
    EarlyHomeAwaitsHandOver = "range-early-home-awaits-hand-over",
        "only_a_commit_in_order_waits_for_frozen_keys",
        "a hand-over and transactions never wait for each other in a cycle";
}
