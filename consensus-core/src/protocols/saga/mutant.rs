//! Known bugs of sagas: those of published coordinators, and those that are typical of examples.
//!
//! Each is enabled at the check that prevents it.

crate::base::bug_switch::mutants! {
    pinned by test, "the test";

    // The log.

    /// A participant receives a request before the step is in the log. After a crash, the step is
    /// not undone.
    CallBeforeRecord = "saga-call-before-record", "intent_before_call",
        "a step is in the log before it is requested (6)";
    /// An executor that was replaced can still append to the log.
    AppendIgnoresEpoch = "saga-append-ignores-epoch", "replaced_executor_cannot_append",
        "only the executor of the latest epoch appends (34)";
    /// A record is appended even if it does not follow the last one.
    AppendIgnoresSeq = "saga-append-ignores-seq", "gap_is_refused",
        "a record is appended once, directly after the previous one (8)";

    // The plan.

    /// Steps are undone while the outcome of another step is unknown.
    UndoBeforeResolved = "saga-undo-before-resolved", "unknown_is_resolved_first",
        "nothing is undone before all requests are resolved (19)";
    /// Only steps that are known to be done are undone.
    UndoOnlyKnown = "saga-undo-only-known", "lost_step_is_undone",
        "a step that may have been executed is undone (19)";
    /// Compensations run in any order.
    UndoInAnyOrder = "saga-undo-in-any-order", "undo_runs_backwards",
        "a step is undone after all steps that depend on it (2)";
    /// The saga is undone although its pivot may have succeeded.
    TurnsBackBehindPivot = "saga-turns-back-behind-pivot", "cancel_before_pivot_only",
        "nothing is undone after the pivot (24, 25)";
    /// The pivot begins while other steps may still fail.
    PivotBeforeAll = "saga-pivot-before-all", "pivot_waits_for_all",
        "the pivot begins when all steps before it are done (24)";
    /// Each attempt has its own key, and so its own effect.
    KeyOfAttempt = "saga-key-of-attempt", "retry_has_the_same_key",
        "all attempts at a step have one effect (15)";
    /// A step with an unknown outcome counts as rejected.
    UnknownIsRejected = "saga-unknown-is-rejected", "unknown_is_not_rejected",
        "a step with an unknown outcome is requested again, and is not rejected (20)";

    // Sagas as steps.

    /// A repeated request for a step starts its saga again.
    BegunAnew = "saga-begun-anew", "repeated_request_starts_no_second_saga",
        "a step starts its saga once, however often it is requested (31)";
    /// A late request starts a saga, although its step is resolved or its executor was replaced.
    BegunLate = "saga-begun-late", "late_request_starts_no_saga",
        "a step starts its saga only while the step is requested (31)";
    /// An earlier attempt at a rejected step arrives late and starts the step's saga.
    RefusalIsForgotten = "saga-refusal-is-forgotten", "refused_step_stays_refused",
        "all attempts at a refused step get the same error (31)";
    /// A nested saga is removed when it has ended. So it may be started again, or never undone.
    EndedIsForgotten = "saga-ended-is-forgotten", "ended_nested_saga_is_kept_for_its_parent",
        "a nested saga is kept until its parent has ended (31)";

    // Keys.

    /// The keys of a saga are released when it begins to undo its steps.
    KeysFreedOnTheWayBack = "saga-keys-freed-on-the-way-back", "keys_are_held_during_undo",
        "a saga holds its keys until it has ended, completed or undone (29)";
    /// A saga begins before an earlier one that waits for the same key, because the earlier one
    /// also waits for another key.
    Overtakes = "saga-overtakes", "keys_are_granted_in_order",
        "sagas get their keys in the order in which they requested them (29)";
    /// Two sagas wait for each other, each with a step that needs a key of the other.
    CircleUnseen = "saga-circle-unseen", "deadlock_is_refused",
        "a step whose saga would cause a deadlock is refused (29)";
    /// The keys of a nested saga are released when it has ended.
    KeysFreedByStep = "saga-keys-freed-by-step",
        "keys_of_a_nested_saga_are_held_for_its_parent",
        "the keys of a nested saga are held until its parent has ended (29)";
    /// The keys of a saga are released when an operator abandons it, although one of its steps
    /// continues.
    KeysFreedByAbandoning = "saga-keys-freed-by-abandoning",
        "keys_stay_locked_after_the_parent_is_abandoned",
        "keys are released when all sagas that need them have ended (29)";
    /// A saga that was cancelled while it waited begins when its keys are free.
    CancelledBegins = "saga-cancelled-begins", "cancelled_saga_does_not_begin",
        "a saga that is cancelled before it begins never begins (29)";

    // The participant.

    /// Every request is executed, even a repeated one.
    NoBarrier = "saga-no-barrier", "reply_lost_effect_once",
        "a step is executed once, however often it is requested (15, 16)";
    /// Requests of an executor that was replaced are executed.
    BarrierIgnoresEpoch = "saga-barrier-ignores-epoch",
        "replaced_executor_is_refused_by_participants",
        "a participant accepts requests only from the latest executor that it knows (34)";
    /// The participant forgets the steps of the oldest saga that is still running.
    BarrierForgetsOldest = "saga-barrier-forgets-oldest",
        "steps_of_running_sagas_are_remembered",
        "a participant forgets only the steps of sagas that have ended (15)";
    /// A step is executed although its compensation arrived before it.
    ActionAfterUndo = "saga-action-after-undo", "action_after_undo_is_refused",
        "a step is refused if it arrives after its compensation (16, 17)";
    /// A compensation is executed although there is nothing to undo.
    UndoOfNothing = "saga-undo-of-nothing", "undo_before_action_undoes_nothing",
        "a step that was never executed is not undone (17)";

    // Undoing.

    /// A saga that is being undone requests steps with an unknown outcome again.
    #[doc(hidden)]
    AskedOnTheWayBack = "saga-asked-on-the-way-back", "cancelled_saga_requests_no_more_steps",
        "a saga that is being undone requests no more steps (25)";
}
