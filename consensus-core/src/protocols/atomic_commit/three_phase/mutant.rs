//! Known bugs of three-phase commit, for tests that must find them.
//!
//! Each bug switches off the check that prevents it.

crate::base::bug_switch::mutants! {
    pinned by test, "the test";
    /// A participant answers before its record is durable.
    AnswerNotDurable = "3pc-answer-not-durable", "answered_state_survives_a_crash",
        "a participant's state is durable before it is reported (TPC-P03)";
    /// A participant follows a coordinator although it has elected a later one.
    EarlierEpochFollowed = "3pc-earlier-epoch-followed", "resumed_coordinator_is_ignored",
        "a participant ignores coordinators of earlier epochs (3PC-P02)";
    /// An elected coordinator tries to abort, although a participant is pre-committed.
    AttemptsIgnored = "3pc-attempts-ignored", "next_coordinator_finds_the_attempt",
        "an elected coordinator continues the latest attempt (3PC-P03)";
}
