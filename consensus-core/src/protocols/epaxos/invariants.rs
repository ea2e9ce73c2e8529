//! The safety properties of EPaxos, checked after every step of every test.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::{
    EPaxos, Message,
    instance::{Batch, Id, Phase, Value, Vector, Vote},
    message::{Body, Fact, Reply, Request},
};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        log::{Decided, Index},
        membership::{Membership, voters::NodeId},
        process::{Effect, Token},
        snapshots::Order,
    },
    protocols::sim_hooks::log::{Broken, Judge},
    state::replica::commuting_key,
};

/// Everything observed of a group so far.
#[derive(Clone, Debug, Default)]
pub struct Observer {
    membership: Membership,
    nodes: SortedMap<NodeId, Node>,
    committed: BTreeMap<Id, Option<Value>>,
    /// The instances that any node has dropped.
    dropped: Vector,
    recovered: BTreeSet<Id>,
    /// The commands of each key after each barrier.
    orders: BTreeMap<(Index, u64, usize), Option<Bytes>>,
    /// The barrier after each barrier, and how many commands each key had between them.
    barriers: BTreeMap<Index, (Option<Bytes>, SortedMap<u64, usize>)>,
}

#[derive(Clone, Debug, Default)]
struct Node {
    unsynced: VecDeque<(Token, Id, Vote, Option<Batch>)>,
    durable: BTreeMap<Id, Vote>,
    barrier: Index,
    /// How many commands each key has had since the barrier.
    counts: SortedMap<u64, usize>,
}

fn require(holds: bool, what: impl FnOnce() -> String) -> Result<(), Broken> {
    if holds { Ok(()) } else { Err(Broken { what: what(), evidence: Vec::new() }) }
}

impl Observer {
    fn on_durable(
        &mut self,
        node: NodeId,
        id: Id,
        vote: Vote,
        batch: Option<&Batch>,
    ) -> Result<(), Broken> {
        let former =
            self.nodes.entry(node).or_default().durable.insert(id, vote).unwrap_or_default();
        if vote.phase != Phase::Committed {
            self.recovered.extend((vote.ballot.round > 0).then_some(id));
            return require(former.phase <= vote.phase && former.ballot <= vote.ballot, || {
                format!("{node} takes back its vote on {id}")
            });
        }
        let value = vote.value(batch);
        if let Some(known) = self.committed.insert(id, value.clone()) {
            return require(known == value, || {
                format!("agreement: {node} commits another value for {id}")
            });
        }
        let Some(value) = value else { return Ok(()) };
        // After a validation, only a barrier may order it with a dropped instance.
        let exempt = if self.recovered.contains(&id) { self.dropped } else { Vector::default() };
        for (other, theirs) in
            value.dependencies.union(exempt).ends().flat_map(|it| self.committed.range(it.later()))
        {
            let is_ordered = *other == id
                || theirs.as_ref().is_none_or(|it| {
                    it.dependencies.covers(id)
                        || !it.batch.footprint.interferes(value.batch.footprint)
                });
            require(is_ordered, || {
                format!("visibility: {id} and {other} interfere, and neither depends on the other")
            })?;
        }
        Ok(())
    }

    fn on_executed(
        &mut self,
        node: NodeId,
        Decided { index, command, .. }: &Decided,
    ) -> Result<(), Broken> {
        let own = self.nodes.entry(node).or_default();
        let is_next = index.0 == own.barrier.0 + own.counts.values().sum::<usize>() as u64 + 1;
        let agrees = match command.as_deref().and_then(commuting_key) {
            Some(key) => {
                let count = own.counts.entry(key).or_default();
                *count += 1;
                self.orders.entry((own.barrier, key, *count)).or_insert_with(|| command.clone())
                    == command
            }
            None => {
                let found = (command.clone(), std::mem::take(&mut own.counts));
                *self
                    .barriers
                    .entry(std::mem::replace(&mut own.barrier, *index))
                    .or_insert_with(|| found.clone())
                    == found
            }
        };
        require(is_next && agrees, || {
            format!("execution: at {index}, {node} orders interfering commands differently")
        })
    }

