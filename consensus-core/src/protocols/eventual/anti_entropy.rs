//! Pulls from a peer all records that differ, by comparing hash trees from the root down.
//!
//! When a pull ends, this replica has all that the peer had when it first answered. This is what
//! makes replicas equal, whatever messages and hints were lost.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{
    completeness::Claim,
    host::Effect,
    message::{Body, RequestId},
    mutant::Mutant,
    reading::KEYS_MAX,
    replica::{Merged, Replica},
    rounds::Pulled,
    store::{Branch, Subtree},
};
use crate::{base::time::Time, contract::membership::voters::NodeId, state::dot::Writer};

/// The maximum number of branches in a request.
const BRANCHES_MAX: usize = 64;

/// The pull from one peer. It has one request in flight at a time.
#[derive(Clone, Debug, Default)]
pub(super) struct Pull {
    /// When the next pull begins, or the request is sent again.
    due: Time,
    began: Time,
    request: Option<RequestId>,
    /// What the peer's first answer said about it.
    source: Option<Pulled>,
    /// How complete the peer was then. `None` if another of its processes has answered since.
    claim: Option<Claim>,
    /// The branches that are left to compare. The request has the last ones.
    branches: Vec<Branch>,
    /// The keys that are left to fetch, before any other branch is compared.
    keys: Vec<Bytes>,
    /// Whether a record was too long to be merged. The pull then proves nothing.
    has_skipped: bool,
}

impl Pull {
    fn awaits(&self, id: RequestId) -> bool {
        self.request == Some(id)
    }

    /// Drops the claim if the peer has restarted, and so may have lost some of its records.
    fn check_process(&mut self, process: Option<Writer>) {
        self.claim.take_if(|claim| Some(claim.process) != process);
    }
}

impl Replica {
    pub(super) fn tick_pulls(&mut self, out: &mut Vec<Effect>) {
        if !self.progress.view.has(self.config.node) || self.config.bugs.has(Mutant::NoAntiEntropy)
        {
            return;
        }
        for peer in self.others() {
            let pull = self.pulls.entry(peer).or_default();
            if self.now < pull.due || self.suspected.contains(&peer) {
                continue;
            }
            let id = match pull.request {
                Some(id) => id,
                None => {
                    pull.began = self.now;
                    pull.branches = vec![Branch::default()];
                    self.next_id()
                }
            };
            self.send_pull(peer, id, out);
        }
    }

    /// Begins the next pulls at once, since only new ones count for a new view or round.
    pub(super) fn hasten_pulls(&mut self) {
        self.pulls.retain(|peer, pull| pull.request.is_some() && self.progress.view.has(*peer));
    }

    fn send_pull(&mut self, peer: NodeId, id: RequestId, out: &mut Vec<Effect>) {
        let Some(mut pull) = self.pulls.remove(&peer) else { return };
        pull.request = Some(id);
        pull.due = self.now + self.config.retry_after;
        let body = if pull.keys.is_empty() {
            let branches = pull.branches.iter().rev().take(BRANCHES_MAX);
            let hashes = branches.map(|branch| (*branch, self.store.hash(*branch))).collect();
            Body::Compare { id, hashes }
        } else {
            let keys = pull.keys.iter().rev().take(KEYS_MAX);
            Body::Read { id, first: 0, keys: keys.map(|key| self.wanted(key, None)).collect() }
        };
        self.pulls.insert(peer, pull);
        self.send(peer, body, out);
    }

    pub(super) fn on_compare(
        &mut self,
        from: NodeId,
        id: RequestId,
        hashes: Vec<(Branch, u64)>,
        out: &mut Vec<Effect>,
    ) {
        let differs = |(branch, hash): &(Branch, u64)| self.store.hash(*branch) != *hash;
        let differing = hashes.into_iter().take(BRANCHES_MAX).filter(differs);
        let differing =
            differing.map(|(branch, _)| (branch, self.store.describe(branch))).collect();
        self.send(from, Body::CompareReply { id, differing, claim: self.claim() }, out);
    }

    /// Returns the pull that waits for the answer to a request.
    fn pull_awaiting(&mut self, peer: NodeId, id: RequestId) -> Option<&mut Pull> {
        self.pulls.get_mut(&peer).filter(|pull| pull.awaits(id))
    }

    /// Notes which process of a peer has answered a read, if the read belongs to a pull.
    pub(super) fn check_pulled_process(
        &mut self,
        from: NodeId,
        id: RequestId,
        process: Option<Writer>,
    ) {
        if let Some(pull) = self.pull_awaiting(from, id) {
            pull.check_process(process);
        }
    }

    pub(super) fn on_compare_reply(
        &mut self,
        (from, is_counted): (NodeId, bool),
        id: RequestId,
        (view, round): (u64, u64),
        differing: Vec<(Branch, Subtree)>,
        claim: Option<Claim>,
        out: &mut Vec<Effect>,
    ) {
        let Some(pull) = self.pulls.get_mut(&from).filter(|pull| pull.awaits(id)) else { return };
        if pull.source.is_none() {
            // The claim in the peer's first answer counts when the pull ends.
            pull.source = Some(Pulled { began: pull.began, view, round, is_counted });
            pull.claim = claim;
        } else {
            pull.check_process(claim.map(|claim| claim.process));
        }
        pull.branches.truncate(pull.branches.len().saturating_sub(BRANCHES_MAX));
        for (branch, subtree) in differing {
            match subtree {
                Subtree::Children(hashes) => {
                    for (child, hash) in branch.children().zip(hashes) {
                        if self.store.hash(child) != hash {
                            pull.branches.push(child);
                        }
                    }
                }
                Subtree::Keys(theirs) => {
                    // The peer may have dropped the mark of a key that only this replica has.
                    let ours: BTreeSet<_> = self
                        .store
                        .keys_of(branch)
                        .map(|(key, digest)| (key.clone(), digest))
                        .collect();
                    let theirs = BTreeSet::from_iter(theirs);
                    let unequal = ours.symmetric_difference(&theirs);
                    pull.keys.extend(unequal.map(|(key, _)| key.clone()));
                    pull.keys.dedup();
                }
            }
        }
        self.continue_pull(from, out);
    }

    /// Continues a pull whose records were merged. Returns false if they belong to no pull.
    pub(super) fn on_pulled_records(
        &mut self,
        from: NodeId,
        id: RequestId,
        count: usize,
        merged: Merged,
        out: &mut Vec<Effect>,
    ) -> bool {
        let Some(pull) = self.pull_awaiting(from, id) else { return false };
        pull.has_skipped |= merged != Merged::All;
        pull.keys.truncate(pull.keys.len().saturating_sub(count));
        self.continue_pull(from, out);
        true
    }

    fn continue_pull(&mut self, peer: NodeId, out: &mut Vec<Effect>) {
        let Some(pull) = self.pulls.get_mut(&peer) else { return };
        if !pull.keys.is_empty() || !pull.branches.is_empty() {
            let id = self.next_id();
            return self.send_pull(peer, id, out);
        }
        let Some(source) = pull.source else { return };
        let is_current =
            (source.view, source.round) == (self.progress.view.number, self.progress.rounds.number);
        // The peer will soon be in the same view and round.
        let pause = if is_current { self.config.sync_every } else { self.config.sync_every / 8 };
        let ended = std::mem::replace(pull, Pull { due: self.now + pause, ..Pull::default() });
        if ended.has_skipped {
            return;
        }
        if let Some(claim) = ended.claim {
            self.add_pulled_claim(claim, out);
        }
        self.on_pulled(peer, source, out);
    }
}
