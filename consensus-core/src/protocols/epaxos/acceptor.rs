//! How a replica votes on the instances of all owners.

#[cfg(feature = "mutants")]
use super::wrong;
use super::{
    instance::{Ballot, Batch, Footprint, Id, Phase, Rank, Value, Vector, Vote},
    message::{Body, Fact, Reply, Request},
    state::{Out, State},
};
use crate::base::bug_switch::mutant;

impl State {
    /// Answers the coordinator of a ballot. If the instance is committed here, it gets the commit,
    /// which makes its ballot unnecessary. If this node has joined a higher ballot, it gets a
    /// refusal that names that ballot. Otherwise this node votes.
    pub(super) fn on_request(
        &mut self,
        from: Rank,
        id: Id,
        ballot: Ballot,
        request: &Request,
        out: &mut Out,
    ) {
        let promised = self.instances.vote(id).ballot;
        if self.instances.committed.contains(id) {
            // For a dropped instance there is no answer. Heartbeats lead the sender to a snapshot.
            self.send_commit(from, id, out);
            return;
        }
        if ballot < promised {
            self.send(from, Body::Reply(id, promised, Reply::Refused), out);
            return;
        }
        // Only a recovery uses a ballot above the owner's first. This node gives up its own lower
        // ballot, and postpones recovering the instance itself, so that the two do not compete.
        let is_recovery = ballot > Ballot::default();
        if is_recovery {
            self.yield_to(id, ballot);
        }
        if let Some(reply) = self.answer(id, ballot, request, out) {
            self.send(from, Body::Reply(id, ballot, reply), out);
        }
    }

    /// Joins `ballot`, votes on the request, and returns the reply for the coordinator. A changed
    /// vote is persisted. Returns `None` for a `PreAccept` that arrives after a later phase.
    ///
    /// The caller must have checked that this node has joined no higher ballot.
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
                // A repeated request gets the first answer again. `initial` keeps the proposal, so
                // that a recovery can tell whether this node has added dependencies to it.
                if vote.phase == Phase::Start {
                    vote.phase = Phase::PreAccepted;
                    vote.initial = Some(value.dependencies);
                    vote.dependencies =
                        Some(value.dependencies.union(self.interfering(value.batch.footprint)));
                }
                if vote.phase != Phase::PreAccepted {
                    // A later phase has overtaken this request.
                    return None;
                }
                Reply::PreAccept(vote.dependencies?)
            }
            Request::Accept(value) => {
                vote.phase = Phase::Accepted(ballot);
                vote.dependencies = value.as_ref().map(|value| value.dependencies);
                Reply::Accept
            }
            Request::Recover => {
                mutant! { wrong::recovery_of_2013(self, &mut vote, former.ballot) }
                Reply::Recover(vote, self.instances.batch(id).cloned())
            }
            Request::Validate(value) => {
                // With this, validations of other instances can find this one as a rival.
                vote.initial = Some(value.dependencies);
                Reply::Validate(self.invalidating(id, value))
            }
        };
        if vote != former {
            self.write(id, vote, request.value().map(|value| value.batch.clone()), out);
        }
        Some(reply)
    }

    /// Returns the instances that may interfere with a footprint. Any dropped one may.
    pub(super) fn interfering(&self, footprint: Footprint) -> Vector {
        self.instances.interfering(footprint).union(self.instances.floor)
    }

    /// Finds the rivals of `id`: the instances that interfere with its `value`, where neither
    /// depends on the other. A recovery asks this before it keeps `value`, since replicas could
    /// execute two such instances in different orders.
    ///
    /// Returns `None` if a rival is committed, since the fast path cannot have committed `value`
    /// then. Otherwise returns the uncommitted rivals, whose outcome the recovery may have to
    /// await.
    fn invalidating(&self, id: Id, value: &Value) -> Option<Vec<Id>> {
        // The snapshot's barrier stands for the dropped instances, which all precede it.
        let base = &self.snapshots.base;
        let omits_barrier = base.barrier.is_some_and(|barrier| !value.dependencies.covers(barrier));
        let is_barrier_rival = omits_barrier && !base.executed.contains(id);
        if is_barrier_rival {
            return None;
        }

        let omits_id =
            |dependencies: Option<Vector>| dependencies.is_some_and(|vector| !vector.covers(id));
        let interferes = |batch: &Batch| batch.footprint.interferes(value.batch.footprint);
        let beyond_dependencies =
            value.dependencies.ends().flat_map(|end| self.instances.slots.range(end.later()));
        let mut open_rivals = Vec::new();
        for (candidate, slot) in beyond_dependencies {
            if *candidate == id || !slot.batch.as_ref().is_some_and(interferes) {
                continue;
            }
            if slot.vote.phase == Phase::Committed && omits_id(slot.vote.dependencies) {
                return None;
            }
            if omits_id(slot.vote.initial) {
                open_rivals.push(*candidate);
            }
        }
        Some(open_rivals)
    }

    /// Persists a commit that another node has decided, and queues the instance for execution. A
    /// commit is final, so it counts whichever ballot this node has joined (EPX-P14).
    ///
    /// `dependencies` is `None` for a Nop, which has no commands. `batch` is also `None` if the
    /// sender expects this node to have the commands from an earlier request.
    pub(super) fn on_commit(
        &mut self,
        id: Id,
        dependencies: Option<Vector>,
        batch: Option<Batch>,
        out: &mut Out,
    ) {
        // A commit whose commands this node has missed is ignored, and fetched with them later.
        let is_nop = dependencies.is_none();
        let is_complete = is_nop || batch.is_some() || self.instances.batch(id).is_some();
        if is_complete && !self.instances.committed.contains(id) {
            self.write_commit(id, dependencies, batch, out);
            self.pass_to_executor(id);
        }
    }

    /// Persists a commit, ends this node's ballot for the instance, and lets the recoveries that
    /// wait for other instances look again. `dependencies` is `None` for a Nop. The caller decides
    /// when the instance goes to the executor.
    pub(super) fn write_commit(
        &mut self,
        id: Id,
        dependencies: Option<Vector>,
        batch: Option<Batch>,
        out: &mut Out,
    ) {
        // No vote follows a commit, so the ballot and the proposed dependencies are not kept.
        let vote = Vote {
            phase: Phase::Committed,
            dependencies,
            initial: None,
            ballot: Ballot::default(),
        };
        self.write(id, vote, batch, out);
        self.attempts.on_committed(id);
        if id.owner == self.config.me {
            // This only feeds the reported share of instances that took the fast path.
            self.own_commits += 1;
        }
    }

    /// Sends the commit of an instance, if this node has it.
    pub(super) fn send_commit(&self, to: Rank, id: Id, out: &mut Out) {
        if let Vote { phase: Phase::Committed, dependencies, .. } = self.instances.vote(id) {
            let is_nop = dependencies.is_none();
            let batch = if is_nop { None } else { self.instances.batch(id).cloned() };
            self.send(to, Body::Commit(id, dependencies, batch), out);
        }
    }

    /// Persists a vote. The commands of an instance are written only once.
    pub(super) fn write(&mut self, id: Id, vote: Vote, batch: Option<Batch>, out: &mut Out) {
        let is_batch_new = batch.is_some() && self.instances.batch(id).is_none();
        let new_batch = if is_batch_new { batch } else { None };
        if let Some(batch) = &new_batch {
            // The executor needs the footprint before the commit, to tell which instances and reads
            // must wait for this one.
            self.executor.add(id, batch.footprint);
        }
        let token = self.persist(Fact::Vote(id, vote, new_batch.clone()), out);
        self.instances.write(token, id, vote, new_batch);
    }
}
