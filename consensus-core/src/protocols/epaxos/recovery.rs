//! The recovery of EPaxos*: how a node ends an instance that its owner has left open.
//!
//! The owner may have committed on the fast path without telling any other node. The recovery
//! keeps the commands if that is possible, and otherwise commits a Nop. Before it keeps them, it
//! validates that each interfering instance is ordered with them.

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    coordinator::Attempt,
    instance::{Ballot, Batch, Id, Phase, Rank, Value, Vote},
    message::{Body, Reply, Request},
    mutant::Mutant,
    state::{Out, State},
};
use crate::base::bug_switch::mutant;

/// How many timeouts a node leaves to a recovery without news before it begins another.
const PATIENCE: u32 = 3;

/// What a recovery has learned from `Recover`, and needs while it validates a value.
#[derive(Clone, Debug, Hash)]
pub(super) struct Validation {
    /// The nodes that have answered `Recover`.
    pub(super) quorum: Vec<Rank>,
    /// How many of them have pre-accepted the owner's dependencies unchanged.
    votes: usize,
}

impl State {
    /// Recovers the open instances that this node is responsible for. Those are its own, and, on
    /// the lowest node that can commit, those of the owners that cannot.
    ///
    /// An open instance blocks the execution of all that depend on it. Only one node takes on each
    /// owner, so that recoveries do not keep outbidding each other's ballots.
    pub(super) fn recover_abandoned(&mut self, out: &mut Out) {
        let me = self.config.me;
        let is_lowest = !(0..me).any(|peer| self.can_commit(peer));
        // Instances that a peer has committed are fetched instead.
        let committed = self.instances.committed.prefix.union(self.committed_by_peers());
        let instances_max = self.config.log.proposals_max.saturating_mul(4);
        for owner in 0..self.config.count() {
            let is_responsible = owner == me || (is_lowest && !self.can_commit(owner));
            if !is_responsible {
                continue;
            }
            let first_open = committed.end(owner).next().counter;
            let last_known = self.instances.highest.end(owner).counter;
            for counter in (first_open..=last_known).take(instances_max) {
                let id = Id { owner, counter };
                if self.is_abandoned(id) {
                    self.recover(id, out);
                }
            }
        }
    }

    /// Tells whether an instance has no running ballot that can be expected to end it.
    fn is_abandoned(&self, id: Id) -> bool {
        let is_old = |since| self.now >= since + self.config.timeout() * PATIENCE;
        if let Some(attempt) = self.attempts.running.get(&id) {
            // Any quorum can end the other phases, but a validation needs each node of its own.
            return attempt.validation.is_some() && is_old(attempt.began);
        }
        // Another node's recovery is left alone while it has shown recent signs of life, and that
        // node can still commit.
        let Some(&heard_at) = self.attempts.foreign.get(&id) else { return true };
        let recovering_node = self.instances.vote(id).ballot.node;
        is_old(heard_at) || !self.can_commit(recovering_node)
    }

    /// Begins a recovery in the next higher ballot, unless the instance is committed.
    pub(super) fn recover(&mut self, id: Id, out: &mut Out) {
        if !self.instances.committed.contains(id)
            && let Some(round) = self.instances.vote(id).ballot.round.checked_add(1)
        {
            self.ask(id, Ballot { round, node: self.config.me }, Request::Recover, None, out);
        }
    }

    /// Continues with the replies of a quorum to `Recover`: keeps an accepted value, validates one
    /// that the fast path may have committed, or else proposes a Nop.
    pub(super) fn choose_value(&mut self, id: Id, attempt: &Attempt, out: &mut Out) {
        let votes = attempt.replies.values().filter_map(|reply| {
            if let Reply::Recover(vote, batch) = reply {
                Some((vote, batch.as_ref()))
            } else {
                None
            }
        });
        // Phases are ordered so that the value accepted in the highest ballot is the greatest.
        if let Some((latest, batch)) = votes.clone().max_by_key(|(vote, _)| vote.phase) {
            let is_accepted = latest.phase > Phase::PreAccepted;
            mutant! { let is_accepted = wrong::counts_as_accepted(self, is_accepted) }
            if is_accepted {
                self.ask_to_accept(id, attempt.ballot, latest.value(batch), out);
                return;
            }
        }

        // The fast path commits only the owner's proposal, so only votes that added no dependency
        // count. If it was taken, every quorum has at least `votes_min` nodes that voted for it.
        let mut fast_votes = votes.filter(|(vote, _)| {
            vote.phase == Phase::PreAccepted && vote.dependencies == vote.initial
        });
        let validation = Validation {
            quorum: attempt.replies.keys().copied().collect(),
            votes: fast_votes.clone().count(),
        };
        let votes_needed = self.votes_min();
        // An owner that had taken the fast path would have answered with its commit, not a vote.
        let may_be_fast =
            validation.votes >= votes_needed && !validation.quorum.contains(&id.owner);
        if !may_be_fast {
            self.ask_to_accept(id, attempt.ballot, None, out);
            return;
        }
        match fast_votes.find_map(|(vote, batch)| vote.value(batch)) {
            Some(value) if !self.has_bug(Mutant::ValidationSkipped) => {
                self.ask(id, attempt.ballot, Request::Validate(value), Some(validation), out)
            }
            unvalidated => self.ask_to_accept(id, attempt.ballot, unvalidated, out),
        }
    }

