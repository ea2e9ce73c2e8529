//! The recovery of EPaxos*: how a node ends an instance that its owner has left open.
//!
//! The owner may have committed on the fast path without telling any other node. The recovery
//! keeps the commands if that is possible, and otherwise commits a Nop. Before it keeps them, it
//! validates that each interfering instance is ordered with them.

use super::{
    coordinator::Attempt,
    instance::{Ballot, Batch, Id, Phase, Rank, Value, Vote},
    message::{Body, Reply, Request},
    mutant::Mutant,
    state::{Out, State},
};

/// How many timeouts a node leaves to a recovery without news before it begins another.
const PATIENCE: u32 = 3;

#[derive(Clone, Debug, Hash)]
pub(super) struct Validation {
    /// The nodes that have answered `Recover`.
    pub(super) quorum: Vec<Rank>,
    /// How many of them have pre-accepted the owner's dependencies unchanged.
    votes: usize,
}

impl State {
    /// Recovers the open instances that this node is responsible for.
    pub(super) fn recover_abandoned(&mut self, out: &mut Out) {
        let me = self.config.me;
        let is_first = !(0..me).any(|it| self.commits(it));
        // Instances that a peer has committed are fetched.
        let closed = self
            .heartbeats()
            .fold(self.instances.committed.prefix, |all, (_, it)| all.union(it.committed));
        for owner in 0..self.config.count() {
            if owner == me || is_first && !self.commits(owner) {
                let open =
                    closed.end(owner).next().counter..=self.instances.highest.end(owner).counter;
                for counter in open.take(self.config.log.proposals_max.saturating_mul(4)) {
                    if self.is_abandoned(Id { owner, counter }) {
                        self.recover(Id { owner, counter }, out);
                    }
                }
            }
        }
    }

    fn is_abandoned(&self, id: Id) -> bool {
        let is_old = |since| self.now >= since + self.config.timeout() * PATIENCE;
        match self.attempts.running.get(&id) {
            // A validation needs each node of its quorum.
            Some(it) => it.validation.is_some() && is_old(it.began),
            None => {
                self.attempts.foreign.get(&id).is_none_or(|it| {
                    is_old(*it) || !self.commits(self.instances.vote(id).ballot.node)
                })
            }
        }
    }

    pub(super) fn recover(&mut self, id: Id, out: &mut Out) {
        if !self.instances.committed.contains(id)
            && let Some(round) = self.instances.vote(id).ballot.round.checked_add(1)
        {
            self.ask(id, Ballot { round, node: self.config.me }, Request::Recover, None, out);
        }
    }

    /// Continues with the replies of a quorum to `Recover`.
    pub(super) fn choose_value(&mut self, id: Id, attempt: &Attempt, out: &mut Out) {
        let votes = attempt.replies.values().filter_map(|reply| {
            if let Reply::Recover(vote, batch) = reply {
                Some((vote, batch.as_ref()))
            } else {
                None
            }
        });
        let latest = votes.clone().max_by_key(|(vote, _)| vote.phase).filter(|(vote, _)| {
            vote.phase > Phase::PreAccepted && !self.has_bug(Mutant::AcceptedValueIgnored)
                || self.has_bug(Mutant::RecoveryOf2013)
        });
        if let Some((vote, batch)) = latest {
            return self.ask(id, attempt.ballot, Request::Accept(vote.value(batch)), None, out);
        }
        let unchanged = votes.filter(|(vote, _)| {
            vote.phase == Phase::PreAccepted && vote.dependencies == vote.initial
        });
        let validation = Validation {
            quorum: attempt.replies.keys().copied().collect(),
            votes: unchanged.clone().count(),
        };
        // The owner would have answered with its commit.
        let may_be_fast = validation.votes
            >= self.votes_min() + usize::from(self.has_bug(Mutant::FastVotesMissed))
            && !validation.quorum.contains(&id.owner);
        match unchanged.filter(|_| may_be_fast).find_map(|(vote, batch)| vote.value(batch)) {
            Some(value) if !self.has_bug(Mutant::ValidationSkipped) => {
                self.ask(id, attempt.ballot, Request::Validate(value), Some(validation), out)
            }
            value => self.ask(id, attempt.ballot, Request::Accept(value), None, out),
        }
    }

    /// Returns how many nodes a quorum shares with each fast quorum.
    fn votes_min(&self) -> usize {
        self.config.quorum() - self.config.spared()
    }

    /// Continues with all replies to `Validate`, or waits.
    pub(super) fn end_validation(
        &mut self,
        id: Id,
        attempt: &Attempt,
        value: &Value,
        out: &mut Out,
    ) {
        let Some(validation) = &attempt.validation else { return };
        let (mut is_invalid, mut is_open) = (false, false);
        for reply in attempt.replies.values() {
            let Reply::Validate(Some(others)) = reply else {
                is_invalid = true;
                continue;
            };
            for other in others {
                self.instances.highest.add(*other);
                is_invalid |= self.rules_out_fast_path(id, validation, *other);
                is_open |= self.instances.vote(*other).phase != Phase::Committed;
            }
        }
        is_invalid |= is_open && self.has_bug(Mutant::OpenInstanceInvalidates);
        if is_invalid || !is_open || self.has_bug(Mutant::OpenInstanceIgnored) {
            self.ask(
                id,
                attempt.ballot,
                Request::Accept((!is_invalid).then(|| value.clone())),
                None,
                out,
            );
        } else if self.attempts.waiting.insert(id) {
            self.broadcast(&Body::Waiting(id, validation.votes), out);
            self.on_waiting(id, validation.votes);
        }
    }

    /// `other` interferes with `id`, and was proposed without it. A node of the fast quorum would
    /// have made one of the two depend on the other.
    fn rules_out_fast_path(&self, id: Id, validation: &Validation, other: Id) -> bool {
        let vote = self.instances.vote(other);
        // With the least number of votes, the fast quorum had all nodes outside of this quorum.
        let is_owner_in_it =
            validation.votes == self.votes_min() && !validation.quorum.contains(&other.owner);
        vote.phase == Phase::Committed && vote.dependencies.is_some_and(|it| !it.covers(id))
            || is_owner_in_it && !self.has_bug(Mutant::SilentOwnerAwaited)
            || self.attempts.widely_voted.contains(&other) && !self.has_bug(Mutant::WaitingIgnored)
    }

    pub(super) fn on_waiting(&mut self, id: Id, votes: usize) {
        if votes > self.votes_min() && !self.instances.committed.contains(id) {
            self.attempts.has_news |= self.attempts.widely_voted.insert(id);
        }
    }

    /// Handles a reply to `Recover` from a node outside of the validation's quorum.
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
        if is_accepted || from == id.owner {
            self.ask(
                id,
                ballot,
                Request::Accept(vote.value(batch).filter(|_| is_accepted)),
                None,
                out,
            );
        }
    }

    pub(super) fn resume_recoveries(&mut self, out: &mut Out) {
        while std::mem::take(&mut self.attempts.has_news) {
            let running = &self.attempts.running;
            self.attempts
                .waiting
                .retain(|id| running.get(id).is_some_and(|it| it.validation.is_some()));
            self.attempts.waiting.clone().into_iter().for_each(|it| self.evaluate(it, out));
        }
    }
}
