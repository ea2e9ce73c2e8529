//! The known bugs of eventual groups.

crate::base::bug_switch::mutants! {
    pinned by test, "the test",
        seldom LateMessageTaken | EarlierPullCounts | ClosedWriterWrites | TokenWithoutRound
            | RepeatInRunCounts | PullOfTwoProcesses | NewProcessNotJournaled
            | ScanListsEffectWithoutCause | RepeatWithoutBasis;
    /// ABD-P04.
    StoreAnsweredBeforeDurable = "eventual-store-answered-before-durable", "soak_finds_bugs",
        "a replica confirms a write only when it is durable";
    /// A write at the level `one` would be in memory only.
    OwnDiskAssumed = "eventual-own-disk-assumed", "soak_finds_bugs",
        "the node that runs a command counts itself only when the change is durable";
    /// QRP-P02.
    HintCountsAsReplica = "eventual-hint-counts-as-replica", "soak_finds_bugs",
        "a hint for a replica does not count for the level of a write";
    /// QRP-P01.
    TooFewMeansNotApplied = "eventual-too-few-means-not-applied", "soak_finds_bugs",
        "a command that ran and reached too few replicas has an unknown outcome";
    /// Two quorums would not have to overlap.
    ReadQuorumTooSmall = "eventual-read-quorum-too-small", "soak_finds_bugs",
        "a read merges as many replicas as its level says";
    /// An empty replica would stand in for one that has the data.
    NewReplicaCounts = "eventual-new-replica-counts", "soak_finds_bugs",
        "a new replica counts only after it has copied the data";
    /// That one may lack the last writes.
    CopiedFromOne = "eventual-copied-from-one", "soak_finds_bugs",
        "a new replica copies from a majority of the others";
    /// The data that it stored alone would return.
    RemovedNodeMerges = "eventual-removed-node-merges", "soak_finds_bugs",
        "replicas ignore a node that was removed";
    /// EVC-P06.
    WriterReused = "eventual-writer-reused", "soak_finds_bugs",
        "a node writes under a new identity after each start";
    /// ABD-P07.
    DeleteLeavesNoMark = "eventual-delete-leaves-no-mark", "soak_finds_bugs",
        "a delete keeps the dots that it has seen";
    /// EVC-P04.
    MarkDroppedEarly = "eventual-mark-dropped-early", "soak_finds_bugs",
        "the mark of a delete stays until it is stable";
    /// A late message or an old disk would bring deleted items back.
    StableDotsForgotten = "eventual-stable-dots-forgotten", "soak_finds_bugs",
        "a replica counts the stable dots as seen by all its records";
    /// A replica that is down would miss what the others drop.
    RoundEndsWithMajority = "eventual-round-ends-with-majority", "soak_finds_bugs",
        "a round needs all replicas";
    /// The additions before a delete would return with the writer's next one.
    ResetMarkDropped = "eventual-reset-mark-dropped", "soak_finds_bugs",
        "the mark of a reset stays while a run that it has shortened exists";
    /// A delete that is concurrent with a fold would remove nothing.
    SumSurvivesReset = "eventual-sum-survives-reset", "soak_finds_bugs",
        "a reset that has seen all parts of a sum removes the sum";
    /// Its next addition would count the whole run again.
    OpenRunFolded = "eventual-open-run-folded", "soak_finds_bugs",
        "a run is folded only when its writer is closed";
    /// Additions would be in two sums.
    EveryReplicaFolds = "eventual-every-replica-folds", "soak_finds_bugs",
        "only one replica folds counters";
    /// A repeat at a node that was cut off would count again.
    RepeatFoldedEarly = "eventual-repeat-folded-early", "soak_finds_bugs",
        "an addition keeps its idempotency key until all replicas have it";
    /// A node that was away would acknowledge a delete that removes nothing.
    RemovalWithoutRead = "eventual-removal-without-read", "soak_finds_bugs",
        "a removal merges as many replicas as its level says before it runs";
    /// Callers would not read their own writes.
    TokenIgnored = "eventual-token-ignored", "soak_finds_bugs",
        "a call waits for the changes that its session token names";
    /// EVC-P01.
    NoAntiEntropy = "eventual-no-anti-entropy", "soak_finds_bugs",
        "replicas compare hash trees, and pull what differs";
    /// A restart would lose records.
    CompactedBeforeRewritten = "eventual-compacted-before-rewritten", "soak_finds_bugs",
        "old journal records are released only when all keys are written again";
    /// A change would appear after the changes that are concurrent with it have become stable.
    #[doc(hidden)]
    LateMessageTaken = "eventual-late-message-taken", "late_message_is_dropped",
        "a replica drops a message that is two rounds old";
    /// Dots would become stable although a replica lacks them.
    #[doc(hidden)]
    EarlierPullCounts = "eventual-earlier-pull-counts", "round_needs_its_own_pulls",
        "a pull counts for the round in which the peer was";
    /// The other replicas would take its changes for deleted ones.
    #[doc(hidden)]
    ClosedWriterWrites = "eventual-closed-writer-writes", "closed_writer_refuses_commands",
        "a closed writer writes nothing";
    /// The token of a deleted key would require nothing.
    #[doc(hidden)]
    TokenWithoutRound = "eventual-token-without-round", "token_outlives_the_mark",
        "a session token has the round, which stands for the marks that are gone";
    /// After many additions under keys, a repeat at a node that was cut off would count again.
    RepeatInRunCounts = "eventual-repeat-in-run-counts", "repeats_count_once_after_a_long_cut",
        "an addition that has run twice under one idempotency key is cancelled once";
    /// The replica would claim the changes of a batch that was lost.
    RangeAcrossGap = "eventual-range-across-gap", "soak_finds_bugs",
        "the range of a batch counts only if the replica has all earlier dots of its writer";
    /// A replica with a full disk would claim changes that it has refused.
    RefusedBatchCounts = "eventual-refused-batch-counts", "soak_finds_bugs",
        "the range of a batch counts only when all its records are merged";
    /// The replica would claim, and journal, a peer's changes before it has their records.
    ClaimCountsBeforePull = "eventual-claim-counts-before-pull", "soak_finds_bugs",
        "a peer's completeness counts only when the pull from it has ended";
    /// The peer's next process may lack changes that the first one has claimed.
    PullOfTwoProcesses = "eventual-pull-of-two-processes", "pull_needs_one_process",
        "a peer's completeness counts only if one process has answered the whole pull";
    /// The records of peers reach the journal in any order.
    JournalAssumedComplete = "eventual-journal-assumed-complete", "soak_finds_bugs",
        "after a restart, only the replica's own changes in the journal count as complete";
    /// A second restart would take changes from peers for the replica's own.
    NewProcessNotJournaled = "eventual-new-process-not-journaled", "start_names_its_process",
        "the journal names a new process before it takes that process's first record";
    /// The reader would drop the items that the peer has not received yet.
    FetchTrustsToken = "eventual-fetch-trusts-token", "soak_finds_bugs",
        "a token enters a record only as far as the replica has its changes";
    /// The reader of a reply could miss the post.
    CausesNotStored = "eventual-causes-not-stored", "soak_finds_bugs",
        "a change stores the past of its caller";
    /// A scan could miss its caller's own write.
    ScanIgnoresToken = "eventual-scan-ignores-token", "soak_finds_bugs",
        "a scan waits until the replica has its caller's past for all keys";
    /// One page could have a reply without its post.
    ScanListsEffectWithoutCause = "eventual-scan-lists-effect-without-cause",
        "scan_has_the_causes_of_its_page",
        "a scan in a session waits for the causes of the changes that it has found";
    /// A key that a scan has shown as deleted could return.
    ScanTokenWithoutDeletes = "eventual-scan-token-without-deletes", "soak_finds_bugs",
        "the token of a scan covers the deletes of the keys that it leaves out";
    /// A crash could take back what a scan has shown.
    ScanAnsweredBeforeDurable = "eventual-scan-answered-before-durable", "soak_finds_bugs",
        "a scan is answered when the records that it has read are durable";
    /// The caller could next see a state that is older than the reply.
    RepeatWithoutBasis = "eventual-repeat-without-basis", "repeat_has_the_token_of_its_reply",
        "the token of a repeated reply covers the state from which that reply has come";
}
