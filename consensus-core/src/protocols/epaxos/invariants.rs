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
    /// The command that the first node to get there has executed at each position.
    orders: BTreeMap<Position, Option<Bytes>>,
    /// What has followed the barrier at each index, on the first node that reached the next one.
    barriers: BTreeMap<Index, Interval>,
}

/// The position of a command among those with its key, counted from the last barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    barrier: Index,
    key: u64,
    number: usize,
}

/// What a node has executed from one barrier to the next.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Interval {
    /// How many commands each key has had.
    counts: SortedMap<u64, usize>,
    /// The command of the barrier at the end.
    closing_command: Option<Bytes>,
}

/// A vote whose record is not durable yet.
#[derive(Clone, Debug)]
struct UnsyncedVote {
    token: Token,
    id: Id,
    vote: Vote,
    batch: Option<Batch>,
}

#[derive(Clone, Debug, Default)]
struct Node {
    unsynced: VecDeque<UnsyncedVote>,
    durable: BTreeMap<Id, Vote>,
    barrier: Index,
    /// How many commands each key has had since the barrier.
    counts: SortedMap<u64, usize>,
}

fn require(holds: bool, what: impl FnOnce() -> String) -> Result<(), Broken> {
    if holds { Ok(()) } else { Err(Broken { what: what(), evidence: Vec::new() }) }
}

impl Observer {
    /// Checks a vote that has become durable: it takes back no earlier one, and a commit has the
    /// same value on all nodes.
    fn on_durable(
        &mut self,
        node: NodeId,
        id: Id,
        vote: Vote,
        batch: Option<&Batch>,
    ) -> Result<(), Broken> {
        let observed = self.nodes.entry(node).or_default();
        let former = observed.durable.insert(id, vote).unwrap_or_default();
        if vote.phase != Phase::Committed {
            if vote.ballot.round > 0 {
                // Only recoveries use later rounds. `check_visibility` is less strict with them.
                self.recovered.insert(id);
            }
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
        // This is the first commit of the instance. A Nop need not be ordered with any other.
        let Some(value) = value else { return Ok(()) };
        self.check_visibility(id, &value)
    }

    /// Checks that of a new commit and each earlier one that interferes, one depends on the other.
    ///
    /// Otherwise replicas could execute the two in different orders. Only the commits outside of
    /// the new one's dependencies need a look: if they interfere, they must depend on it.
    fn check_visibility(&self, id: Id, value: &Value) -> Result<(), Broken> {
        // A recovery validates against a snapshot's barrier in place of the dropped instances. So a
        // recovered instance may be ordered with those only through that barrier.
        let exempt = if self.recovered.contains(&id) { self.dropped } else { Vector::default() };
        let covered = value.dependencies.union(exempt);
        let uncovered = covered.ends().flat_map(|end| self.committed.range(end.later()));
        for (earlier, earlier_value) in uncovered {
            // A Nop interferes with nothing.
            let Some(Value { batch, dependencies }) = earlier_value else { continue };
            let interferes = *earlier != id && batch.footprint.interferes(value.batch.footprint);
            let is_ordered = !interferes || dependencies.covers(id);
            require(is_ordered, || {
                format!(
                    "visibility: {id} and {earlier} interfere, and neither depends on the other"
                )
            })?;
        }
        Ok(())
    }

    /// Checks that a node numbers its commands without gaps, executes those of each key in the same
    /// order as all other nodes, and has executed the same ones at each barrier.
    ///
    /// Commands of different keys commute, so nodes cannot be compared index by index. An entry
    /// without a key is a barrier. The first node to reach a position sets what all others must do.
    fn on_executed(
        &mut self,
        node: NodeId,
        Decided { index, command, .. }: &Decided,
    ) -> Result<(), Broken> {
        let observed = self.nodes.entry(node).or_default();
        let since_barrier = observed.counts.values().sum::<usize>() as u64;
        let is_next = index.0 == observed.barrier.0 + since_barrier + 1;
        let agrees = match command.as_deref().and_then(commuting_key) {
            Some(key) => {
                let count = observed.counts.entry(key).or_default();
                *count += 1;
                let position = Position { barrier: observed.barrier, key, number: *count };
                let expected = self.orders.entry(position).or_insert_with(|| command.clone());
                expected == command
            }
            None => {
                let counts = std::mem::take(&mut observed.counts);
                let interval = Interval { counts, closing_command: command.clone() };
                let expected =
                    self.barriers.entry(observed.barrier).or_insert_with(|| interval.clone());
                observed.barrier = *index;
                *expected == interval
            }
        };
        require(is_next && agrees, || {
            format!("execution: at {index}, {node} orders interfering commands differently")
        })
    }

    /// Checks that a quorum has a durable commit of each instance that is newly dropped.
    ///
    /// Otherwise a recovery could find a quorum that knows nothing of the commit, and choose
    /// another value. `floor` covers what `node` has dropped, and `dropped` what was checked
    /// before.
    fn on_dropped(&mut self, node: NodeId, floor: Vector) -> Result<(), Broken> {
        for Id { owner, counter: last_dropped } in self.dropped.ends() {
            for counter in last_dropped + 1..=floor.end(owner).counter {
                let id = Id { owner, counter };
                let has_commit = |voter| {
                    self.durable_vote(voter, id).is_some_and(|vote| vote.phase == Phase::Committed)
                };
                require(self.membership.reached_by_majority(has_commit), || {
                    format!("{node} drops {id} before a quorum has its commit")
                })?;
            }
        }
        self.dropped = self.dropped.union(floor);
        Ok(())
    }

    fn durable_vote(&self, node: NodeId, id: Id) -> Option<&Vote> {
        self.nodes.get(&node)?.durable.get(&id)
    }
}

impl Judge<EPaxos> for Observer {
    /// Checks that a restarted node still has each vote that was durable, unless it has dropped the
    /// instance. The observer's view of the node goes back to its snapshot, as its execution does.
    fn recovered(&mut self, EPaxos(state): &EPaxos) -> Result<(), Broken> {
        let node = state.config.log.id;
        let instances = &state.instances;
        if self.membership.is_empty() {
            self.membership = state.config.log.membership.clone();
        }
        // Records that survived the crash are durable, even if no sync was reported. The other
        // unsynced ones are lost.
        Judge::durable(self, node, state.durable)?;
        let observed = self.nodes.entry(node).or_default();
        observed.unsynced = VecDeque::new();
        observed.barrier = state.barrier.index;
        observed.counts = SortedMap::new();
        let is_kept = observed
            .durable
            .iter()
            .all(|(id, vote)| instances.floor.covers(*id) || instances.vote(*id) == *vote);
        require(is_kept, || format!("{node} has lost a durable vote in its restart"))
    }

