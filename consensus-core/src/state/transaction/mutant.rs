//! Known bugs of transactions across groups.

crate::base::bug_switch::mutants! {
    pinned by test, "the test", seldom TrialEffectsKept
        | OverrideForgotten | UnreadableBranchSkipped
        | FormerClaimReplaced | FormerHomeUnchecked | CutoffIgnored | CutoffNotSaved;

    // The participant.

    /// A transaction locks a part of the state that another one has locked.
    LockIgnored = "transaction-lock-ignored", "locked_part_is_refused_or_waited_for",
        "a part of a state is locked by one transaction at a time";
    /// A command changes a part of the state that a transaction has locked.
    CommandIgnoresLock = "transaction-command-ignores-lock", "command_waits_for_the_decision",
        "a command waits while a transaction has locked what it uses";
    /// A query reads a part of the state that a transaction has locked.
    QueryIgnoresLock = "transaction-query-ignores-lock", "query_waits_for_the_decision",
        "a query waits while a transaction has locked what it reads";
    /// The effect of a branch is visible before the decision.
    EffectAtPrepare = "transaction-effect-at-prepare", "prepared_branch_has_no_effect",
        "a prepared branch changes the state only after the decision to commit";
    /// A prepared branch is dropped when its transaction has expired.
    BranchAbortsAlone = "transaction-branch-aborts-alone", "prepared_branch_never_decides_alone",
        "a participant that has voted yes never decides alone (TPC-P02)";
    /// Snapshots do not contain prepared branches.
    BranchNotSaved = "transaction-branch-not-saved", "snapshot_contains_prepared_branches",
        "a prepared branch is kept until the decision is carried out (TPC-P03)";
    /// A command that refuses a transaction leaves changes in the state.
    RefusalLeavesChanges = "transaction-refusal-leaves-changes", "refused_call_changes_nothing",
        "a refused transaction changes nothing";
    /// After a restore, a replica does not know earlier changes, and reports that there were none.
    RestoredReadAccepted = "transaction-restored-read-accepted",
        "read_before_a_restore_counts_as_changed",
        "a read counts as changed unless the replica knows all later changes";
    /// An operator's decision for a branch is not kept.
    OverrideForgotten = "transaction-override-forgotten",
        "operators_decision_is_kept_until_it_is_forgotten",
        "an operator's decision is kept, and compared with that of the home (TPC-P09, 46)";
    /// A replica commits a branch without the calls that its program cannot read.
    UnreadableBranchSkipped = "transaction-unreadable-branch-skipped",
        "unreadable_branch_stops_the_replica",
        "a replica stops at the decision for a branch that it cannot read";

    // The home, which stores the decision.

    /// A transaction is committed after its participants may have been told to abort.
    ExpiredCommits = "transaction-expired-commits", "expired_transaction_never_commits",
        "after it has expired, a transaction is never committed";
    /// A participant is told to abort while the transaction can still be committed.
    AbortPresumedEarly = "transaction-abort-presumed-early", "abort_is_presumed_after_expiry_only",
        "an undecided transaction counts as aborted only after it has expired (TPC-P06, 47)";
    /// Snapshots do not contain the decisions.
    DecisionNotSaved = "transaction-decision-not-saved", "snapshot_contains_decisions",
        "a decision is kept until all participants have carried it out (TPC-P01)";
    /// The home commits a transaction that it has given up after a demand for the decision.
    CutoffIgnored = "transaction-cutoff-ignored", "demand_ends_a_transaction_early",
        "a transaction that the home has called aborted is never committed";
    /// Snapshots do not contain the transactions that the home has given up early.
    CutoffNotSaved = "transaction-cutoff-not-saved", "demand_ends_a_transaction_early",
        "the home remembers an early abort until the transaction has expired";
    /// An earlier attempt with the same idempotency key can still commit.
    AttemptNotFenced = "transaction-attempt-not-fenced", "later_attempt_supersedes_earlier_ones",
        "a transaction commits once for an idempotency key";
    /// A key moves to its own group although its former home may have committed it.
    FormerClaimReplaced = "transaction-former-claim-replaced",
        "key_stays_at_the_home_where_it_began",
        "a key that was claimed before the raise keeps its former home and its calls";
    /// The keys that an earlier release has committed are not looked for.
    FormerHomeUnchecked = "transaction-former-home-unchecked",
        "former_homes_are_checked_for_a_day",
        "for one lifetime of a key after the raise, attempts also begin at the former home";

    // The coordinator.

    /// Participants are told to commit before the decision is stored.
    CommitBeforeDecision = "transaction-commit-before-decision",
        "participants_commit_after_the_decision_is_stored",
        "no participant commits before the decision is stored (TPC-P01)";
    /// A repeated vote of one participant counts for another one.
    VoteCountedTwice = "transaction-vote-counted-twice", "each_participant_votes_once",
        "a transaction commits only if each participant has voted yes (TPC-P05)";
    /// The decision is forgotten before all participants have carried it out.
    ForgottenEarly = "transaction-forgotten-early", "decision_is_forgotten_after_all_answers",
        "a decision is forgotten only after all participants have answered (TPC-P04)";
    /// A transaction waits for locks of several groups at once.
    AllWait = "transaction-all-wait", "locks_are_taken_in_order_after_a_conflict",
        "transactions never wait for each other in a cycle";
    /// A vote that arrives after the decision to abort is counted.
    LateVoteCounts = "transaction-late-vote-counts", "late_vote_changes_nothing",
        "an aborted transaction stays aborted, whatever votes arrive later (41)";
    /// A caller is told that nothing is applied because the home has no record of the transaction,
    /// although the home may have forgotten it, or needed none.
    MissingRecordAborts = "transaction-missing-record-aborts",
        "transaction_without_a_record_may_be_committed",
        "a caller is told that nothing is applied only if that is certain";
    /// The home locks what it changes after the reads were checked.
    HomeLocksLate = "transaction-home-locks-late", "home_is_locked_before_reads_are_checked",
        "everything that a transaction changes is locked when its reads are checked";
    /// What a transaction has read may change before the transaction commits.
    ReadUnchecked = "transaction-read-unchecked", "reads_are_checked_before_the_decision",
        "what a transaction has read is unchanged when it commits (TPC-P08)";
    /// A read counts as unchanged although another transaction is about to change it.
    LockedReadAccepted = "transaction-locked-read-accepted", "locked_read_counts_as_changed",
        "what a transaction has read is not locked by another one when it commits";
    /// The effects of calls are stored when they are tried.
    #[doc(hidden)]
    TrialEffectsKept = "trial-effects-kept",
        "transaction_has_effects_only_at_its_commit",
        "an aborted transaction has no effects";
    /// A commit waits for a lock of the home, although it holds locks that come later in the order.
    EarlyHomeWaits = "transaction-early-home-waits", "commit_waits_only_at_the_last_group",
        "a home that is out of the order of locks does not wait for them";
}
