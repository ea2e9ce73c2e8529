//! Instances, their dependencies, and a replica's table of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::RangeInclusive,
    sync::Arc,
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::VOTERS_MAX;
use crate::contract::{membership::Membership, process::Token};

/// A voter's position among the voters of its epoch, from 0. Outgoing members follow the voters.
pub(super) type Rank = u8;

/// The id of an instance. Each owner counts from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Id {
    pub(super) owner: Rank,
    pub(super) counter: u64,
}

impl Id {
    pub(super) const FIRST: Self = Self { owner: 0, counter: 0 };
    pub(super) const LAST: Self = Self { owner: Rank::MAX, counter: u64::MAX };

    pub(super) fn next(self) -> Self {
        Self { counter: self.counter + 1, ..self }
    }

    /// Returns the ids of this owner up to this one.
    pub(super) fn and_earlier(self) -> RangeInclusive<Self> {
        Self { counter: 0, ..self }..=self
    }

    /// Returns the ids of this owner after this one.
    pub(super) fn later(self) -> RangeInclusive<Self> {
        self.next()..=Self { counter: u64::MAX, ..self }
    }
}

/// A counter for each owner, which covers its instances up to there. As dependencies, it stands for
/// all covered instances that interfere.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Vector([u64; VOTERS_MAX]);

impl Vector {
    /// Returns the last covered id of an owner.
    pub(super) fn end(&self, owner: Rank) -> Id {
        Id { owner, counter: self.0.get(usize::from(owner)).copied().unwrap_or_default() }
    }

    /// Returns the last covered id of each owner. Its counter is 0 if none is covered.
    pub(super) fn ends(self) -> impl Iterator<Item = Id> {
        (0..).zip(self.0).map(|(owner, counter)| Id { owner, counter })
    }

    pub(super) fn covers(&self, id: Id) -> bool {
        id <= self.end(id.owner)
    }

    pub(super) fn covers_all(&self, other: Self) -> bool {
        other.ends().all(|end| self.covers(end))
    }

    /// Covers `id`, and with it all earlier ids of its owner.
    pub(super) fn add(&mut self, id: Id) {
        if let Some(counter) = self.0.get_mut(usize::from(id.owner)) {
            *counter = id.counter.max(*counter);
        }
    }

    pub(super) fn union(mut self, other: Self) -> Self {
        for end in other.ends() {
            self.add(end);
        }
        self
    }

    pub(super) fn intersection(self, other: Self) -> Self {
        Self(std::array::from_fn(|position| {
            let owner = position as Rank;
            self.end(owner).min(other.end(owner)).counter
        }))
    }
}

/// A set of ids with few gaps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct IdSet {
    /// The ids before the first gap of each owner.
    pub(super) prefix: Vector,
    rest: BTreeSet<Id>,
}

impl IdSet {
    pub(super) fn contains(&self, id: Id) -> bool {
        self.prefix.covers(id) || self.rest.contains(&id)
    }

    pub(super) fn insert(&mut self, id: Id) {
        if id == self.prefix.end(id.owner).next() {
            self.prefix.add(id);
            self.close_gap(id.owner);
        } else if !self.prefix.covers(id) {
            self.rest.insert(id);
        }
    }

    /// Inserts all ids that the vector covers. Ids that no longer follow a gap move into the
    /// prefix, so that `rest` stays small.
    pub(super) fn insert_all(&mut self, covered: Vector) {
        if !self.prefix.covers_all(covered) {
            self.prefix = self.prefix.union(covered);
            self.rest.retain(|id| !covered.covers(*id));
            for end in covered.ends() {
                self.close_gap(end.owner);
            }
        }
    }

    /// Moves the ids that directly follow the owner's prefix from `rest` into the prefix.
    fn close_gap(&mut self, owner: Rank) {
        while let Some(next) = self.rest.take(&self.prefix.end(owner).next()) {
            self.prefix.add(next);
        }
    }

    /// Returns the highest id of each owner.
    pub(super) fn highest(&self) -> Vector {
        let mut highest = self.prefix;
        for id in &self.rest {
            highest.add(*id);
        }
        highest
    }
}

/// The part of the state that commands use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Footprint {
    /// The state with this hash of its key.
    Key(u64),
    /// All of it. The commands are barriers.
    All,
}

impl Footprint {
    pub(super) fn interferes(self, other: Self) -> bool {
        self == other || self == Self::All || other == Self::All
    }
}

impl From<Option<u64>> for Footprint {
    fn from(key: Option<u64>) -> Self {
        key.map_or(Self::All, Self::Key)
    }
}

