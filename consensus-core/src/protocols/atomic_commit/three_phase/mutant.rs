//! Known bugs of three-phase commit, for tests that must find them.
//!
//! Each bug switches off the check that prevents it.

crate::base::bug_switch::mutants! {
    pinned by test, "the test",
        seldom RoundNotDurable | EarliestAttemptCounts | MinorityDecides | RepeatedAckCounts;

    // Participants.

    /// A participant answers before its record is durable.
    AnswerNotDurable = "3pc-answer-not-durable", "answered_state_survives_a_crash",
        "a participant's state is durable before it is reported (TPC-P03)";
    /// A participant follows a coordinator although it has elected a later one.
    EarlierEpochFollowed = "3pc-earlier-epoch-followed", "resumed_coordinator_is_ignored",
        "a participant ignores coordinators of earlier epochs (3PC-P02)";

    // Coordinators.

    /// A coordinator tries to commit when a majority has voted for it.
    MajorityOfVotesCommits = "3pc-majority-of-votes-commits", "missing_vote_aborts",
        "a coordinator commits only if all participants have voted for it (3PC-P06)";
    /// A coordinator uses an epoch before its round is durable. After a crash it uses it again.
    RoundNotDurable = "3pc-round-not-durable", "restarted_coordinator_uses_a_new_epoch",
        "a coordinator's round is durable before it is sent (3PC-P05)";
    /// One participant less than a majority is enough for an election.
    MinorityElects = "3pc-minority-elects", "coordinator_is_elected_by_a_majority",
        "a coordinator is elected by a majority of the participants (3PC-P03)";
    /// An elected coordinator tries to abort, although a participant is pre-committed.
    AttemptsIgnored = "3pc-attempts-ignored", "next_coordinator_finds_the_attempt",
        "an elected coordinator continues the latest attempt (3PC-P03)";
    /// An elected coordinator continues the earliest attempt instead of the latest one.
    EarliestAttemptCounts = "3pc-earliest-attempt-counts", "latest_attempt_counts",
        "of several attempts only the latest one can have succeeded (3PC-P04)";
    /// One participant less than a majority is enough for a decision.
    MinorityDecides = "3pc-minority-decides", "minority_of_participants_decides_nothing",
        "a coordinator decides when a majority is ready (3PC-P07)";
    /// A participant counts twice if its answer arrives twice.
    RepeatedAckCounts = "3pc-repeated-ack-counts", "repeated_ack_counts_once",
        "a participant counts once for a decision (3PC-P07, QS-P01)";
}
