//! Known bugs of implementations of this protocol.

crate::base::bug_switch::mutants! {
    pinned by test, "the test",
    seldom QuorumOfThreeFPlusOne | EarliestViewWins | StateUnchecked | BatchUnchecked
        | CheckpointUnproven | PrunedEarly | RequestReplayed | KeyDigestTrusted | RaiseOfOne
        | ReplyOfOne | EntryShared | StopOfOne | LeapApproved | StopWithoutTrial | OwnKeyringWins
        | ExecutedAfterStop | ReadAfterStop | SwitchNotRecorded | OtherEpochCounts
        | EpochProofUnchecked | RetiredKeysTrusted | JointPhaseSkipped | ClientTrustsProof;

    /// A quorum has 2f + 1 replicas, however many there are.
    QuorumOfThreeFPlusOne = "pbft-quorum-of-3f-plus-1", "quorums_share_a_correct_replica",
        "two quorums share a correct replica (PBFT-P01)";
    /// A signature is not verified.
    SignatureUnchecked = "pbft-signature-unchecked", "forged_messages_are_ignored",
        "a statement counts only with the signature of its replica";
    /// The requests in a proposal are not verified.
    RequestsUnchecked = "pbft-requests-unchecked", "forged_requests_are_not_executed",
        "backups accept only requests that clients have signed (PBFT-P14)";
    /// A primary can choose any time for a batch.
    TimeUnchecked = "pbft-time-unchecked", "wrong_time_is_not_accepted",
        "backups compare the time of a batch with their clocks";
    /// A backup accepts a second proposal for the same position.
    SecondProposalAccepted = "pbft-second-proposal-accepted", "second_proposal_is_refused",
        "a backup accepts one proposal for each position and view";
    /// A vote is sent before the proposal is durable.
    PrepareNotDurable = "pbft-prepare-not-durable", "votes_survive_a_restart",
        "a proposal is durable before a backup votes for it (PBFT-P19)";
    /// A vote for a decision is sent before its proof is durable.
    CommitNotDurable = "pbft-commit-not-durable", "votes_for_decisions_wait_for_the_disk",
        "the proof that a batch is prepared is durable before a replica votes for its decision";
    /// A batch is prepared with one vote less than a quorum.
    PrepareQuorumOffByOne = "pbft-prepare-quorum-off-by-one", "batch_needs_a_quorum",
        "a quorum has accepted what is prepared (PBFT-P02)";
    /// A batch is decided with one vote less than a quorum.
    CommitQuorumOffByOne = "pbft-commit-quorum-off-by-one", "decision_needs_a_quorum",
        "a quorum knows that a decided batch is prepared";
    /// A view change does not tell what was prepared.
    PreparedNotTold = "pbft-prepared-not-told", "decision_survives_a_view_change",
        "a view change tells all that was prepared (PBFT-P05)";
    /// A new view has null requests where batches were prepared.
    PreparedForgotten = "pbft-prepared-forgotten", "decision_survives_a_view_change",
        "a new view keeps what was prepared (PBFT-P05)";
    /// If several views have prepared a position, the earliest one counts.
    EarliestViewWins = "pbft-earliest-view-wins", "latest_prepared_batch_is_kept",
        "a new view keeps the batch of the latest view";
    /// Backups trust what the new primary proposes.
    NewViewNotRecomputed = "pbft-new-view-not-recomputed", "lying_new_view_is_refused",
        "each backup computes the proposals of a new view itself (PBFT-P12)";
    /// The proofs in a view change are not verified.
    ViewChangeUnproven = "pbft-view-change-unproven", "unproven_view_change_is_refused",
        "a view change counts only with its proofs (PBFT-P07)";
    /// A replica joins any view change.
    OneViewChangeJoined = "pbft-one-view-change-joined", "one_replica_changes_no_view",
        "a replica joins a view change only if a correct one has begun it (PBFT-P22)";
    /// A checkpoint of one replica is stable.
    CheckpointOfOne = "pbft-checkpoint-of-one", "checkpoint_needs_a_quorum",
        "a quorum has the state of a stable checkpoint";
    /// A replica adopts any state that another one sends.
    StateUnchecked = "pbft-state-unchecked", "wrong_state_is_not_restored",
        "a replica restores only a state whose digest a quorum has signed";
    /// A proposal is sent before it is durable.
    ProposalNotDurable = "pbft-proposal-not-durable", "proposals_wait_for_the_disk",
        "a primary that restarts knows its proposals (PBFT-P19)";
    /// A view change is sent before it is durable.
    ViewChangeNotDurable = "pbft-view-change-not-durable", "view_changes_survive_a_restart",
        "a replica that restarts does not return to a view that it has left";
    /// A replica votes for a watermark before its decisions are durable.
    ExecutedNotDurable = "pbft-executed-not-durable", "watermark_needs_a_quorum",
        "a quorum has the decisions below the watermark on its disks (PBFT-P20)";
    /// The proof of a watermark is not verified.
    WatermarkUnproven = "pbft-watermark-unproven", "watermark_needs_a_quorum",
        "a watermark counts only with the signatures of a quorum";
    /// A replica enters a view without adopting its watermark.
    NewViewWatermarkIgnored = "pbft-new-view-watermark-ignored",
        "new_view_closes_earlier_positions",
        "a new primary cannot propose below the watermark of its view";
    /// The proof of a fetched decision is not verified.
    DecisionUnproven = "pbft-decision-unproven", "fetched_decisions_are_verified",
        "a decision counts only with the commits of a quorum";
    /// A fetched batch is not compared with the decision.
    BatchUnchecked = "pbft-batch-unchecked", "fetched_decisions_are_verified",
        "a replica executes only the batch with the decided digest";
    /// The proof of a stable checkpoint is not verified.
    CheckpointUnproven = "pbft-checkpoint-unproven", "wrong_state_is_not_restored",
        "a checkpoint counts only with the signatures of a quorum";
    /// Snapshots are removed before the new checkpoint is durable.
    PrunedEarly = "pbft-pruned-early", "checkpoint_needs_a_quorum",
        "the snapshot at which the durable log begins is kept";
    /// Votes are not written again before old records are removed.
    VotesNotRetained = "pbft-votes-not-retained", "checkpoint_needs_a_quorum",
        "votes above the watermark outlive the compaction of the log";
    /// Evidence from another replica is not verified.
    EvidenceUnchecked = "pbft-evidence-unchecked", "false_evidence_is_refused",
        "a replica is accused only by its own signatures";
    /// The commands of a signed request are not checked.
    CommandsUnchecked = "pbft-commands-unchecked", "harmful_commands_are_refused",
        "no client can stop the replicas or move their time";
    /// A request is executed each time that it is proposed.
    RequestReplayed = "pbft-request-replayed", "replayed_requests_are_not_executed",
        "a signed request is executed at most once (PBFT-P17)";
    /// A client may use any session.
    SessionOfOther = "pbft-session-of-other", "sessions_belong_to_their_clients",
        "only the client that has opened a session can use it";
    /// The client says which command an idempotency key stands for.
    KeyDigestTrusted = "pbft-key-digest-trusted", "key_digests_are_derived",
        "replicas compute the digest under an idempotency key themselves";
    /// One replica can raise the group's versions.
    RaiseOfOne = "pbft-raise-of-one", "one_replica_raises_no_version",
        "versions are raised only if a correct replica asks for it";
    /// A linearizable read is answered from the present state.
    ReadNotOrdered = "pbft-read-not-ordered", "reads_go_through_the_log",
        "a read waits for a request that was signed after it (PBFT-P16)";
    /// A remote client accepts the first reply.
    ReplyOfOne = "pbft-reply-of-one", "reply_needs_a_correct_replica",
        "a client accepts a reply that f + 1 replicas have signed";
    /// An entry with several commands is accepted.
    #[doc(hidden)]
    EntryShared = "pbft-entry-shared", "commands_share_no_entry",
        "each command has an entry of its own";
    /// The approval of one replica is enough for a stop.
    #[doc(hidden)]
    StopOfOne = "pbft-stop-of-one", "stop_needs_a_quorum_of_approvals",
        "the members change only if the owners of a quorum approve";
    /// A replica approves a change of several members at once.
    #[doc(hidden)]
    LeapApproved = "pbft-leap-approved", "one_member_changes_at_a_time",
        "one member or key changes at a time";
    /// A replica approves a change without having saved a snapshot.
    #[doc(hidden)]
    StopWithoutTrial = "pbft-stop-without-trial", "approval_follows_a_trial",
        "a replica approves a change only after a quorum has saved one snapshot";
    /// At a stop, a replica takes the keyring of its own owner.
    #[doc(hidden)]
    OwnKeyringWins = "pbft-own-keyring-wins", "first_stop_ends_the_epoch",
        "all correct replicas stop with one successor";
    /// Batches after a stop are executed.
    #[doc(hidden)]
    ExecutedAfterStop = "pbft-executed-after-stop", "first_stop_ends_the_epoch",
        "nothing is executed after a stop";
    /// A stopped replica answers reads from its last state.
    #[doc(hidden)]
    ReadAfterStop = "pbft-read-after-stop", "calls_wait_for_the_next_epoch",
        "after a stop, linearizable reads wait for the next epoch";
    /// A replica does not record that it has entered an epoch.
    #[doc(hidden)]
    SwitchNotRecorded = "pbft-switch-not-recorded", "epoch_survives_a_restart",
        "the proof of an epoch is durable before a replica votes in it";
    /// Decisions after a stop count in the next epoch.
    #[doc(hidden)]
    OtherEpochCounts = "pbft-other-epoch-counts", "votes_count_only_in_their_epoch",
        "votes count only in their own epoch";
    /// The proof that an epoch has ended is not verified.
    #[doc(hidden)]
    EpochProofUnchecked = "pbft-epoch-proof-unchecked", "forged_proofs_are_refused",
        "a proof is verified with the keys of the epoch that it ends";
    /// A replica accepts another proof for an epoch that has ended.
    #[doc(hidden)]
    RetiredKeysTrusted = "pbft-retired-keys-trusted", "retired_keys_prove_nothing",
        "a replica with a state trusts only the keys of its present epoch";
    /// The outgoing replica leaves as soon as the epoch changes.
    #[doc(hidden)]
    JointPhaseSkipped = "pbft-joint-phase-skipped", "outgoing_replica_stays_for_the_joint_phase",
        "the outgoing replica stays until a quorum of the new ones has the state";
    /// A remote client does not verify the proof of a change.
    #[doc(hidden)]
    ClientTrustsProof = "pbft-client-trusts-proof", "client_follows_the_proofs",
        "a client changes its keys only for a proof that it has verified";
}
