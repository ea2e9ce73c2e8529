//! How a replica votes on the instances of all owners.

use super::{
    instance::{Ballot, Batch, Footprint, Id, Phase, Rank, Value, Vector, Vote},
    message::{Body, Fact, Reply, Request},
    mutant::Mutant,
    state::{Out, State},
};

impl State {
    pub(super) fn on_request(
        &mut self,
        from: Rank,
        id: Id,
        ballot: Ballot,
        request: &Request,
        out: &mut Out,
    ) {
        let promised = self.instances.vote(id).ballot;
        let is_forgotten =
            self.has_bug(Mutant::DroppedInstanceUnknown) && self.instances.floor.covers(id);
        if self.instances.committed.contains(id) && !is_forgotten {
            // For a dropped instance there is no answer. Heartbeats lead the sender to a snapshot.
            self.send_commit(from, id, out);
        } else if ballot < promised && !self.has_bug(Mutant::LowerBallotAccepted) {
            self.send(from, Body::Reply(id, promised, Reply::Refused), out);
        } else {
            if ballot > Ballot::default() {
                self.yield_to(id, ballot);
            }
            if let Some(reply) = self.answer(id, ballot, request, out) {
                self.send(from, Body::Reply(id, ballot, reply), out);
            }
        }
    }

    /// Votes in a ballot, unless the request is a late copy.
    pub(super) fn answer(
        &mut self,
        id: Id,
        ballot: Ballot,
        request: &Request,
        out: &mut Out,
    ) -> Option<Reply> {
        let former = self.instances.vote(id);
        let mut vote = Vote { ballot, ..former };
        let reply = match request {
            Request::PreAccept(value) => {
                if vote.phase == Phase::Start {
                    vote.phase = Phase::PreAccepted;
                    vote.initial = Some(value.dependencies);
                    vote.dependencies =
                        Some(value.dependencies.union(self.interfering(value.batch.footprint)));
                }
                Reply::PreAccept(vote.dependencies.filter(|_| vote.phase == Phase::PreAccepted)?)
            }
            Request::Accept(value) => {
                (vote.phase, vote.dependencies) =
                    (Phase::Accepted(ballot), value.as_ref().map(|it| it.dependencies));
                Reply::Accept
            }
            Request::Recover => {
                if self.has_bug(Mutant::RecoveryOf2013) && matches!(vote.phase, Phase::Accepted(_))
                {
                    vote.phase = Phase::Accepted(former.ballot);
                }
                Reply::Recover(vote, self.instances.batch(id).cloned())
            }
            Request::Validate(value) => {
                vote.initial = Some(value.dependencies);
                Reply::Validate(self.invalidating(id, value))
            }
        };
        if vote != former {
            self.write(id, vote, request.value().map(|it| it.batch.clone()), out);
        }
        Some(reply)
    }

    /// Returns the instances that may interfere with a footprint. Any dropped one may.
    pub(super) fn interfering(&self, footprint: Footprint) -> Vector {
        let kept = self.instances.interfering(footprint);
        if self.has_bug(Mutant::DroppedInstancesIndependent) {
            kept
        } else {
            kept.union(self.instances.floor)
        }
    }

    /// Finds the instances that interfere with `value`, where neither depends on the other. Returns
    /// `None` if one is committed, since the fast path cannot have committed `value` then.
    fn invalidating(&self, id: Id, value: &Value) -> Option<Vec<Id>> {
        // The snapshot's barrier stands for the dropped instances, which all precede it.
        let base = &self.snapshots.base;
        if base.barrier.is_some_and(|it| !value.dependencies.covers(it))
            && !base.executed.contains(id)
            && !self.has_bug(Mutant::DroppedInstancesValid)
        {
            return None;
        }
        let mut open = Vec::new();
        let omits = |dependencies: Option<Vector>| dependencies.is_some_and(|it| !it.covers(id));
        for (other, slot) in
            value.dependencies.ends().flat_map(|it| self.instances.slots.range(it.later()))
        {
            if *other == id
                || !slot
                    .batch
                    .as_ref()
                    .is_some_and(|it| it.footprint.interferes(value.batch.footprint))
            {
                continue;
            }
            if slot.vote.phase == Phase::Committed && omits(slot.vote.dependencies) {
                return None;
            }
            if omits(slot.vote.initial) {
                open.push(*other);
            }
        }
        Some(open)
    }

    /// A commit counts whatever ballot this node has joined (EPX-P14).
    pub(super) fn on_commit(
        &mut self,
        id: Id,
        dependencies: Option<Vector>,
        batch: Option<Batch>,
        out: &mut Out,
    ) {
        let is_complete =
            dependencies.is_none() || batch.is_some() || self.instances.batch(id).is_some();
        if is_complete && !self.instances.committed.contains(id) {
            self.write_commit(id, dependencies, batch, out);
            self.pass_to_executor(id);
        }
    }

    pub(super) fn write_commit(
        &mut self,
        id: Id,
        dependencies: Option<Vector>,
        batch: Option<Batch>,
        out: &mut Out,
    ) {
        let vote = Vote {
            phase: Phase::Committed,
            dependencies,
            initial: None,
            ballot: Ballot::default(),
        };
        self.write(id, vote, batch, out);
        self.attempts.on_committed(id);
        self.paths[1] += u64::from(id.owner == self.config.me);
    }

    /// Sends the commit of an instance, if this node has it.
    pub(super) fn send_commit(&self, to: Rank, id: Id, out: &mut Out) {
        if let Vote { phase: Phase::Committed, dependencies, .. } = self.instances.vote(id) {
            let batch = dependencies.and_then(|_| self.instances.batch(id).cloned());
            self.send(to, Body::Commit(id, dependencies, batch), out);
        }
    }

    pub(super) fn write(&mut self, id: Id, vote: Vote, batch: Option<Batch>, out: &mut Out) {
        let batch = batch.filter(|_| self.instances.batch(id).is_none());
        batch.iter().for_each(|it| self.executor.add(id, it.footprint));
        let token = self.persist(Fact::Vote(id, vote, batch.clone()), out);
        self.instances.write(token, id, vote, batch);
    }
}
