//! Dots, which name changes, and the sets of dots that records and replicas have seen.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::base::clocks::VectorClock;

/// The identity under which a node writes, from one start to its end. The host draws it at random.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Writer(pub u64);

/// The name of a change: its writer, and a number that grows with each change to any key.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Dot {
    pub(crate) writer: Writer,
    pub(crate) number: u64,
}

impl Dot {
    /// Moves on to the writer's next dot, and returns it.
    pub(crate) fn advance(&mut self) -> Self {
        self.number += 1;
        *self
    }
}

/// The highest number that was seen of each writer.
pub(crate) type VersionVector = VectorClock<Writer>;

/// The closed writers, each with the round in which it was closed.
pub(crate) type ClosedWriters = BTreeMap<Writer, u64>;

/// The dots that a record has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Context {
    pub(crate) vector: VersionVector,
    /// All dots of writers that were closed up to this round are seen, too.
    pub(crate) folded: u64,
}

impl Context {
    pub(crate) fn covers(&self, dot: Dot, closed: &ClosedWriters) -> bool {
        dot.number <= self.vector.get(&dot.writer)
            || closed.get(&dot.writer).is_some_and(|round| *round <= self.folded)
    }

    pub(crate) fn includes(&self, other: &Self, closed: &ClosedWriters) -> bool {
        self.folded >= other.folded && other.dots().all(|dot| self.covers(dot, closed))
    }

    pub(crate) fn add(&mut self, dot: Dot) {
        self.vector.raise(dot.writer, dot.number);
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.vector.merge(&other.vector);
        self.folded = self.folded.max(other.folded);
    }

    /// Returns the last dot of each writer that is not folded.
    pub(crate) fn dots(&self) -> impl Iterator<Item = Dot> {
        self.vector.iter().map(|(writer, number)| Dot { writer: *writer, number })
    }

    /// Adds the part of `other` that `known` covers. `known` has dots that every record of this
    /// replica has seen, such as the stable ones.
    pub(crate) fn add_covered(&mut self, other: &Self, known: &Self, closed: &ClosedWriters) {
        self.folded = self.folded.max(other.folded.min(known.folded));
        for Dot { writer, number } in other.dots() {
            match closed.get(&writer).filter(|round| **round <= known.folded) {
                Some(round) => self.folded = self.folded.max(*round),
                None => self.vector.raise(writer, number.min(known.vector.get(&writer))),
            }
        }
    }

    /// Replaces the writers that were closed up to the round `upto` by one number.
    pub(crate) fn fold(&mut self, upto: u64, closed: &ClosedWriters) {
        let Self { vector, folded } = self;
        let upto = upto.max(*folded);
        vector.retain(|writer| {
            let round = closed.get(writer).filter(|round| **round <= upto);
            *folded = round.map_or(*folded, |round| *round.max(folded));
            round.is_none()
        });
    }
}
