//! The safety properties of EPaxos, checked after every step of every test.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use super::{
    EPaxos, Message, State,
    epochs::Epoch,
    instance::{Batch, Id, Phase, Value, Vector, Vote},
    message::{Body, Fact, Reply, Request},
};
use crate::{
    base::{sorted::SortedMap, time::Time},
    contract::{
        log::{Decided, Index},
        membership::{
            Membership,
            voters::{Members, NodeId},
        },
        process::{Effect, Token},
        snapshots::Order,
    },
    protocols::sim_hooks::log::{Broken, Judge},
    state::replica::commuting_key,
};

/// Everything observed of a group so far.
#[derive(Clone, Debug, Default)]
pub struct Observer {
    /// The members of the latest epoch.
    membership: Membership,
    nodes: SortedMap<NodeId, Node>,
    epochs: BTreeMap<u64, EpochHistory>,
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

/// Everything observed of one epoch.
#[derive(Clone, Debug, Default)]
struct EpochHistory {
    voters: Members,
    /// The durable votes of each node.
    votes: SortedMap<NodeId, BTreeMap<Id, Vote>>,
    committed: BTreeMap<Id, Option<Value>>,
    /// The instances that any node has dropped.
    dropped: Vector,
    recovered: BTreeSet<Id>,
    /// The next members of all changes that a node has begun.
    requested: Vec<Membership>,
    /// The last index, and the next members.
    stop: Option<(Index, Membership)>,
}

/// A record that is not durable yet. A vote has its commands, even if its record does not.
#[derive(Clone, Debug)]
struct UnsyncedFact {
    token: Token,
    epoch: u64,
    fact: Fact,
}

#[derive(Clone, Debug, Default)]
struct Node {
    unsynced: VecDeque<UnsyncedFact>,
    /// The epoch of the node's last durable record.
    durable_epoch: u64,
    /// The index of the latest snapshot that it has had in a durable record.
    durable_snapshot: Index,
    barrier: Index,
    /// How many commands each key has had since the barrier.
    counts: SortedMap<u64, usize>,
}

fn require(holds: bool, what: impl FnOnce() -> String) -> Result<(), Broken> {
    if holds { Ok(()) } else { Err(Broken { what: what(), evidence: Vec::new() }) }
}

impl EpochHistory {
    /// Checks a vote that has become durable: it takes back no earlier one, and a commit has the
    /// same value on all nodes.
    fn on_durable(
        &mut self,
        node: NodeId,
        id: Id,
        vote: Vote,
        batch: Option<&Batch>,
    ) -> Result<(), Broken> {
        let former = self.votes.entry(node).or_default().insert(id, vote).unwrap_or_default();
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

    /// Checks that a quorum has a durable commit of each instance that is newly dropped.
    ///
    /// Otherwise a recovery could find a quorum that knows nothing of the commit, and choose
    /// another value. `floor` covers what `node` has dropped, and `dropped` what was checked
    /// before.
    fn on_dropped(&mut self, node: NodeId, floor: Vector) -> Result<(), Broken> {
        for Id { owner, counter: last_dropped } in self.dropped.ends() {
            for counter in last_dropped + 1..=floor.end(owner).counter {
                let id = Id { owner, counter };
                let has_commit = |voter: &NodeId| {
                    self.durable_vote(*voter, id).is_some_and(|vote| vote.phase == Phase::Committed)
                };
                require(
                    self.voters.voters().filter(has_commit).count() >= self.voters.majority(),
                    || format!("{node} drops {id} before a quorum has its commit"),
                )?;
            }
        }
        self.dropped = self.dropped.union(floor);
        Ok(())
    }

    fn durable_vote(&self, node: NodeId, id: Id) -> Option<&Vote> {
        self.votes.get(&node)?.get(&id)
    }
}

impl Observer {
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

    /// Checks that all replicas of an epoch stop at the same point, and notes requested changes.
    fn check_stop(&mut self, state: &State) -> Result<(), Broken> {
        let node = state.config.log.id;
        let history = self.epochs.entry(state.config.epoch.number).or_default();
        if let Some(change) = &state.changes.own
            && !history.requested.contains(&change.next_members)
        {
            history.requested.push(change.next_members.clone());
        }
        let Some(next_members) = &state.next_members else { return Ok(()) };
        let (index, members) =
            history.stop.get_or_insert_with(|| (state.index, next_members.clone()));
        require(*index == state.index && members == next_members, || {
            format!("stop: {node} ends its epoch at another index, or with other next members")
        })
    }

    /// Checks that an epoch follows the stop of the previous one, and that its first state is on a
    /// majority: of the previous voters at the switch, and of its own ones after the joint phase.
    fn check_epoch(&mut self, node: NodeId, epoch: &Epoch) -> Result<(), Broken> {
        let Some(previous) = epoch.number.checked_sub(1) else { return Ok(()) };
        let previous = &*self.epochs.entry(previous).or_default();
        let voters = epoch.members.voters();
        let follows_stop = previous
            .stop
            .as_ref()
            .is_some_and(|(index, members)| *index == epoch.start && members.voters() == voters);
        require(follows_stop, || format!("switch: {node} is in {epoch}, which no stop has named"))?;

        let keepers = if epoch.members.is_joint() { &previous.voters } else { voters };
        let has_state = |voter: &NodeId| {
            self.nodes.get(voter).is_some_and(|voter| voter.durable_snapshot >= epoch.start)
        };
        require(keepers.voters().filter(has_state).count() >= keepers.majority(), || {
            format!("switch: {node} is in {epoch} before a majority has its first state")
        })?;

        let is_new = !self.epochs.contains_key(&epoch.number);
        let is_latest = !self.epochs.contains_key(&(epoch.number + 1));
        if is_new {
            self.epochs.entry(epoch.number).or_default().voters = voters.clone();
        }
        if is_new || (is_latest && !epoch.members.is_joint()) {
            self.membership = epoch.members.clone();
        }
        Ok(())
    }

