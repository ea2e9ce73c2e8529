//! The watermarks, between which replicas vote (section 4.3).
//!
//! The low watermark moves when a quorum has executed a position. A correct replica of that quorum
//! can prove all decisions up to there, so a view change need not mention them (PBFT-P20).

use super::{
    Pbft,
    message::{Executed, Message, Sequence, Signed, Watermark},
    record::Record,
    state::State,
};
use crate::{base::sorted, contract::process::Effects};

impl State {
    /// Tells the others how far this replica has executed, once in each interval. The first report
    /// of an epoch says that the replica has the state of that epoch on its disk.
    pub(super) fn report_executed(&mut self, out: &mut Effects<Pbft>) {
        let start = self.config.start();
        if !self.is_voter() || self.stable().sequence() < start {
            return;
        }
        let interval = self.config.byzantine.watermark_every;
        let reached = Sequence(self.executed.0 - self.executed.0 % interval).max(start);
        let last_vote = self.executed_votes.get(&self.config.id());
        let is_unreported = last_vote.is_none_or(|vote| reached > vote.body.0);
        if reached > self.watermark.sequence() && is_unreported {
            let vote = self.config.sign(Executed(reached));
            self.send_all(&Message::Executed(vote.clone()), out);
            self.count_executed(vote, out);
        }
    }

    pub(super) fn on_executed(&mut self, vote: Signed<Executed>, out: &mut Effects<Pbft>) {
        let known = self.executed_votes.get(&vote.signer).map(|known| known.body.0);
        let is_new = vote.body.0 > self.watermark.sequence().max(known.unwrap_or_default());
        if is_new && self.config.is_signed(&vote) {
            self.count_executed(vote, out);
        }
    }

    fn count_executed(&mut self, vote: Signed<Executed>, out: &mut Effects<Pbft>) {
        self.executed_votes.insert(vote.signer, vote);
        let mut votes: Vec<_> = self.executed_votes.values().cloned().collect();
        sorted::sort_by_key(&mut votes, |vote| vote.body.0);
        if let Some(slower) = votes.len().checked_sub(self.config.quorum()) {
            self.raise_watermark(Watermark { votes: votes.split_off(slower) }, out);
        }
    }

    pub(super) fn on_watermark(&mut self, proof: Watermark, out: &mut Effects<Pbft>) {
        if proof.sequence() > self.watermark.sequence() && self.config.proves_watermark(&proof) {
            self.raise_watermark(proof, out);
        }
    }

    /// Adopts a proven watermark, even if this replica has not executed so far.
    pub(super) fn raise_watermark(&mut self, proof: Watermark, out: &mut Effects<Pbft>) {
        if proof.sequence() > self.watermark.sequence() {
            self.persist(Record::Watermark(proof.clone()), out);
            let was_joint = self.is_in_joint_phase();
            self.set_watermark(proof);
            if was_joint && !self.is_in_joint_phase() {
                self.end_joint_phase(out);
            }
        }
    }

    pub(super) fn set_watermark(&mut self, proof: Watermark) {
        self.slots = self.slots.split_off(&proof.sequence().next());
        self.watermark = proof;
    }
}