/// The commands of an instance. A barrier may have none.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Batch {
    pub(super) footprint: Footprint,
    pub(super) commands: Arc<[Bytes]>,
    /// Makes a barrier the stop of its epoch. A release without epochs cannot decode such a batch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) next_members: Option<Membership>,
}

impl Batch {
    pub(super) fn bytes(&self) -> usize {
        self.commands.iter().map(Bytes::len).sum()
    }
}

/// Commands with their dependencies. Where it is optional, `None` is the paper's Nop.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Value {
    pub(super) batch: Batch,
    pub(super) dependencies: Vector,
}

/// A ballot of one instance. The default is the owner's first one.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(super) struct Ballot {
    pub(super) round: u32,
    pub(super) node: Rank,
}

#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(super) enum Phase {
    #[default]
    Start,
    PreAccepted,
    Accepted(Ballot),
    Committed,
}

/// What a replica has promised for an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Vote {
    /// The highest ballot that the replica has joined.
    pub(super) ballot: Ballot,
    pub(super) phase: Phase,
    /// `None` for a Nop, and at the start.
    pub(super) dependencies: Option<Vector>,
    /// The dependencies that the owner has proposed.
    pub(super) initial: Option<Vector>,
}

impl Vote {
    /// Returns the value of this vote with the instance's commands, or `None` for a Nop or no vote.
    pub(super) fn value(&self, batch: Option<&Batch>) -> Option<Value> {
        Some(Value { batch: batch?.clone(), dependencies: self.dependencies? })
    }
}

#[derive(Clone, Debug)]
pub(super) struct Slot {
    pub(super) vote: Vote,
    /// The owner's commands, once they are known.
    pub(super) batch: Option<Batch>,
    /// The first record of the instance.
    pub(super) token: Token,
}

/// The instances that a replica knows.
#[derive(Clone, Debug, Default)]
pub(super) struct Instances {
    pub(super) slots: BTreeMap<Id, Slot>,
    /// The instances that were dropped.
    pub(super) floor: Vector,
    /// The instances that are committed here, or dropped.
    pub(super) committed: IdSet,
    /// The highest ids that any message has named.
    pub(super) highest: Vector,
    /// The latest instances with each footprint.
    latest: BTreeMap<Footprint, Vector>,
    /// The latest instances with any footprint.
    latest_of_all: Vector,
}

impl Instances {
    pub(super) fn vote(&self, id: Id) -> Vote {
        self.slots.get(&id).map(|slot| slot.vote).unwrap_or_default()
    }

    pub(super) fn batch(&self, id: Id) -> Option<&Batch> {
        self.slots.get(&id)?.batch.as_ref()
    }

    /// Returns the known instances that interfere with a footprint, without the dropped ones.
    pub(super) fn interfering(&self, footprint: Footprint) -> Vector {
        let latest = |footprint| self.latest.get(&footprint).copied().unwrap_or_default();
        match footprint {
            Footprint::All => self.latest_of_all,
            Footprint::Key(_) => latest(footprint).union(latest(Footprint::All)),
        }
    }

    /// Stores the vote of the record `token`, and the instance's commands if that record has them.
    ///
    /// It also indexes the instance by its footprint, so that later proposals and reads find it
    /// among those that interfere with them.
    pub(super) fn write(&mut self, token: Token, id: Id, vote: Vote, batch: Option<Batch>) {
        // A slot keeps the token of its first record, since the journal is needed from there on.
        let slot = self.slots.entry(id).or_insert(Slot { vote, batch: None, token });
        slot.vote = vote;
        if let Some(batch) = batch {
            self.latest.entry(batch.footprint).or_default().add(id);
            self.latest_of_all.add(id);
            slot.batch = Some(batch);
        }
        if vote.phase == Phase::Committed {
            self.committed.insert(id);
        }
        // A dependency may be an instance that this node has not seen, and may have to recover.
        self.highest.add(id);
        self.highest = self.highest.union(vote.dependencies.unwrap_or_default());
    }

    /// Forgets the covered instances. They count as committed from now on.
    pub(super) fn drop_all(&mut self, covered: Vector) {
        self.floor = self.floor.union(covered);
        self.slots.retain(|id, _| !covered.covers(*id));
        self.latest.retain(|_, latest| !covered.covers_all(*latest));
        self.committed.insert_all(covered);
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", u16::from(self.owner) + 1, self.counter)
    }
}

impl fmt::Display for Vector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ends = self.ends().filter(|end| end.counter > 0).map(|end| end.to_string());
        write!(f, "[{}]", Vec::from_iter(ends).join(" "))
    }
}
