//! Known bugs of the code that applies commands.

crate::base::bug_switch::mutants! {
    // Only the runs of `tests/it/effects/random.rs` have timers and messages.
    pinned by test, "the test", seldom TimerFiresEarly | MessageAppliedAgain;
    /// A repeated request is executed again.
    RepeatedRequestExecuted = "repeated-request-executed", "request_of_a_session_applies_once",
        "a request of a session executes once (SES-P01, T44)";
    /// A command with a known idempotency key is executed again.
    KeyExecutedAgain = "key-executed-again", "key_is_valid_for_one_command",
        "a command with an idempotency key executes once a day";
    /// Snapshots do not contain the sessions, so repeated requests are executed again after a
    /// restore.
    SessionsNotSaved = "sessions-not-saved", "snapshot_contains_the_sessions",
        "the sessions are in a snapshot (SES-P02; dissertation 6.3)";
    /// A replica skips an entry that it cannot read, and continues.
    UnreadableSkipped = "unreadable-skipped", "unreadable_command_stops_the_replica",
        "no replica skips a committed command";
    /// The leader stamps commands with the time of its own clock.
    OwnClockStamped = "own-clock-stamped", "time_never_passes_a_majority_of_clocks",
        "time in the log is no later than the clocks of a majority of the voters";
    /// An entry fires timers whatever the time in the log is.
    TimerFiresEarly = "timer-fires-early", "stalled_leader_cannot_expire_a_renewed_lease",
        "no timer fires early";
    /// A repeated delivery is applied again.
    MessageAppliedAgain = "message-applied-again",
        "message_is_applied_once_although_answers_are_lost", "a message is applied once";

    // Only the search over whole nodes finds these.

    /// A command that fails keeps its changes to the state.
    FailedCommandChangesState = "failed-command-changes-state", "whole_nodes_show_known_bugs",
        "a command that fails leaves the state as it was";
    /// A command that fails keeps its timers, events and messages.
    FailedCommandHasEffects = "failed-command-has-effects", "whole_nodes_show_known_bugs",
        "a command that fails has no effects";
    /// A request is executed although its predecessors have not been.
    PredecessorsIgnored = "predecessors-ignored", "whole_nodes_show_known_bugs",
        "the commands of one sender to one key keep their order";
    /// A replica runs the commands that another build has answered.
    OtherBuildReplays = "other-build-replays", "whole_nodes_show_known_bugs",
        "a release changes no result that a caller was given";
    /// A lookup does not wait for prepared transactions.
    LookupIgnoresLocks = "lookup-ignores-locks", "whole_nodes_show_known_bugs",
        "a lookup sees each transaction that was committed before it began";
    /// A lookup also lists the copies of keys that a region has during a hand-over.
    LookupIgnoresSpan = "lookup-ignores-span", "whole_nodes_show_known_bugs",
        "a lookup finds a key once during a hand-over";
    /// A query is answered although a read of a row has failed.
    FailedReadAnswered = "failed-read-answered", "whole_nodes_show_known_bugs",
        "a damaged page never gives a wrong answer";
    /// A replica does not skip the entries that its checkpoint already has.
    CheckpointAppliedAgain = "checkpoint-applied-again", "whole_nodes_show_known_bugs",
        "no entry is applied twice after a restart";
    /// A sink's reply is applied although its message has left the outbox.
    ReplyAppliedAgain = "reply-applied-again", "whole_nodes_show_known_bugs",
        "only one reply to a message counts";
    /// A procedure or a query of a partition uses states that a transaction has locked.
    ProcedureIgnoresLocks = "procedure-ignores-locks", "whole_nodes_show_known_bugs",
        "procedures and transactions are strictly serializable";
    /// Only the partition of a procedure is noted as changed, and not the states that it writes.
    ProcedureWritesUnnoted = "procedure-writes-unnoted", "whole_nodes_show_known_bugs",
        "a hand-over carries the writes of a procedure";
    /// A state that the feed has already keeps its revision when it changes again.
    ChangeUnrecorded = "change-unrecorded", "whole_nodes_show_known_bugs",
        "a consumer of the feed gets the latest state of each key";
    /// Replicas compare their states only at the next interval after a converting update.
    UpdateNotCompared = "update-not-compared", "whole_nodes_show_known_bugs",
        "replicas compare their states right after a converting update";
}

#[cfg(feature = "mutants")]
impl Mutant {
    /// Returns whether only the search over whole nodes, in `consensus-actors`, finds this bug.
    pub fn needs_whole_nodes(self) -> bool {
        self.test() == "whole_nodes_show_known_bugs"
    }
}
