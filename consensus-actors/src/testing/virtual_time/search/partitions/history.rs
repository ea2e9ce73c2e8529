//! What the callers of the keyspace have asked and seen, and the check that it has one serial order.

use std::collections::BTreeMap;

use consensus_core::Outcome;

use crate::testing::virtual_time::search::{
    model::Key,
    plan::Ending,
    serial_order::{Lists, SerialOrder},
};

#[derive(Default)]
pub(in super::super) struct History {
    last_id: u64,
    order: SerialOrder,
    lists: Lists,
    /// The tills that each operation changes, and what its caller knows.
    writes: BTreeMap<u64, (Vec<Key>, Outcome)>,
}

impl History {
    /// Returns the id of a new operation that changes these tills, if any.
    pub(super) fn begin(&mut self, tills: &[Key]) -> u64 {
        self.last_id += 1;
        self.order.begin(self.last_id);
        self.writes.insert(self.last_id, (tills.to_vec(), Outcome::Unknown));
        self.last_id
    }

    /// Notes the positions that an operation has got in its tills. A repeat must get the same.
    pub(super) fn wrote(&mut self, id: u64, positions: &[u64]) {
        let (tills, outcome) = self.writes.get_mut(&id).expect("the operation has begun");
        *outcome = Outcome::Applied;
        assert_eq!(tills.len(), positions.len(), "operation {id} has a reply for each till");
        for (till, position) in tills.clone().into_iter().zip(positions) {
            self.note(till, *position, id);
        }
        self.order.end(id, self.last_id);
    }

    pub(super) fn failed(&mut self, id: u64) {
        self.writes.get_mut(&id).expect("the operation has begun").1 = Outcome::NotApplied;
    }

    pub(super) fn read(&mut self, id: u64, tills: &[Key], lengths: &[u64]) {
        self.read_before(id, self.last_id, tills, lengths);
    }

    /// Notes a read that has taken effect before the operation after `last_begun` began.
    pub(super) fn read_before(&mut self, id: u64, last_begun: u64, tills: &[Key], lengths: &[u64]) {
        for (till, length) in tills.iter().zip(lengths) {
            self.order.read(id, *till, *length);
        }
        self.order.end(id, last_begun);
    }

    pub(super) fn last_id(&self) -> u64 {
        self.last_id
    }

    fn note(&mut self, till: Key, position: u64, id: u64) {
        let known = *self.lists.entry(till).or_default().entry(position).or_insert(id);
        assert_eq!(known, id, "two operations have the position {position} in {till:?}");
    }

    /// Checks the cluster that has ended. The next one may lack any of its operations.
    pub(in super::super) fn begin_new_cluster(&mut self, ending: Ending) {
        self.order.check(&self.lists);
        let mut writes = std::mem::take(&mut self.writes);
        // Disks of different ages may have only a part of a transaction.
        writes
            .retain(|_, (_, outcome)| ending == Ending::Restore || *outcome == Outcome::NotApplied);
        for (_, outcome) in writes.values_mut().filter(|(_, outcome)| *outcome == Outcome::Applied)
        {
            *outcome = Outcome::Unknown;
        }
        *self = Self { last_id: self.last_id, writes, ..Self::default() };
    }

    /// Checks all that callers have seen against the notes that the tills have in the end.
    pub(super) fn check(&mut self, notes: &BTreeMap<Key, Vec<u64>>) {
        for (till, ids) in notes {
            (1..).zip(ids).for_each(|(position, id)| self.note(*till, position, *id));
        }
        for (id, (tills, outcome)) in &self.writes {
            let count_in = |till| notes[till].iter().filter(|note| *note == id).count();
            let counts = Vec::from_iter(tills.iter().map(count_in));
            let is_in_all = |times| counts.iter().all(|count| *count == times);
            let is_right = match outcome {
                Outcome::Applied => is_in_all(1),
                Outcome::NotApplied => is_in_all(0),
                Outcome::Unknown => is_in_all(1) || is_in_all(0),
            };
            assert!(
                is_right,
                "operation {id} is {outcome:?}, and its tills have it {counts:?} times"
            );
        }
        self.order.check(&self.lists);
    }
}
