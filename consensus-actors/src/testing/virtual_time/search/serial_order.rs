//! Checks that all operations have taken effect one at a time, in an order that agrees with true
//! time (strict serializability).
//!
//! The list of a key orders the operations that have changed it, and a read comes after the notes
//! that it has seen and before the others. An operation also comes before all that began after its
//! end. The operations have one order if these rules form no cycle.

use std::collections::{BTreeMap, BTreeSet};

use super::model::Key;

/// The note at each position of each key, as far as it is known.
pub(super) type Lists = BTreeMap<Key, BTreeMap<u64, u64>>;

/// The operations of one cluster. Their ids rise in the order in which they begin.
#[derive(Default)]
pub(super) struct SerialOrder {
    begun: BTreeSet<u64>,
    /// For each operation that has ended, the highest id at that moment.
    ended: BTreeMap<u64, u64>,
    reads: Vec<Read>,
}

struct Read {
    id: u64,
    key: Key,
    length: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Operation(u64),
    /// A note that no caller of this cluster has made, such as that of a timer, with its position.
    Note(Key, u64),
    /// The moment at which the operation with this id began.
    Start(u64),
}

/// For each event, those that must come before it.
type Predecessors = BTreeMap<Event, BTreeSet<Event>>;

impl SerialOrder {
    pub(super) fn begin(&mut self, id: u64) {
        self.begun.insert(id);
    }

    /// Records that a caller knows the result of an operation. A repeat does not end it again.
    pub(super) fn end(&mut self, id: u64, highest_id: u64) {
        self.ended.entry(id).or_insert(highest_id);
    }

    pub(super) fn read(&mut self, id: u64, key: Key, length: u64) {
        self.reads.push(Read { id, key, length });
    }

    pub(super) fn check(&self, lists: &Lists) {
        let mut predecessors = Predecessors::new();
        for (earlier, later) in self.order_of_keys(lists).into_iter().chain(self.order_of_time()) {
            predecessors.entry(later).or_default().insert(earlier);
        }
        if let Some(mut cycle) = find_cycle(predecessors) {
            cycle.retain(|event| !matches!(event, Event::Start(_)));
            panic!("the operations have no serial order; each must precede the next: {cycle:?}");
        }
    }

    /// Returns pairs of an earlier and a later event.
    fn order_of_keys(&self, lists: &Lists) -> Vec<(Event, Event)> {
        let writer = |key: Key, (position, note): (&u64, &u64)| {
            if self.begun.contains(note) {
                Event::Operation(*note)
            } else {
                Event::Note(key, *position)
            }
        };
        let mut pairs = Vec::new();
        for (key, list) in lists {
            let writers = list.iter().map(|entry| writer(*key, entry));
            pairs.extend(writers.clone().zip(writers.skip(1)));
        }
        for Read { id, key, length } in &self.reads {
            let Some(list) = lists.get(key) else { continue };
            if let Some(last_seen) = list.range(..=length).next_back() {
                pairs.push((writer(*key, last_seen), Event::Operation(*id)));
            }
            if let Some(first_unseen) = list.range(length + 1..).next() {
                pairs.push((Event::Operation(*id), writer(*key, first_unseen)));
            }
        }
        pairs
    }

    /// Returns pairs of an earlier and a later event. The starts form a chain, so an end needs only
    /// one pair to precede all later operations.
    fn order_of_time(&self) -> Vec<(Event, Event)> {
        let starts = self.begun.iter().copied().map(Event::Start);
        let mut pairs = Vec::from_iter(starts.clone().zip(starts.skip(1)));
        pairs.extend(self.begun.iter().map(|id| (Event::Start(*id), Event::Operation(*id))));
        for (id, highest_id) in &self.ended {
            if let Some(next) = self.begun.range(highest_id + 1..).next() {
                pairs.push((Event::Operation(*id), Event::Start(*next)));
            }
        }
        pairs
    }
}

/// Walks from each event to its predecessors, and removes the events that have none left.
fn find_cycle(mut predecessors: Predecessors) -> Option<Vec<Event>> {
    while let Some(first) = predecessors.keys().next() {
        let mut path = vec![*first];
        while let Some(last) = path.last() {
            let Some(earlier) = predecessors.get_mut(last).and_then(BTreeSet::pop_first) else {
                predecessors.remove(last);
                path.pop();
                continue;
            };
            if let Some(place) = path.iter().position(|event| *event == earlier) {
                return Some(path.drain(place..).rev().collect());
            }
            path.push(earlier);
        }
    }
    None
}

mod tests {
    use super::*;

    const LEFT: Key = Key { family: 0, number: 1 };
    const RIGHT: Key = Key { family: 1, number: 1 };

    fn lists(left: &[u64], right: &[u64]) -> Lists {
        let by_position = |notes: &[u64]| (1..).zip(notes.iter().copied()).collect();
        Lists::from([(LEFT, by_position(left)), (RIGHT, by_position(right))])
    }

    /// Returns operations with the ids up to `count`, none of which has ended.
    fn begun(count: u64) -> SerialOrder {
        SerialOrder { begun: (1..=count).collect(), ..SerialOrder::default() }
    }

    /// While transaction 1 runs, query 2 sees it at one key, and query 3 misses it at the other.
    fn check_two_queries(highest_id_after_first: u64) {
        let mut order = begun(3);
        order.read(2, LEFT, 1);
        order.end(2, highest_id_after_first);
        order.read(3, RIGHT, 0);
        order.check(&lists(&[1], &[1]));
    }

    // Goal: operations that overlap may take effect in any order.
    #[test]
    fn concurrent_queries_may_differ() {
        check_two_queries(3);
    }

    // Goal: each key is linearizable in the histories below, and the check still refuses them.
    #[test]
    #[should_panic(expected = "no serial order")]
    fn later_query_must_not_miss_a_transaction() {
        check_two_queries(2);
    }

    #[test]
    #[should_panic(expected = "no serial order")]
    fn keys_must_agree_on_the_order_of_transactions() {
        begun(2).check(&lists(&[1, 2], &[2, 1]));
    }

    #[test]
    #[should_panic(expected = "no serial order")]
    fn transaction_must_not_read_half_of_another() {
        let mut order = begun(2);
        order.read(2, LEFT, 1);
        order.read(2, RIGHT, 0);
        order.check(&lists(&[1], &[1]));
    }
}
