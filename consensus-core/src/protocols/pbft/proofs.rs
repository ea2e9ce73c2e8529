//! Checks of proofs: statements of enough replicas that anyone can verify.

use super::{
    config::Config,
    epoch_proof::Stop,
    message::{
        CommitProof, PrePrepare, PreparedProof, Signable, Signed, StableCheckpoint, ViewChange,
        Watermark,
    },
    signing::has_signers,
};

impl Config {
    /// Returns whether exactly `needed` replicas have signed one statement each.
    fn are_signed_by<T: Signable>(&self, signed: &[Signed<T>], needed: usize) -> bool {
        has_signers(signed, needed) && signed.iter().all(|statement| self.is_signed(statement))
    }

    /// Returns whether the owners of a quorum have approved the next keyring of a stop.
    pub(super) fn proves_stop(&self, Stop { next, approvals }: &Stop) -> bool {
        let needed = self.quorum();
        next.epoch() > self.keyring().epoch()
            && approvals.iter().all(|approval| approval.body.0 == next.digest())
            && self.are_signed_by(approvals, needed)
    }

    /// Returns whether a quorum has the checkpoint that a proof claims.
    pub(super) fn proves_checkpoint(&self, proof: &StableCheckpoint) -> bool {
        if self.proofs().last().is_some_and(|last| last.has_checkpoint(proof)) {
            return true;
        }
        let Some(first) = proof.checkpoint() else { return false };
        proof.checkpoints.iter().all(|vote| vote.body == *first)
            && first.clients == proof.clients.digest()
            && self.are_signed_by(&proof.checkpoints, self.quorum())
    }

    /// Returns whether a quorum has executed as much as a proof claims.
    pub(super) fn proves_watermark(&self, proof: &Watermark) -> bool {
        proof.votes.is_empty() || self.are_signed_by(&proof.votes, self.quorum())
    }

    /// Returns whether a batch is decided, as a proof claims.
    pub(super) fn proves_decision(&self, proof: &CommitProof) -> bool {
        let Some(first) = proof.proposal() else { return false };
        let votes_agree = proof.commits.iter().all(|vote| vote.body.0 == *first);
        votes_agree && self.are_signed_by(&proof.commits, self.quorum())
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
        let low = self.low_position(watermark);
        let mut last = low;
        let in_order = prepared.iter().all(|proof| {
            let PrePrepare { view: prepared_in, sequence, .. } = proof.pre_prepare.body;
            let follows = sequence > last && prepared_in < *view;
            last = sequence;
            follows && sequence.0 - low.0 <= self.window()
        });
        in_order
            && self.is_signed(signed)
            && self.proves_watermark(watermark)
            && prepared.iter().all(|proof| self.proves_prepared(proof))
    }
}
