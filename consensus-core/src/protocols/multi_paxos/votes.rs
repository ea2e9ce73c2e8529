//! The values that an acceptor has accepted, slot by slot, in memory.

use std::{collections::VecDeque, ops::Range};

use crate::{
    base::deferred_drop::DeferredDrop,
    contract::log::Index,
    protocols::multi_paxos::{
        ballot::Ballot,
        message::{Value, Vote},
        values::Values,
    },
};

/// Values of consecutive slots that were accepted together: a batch, or the part of it that is
/// still valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) ballot: Ballot,
    /// The slot of the first value.
    pub(super) first: Index,
    batch: Values,
    /// The part of the batch that is still valid; never empty.
    part: Range<usize>,
}

impl Run {
    fn new(ballot: Ballot, first: Index, batch: Values) -> Self {
        let part = 0..batch.len();
        Self { ballot, first, batch, part }
    }

    /// Returns the last slot.
    pub(super) fn last(&self) -> Index {
        Index(self.first.0 + (self.part.len() as u64 - 1))
    }

    /// Returns the values.
    pub(super) fn values(&self) -> &[Value] {
        self.batch.get(self.part.clone()).unwrap_or_default()
    }

    /// Returns the values of the slots after `after`.
    pub(super) fn values_after(&self, after: Index) -> &[Value] {
        let known = (after.0 + 1).saturating_sub(self.first.0);
        let known = usize::try_from(known).unwrap_or(usize::MAX);
        self.values().get(known..).unwrap_or_default()
    }

    /// Returns the values as a batch to send. Nothing is copied if the whole batch is valid.
    pub(super) fn batch(&self) -> Values {
        if self.part.len() == self.batch.len() {
            Values::clone(&self.batch)
        } else {
            self.values().into()
        }
    }

    /// Returns the part up to slot `upto`, unless it is empty.
    fn until(&self, upto: Index) -> Option<Self> {
        let count = (upto.0 + 1).checked_sub(self.first.0)?;
        let end = self.part.end.min(self.part.start + usize::try_from(count).ok()?);
        let part = self.part.start..end;
        (!part.is_empty()).then(|| Self { part, ..self.clone() })
    }

    /// Returns the part after slot `after`, unless it is empty.
    pub(super) fn after_slot(mut self, after: Index) -> Option<Self> {
        let dropped = usize::try_from((after.0 + 1).saturating_sub(self.first.0)).ok()?;
        let start = self.part.start.checked_add(dropped)?;
        self.part.start = start.min(self.part.end);
        self.first = self.first.max(after.next());
        (!self.part.is_empty()).then_some(self)
    }
}

/// How many runs at the end are checked one by one before a binary search.
const LINEAR_SEARCH_MAX: usize = 4;

/// The value accepted last in each slot after `base`. Slots may be missing.
#[derive(Clone, Debug, Default)]
pub(super) struct Votes {
    base: Index,
    /// Sorted by slot, without overlaps.
    runs: VecDeque<Run>,
    discarded: DeferredDrop<Run>,
}

impl Votes {
    /// Returns the last slot that was discarded.
    pub(super) fn base(&self) -> Index {
        self.base
    }

    /// Returns the last slot in which a value was accepted or discarded.
    pub(super) fn last(&self) -> Index {
        self.runs.back().map_or(self.base, Run::last)
    }

    /// Returns the ballot in which the last value of a slot was accepted.
    pub(super) fn ballot(&self, slot: Index) -> Option<Ballot> {
        self.at(slot).map(|run| run.ballot)
    }

    /// Returns the position of the first run that ends at `slot` or later.
    fn position(&self, slot: Index) -> usize {
        // Most lookups are near the end, and there may be 100,000 runs.
        let ends_before = |at: usize| self.runs.get(at).is_some_and(|run| run.last() < slot);
        for at in (self.runs.len().saturating_sub(LINEAR_SEARCH_MAX)..self.runs.len()).rev() {
            if ends_before(at) {
                return at + 1;
            }
        }
        self.runs.partition_point(|run| run.last() < slot)
    }

    /// Returns whether all these slots were accepted in this ballot. Discarded slots count as
    /// accepted.
    pub(super) fn has(&self, ballot: Ballot, first: Index, last: Index) -> bool {
        let mut slot = first.max(self.base.next());
        if slot.max(last) > self.last() {
            return slot > last;
        }
        for run in self.runs.range(self.position(slot)..) {
            if slot > last {
                return true;
            }
            if run.first > slot || run.ballot != ballot {
                return false;
            }
            slot = run.last().next();
        }
        slot > last
    }

    /// Accepts a batch. It replaces earlier values in its slots.
    pub(super) fn accept(&mut self, ballot: Ballot, first: Index, batch: Values) {
        if batch.is_empty() {
            return;
        }
        self.discarded.on_insert(1);
        let run = Run::new(ballot, first, batch);
        if first > self.last() {
            return self.runs.push_back(run);
        }
        let Some(run) = run.after_slot(self.base) else { return };
        let from = self.position(run.first);
        let upto = self.runs.partition_point(|old| old.first <= run.last());
        let (left, right) = {
            let left = self.runs.get(from).and_then(|old| old.until(run.first.previous()));
            let last = upto.checked_sub(1).and_then(|at| self.runs.get(at));
            (left, last.and_then(|old| old.clone().after_slot(run.last())))
        };
        let left = left.filter(|left| left.first < run.first);
        let after = self.runs.split_off(upto.max(from));
        self.runs.truncate(from);
        self.runs.extend(left.into_iter().chain([run]).chain(right).chain(after));
    }