    /// Checks the effects of a step: the dropping of instances, the order of execution, and that
    /// snapshots are taken at barriers. Votes are only queued, since a crash may still erase them;
    /// `durable` checks them after their sync.
    fn stepped(
        &mut self,
        EPaxos(state): &EPaxos,
        effects: &[Effect<EPaxos>],
    ) -> Result<(), Broken> {
        let node = state.config.log.id;
        for effect in effects {
            let observed = self.nodes.entry(node).or_default();
            if let Effect::Persist { token, record } = effect {
                match *record.0 {
                    Fact::Vote(id, vote, _) => {
                        let batch = state.instances.batch(id).cloned();
                        observed.unsynced.push_back(UnsyncedVote {
                            token: *token,
                            id,
                            vote,
                            batch,
                        });
                    }
                    Fact::Snapshot(_, floor) => self.on_dropped(node, floor)?,
                }
            } else if let Effect::Apply(entries) = effect {
                for entry in entries {
                    self.on_executed(node, entry)?;
                }
            } else if let Effect::Snapshot(Order::Restore(snapshot)) = effect {
                // The node continues from the barrier at which a peer took this snapshot.
                observed.barrier = snapshot.index;
                observed.counts = SortedMap::new();
            } else if let Effect::Snapshot(Order::Take(cut)) = effect {
                require(cut.index == observed.barrier, || {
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
        while let Some(UnsyncedVote { id, vote, batch, .. }) =
            self.nodes.entry(node).or_default().unsynced.pop_front_if(|vote| vote.token <= upto)
        {
            self.on_durable(node, id, vote, batch.as_ref())?;
        }
        Ok(())
    }

    /// Checks that the sender's durable vote has reached the ballot and the phase of its message.
    ///
    /// Otherwise a crash could make it forget a promise on which the receiver relies. A durable
    /// commit is final, and so backs any message about its instance.
    fn sent(&mut self, from: NodeId, _: NodeId, Message(body): &Message) -> Result<(), Broken> {
        let (id, ballot, phase) = match **body {
            Body::Request(id, ballot, Request::PreAccept(_))
            | Body::Reply(id, ballot, Reply::PreAccept(_)) => (id, ballot, Phase::PreAccepted),
            Body::Request(id, ballot, Request::Accept(_))
            | Body::Reply(id, ballot, Reply::Accept) => (id, ballot, Phase::Accepted(ballot)),
            // The other requests and replies promise only the ballot, so any phase will do.
            Body::Request(id, ballot, _) | Body::Reply(id, ballot, _) => (id, ballot, Phase::Start),
            Body::Commit(id, ..) => (id, Default::default(), Phase::Committed),
            _ => return Ok(()),
        };
        let is_durable = self.durable_vote(from, id).is_some_and(|vote| {
            vote.phase == Phase::Committed || (vote.ballot >= ballot && vote.phase >= phase)
        });
        require(is_durable, || format!("persist before promise: {from} sends {body} too early"))
    }
}
