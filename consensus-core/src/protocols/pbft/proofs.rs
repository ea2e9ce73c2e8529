//! Checks of proofs: statements of enough replicas that anyone can verify.

use std::collections::BTreeSet;

use super::{
    config::Config,
    message::{
        CommitProof, PrePrepare, PreparedProof, Signable, Signed, StableCheckpoint, ViewChange,
        Watermark,
    },
    mutant::Mutant,
};

impl Config {
    /// Returns whether exactly `needed` replicas have signed one statement each. Replicas pass
    /// proofs on, so a padded one could make their messages too long.
    fn are_signed_by<T: Signable>(&self, signed: &[Signed<T>], needed: usize) -> bool {
        let signers: BTreeSet<_> = signed.iter().map(|statement| statement.signer).collect();
        signers.len() == needed
            && signed.len() == needed
            && signed.iter().all(|statement| self.is_signed(statement))
    }

    /// Returns whether a quorum has the checkpoint that a proof claims.
    pub(super) fn proves_checkpoint(&self, proof: &StableCheckpoint) -> bool {
        let Some(first) = proof.checkpoint() else { return false };
        proof.checkpoints.iter().all(|vote| vote.body == *first)
            && first.clients == proof.clients.digest()
            && self.are_signed_by(&proof.checkpoints, self.quorum())
    }

    /// Returns whether a quorum has executed as much as a proof claims.
    pub(super) fn proves_watermark(&self, proof: &Watermark) -> bool {
        proof.votes.is_empty()
            || self.are_signed_by(&proof.votes, self.quorum())
            || self.has_bug(Mutant::WatermarkUnproven)
    }

    /// Returns whether a batch is decided, as a proof claims.
    pub(super) fn proves_decision(&self, proof: &CommitProof) -> bool {
        let Some(first) = proof.proposal() else { return false };
        let votes_agree = proof.commits.iter().all(|vote| vote.body.0 == *first);
        let is_proven = votes_agree && self.are_signed_by(&proof.commits, self.quorum());
        is_proven || self.has_bug(Mutant::DecisionUnproven)
    }

    /// Returns whether a proposal was prepared, as a proof claims.
    ///
    /// The proposal is the primary's vote. So the others must be those of backups, and one less
    /// than a quorum (PBFT-P02, PBFT-P03).
    pub(super) fn proves_prepared(&self, proof: &PreparedProof) -> bool {
        let PreparedProof { pre_prepare, prepares } = proof;
        let primary = self.primary(pre_prepare.body.view);
        pre_prepare.signer == primary
            && prepares.iter().all(|vote| vote.signer != primary && vote.body.0 == pre_prepare.body)
            && self.is_signed(pre_prepare)
            && self.are_signed_by(prepares, self.quorum() - 1)
    }

    /// Returns whether a view change is signed, and proves what it claims.
    pub(super) fn is_valid_view_change(&self, signed: &Signed<ViewChange>) -> bool {
        let ViewChange { view, watermark, prepared } = &signed.body;
        let low = watermark.sequence();
        let mut last = watermark.sequence();
        let in_order = prepared.iter().all(|proof| {
            let PrePrepare { view: prepared_in, sequence, .. } = proof.pre_prepare.body;
            let follows = sequence > last && prepared_in < *view;
            last = sequence;
            follows && sequence.0 - low.0 <= self.window()
        });
        in_order
            && self.is_signed(signed)
            && (self.has_bug(Mutant::ViewChangeUnproven)
                || self.proves_watermark(watermark)
                    && prepared.iter().all(|proof| self.proves_prepared(proof)))
    }
}