    /// Discards all slots up to `upto`.
    pub(super) fn forget(&mut self, upto: Index) {
        self.base = self.base.max(upto);
        let gone = self.runs.partition_point(|run| run.last() <= upto);
        // Moves the smaller part.
        self.discarded.add(if gone <= self.runs.len() / 2 {
            self.runs.drain(..gone).collect()
        } else {
            // Keeps the capacity, since about as many runs will follow.
            let mut kept = VecDeque::with_capacity(self.runs.len());
            kept.extend(self.runs.drain(gone..));
            std::mem::replace(&mut self.runs, kept)
        });
        if let Some(first) = self.runs.front_mut()
            && let Some(rest) = first.clone().after_slot(upto)
        {
            *first = rest;
        }
    }

    /// Frees a part of the discarded runs.
    pub(super) fn on_tick(&mut self) {
        self.discarded.on_tick();
    }

    /// Returns what was accepted from slot `first` on.
    pub(super) fn from(&self, first: Index) -> impl Iterator<Item = Run> + '_ {
        let runs = self.runs.range(self.position(first)..);
        runs.filter_map(move |run| run.clone().after_slot(first.previous()))
    }

    /// Returns the run that contains a slot.
    pub(super) fn at(&self, slot: Index) -> Option<&Run> {
        self.runs.get(self.position(slot)).filter(|run| run.first <= slot)
    }

    /// Returns the votes from slot `first` on that fit into `bytes_max`, but at least one. The
    /// second value is the last slot that they cover.
    pub(super) fn page(&self, first: Index, bytes_max: usize) -> (Vec<Vote>, Index) {
        let mut votes = Vec::new();
        let mut bytes = 0;
        for run in self.from(first) {
            for (slot, value) in (run.first.0..).map(Index).zip(run.values()) {
                if bytes >= bytes_max {
                    return (votes, slot.previous());
                }
                // An empty command takes space, too.
                bytes += value.size() + 32;
                votes.push(Vote { slot, ballot: run.ballot, value: value.clone() });
            }
        }
        (votes, self.last().max(first.previous()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use rand_chacha::{
        ChaCha8Rng,
        rand_core::{Rng, SeedableRng},
    };

    use super::*;
    use crate::{contract::membership::voters::NodeId, protocols::single_decree::paxos::Round};

    fn ballot(round: u64) -> Ballot {
        Ballot {
            era: Index::ZERO,
            round: Round(round),
            node: NodeId::new(1).expect("it is positive"),
        }
    }

    fn batch(seed: u64, length: u64) -> Values {
        let value = |n: u64| Value::Command(Bytes::from(format!("{seed}-{n}")));
        (0..length).map(value).collect()
    }

    // Goal: whatever overlaps, in each slot the last that was accepted is there, and what was let
    // go is not.
    // Method: 200 random runs beside a map of slots.
    #[test]
    fn the_last_vote_of_each_slot_counts() {
        for seed in 0..200 {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let mut below = |limit: u64| random.next_u64() % limit;
            let mut votes = Votes::default();
            let mut map = BTreeMap::new();
            for round in 1..40 {
                let first = Index(1 + below(40));
                let values = batch(round, below(9));
                for (slot, value) in (first.0..).zip(values.iter()) {
                    if Index(slot) > votes.base() {
                        map.insert(Index(slot), (ballot(round), value.clone()));
                    }
                }
                votes.accept(ballot(round), first, values);
                if below(6) == 0 {
                    let upto = Index(below(20));
                    votes.forget(upto);
                    map.retain(|slot, _| *slot > upto);
                }
                let start = Index(1 + below(30));
                let (page, upto) = votes.page(start, 33 * 5);
                let read = page.iter().map(|vote| (vote.slot, (vote.ballot, vote.value.clone())));
                let known = map.range(start..=upto.max(start.previous().max(start)));
                let known = known.filter(|(slot, _)| **slot <= upto);
                let known: Vec<_> = known.map(|(slot, vote)| (*slot, vote.clone())).collect();
                assert_eq!(read.collect::<Vec<_>>(), known, "seed {seed}");
                assert!(page.len() <= 6 && (upto < votes.last() || page.len() <= 6));
            }
            for slot in (1..60).map(Index) {
                assert_eq!(votes.ballot(slot), map.get(&slot).map(|(ballot, _)| *ballot));
            }
            let last = map.last_key_value().map_or_else(|| votes.base(), |(slot, _)| *slot);
            assert_eq!(votes.last(), last.max(votes.base()));
        }
    }

    // Goal: a repeated batch is recognized, but not one with a slot that was not accepted.
    #[test]
    fn a_repeated_batch_is_known() {
        let mut votes = Votes::default();
        votes.accept(ballot(2), Index(3), batch(0, 4));
        votes.accept(ballot(2), Index(7), batch(1, 2));
        assert!(votes.has(ballot(2), Index(4), Index(8)));
        assert!(!votes.has(ballot(2), Index(2), Index(4)));
        assert!(!votes.has(ballot(2), Index(8), Index(9)));
        assert!(!votes.has(ballot(1), Index(4), Index(5)));
        votes.forget(Index(5));
        assert!(votes.has(ballot(2), Index(1), Index(6)), "discarded slots count as accepted");
    }
}