    fn on_dropped(&mut self, node: NodeId, floor: Vector) -> Result<(), Broken> {
        for Id { owner, counter } in self.dropped.ends() {
            for id in (counter + 1..=floor.end(owner).counter).map(|counter| Id { owner, counter })
            {
                let has = |it| {
                    self.nodes
                        .get(&it)
                        .and_then(|it| it.durable.get(&id))
                        .is_some_and(|it| it.phase == Phase::Committed)
                };
                require(self.membership.reached_by_majority(has), || {
                    format!("{node} drops {id} before a quorum has its commit")
                })?;
            }
        }
        self.dropped = self.dropped.union(floor);
        Ok(())
    }
}

impl Judge<EPaxos> for Observer {
    fn recovered(&mut self, EPaxos(state): &EPaxos) -> Result<(), Broken> {
        let (node, instances) = (state.config.log.id, &state.instances);
        if self.membership.is_empty() {
            self.membership = state.config.log.membership.clone();
        }
        Judge::durable(self, node, state.durable)?;
        let own = self.nodes.entry(node).or_default();
        (own.unsynced, own.barrier, own.counts) =
            (VecDeque::new(), state.barrier.1, SortedMap::new());
        let is_kept = own
            .durable
            .iter()
            .all(|(id, vote)| instances.floor.covers(*id) || instances.vote(*id) == *vote);
        require(is_kept, || format!("{node} has lost a durable vote in its restart"))
    }

    fn stepped(
        &mut self,
        EPaxos(state): &EPaxos,
        effects: &[Effect<EPaxos>],
    ) -> Result<(), Broken> {
        let node = state.config.log.id;
        for effect in effects {
            let own = self.nodes.entry(node).or_default();
            if let Effect::Persist { token, record } = effect {
                match *record.0 {
                    Fact::Vote(id, vote, _) => own.unsynced.push_back((
                        *token,
                        id,
                        vote,
                        state.instances.batch(id).cloned(),
                    )),
                    Fact::Snapshot(_, floor) => self.on_dropped(node, floor)?,
                }
            } else if let Effect::Apply(entries) = effect {
                entries.iter().try_for_each(|it| self.on_executed(node, it))?;
            } else if let Effect::Snapshot(Order::Restore(snapshot)) = effect {
                (own.barrier, own.counts) = (snapshot.index, SortedMap::new());
            } else if let Effect::Snapshot(Order::Take(cut)) = effect {
                require(cut.index == own.barrier, || {
                    format!("{node} takes a snapshot between barriers")
                })?;
            }
        }
        Ok(())
    }

    fn leased(&mut self, _: NodeId, _: Time, _: Option<Time>) -> Result<(), Broken> {
        Ok(())
    }

    fn membership(&self) -> &Membership {
        &self.membership
    }

    fn pending(&self) -> Vec<Membership> {
        Vec::new()
    }

    fn durable(&mut self, node: NodeId, upto: Token) -> Result<(), Broken> {
        while let Some((_, id, vote, batch)) =
            self.nodes.entry(node).or_default().unsynced.pop_front_if(|it| it.0 <= upto)
        {
            self.on_durable(node, id, vote, batch.as_ref())?;
        }
        Ok(())
    }

    fn sent(&mut self, from: NodeId, _: NodeId, Message(body): &Message) -> Result<(), Broken> {
        let (id, ballot, phase) = match **body {
            Body::Request(id, ballot, Request::PreAccept(_))
            | Body::Reply(id, ballot, Reply::PreAccept(_)) => (id, ballot, Phase::PreAccepted),
            Body::Request(id, ballot, Request::Accept(_))
            | Body::Reply(id, ballot, Reply::Accept) => (id, ballot, Phase::Accepted(ballot)),
            Body::Request(id, ballot, _) | Body::Reply(id, ballot, _) => (id, ballot, Phase::Start),
            Body::Commit(id, ..) => (id, Default::default(), Phase::Committed),
            _ => return Ok(()),
        };
        let vote = self.nodes.get(&from).and_then(|it| it.durable.get(&id));
        let is_durable = vote.is_some_and(|it| {
            it.phase == Phase::Committed || it.ballot >= ballot && it.phase >= phase
        });
        require(is_durable, || format!("persist before promise: {from} sends {body} too early"))
    }
}
