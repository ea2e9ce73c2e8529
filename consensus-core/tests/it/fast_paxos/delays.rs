//! Measures how many message delays pass between a caller's request and the moment at which all
//! learners know the value.
//!
//! All waiting messages are delivered at once, which counts as one delay. Messages that they cause
//! wait for the next delivery. A message to another role of the same node takes one delay, like any
//! other. Disks write at once, no time passes, and no message is lost.

use std::collections::BTreeSet;

use consensus_core::{fast_paxos, paxos};

use crate::{
    paxos::host::{DecisionHost, DecisionProtocol},
    runner::{Cluster, id},
};

const ACCEPTORS: u64 = 5;

fn start<P: DecisionProtocol>() -> Cluster<DecisionHost<P>> {
    Cluster::start(&format!("nodes={ACCEPTORS}"), None)
}

/// Returns after how many delays the first learner knows the value, and after how many the last
/// one.
fn delays_until_learned<P: DecisionProtocol>(mut cluster: Cluster<DecisionHost<P>>) -> (u32, u32) {
    let nodes = cluster.ids();
    let mut first = None;
    let mut delays = 0;
    loop {
        while cluster.write_disks(&nodes, None) {}
        let learned_count = cluster.host.learned.len();
        if learned_count > 0 {
            first.get_or_insert(delays);
        }
        if learned_count == nodes.len() {
            return (first.unwrap_or(delays), delays);
        }
        assert!(cluster.deliver_in_flight(&nodes), "somebody is never told");
        delays += 1;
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
        let mut fast = start::<fast_paxos::Role>();
        fast.propose(node, "x");
        assert_eq!(delays_until_learned(fast), (2, 2), "{node}");
        let mut basic = start::<paxos::Role>();
        basic.propose(node, "x");
        assert_eq!(delays_until_learned(basic), (4, 4), "{node}");
    }
}

// Goal: if the coordinator notices a collision, the decision takes two more delays, and not the
// four of another ballot (3.2).
// Method: some acceptors receive only the value of one proposer, and the others only that of the
// other.
#[test]
fn recovery_from_a_collision_takes_two_more_delays() {
    let mut fast = start::<fast_paxos::Role>();
    let cut: BTreeSet<(u64, u64)> = BTreeSet::from([(2, 4), (2, 5), (3, 1), (3, 2), (3, 3)]);
    for (from, to) in cut {
        fast.links.cut(id(from), id(to));
    }
    fast.propose(id(2), "x");
    fast.propose(id(3), "y");
    fast.links.heal();
    assert_eq!(delays_until_learned(fast), (4, 4));
}
