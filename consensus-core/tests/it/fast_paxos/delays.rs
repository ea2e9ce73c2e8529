//! Measures how many message delays pass between a caller's request and the moment at which all
//! learners know the value.
//!
//! All waiting messages are delivered at once, which counts as one delay. Messages that they cause
//! wait for the next delivery. A message to another role of the same node takes one delay, like any
//! other. Disks write at once, no time passes, and no message is lost.

use std::collections::BTreeSet;

use consensus_core::{NodeId, fast_paxos, paxos};

use crate::{
    node::id,
    paxos::cluster::{Cluster, Options, Tested},
};

const ACCEPTORS: u64 = 5;

struct Delays<P: Tested>(Cluster<P>);

impl<P: Tested> Delays<P> {
    fn new() -> Self {
        Self(Cluster::new(&Options { acceptors: ACCEPTORS, ..Options::default() }))
    }

    fn nodes() -> impl Iterator<Item = NodeId> {
        (1..=ACCEPTORS).map(id)
    }

    fn persist(&mut self) {
        while Self::nodes()
            .flat_map(|node| P::SEATS.iter().map(move |seat| (node, *seat)))
            .fold(0, |written, (node, seat)| written + self.0.persist(node, seat, usize::MAX))
            > 0
        {}
    }

    /// Delivers all waiting messages. Returns whether there were any.
    fn deliver(&mut self) -> bool {
        let busy = self.0.links().busy();
        for ((from, to), count) in &busy {
            (0..*count).for_each(|_| self.0.deliver(*from, *to, 0));
        }
        self.persist();
        !busy.is_empty()
    }

    /// Returns after how many delays the first learner knows the value, and after how many the last
    /// one.
    fn delays_until_learned(&mut self) -> (u32, u32) {
        self.persist();
        let mut first = None;
        let mut delays = 0;
        loop {
            let knows = self.0.nodes().filter(|(_, node)| node.applied.is_some()).count();
            if knows > 0 {
                first.get_or_insert(delays);
            }
            if knows == ACCEPTORS as usize {
                return (first.unwrap_or(delays), delays);
            }
            assert!(self.deliver(), "somebody is never told");
            delays += 1;
        }
    }
}

// Goal: the first fast round is open from the start, so all learners know the value after two
// delays, from a caller on any node: the value goes to the acceptors, and their votes go to the
// learners. In Basic Paxos, the proposer has no promises yet, so it takes four: Prepare, Promise,
// Accept and Accepted (3.1).
// Method: a caller on each node in turn, each with a new cluster.
#[test]
fn fast_decision_takes_two_delays() {
    for node in (1..=ACCEPTORS).map(id) {
        let mut fast = Delays::<fast_paxos::Role>::new();
        fast.0.propose(node, "x");
        assert_eq!(fast.delays_until_learned(), (2, 2), "{node}");
        let mut basic = Delays::<paxos::Role>::new();
        basic.0.propose(node, "x");
        assert_eq!(basic.delays_until_learned(), (4, 4), "{node}");
    }
}

// Goal: if the coordinator notices a collision, the decision takes two more delays, and not the
// four of another ballot (3.2).
// Method: some acceptors receive only the value of one proposer, and the others only that of the
// other.
#[test]
fn recovery_from_a_collision_takes_two_more_delays() {
    let mut fast = Delays::<fast_paxos::Role>::new();
    let cut: BTreeSet<(u64, u64)> = BTreeSet::from([(2, 4), (2, 5), (3, 1), (3, 2), (3, 3)]);
    for (from, to) in cut {
        fast.0.links_mut().cut(id(from), id(to));
    }
    fast.0.propose(id(2), "x");
    fast.0.propose(id(3), "y");
    fast.0.links_mut().heal();
    assert_eq!(fast.delays_until_learned(), (4, 4));
}
