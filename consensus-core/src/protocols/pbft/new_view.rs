//! What a new view must keep. The primary and each backup compute it from the same view changes.

use std::collections::BTreeSet;

use super::{
    config::Config,
    message::{NewView, PrePrepare, Sequence, Signed, View, ViewChange, Watermark},
    mutant::Mutant,
    request::Batch,
};
use crate::base::sorted::SortedMap;

/// The beginning of a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Beginning {
    /// The latest low watermark of all view changes.
    pub(super) watermark: Watermark,
    /// The proposals for all later positions up to the last one that was prepared.
    pub(super) proposals: Vec<PrePrepare>,
}

impl Beginning {
    /// Computes the beginning of a view from the view changes of a quorum.
    ///
    /// If a batch may have been decided at a position, a quorum has prepared it, and at least one
    /// correct replica of that quorum has sent one of these view changes. So the proposal of the
    /// latest view is kept. All view changes count for that, not only those with the latest
    /// watermark (PBFT-P06).
    pub(super) fn of(config: &Config, view: View, view_changes: &[Signed<ViewChange>]) -> Self {
        let changes = || view_changes.iter().map(|signed| &signed.body);
        let watermark =
            changes().map(|change| &change.watermark).max_by_key(|proof| proof.sequence());
        let watermark = watermark.cloned().unwrap_or_default();
        let mut latest: SortedMap<Sequence, PrePrepare> = SortedMap::new();
        for proof in changes().flat_map(|change| &change.prepared) {
            let proposal = proof.pre_prepare.body;
            let known = latest.entry(proposal.sequence).or_insert(proposal);
            if proposal.view > known.view {
                *known = proposal;
            }
        }
        let last = latest.keys().next_back().copied().unwrap_or_default();
        let open = config.low_position(&watermark).next().0..=last.0;
        let proposals = open.map(Sequence).map(|sequence| {
            let known =
                latest.get(&sequence).filter(|_| !config.has_bug(Mutant::PreparedForgotten));
            // Nothing can have been decided where nothing was prepared.
            let digest = known.map_or_else(Batch::null, |proposal| proposal.digest);
            PrePrepare { view, sequence, digest }
        });
        Self { proposals: proposals.collect(), watermark }
    }
}

impl Config {
    /// Returns the beginning of a view; `None` if the primary's message is invalid.
    pub(super) fn check_new_view(&self, signed: &Signed<NewView>) -> Option<Beginning> {
        let NewView { view, view_changes, pre_prepares } = &signed.body;
        let signers: BTreeSet<_> = view_changes.iter().map(|change| change.signer).collect();
        let is_valid = signed.signer == self.primary(*view)
            && signers.len() == view_changes.len()
            && signers.len() == self.quorum()
            && self.is_signed(signed)
            && view_changes
                .iter()
                .all(|change| change.body.view == *view && self.is_valid_view_change(change));
        if !is_valid {
            return None;
        }
        let beginning = Beginning::of(self, *view, view_changes);
        let is_signed = |proposed: &Signed<PrePrepare>| {
            proposed.signer == signed.signer && self.is_signed(proposed)
        };
        let is_equal = pre_prepares.iter().map(|proposed| &proposed.body).eq(&beginning.proposals);
        let is_equal = is_equal || self.has_bug(Mutant::NewViewNotRecomputed);
        (is_equal && pre_prepares.iter().all(is_signed)).then_some(beginning)
    }
}