    /// Queues a record until it is durable. A step that switches writes no vote before that, so
    /// a vote belongs to the epoch of `state`.
    fn on_written(&mut self, state: &State, token: Token, mut fact: Fact) -> Result<(), Broken> {
        let node = state.config.log.id;
        let mut epoch = state.config.epoch.number;
        if let Fact::SnapshotInEpoch(named, ..) = &fact {
            epoch = named.number;
        }
        match &mut fact {
            Fact::Vote(id, _, batch) => *batch = state.instances.batch(*id).cloned(),
            Fact::Snapshot(_, floor) | Fact::SnapshotInEpoch(_, _, floor) => {
                self.epochs.entry(epoch).or_default().on_dropped(node, *floor)?;
            }
            Fact::Switch(..) => {}
        }
        self.nodes.entry(node).or_default().unsynced.push_back(UnsyncedFact { token, epoch, fact });
        Ok(())
    }
}

impl Judge<EPaxos> for Observer {
    /// Checks that a restarted node still has each vote that was durable, unless it has dropped the
    /// instance. The observer's view of the node goes back to its snapshot, as its execution does.
    fn recovered(&mut self, EPaxos(state): &EPaxos) -> Result<(), Broken> {
        let node = state.config.log.id;
        let instances = &state.instances;
        if self.membership.is_empty() {
            self.membership = state.config.members().clone();
            self.epochs.entry(0).or_default().voters = self.membership.voters().clone();
        }
        // Records that survived the crash are durable, even if no sync was reported. The other
        // unsynced ones are lost.
        Judge::durable(self, node, state.durable)?;
        let observed = self.nodes.entry(node).or_default();
        observed.unsynced = VecDeque::new();
        observed.barrier = state.barrier.index;
        observed.counts = SortedMap::new();
        let epoch = state.config.epoch.number;
        require(epoch >= observed.durable_epoch, || {
            format!("{node} has returned to an earlier epoch in its restart")
        })?;
        let votes = self.epochs.entry(epoch).or_default().votes.entry(node).or_default();
        let is_kept = votes
            .iter()
            .all(|(id, vote)| instances.floor.covers(*id) || instances.vote(*id) == *vote);
        require(is_kept, || format!("{node} has lost a durable vote in its restart"))
    }

    /// Checks the effects of a step: the dropping of instances, the order of execution, and that
    /// snapshots are taken at barriers. Records are only queued, since a crash may still erase them;
    /// `durable` checks them after their sync.
    fn stepped(
        &mut self,
        EPaxos(state): &EPaxos,
        effects: &[Effect<EPaxos>],
    ) -> Result<(), Broken> {
        let node = state.config.log.id;
        self.check_epoch(node, &state.config.epoch)?;
        self.check_stop(state)?;
        for effect in effects {
            let observed = self.nodes.entry(node).or_default();
            if let Effect::Persist { token, record } = effect {
                self.on_written(state, *token, Fact::clone(&record.0))?;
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
        let latest = self.epochs.values().next_back();
        latest.map(|history| history.requested.clone()).unwrap_or_default()
    }

    fn durable(&mut self, node: NodeId, upto: Token) -> Result<(), Broken> {
        let observed = self.nodes.entry(node).or_default();
        while let Some(UnsyncedFact { epoch, fact, .. }) =
            observed.unsynced.pop_front_if(|record| record.token <= upto)
        {
            observed.durable_epoch = epoch;
            match fact {
                Fact::Vote(id, vote, batch) => {
                    let history = self.epochs.entry(epoch).or_default();
                    history.on_durable(node, id, vote, batch.as_ref())?;
                }
                Fact::Snapshot(base, _)
                | Fact::SnapshotInEpoch(_, base, _)
                | Fact::Switch(_, base) => {
                    observed.durable_snapshot = observed.durable_snapshot.max(base.index);
                }
            }
        }
        Ok(())
    }

    /// Checks that the sender's durable vote has reached the ballot and the phase of its message.
    ///
    /// Otherwise a crash could make it forget a promise on which the receiver relies. A durable
    /// commit is final, and so backs any message about its instance.
    fn sent(&mut self, from: NodeId, _: NodeId, message: &Message) -> Result<(), Broken> {
        let Message { epoch, body } = message;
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
        let history = self.epochs.entry(*epoch).or_default();
        let is_durable = history.durable_vote(from, id).is_some_and(|vote| {
            vote.phase == Phase::Committed || (vote.ballot >= ballot && vote.phase >= phase)
        });
        require(is_durable, || format!("persist before promise: {from} sends {body} too early"))
    }
}
