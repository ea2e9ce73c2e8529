//! Known bugs of implementations of this protocol.

crate::mutation::mutants! {
    pinned by test, "the test";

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
}
