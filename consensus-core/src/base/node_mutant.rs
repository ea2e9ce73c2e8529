//! The known bugs that belong to no enum of a single part. Every new mutant of this crate goes
//! here, because those enums are exhaustive, and a new variant would break a `match` of a user.
//!
//! Code asks for one of these bugs with `node_bugs.has(..)`. A protocol that replicates a log gets
//! that switch from `LogConfig::node_bugs`.
//!
//! Each bug names what pins it: a golden script, a test, or the search over whole nodes in
//! `consensus-actors`. That search hunts only the bugs that name it.

crate::base::bug_switch::mutants! {
    #[non_exhaustive]
    pinned by test, "the golden script or the test";
    /// The driver moves no replica off a node that has grown beyond its capacity.
    FullNodeKept = "node-full-node-kept", "whole_nodes_show_known_bugs",
        "a node ends up within its capacity if the others have room";
    /// The driver does not look at the table of idempotency keys.
    FullKeyTableKept = "node-full-key-table-kept", "whole_nodes_show_known_bugs",
        "a region is split before its table of idempotency keys is full";
    /// The source of a hand-over keeps the idempotency keys that it has given away.
    MovedKeysKept = "node-moved-keys-kept", "whole_nodes_show_known_bugs",
        "a split makes room for idempotency keys in both regions";
    /// A Multi-Paxos node that may not campaign never forgets its leader.
    LearnerKeepsLeader = "node-learner-keeps-leader", "whole_nodes_show_known_bugs",
        "a node names a leader only while it hears from it";
    /// While the log is ahead of the clocks, the time that has passed is kept only in memory.
    SlowTimeNotLogged = "node-slow-time-not-logged", "whole_nodes_show_known_bugs",
        "restarts do not keep a timer from firing";
    /// A Zab leader begins a snapshot again whenever the follower acknowledges its epoch.
    #[cfg_attr(not(feature = "zab"), allow(dead_code))]
    SnapshotRestarted = "node-snapshot-restarted", "snapshot_slow.txt",
        "a snapshot arrives over a slow link";
    /// A Multi-Paxos learner repeats its requests at a fixed pace, however slow the answers are.
    LearnerImpatient = "node-learner-impatient", "catch_up_slow.txt",
        "a Multi-Paxos node catches up over a slow link";
    /// A leader with a full disk stays if a node that its successor needs has missed an entry.
    FullLeaderStays = "node-full-leader-stays", "whole_nodes_show_known_bugs",
        "a leader with a full disk hands over to nodes with room";
    /// PBFT replicas never follow one that has left their view alone.
    LeftAlone = "node-left-alone", "lone_replica_is_followed_once",
        "all correct PBFT replicas end up in one view";
    /// A command that fails keeps its changes to the state.
    FailedCommandChangesState = "node-failed-command-changes-state", "whole_nodes_show_known_bugs",
        "a command that fails leaves the state as it was";
    /// A command that fails keeps its timers, events and messages.
    FailedCommandHasEffects = "node-failed-command-has-effects", "whole_nodes_show_known_bugs",
        "a command that fails has no effects";
    /// A replica runs the commands that another build has answered.
    OtherBuildReplays = "node-other-build-replays", "whole_nodes_show_known_bugs",
        "a release changes no result that a caller was given";
    /// A replica does not compare its results with the leader's receipt.
    ReceiptUnchecked = "node-receipt-unchecked", "whole_nodes_show_known_bugs",
        "a replica with other results than the leader serves nobody";
    /// The target of a merge does not record the bound that the merge removes.
    FormerBoundForgotten = "node-former-bound-forgotten", "whole_nodes_show_known_bugs",
        "a cursor stays valid when regions merge";
    /// A new member that has no state yet is taken for a witness, which needs none.
    EmptyReplicaIsCurrent = "node-empty-replica-is-current", "whole_nodes_show_known_bugs",
        "a replica that has caught up knows the members of its group";
    /// A scan does not wait for prepared transactions.
    ScanIgnoresLocks = "node-scan-ignores-locks", "scan_would_miss_the_keys_of_a_transaction",
        "a scan lists each key that a transaction has created before it began";
    /// A lookup does not wait for prepared transactions.
    LookupIgnoresLocks = "node-lookup-ignores-locks", "whole_nodes_show_known_bugs",
        "a lookup sees each transaction that was committed before it began";
    /// A lookup also lists the copies of keys that a region has during a hand-over.
    LookupIgnoresSpan = "node-lookup-ignores-span", "whole_nodes_show_known_bugs",
        "a lookup finds a key once during a hand-over";
    /// A replica answers a lookup that was made for another version of the index.
    LookupIgnoresVersion = "node-lookup-ignores-version", "whole_nodes_show_known_bugs",
        "a lookup is answered only from the definition that its caller knows";
    /// A lookup leaves out the states for which the index method panics.
    LookupIgnoresFailure = "node-lookup-ignores-failure", "whole_nodes_show_known_bugs",
        "a lookup is refused while the index lacks one of its states";
    /// A lookup is answered from an index on disk that is still being built.
    UnbuiltIndexAnswers = "node-unbuilt-index-answers", "whole_nodes_show_known_bugs",
        "an index refuses lookups until it is whole";
    /// A query is answered although a read of a row has failed.
    FailedReadAnswered = "node-failed-read-answered", "whole_nodes_show_known_bugs",
        "a damaged page never gives a wrong answer";
    /// A command is answered although a read of a row has failed.
    FailedReadApplied = "node-failed-read-applied", "whole_nodes_show_known_bugs",
        "an entry that has met a damaged page gets no reply";
    /// A replica does not skip the entries that its checkpoint already has.
    CheckpointAppliedAgain = "node-checkpoint-applied-again", "whole_nodes_show_known_bugs",
        "no entry is applied twice after a restart";
    /// A leader on disk raises the program's version while it still tries the `upcast`.
    RaisedBeforeUpcastTried = "node-raised-before-upcast-tried", "raise_waits_for_trial_of_upcast",
        "a group can go back to the previous release if an upcast fails";
    /// A follower asks for no raise if it knows that the lost member was updated.
    InformedFollowerWaits = "node-informed-follower-waits", "updated_member_is_lost",
        "a conversion ends although only a follower knows the release of a lost member";
    /// A follower also asks for a version of the framework that the leader cannot vouch for.
    FollowerRaisesFramework = "node-follower-raises-framework", "outdated_member_is_lost",
        "a follower that needs snapshots asks only for the version of the program";
    /// A recovered region keeps the prepared calls for keys whose data it has dropped.
    BranchOutlivesItsKeys = "node-branch-outlives-its-keys", "settled_copy_commits_only_its_keys",
        "a transaction changes a key only in the copy that has the key's data";
    /// A sink's reply is applied although its message has left the outbox.
    ReplyAppliedAgain = "node-reply-applied-again", "whole_nodes_show_known_bugs",
        "only one reply to a message counts";
    /// A sink's reply completes the message of another key that has the same revision.
    ReplyIgnoresKey = "node-reply-ignores-key", "reply_completes_only_a_message_of_its_key",
        "a late reply does not complete a message that a merge has brought";
    /// A sink's reply removes its message although the sending state is locked.
    LockedReplyLost = "node-locked-reply-lost", "reply_waits_for_a_lock",
        "a message stays in the outbox until its reply can be applied";
    /// A sink's reply whose command fails is dropped.
    RefusedReplyLost = "node-refused-reply-lost", "refused_reply_becomes_a_dead_letter",
        "a reply that the sender refuses becomes a dead letter";
    /// A full outbox refuses the replies of sinks.
    FullOutboxRefusesReply = "node-full-outbox-refuses-reply", "whole_nodes_show_known_bugs",
        "a sink that replies empties a full outbox";
    /// A full outbox refuses the calls of sinks.
    FullOutboxRefusesSink = "node-full-outbox-refuses-sink", "whole_nodes_show_known_bugs",
        "a sink that calls back empties a full outbox";
    /// A node marks the calls of sinks before all members know that mark.
    SinkCallMarkedEarly = "node-sink-call-marked-early", "sinks_work_across_an_update",
        "a leader with the previous release can read the calls of sinks";
    /// An EPaxos node takes calls, and is the only one to fire timers, while it is far behind.
    LaggingNodeServes = "node-lagging-node-serves", "whole_nodes_show_known_bugs",
        "a node that catches up leaves the timers to the others";
    /// Replicas compare their states only at the next interval after a converting update.
    UpdateNotCompared = "node-update-not-compared", "whole_nodes_show_known_bugs",
        "replicas compare their states right after a converting update";
    /// Replicas compare their states only at the next interval after an update without an `upcast`.
    OnlyConversionCompared = "node-only-conversion-compared", "nested_field_would_go_unnoticed",
        "replicas compare their states right after any update of the program's version";
    /// An eventual replica lets commands add to a state of any size, if it does not grow.
    MergesOutgrowJournal = "node-merges-outgrow-journal", "merges_would_outgrow_the_journal",
        "concurrent commands never give a state that no replica can store";
    /// After a restart, atomic commit releases old records only when it writes new ones.
    IdleCommitKeepsJournal = "node-idle-commit-keeps-journal", "journal_would_keep_idle_commits",
        "the journal stays small while no transaction uses Paxos Commit";
    /// A repair replaces states although other entries have followed the one at which it read them.
    StaleRepairApplied = "node-stale-repair-applied", "repair_never_undoes_a_command",
        "a repair undoes no command";
    /// A leader that has diverged answers the commands that it had proposed before.
    DivergedLeaderAnswers = "node-diverged-leader-answers", "diverged_replica_follows_in_silence",
        "a replica that has diverged answers nothing from its state";
    /// A snapshot lacks the pieces of a repair that is under way.
    RepairPiecesNotSaved = "node-repair-pieces-not-saved", "repair_goes_on_after_a_snapshot",
        "a replica from a snapshot applies a repair as the others do";
    /// An eventual replica expires the idempotency keys of all by its own setting.
    OwnKeyLifetimeUsed = "node-own-key-lifetime-used", "own_lifetime_would_repeat_a_command",
        "one node with a short lifetime does not make a retry count twice";
    /// An eventual replica keeps the time of a clock that was ahead.
    CorrectedClockWins = "node-corrected-clock-wins", "whole_nodes_show_known_bugs",
        "of two concurrent writes the later one wins, once the clocks are right";
    /// An eventual replica waits for ever for changes that no member has.
    LostPastAwaited = "node-lost-past-awaited", "whole_nodes_show_known_bugs",
        "a session goes on after its writes were lost";
    /// An eventual replica gives up the past of a session without asking all members.
    PastGivenUpEarly = "node-past-given-up-early", "session_would_miss_a_write",
        "a session waits for a write as long as a member may have it";
    /// `recover` keeps only the EPaxos instances whose commit is on one of its disks.
    #[cfg_attr(not(feature = "epaxos"), allow(dead_code))]
    OpenInstancesDropped = "node-open-instances-dropped", "majority_loses_a_commit_without_recovery",
        "the disks of a majority have every acknowledged command";
    /// One PBFT replica can move the time in the log.
    TimeOfOneReplica = "node-time-of-one-replica", "vouched_time_finds_bugs",
        "a correct replica vouches for the time that commands see";
    /// The request of a PBFT replica does not age while the log is ahead of the clocks.
    RequestOutlivesKey = "node-request-outlives-key", "vouched_time_finds_bugs",
        "a withheld request expires before its idempotency key";
    /// A leader treats a key as locked although it has proposed the end of that lock.
    FinishUnnoted = "node-finish-unnoted", "transfer_would_conflict_with_its_predecessor",
        "a transaction does not conflict with one that has ended";
    /// Waiting queries are tried again only after a whole batch of entries.
    ReadMissesGap = "node-read-misses-gap", "query_would_starve",
        "a query of a busy key gets its turn";
    /// A request that needs several keys waits until all are free by chance.
    NoReservations = "node-no-reservations", "payout_would_starve",
        "a large transaction gets its turn among small ones";
    /// In a group without a leader, each node has its own queue for locks.
    NoArbiter = "node-no-arbiter", "payout_would_starve_without_an_arbiter",
        "a large transaction gets its turn under EPaxos";
    /// The scope takes the calls of a transaction although it knows the key.
    ScopedKeyUnchecked = "node-scoped-key-unchecked", "scope_answers_a_repeat",
        "a transaction commits once for a key with a scope";
    /// A key is claimed while a prepared branch holds it.
    HeldKeyIgnored = "node-held-key-ignored", "claim_awaits_the_prepared_attempt",
        "after a claim, no earlier attempt commits";
    /// Snapshots do not contain the keys of prepared branches.
    HeldKeyNotSaved = "node-held-key-not-saved", "recovery_stores_the_key_with_all_replies",
        "a branch that commits stores its key";
    /// Snapshots do not contain the replies that a decision keeps.
    KeptRepliesNotSaved = "node-kept-replies-not-saved",
        "recovery_stores_the_key_with_all_replies",
        "a decision keeps the replies until the scope has stored them";
    /// A branch that an operator commits does not store its key.
    ForcedCommitDropsKey = "node-forced-commit-drops-key", "forced_decision_stores_the_key",
        "a branch stores its key however it is committed";
    /// The key of a branch that an operator aborts can be used again.
    ForcedAbortFreesKey = "node-forced-abort-frees-key", "forced_decision_stores_the_key",
        "a transaction that its home may have committed does not run again";
    /// A region takes the claim of a key whose state it has handed over.
    MovedScopeClaimed = "node-moved-scope-claimed", "only_the_owner_of_a_scope_takes_claims",
        "a key is claimed at the region that has its state";
    /// During a change of members, a leader and a follower confirm a read although they are a
    /// majority only of the new voters.
    ReadPairOfNewVoters = "node-read-pair-of-new-voters", "scripts_find_bugs_of_quick_reads",
        "a leader and a follower confirm a read only as a majority of the old and the new voters";
    /// The answer to a request for a read index also confirms later requests.
    ReadReplyCoversLater = "node-read-reply-covers-later", "scripts_find_bugs_of_quick_reads",
        "a read index counts only for reads that arrived before it was requested";
    /// A follower commits up to a read index although its log may differ from the leader's.
    ReadIndexCommitsUnmatched = "node-read-index-commits-unmatched",
        "scripts_find_bugs_of_quick_reads",
        "a follower commits up to a read index only if its entry there is of the leader's term";
    /// A workflow takes new runs until its outbox is full.
    RunBacklogIgnored = "node-run-backlog-ignored", "hanging_steps_hold_up_only_their_name",
        "new runs are refused before they hold up the timers of the others";
    /// An eventual replica whose log lags makes a removed node a voter again.
    ViewFollowsOldMembers = "node-view-follows-old-members", "removed_node_stays_out",
        "a replica proposes a view only if its log has the present one";
}
