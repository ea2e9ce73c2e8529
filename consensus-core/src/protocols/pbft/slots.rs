//! What a replica knows about the positions of its log.

use super::{
    evidence::Evidence,
    message::{
        Commit, CommitProof, PrePrepare, Prepare, PreparedProof, Sequence, Signable, Signed, View,
    },
};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::membership::voters::NodeId,
};

/// What a replica knows about one position.
#[derive(Clone, Debug, Default)]
pub(super) struct Slot {
    /// The proposal that this replica has accepted in its view.
    pub(super) accepted: Option<Signed<PrePrepare>>,
    pub(super) accepted_at: Time,
    /// The latest vote of each backup, and of each replica.
    prepares: SortedMap<NodeId, Signed<Prepare>>,
    commits: SortedMap<NodeId, Signed<Commit>>,
    /// The proof of the latest view in which the position was prepared. It outlives the view
    /// (PBFT-P05).
    pub(super) prepared: Option<PreparedProof>,
}

/// The positions, by number.
pub(super) type Slots = SortedMap<Sequence, Slot>;

/// A vote for a proposal.
pub(super) trait Vote: Signable + Copy {
    fn proposal(&self) -> PrePrepare;
    fn contradiction(first: Signed<Self>, second: Signed<Self>) -> Evidence;
}

impl Vote for Prepare {
    fn proposal(&self) -> PrePrepare {
        self.0
    }

    fn contradiction(first: Signed<Self>, second: Signed<Self>) -> Evidence {
        Evidence::Prepares(first, second)
    }
}

impl Vote for Commit {
    fn proposal(&self) -> PrePrepare {
        self.0
    }

    fn contradiction(first: Signed<Self>, second: Signed<Self>) -> Evidence {
        Evidence::Commits(first, second)
    }
}

/// Keeps a vote if it is of a later view than the known one of the same replica. Returns the proof
/// that the replica has voted for two proposals in one view, if it has.
fn keep<T: Vote>(votes: &mut SortedMap<NodeId, Signed<T>>, vote: Signed<T>) -> Option<Evidence> {
    let Some(known) = votes.get(&vote.signer) else {
        votes.insert(vote.signer, vote);
        return None;
    };
    let old = known.body.proposal();
    let new = vote.body.proposal();
    if new.view == old.view && new != old {
        return Some(T::contradiction(known.clone(), vote));
    }
    if new.view > old.view {
        votes.insert(vote.signer, vote);
    }
    None
}

/// Returns the votes for exactly this proposal (PBFT-P04).
fn votes_for<T: Vote>(
    votes: &SortedMap<NodeId, Signed<T>>,
    proposal: PrePrepare,
) -> impl Iterator<Item = &Signed<T>> {
    votes.values().filter(move |vote| vote.body.proposal() == proposal)
}

impl Slot {
    pub(super) fn add_prepare(&mut self, vote: Signed<Prepare>) -> Option<Evidence> {
        keep(&mut self.prepares, vote)
    }

    pub(super) fn add_commit(&mut self, vote: Signed<Commit>) -> Option<Evidence> {
        keep(&mut self.commits, vote)
    }

    /// Returns the latest votes of a replica.
    pub(super) fn votes_of(
        &self,
        replica: NodeId,
    ) -> (Option<&Signed<Prepare>>, Option<&Signed<Commit>>) {
        (self.prepares.get(&replica), self.commits.get(&replica))
    }

    /// Returns the view in which the position was last prepared.
    pub(super) fn prepared_in(&self) -> Option<View> {
        self.prepared.as_ref().map(|proof| proof.pre_prepare.body.view)
    }

    /// Returns the proof that the accepted proposal is prepared, if `needed` backups have voted for
    /// it.
    pub(super) fn prove_prepared(&self, needed: usize) -> Option<PreparedProof> {
        let pre_prepare = self.accepted.clone()?;
        let backups = votes_for(&self.prepares, pre_prepare.body);
        let backups = backups.filter(|vote| vote.signer != pre_prepare.signer);
        let prepares: Vec<_> = backups.take(needed).cloned().collect();
        (prepares.len() == needed).then_some(PreparedProof { pre_prepare, prepares })
    }

    /// Returns the proof of a decision, if `needed` replicas have voted for the same proposal in
    /// the same view.
    pub(super) fn prove_decided(&self, needed: usize) -> Option<CommitProof> {
        self.commits.values().find_map(|vote| {
            let equal = votes_for(&self.commits, vote.body.0).take(needed);
            let commits: Vec<_> = equal.cloned().collect();
            (commits.len() == needed).then_some(CommitProof { commits })
        })
    }
}
