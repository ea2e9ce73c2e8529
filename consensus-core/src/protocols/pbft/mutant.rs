//! Known bugs of implementations of this protocol.

crate::base::bug_switch::mutants! {
    pinned by test, "the test", seldom ClientTrustsProof;
    /// A signature is not verified.
    SignatureUnchecked = "pbft-signature-unchecked", "forged_messages_are_ignored",
        "a statement counts only with the signature of its replica";
    /// A backup accepts a second proposal for the same position.
    SecondProposalAccepted = "pbft-second-proposal-accepted", "second_proposal_is_refused",
        "a backup accepts one proposal for each position and view";
    /// A view change does not tell what was prepared.
    PreparedNotTold = "pbft-prepared-not-told", "decision_survives_a_view_change",
        "a view change tells all that was prepared (PBFT-P05)";
    /// A new view has null requests where batches were prepared.
    PreparedForgotten = "pbft-prepared-forgotten", "decision_survives_a_view_change",
        "a new view keeps what was prepared (PBFT-P05)";
    /// Backups trust what the new primary proposes.
    NewViewNotRecomputed = "pbft-new-view-not-recomputed", "lying_new_view_is_refused",
        "each backup computes the proposals of a new view itself (PBFT-P12)";
    /// A remote client does not verify the proof of a change.
    ClientTrustsProof = "pbft-client-trusts-proof", "client_follows_the_proofs",
        "a client changes its keys only for a proof that it has verified";
}