    /// Returns how many nodes a quorum shares with each fast quorum.
    fn votes_min(&self) -> usize {
        self.config.quorum() - self.config.spared()
    }

    /// Continues with all replies to `Validate`. They name the rivals of `id`, which interfere with
    /// it and were proposed without it. If a rival rules out the fast path, this node proposes a
    /// Nop. Otherwise it proposes `value` as soon as all rivals are committed.
    pub(super) fn end_validation(
        &mut self,
        id: Id,
        attempt: &Attempt,
        value: &Value,
        out: &mut Out,
    ) {
        let Some(validation) = &attempt.validation else { return };
        let mut is_invalid = false;
        let mut has_open_rival = false;
        for reply in attempt.replies.values() {
            let Reply::Validate(Some(rivals)) = reply else {
                // That node knows a committed rival.
                is_invalid = true;
                continue;
            };
            for rival in rivals {
                // The rival may be new here. `recover_abandoned` looks only up to `highest`.
                self.instances.highest.add(*rival);
                is_invalid |= self.rules_out_fast_path(id, validation, *rival);
                has_open_rival |= self.instances.vote(*rival).phase != Phase::Committed;
            }
        }
        if is_invalid {
            self.ask_to_accept(id, attempt.ballot, None, out);
        } else if !has_open_rival {
            self.ask_to_accept(id, attempt.ballot, Some(value.clone()), out);
        } else if self.attempts.waiting.insert(id) {
            // The recovery of a rival may in turn wait for this instance, here or on a peer.
            self.broadcast(&Body::Waiting(id, validation.votes), out);
            self.on_waiting(id, validation.votes);
        }
    }

    /// Tells whether `rival` proves that `id` was not committed on the fast path.
    ///
    /// The rival interferes with `id`, and was proposed without it. Any node of a fast quorum for
    /// `id` would have made one of the two depend on the other.
    fn rules_out_fast_path(&self, id: Id, validation: &Validation, rival: Id) -> bool {
        let vote = self.instances.vote(rival);
        let is_committed_without_id = vote.phase == Phase::Committed
            && vote.dependencies.is_some_and(|dependencies| !dependencies.covers(id));
        // If the recovery has found only the minimum of votes for `id`, a fast quorum needed every
        // node that did not answer it. That would include the rival's owner.
        let has_owner_in_fast_quorum =
            validation.votes == self.votes_min() && !validation.quorum.contains(&rival.owner);
        // So many nodes have pre-accepted the rival unchanged that each fast quorum has one.
        let has_voter_in_fast_quorum = self.attempts.widely_voted.contains(&rival);
        is_committed_without_id || has_owner_in_fast_quorum || has_voter_in_fast_quorum
    }

    /// Notes that the recovery of `id` waits, and has found `votes` votes for the fast path. With
    /// enough of them, the recoveries of its rivals need not wait for it (EPX-P16).
    pub(super) fn on_waiting(&mut self, id: Id, votes: usize) {
        if votes > self.votes_min() && !self.instances.committed.contains(id) {
            self.attempts.has_news |= self.attempts.widely_voted.insert(id);
        }
    }

    /// Handles a reply to `Recover` that arrives after the validation has begun. Two kinds of vote
    /// settle the value at once, so that the recovery need not wait for other instances: one with
    /// an accepted value, which is kept as in Paxos, and that of the owner. Others are ignored.
    pub(super) fn on_late_vote(
        &mut self,
        from: Rank,
        id: Id,
        ballot: Ballot,
        vote: Vote,
        batch: Option<&Batch>,
        out: &mut Out,
    ) {
        let is_accepted = vote.phase > Phase::PreAccepted;
        if is_accepted {
            self.ask_to_accept(id, ballot, vote.value(batch), out);
        } else if from == id.owner {
            // The owner has not taken the fast path, and no longer can. So a Nop is safe.
            self.ask_to_accept(id, ballot, None, out);
        }
    }

    /// Evaluates again the recoveries whose validation waits for interfering instances. `has_news`
    /// is set when an instance is committed or turns out to have many votes, either of which may
    /// end such a wait. An evaluation may set it again, hence the loop.
    pub(super) fn resume_recoveries(&mut self, out: &mut Out) {
        while std::mem::take(&mut self.attempts.has_news) {
            let running = &self.attempts.running;
            let is_validating =
                |id: &Id| running.get(id).is_some_and(|attempt| attempt.validation.is_some());
            self.attempts.waiting.retain(is_validating);
            for id in self.attempts.waiting.clone() {
                self.evaluate(id, out);
            }
        }
    }
}
