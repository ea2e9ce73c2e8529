//! Known bugs of the code that applies commands.

crate::base::bug_switch::mutants! {
    // Simulations have short replies only, which are never dropped. Their clients send only valid
    // batches, and their states do not diverge.
    pinned by test, "the test in `replica.rs`",
        seldom AcknowledgedRequestExecuted | AdvanceAgesKeys | KeyGoesWithReply
            | BatchBeforeRaise | IndexShared | BatchPassesLock | BatchReplyUnbounded
        | KeyLimitIgnored | DivergedServes | KeyedBatchBeforeRaise | KeyLifetimeNotSaved
        | LeaderAloneSetsKeyLifetime | NewLeaderStampsAlone
        | EffectsBeforeRaise | TimersNotSaved | TimerFiresEarly | CancelledTimerFires
        | LockedTimerLost | TimersBeforeRenewals | DeleteKeepsTimers | CursorPassesEvents
        | DroppedEventsForgotten | CounterNotRaised | OldTokenAccepted | MessageAppliedAgain
        | DeliveriesForgotten | FailedDeliveryAcknowledged | SendersShareRevision
        | DeliveryPassesLock | RefusedMessageLost | FollowerCallsSink
        | AcknowledgedBeforeBarrier | TimeBeforeBarrier | RequestSharedByKeys
        | BarrierForgetsReplies | RunningMemberLeftOut;

    /// Time in the log follows the clock of the node that stamped the entry, even backwards.
    TimeGoesBack = "time-goes-back", "time_never_goes_back",
        "time in the log never goes back";
    /// Only the replica that received a request from the client uses the session.
    SessionsNotReplicated = "sessions-not-replicated",
        "sessions_do_not_depend_on_the_receiving_replica",
        "all replicas keep the same sessions (SES-P01; dissertation 6.3)";
    /// A repeated request is executed again.
    RepeatedRequestExecuted = "repeated-request-executed", "request_of_a_session_applies_once",
        "a request of a session executes once (SES-P01, T44)";
    /// An acknowledged request, whose reply was dropped, is executed again.
    AcknowledgedRequestExecuted = "acknowledged-request-executed",
        "refused_requests_change_nothing",
        "a request below what the client has acknowledged is refused (SES-P01)";
    /// The reply to the oldest unacknowledged request is dropped together with those before it.
    UnansweredReplyDropped = "unanswered-reply-dropped", "reply_is_kept_until_it_is_acknowledged",
        "a reply is kept until its client has acknowledged it (SES-P01)";
    /// A request of an unknown session is executed.
    UnknownSessionExecuted = "unknown-session-executed", "refused_requests_change_nothing",
        "a request of an unknown session is not executed (dissertation 6.3)";
    /// An expired session is started again with the same id.
    ExpiredSessionRevived = "expired-session-revived", "session_expires_by_the_time_in_the_log",
        "an expired session refuses its requests (dissertation 6.3)";
    /// A command that panicked is not remembered, and is executed again when it is repeated.
    PanicForgotten = "panic-forgotten", "panic_is_the_result_of_the_command",
        "a panic is the result of its command, and is stored like a reply";
    /// A command with a known idempotency key is executed again.
    KeyExecutedAgain = "key-executed-again", "key_is_valid_for_one_command",
        "a command with an idempotency key executes once a day";
    /// Another command with a known key gets the reply to the first one.
    KeyAnswersAnotherBody = "key-answers-another-body", "key_is_valid_for_one_command",
        "an idempotency key is valid for one command";
    /// Snapshots do not contain the sessions, so repeated requests are executed again after a
    /// restore.
    SessionsNotSaved = "sessions-not-saved", "snapshot_contains_the_sessions",
        "the sessions are in a snapshot (SES-P02; dissertation 6.3)";
    /// Snapshots do not contain the idempotency keys.
    KeysNotSaved = "keys-not-saved", "snapshot_contains_the_keys",
        "the idempotency keys are in a snapshot (SES-P02)";
    /// A replica skips an entry that it cannot read, and continues.
    #[doc(hidden)]
    UnreadableSkipped = "unreadable-skipped", "unreadable_command_stops_the_replica",
        "no replica skips a committed command";
    /// A replica continues although the group uses a later version than its program.
    #[doc(hidden)]
    OlderProgramGoesOn = "older-program-goes-on", "older_program_stops_where_the_group_is_raised",
        "all replicas use the same version of the program";
    /// A replica uses the version of its own program instead of the group's version.
    #[doc(hidden)]
    OwnVersionUsed = "own-version-used", "behaviour_changes_at_one_entry",
        "commands change their behaviour at the same entry of the log on all replicas";
    /// A leader raises the group's versions as soon as it supports them itself.
    #[doc(hidden)]
    RaisedTooEarly = "raised-too-early", "group_is_raised_when_all_members_know_the_version",
        "a group uses a new version only when all its members know it";
    /// Commands that some members do not know are put into the log.
    #[doc(hidden)]
    ProposedUnchecked = "proposed-unchecked", "command_unknown_to_a_member_is_refused",
        "no command is proposed that some replica cannot apply";
    /// A snapshot is taken in an encoding that members of the previous release cannot read.
    #[doc(hidden)]
    SnapshotUnreadable = "snapshot-unreadable", "snapshot_is_taken_when_all_members_can_read_it",
        "a snapshot has an encoding that all members can read";
    /// Keys and sessions grow older when clocks that were behind are corrected.
    #[doc(hidden)]
    AdvanceAgesKeys = "advance-ages-keys", "corrected_clocks_let_nothing_expire",
        "a key or session expires after its day, even if clocks are corrected";
    /// The leader stamps commands with the time of its own clock.
    #[doc(hidden)]
    OwnClockStamped = "own-clock-stamped", "time_never_passes_a_majority_of_clocks",
        "time in the log is no later than the clocks of a majority of the voters";
    /// A key is removed together with its reply.
    #[doc(hidden)]
    KeyGoesWithReply = "key-goes-with-reply", "key_outlives_its_reply",
        "no idempotency key is forgotten within its day";
    /// A batch is accepted although a member may not know batches.
    #[doc(hidden)]
    BatchBeforeRaise = "batch-before-raise", "batch_needs_all_members",
        "a group uses batches only when all its members know them";
    /// A batch is accepted with a command that may read its index.
    #[doc(hidden)]
    IndexShared = "index-shared", "command_that_reads_its_index_has_its_own_entry",
        "no two commands see the same index";
    /// A batch continues after a locked command. Callers then get the replies of other commands.
    #[doc(hidden)]
    BatchPassesLock = "batch-passes-lock", "batch_ends_at_a_locked_command",
        "the executed commands of a batch are its first ones";
    /// A batch continues although its replies are long.
    #[doc(hidden)]
    BatchReplyUnbounded = "batch-reply-unbounded", "batch_ends_after_long_replies",
        "the reply to a batch fits into a frame";
    /// The server answers a read before it has applied the read's index.
    #[doc(hidden)]
    ReadBeforeApplied = "read-before-applied", "read_waits_for_its_index",
        "a read sees every entry up to its index";
    /// The server answers a read while a worker has the state.
    #[doc(hidden)]
    LentStateRead = "lent-state-read", "calls_wait_for_a_lent_state",
        "no query is answered while the state is lent";
    /// The server proposes a command during the pause of a backup.
    #[doc(hidden)]
    PauseIgnored = "pause-ignored", "commands_wait_for_a_backup",
        "no new command is proposed while a backup looks for its cut";
    /// The server proposes a new idempotency key beyond the limit.
    #[doc(hidden)]
    KeyLimitIgnored = "key-limit-ignored", "new_keys_are_refused_at_the_limit",
        "the table of idempotency keys is bounded";
    /// A replica serves although its state differs from that of a majority.
    #[doc(hidden)]
    DivergedServes = "diverged-serves", "diverged_replica_serves_nothing",
        "a diverged replica answers no call";
    /// The commands of a batch are executed without a look at their idempotency keys.
    #[doc(hidden)]
    BatchIgnoresKeys = "batch-ignores-keys", "keys_count_in_batches",
        "a command with an idempotency key executes once, also in a batch";
    /// A batch with keys is accepted although a member may not know it.
    #[doc(hidden)]
    KeyedBatchBeforeRaise = "keyed-batch-before-raise", "new_entries_need_all_members",
        "a batch has keys only when all members know that";
    /// Snapshots do not contain the lifetime of idempotency keys.
    #[doc(hidden)]
    KeyLifetimeNotSaved = "key-lifetime-not-saved", "keys_expire_by_the_lifetime_in_the_log",
        "a key expires at the same entry on all replicas";
    /// The leader sets its own key lifetime, although a member has another one.
    #[doc(hidden)]
    LeaderAloneSetsKeyLifetime = "leader-alone-sets-key-lifetime",
        "key_lifetime_changes_when_members_agree",
        "one node's setting makes no idempotency key expire";
    /// Until it knows that its node leads, a server uses the clocks from before the election.
    #[doc(hidden)]
    NewLeaderStampsAlone = "new-leader-stamps-alone", "first_entry_follows_the_clocks_of_the_voters",
        "a new leader's first entry is stamped by the clocks of a majority";
    /// A command with effects is applied before the group stores effects.
    #[doc(hidden)]
    EffectsBeforeRaise = "effects-before-raise",
        "effects_wait_for_all_members",
        "no effect is lost during a rolling update";
    /// Snapshots have no timers.
    #[doc(hidden)]
    TimersNotSaved = "timers-not-saved",
        "timer_survives_its_leader_and_restarts",
        "a timer fires unless it is cancelled";
    /// An entry fires timers whatever the time in the log is.
    #[doc(hidden)]
    TimerFiresEarly = "timer-fires-early",
        "stalled_leader_cannot_expire_a_renewed_lease",
        "no timer fires early";
    /// A timer fires although an earlier one of the same entry has cancelled it.
    #[doc(hidden)]
    CancelledTimerFires = "cancelled-timer-fires",
        "cancelled_timer_never_fires",
        "a cancelled timer does not fire";
    /// A timer is removed although its state is locked.
    #[doc(hidden)]
    LockedTimerLost = "locked-timer-lost",
        "timer_waits_for_a_lock",
        "a timer waits for a transaction";
    /// A new leader fires timers at once.
    #[doc(hidden)]
    TimersBeforeRenewals = "timers-before-renewals",
        "waiting_renewal_precedes_the_expiry",
        "calls that waited for an election come before timers";
    /// Deleting a state leaves its timers.
    #[doc(hidden)]
    DeleteKeepsTimers = "delete-keeps-timers",
        "deleted_key_has_no_state_and_no_timers",
        "a deleted key has no timers";
    /// A full page of events claims to reach the last revision.
    #[doc(hidden)]
    CursorPassesEvents = "cursor-passes-events",
        "pages_of_events_have_no_gaps",
        "a subscriber gets all events after its cursor";
    /// Snapshots do not say which events were dropped.
    #[doc(hidden)]
    DroppedEventsForgotten = "dropped-events-forgotten",
        "dropped_events_are_reported",
        "a subscriber learns of events that it has missed";
    /// A restored group goes on with the counter of its backup.
    #[doc(hidden)]
    CounterNotRaised = "counter-not-raised",
        "restore_raises_numbers_and_suspends",
        "the numbers of a key rise";
    /// A fenced command is applied with any token.
    #[doc(hidden)]
    OldTokenAccepted = "old-token-accepted",
        "old_token_is_refused",
        "no old fencing token takes effect";
    /// A repeated delivery is applied again.
    #[doc(hidden)]
    MessageAppliedAgain = "message-applied-again",
        "message_is_applied_once_although_answers_are_lost",
        "a message is applied once";
    /// Snapshots do not say which messages were delivered.
    #[doc(hidden)]
    DeliveriesForgotten = "deliveries-forgotten",
        "message_is_applied_once_although_answers_are_lost",
        "a message is applied once after a restart";
    /// Messages are acknowledged whatever their delivery returns.
    #[doc(hidden)]
    FailedDeliveryAcknowledged = "failed-delivery-acknowledged",
        "failed_delivery_is_repeated",
        "a message stays until it is applied";
    /// A recipient keeps one revision for all senders.
    #[doc(hidden)]
    SendersShareRevision = "senders-share-revision",
        "senders_are_told_apart",
        "no message is mistaken for a repeat";
    /// A message to a locked state counts as delivered.
    #[doc(hidden)]
    DeliveryPassesLock = "delivery-passes-lock",
        "delivery_stops_at_a_lock",
        "a message waits for a transaction";
    /// A message whose command fails is dropped.
    #[doc(hidden)]
    RefusedMessageLost = "refused-message-lost",
        "refused_message_becomes_a_dead_letter",
        "a refused message is kept";
    /// Each replica calls sinks, also while it replays the log.
    #[doc(hidden)]
    FollowerCallsSink = "follower-calls-sink",
        "only_the_leader_calls_sinks",
        "only the leader sends messages";
    /// A request acknowledges those of other keys at once.
    #[doc(hidden)]
    AcknowledgedBeforeBarrier = "acknowledged-before-barrier",
        "order_of_keys_changes_nothing",
        "acknowledgements wait for a barrier";
    /// The entry of one key moves the time that other keys see.
    #[doc(hidden)]
    TimeBeforeBarrier = "time-before-barrier",
        "order_of_keys_changes_nothing",
        "the time in the log moves at barriers";
    /// A request number that one key has used is refused for another.
    #[doc(hidden)]
    RequestSharedByKeys = "request-shared-by-keys",
        "order_of_keys_changes_nothing",
        "between barriers, a request is known for its key only";
    /// Replies are dropped at the barrier.
    #[doc(hidden)]
    BarrierForgetsReplies = "barrier-forgets-replies",
        "order_of_keys_changes_nothing",
        "a barrier stores the replies since the last one";
    /// A leader that keeps skipping snapshots raises the group, although a member with the earlier
    /// release is up.
    #[doc(hidden)]
    RunningMemberLeftOut = "running-member-left-out", "conversion_ends_without_a_lost_member",
        "a member that is up holds the group's version back";
}
