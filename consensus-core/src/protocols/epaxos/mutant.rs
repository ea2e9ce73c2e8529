//! Known bugs of EPaxos, for tests: those of the first paper and its implementations, and one for
//! each rule that this implementation adds.

crate::base::bug_switch::mutants! {
    pinned by script, "the golden script",
        seldom FastQuorumIsMajority | OpenInstanceIgnored | SilentOwnerAwaited | WaitingIgnored
            | ScanBetweenBarriers | DroppedInstancesValid | PrunedBeforeLaterFile
            | StopWithoutTrial | OwnStopWins | ReadAfterStop | SealNotFetched;

    /// A vote is sent before it is durable.
    VoteNotDurable = "epaxos-vote-not-durable", "paths.txt",
        "a vote on an instance is durable before it is sent (EPX-P03)";
    /// The owner executes an instance before its commit is durable.
    CommitNotDurable = "epaxos-commit-not-durable", "forgotten_commit.txt",
        "an owner executes only durable commits (EPX-P06)";
    /// Replies with more dependencies count for the fast path.
    FastWithNewDependencies = "epaxos-fast-with-new-dependencies", "changed_dependencies.txt",
        "the fast path has the dependencies that the owner has proposed (EPX-P12)";
    /// A majority is enough for the fast path.
    FastQuorumIsMajority = "epaxos-fast-quorum-is-majority", "seven_nodes.txt",
        "the fast quorum of seven nodes is five (EPX-P08)";
    /// The owner takes the fast path after it has answered a recovery.
    FastAfterRecover = "epaxos-fast-after-recover", "slow_owner.txt",
        "an owner that has joined a higher ballot ends its own";
    /// A request of a lower ballot is answered.
    LowerBallotAccepted = "epaxos-lower-ballot-accepted", "slow_owner.txt",
        "a replica votes only in the highest ballot of an instance";
    /// A replica has one ballot for promises and votes, and nothing is validated.
    RecoveryOf2013 = "epaxos-recovery-of-2013", "counter_example.txt",
        "a recovery learns the ballot in which a value was accepted (EPX-P01, EPX-P02)";
    /// A recovery ignores the slow path.
    AcceptedValueIgnored = "epaxos-accepted-value-ignored", "accepted_value.txt",
        "a recovery keeps the accepted value of the highest ballot";
    /// A recovery needs one more vote for the fast path than it must find.
    FastVotesMissed = "epaxos-fast-votes-missed", "fast_value.txt",
        "a recovery keeps a value that the fast path may have committed";
    /// A recovery keeps a pre-accepted value unchecked.
    ValidationSkipped = "epaxos-validation-skipped", "invalid_value.txt",
        "a pre-accepted value is validated before it is kept (EPX-P04)";
    /// A validation ignores instances that are not committed.
    OpenInstanceIgnored = "epaxos-open-instance-ignored", "wait_then_nop.txt",
        "a validation waits for instances that may invalidate the value";
    /// A validation fails at an instance that is not committed.
    OpenInstanceInvalidates = "epaxos-open-instance-invalidates", "wait_then_keep.txt",
        "an open instance alone does not rule out the fast path";
    /// Two recoveries with few votes wait for each other.
    SilentOwnerAwaited = "epaxos-silent-owner-awaited", "two_silent_owners.txt",
        "an owner in the only possible fast quorum ends a wait (EPX-P16)";
    /// Two recoveries with many votes wait for each other.
    WaitingIgnored = "epaxos-waiting-ignored", "mutual_wait.txt",
        "a waiting recovery with many votes ends the wait of another (EPX-P16)";
    /// An instance is executed although a covered one is unknown.
    UnknownInstanceSkipped = "epaxos-unknown-instance-skipped", "gap.txt",
        "dependencies cover all instances up to their counters (EPX-P15)";
    /// After a restart, a cycle is executed in the order of the search.
    ComponentUnsorted = "epaxos-component-unsorted", "paths.txt",
        "a cycle has one order on all replicas (EPX-P07)";
    /// A Nop gets an index.
    NopNumbered = "epaxos-nop-numbered", "slow_owner.txt",
        "only commands and barriers are numbered";
    /// A node proposes while an instance from before its restart is not executed.
    OwnInstancesOverlap = "epaxos-own-instances-overlap", "steady_conflicts.txt",
        "a node has one unexecuted instance for each footprint (EPX-P18)";
    /// A read asks one node too few.
    ReadWithoutQuorum = "epaxos-read-without-quorum", "read.txt",
        "a read waits for the instances that a quorum knows";
    /// A read of the whole state needs no barrier.
    ScanBetweenBarriers = "epaxos-scan-between-barriers", "barriers.txt",
        "the whole state is read at a barrier";
    /// A snapshot is taken at any point.
    SnapshotBetweenBarriers = "epaxos-snapshot-between-barriers", "barriers.txt",
        "a snapshot is taken at a barrier";
    /// Old snapshots are deleted although the latest file has no record.
    PrunedBeforeLaterFile = "epaxos-pruned-before-later-file", "snapshot_without_record.txt",
        "no snapshot is deleted while a later one has no record";
    /// An instance is dropped as soon as it is in a snapshot.
    DroppedWithoutQuorum = "epaxos-dropped-without-quorum", "drop_needs_quorum.txt",
        "an instance is dropped only when a quorum has its commit";
    /// A replica votes again on an instance that it has dropped.
    DroppedInstanceUnknown = "epaxos-dropped-instance-unknown", "dropped_instance.txt",
        "a request for a dropped instance gets no vote";
    /// A dropped instance is no dependency of a new one.
    DroppedInstancesIndependent = "epaxos-dropped-instances-independent", "dropped_instance.txt",
        "new instances depend on all dropped ones";
    /// A validation ignores dropped instances.
    DroppedInstancesValid = "epaxos-dropped-instances-valid", "dropped_invalidator.txt",
        "the barrier of a snapshot takes part in validations";
    /// A change stops the group although it cannot save a snapshot.
    StopWithoutTrial = "epaxos-stop-without-trial", "change_trial.txt",
        "an epoch stops only after a majority has saved a snapshot on trial";
    /// A node prefers its own stop to an earlier one in the same cycle.
    OwnStopWins = "epaxos-own-stop-wins", "change_two_stops.txt",
        "all replicas stop at one index, with the same next members";
    /// Commands that follow the stop are executed.
    ExecutedAfterStop = "epaxos-executed-after-stop", "change_late_calls.txt",
        "no command is executed after the stop of its epoch";
    /// A replica answers reads after the stop.
    ReadAfterStop = "epaxos-read-after-stop", "change_stale_read.txt",
        "a stopped epoch answers no linearizable read";
    /// One snapshot is enough for the switch.
    SealOfOne = "epaxos-seal-of-one", "change_replace.txt",
        "an epoch ends when a majority has a durable snapshot at its stop";
    /// A replica whose snapshot at the stop fails does not fetch one.
    SealNotFetched = "epaxos-seal-not-fetched", "change_fetched_seal.txt",
        "one replica that can save the state at the stop is enough to end the epoch";
    /// A replica votes in a new epoch without a record of it.
    SwitchNotRecorded = "epaxos-switch-not-recorded", "change_joint_phase.txt",
        "a restart never returns to an epoch before the last vote";
    /// A replica ignores the epoch of a message.
    OtherEpochCounts = "epaxos-other-epoch-counts", "change_sleeper.txt",
        "a message counts only in its own epoch";
    /// The outgoing members are removed at the switch.
    JointPhaseSkipped = "epaxos-joint-phase-skipped", "change_joint_phase.txt",
        "outgoing members stay until a majority of the new ones has a snapshot";
}
