//! Known bugs of the client.

crate::base::bug_switch::mutants! {
    // The clients of simulations send no batches.
    pinned by test, "the test in `client.rs`", seldom DoubtfulBatchSplit;

    /// Every start of a process uses the same numbers for its attempts. So it accepts answers to
    /// attempts of an earlier run.
    NumberingRestarts = "numbering-restarts", "answer_to_previous_run_is_ignored",
        "no run of a process reuses the attempt numbers of an earlier run";
    /// An attempt that a deposed leader had taken is treated as refused.
    LostLeadClosesAttempt = "lost-lead-closes-attempt", "deadline_error_has_the_right_outcome",
        "an attempt stays open while it may be in a log";
    /// A refusal because of a full window or disk ends a call, although another attempt may be in a
    /// log.
    BusyEndsOpenCall = "busy-ends-open-call", "busy_is_reported_unless_an_attempt_is_open",
        "a refusal ends a call only if no other attempt is open";
    /// A command of an expired session is sent again in a new one, although it may have been
    /// applied.
    ExpiredSessionRepeated = "expired-session-repeated",
        "command_of_expired_session_with_open_attempt_is_unknown",
        "a command that may have been applied keeps its identity (SES-P01, T44)";
    /// At its deadline a command is reported as not applied, although an attempt may be in a log.
    DeadlineDeniesOpenAttempt = "deadline-denies-open-attempt",
        "deadline_error_has_the_right_outcome",
        "at its deadline a call is reported as not applied only if no attempt is open";
    /// A repeated command gets a new number, so it counts as a new request.
    RetryUnderNewNumber = "retry-under-new-number", "new_leader_gets_the_same_request",
        "a command is sent again under the same number (SES-P01, T44)";
    /// The commands of a batch are sent again one by one, although it may have been applied.
    #[doc(hidden)]
    DoubtfulBatchSplit = "doubtful-batch-split", "batch_with_unknown_outcome_is_not_split",
        "a command leaves its batch only if it was certainly not executed";
}
