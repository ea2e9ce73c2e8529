//! Elections in a network with links that are broken for good.

use std::time::Duration;

use consensus_core::NodeId;

use crate::{
    cluster::Cluster,
    node::{Options, id},
};

const STEP: Duration = Duration::from_millis(25);

/// Lets time pass on all nodes, in steps, and delivers all messages that can arrive. Returns the
/// highest term.
fn pass(cluster: &mut Cluster, seconds: u32) -> u64 {
    let nodes: Vec<NodeId> = cluster.nodes().map(|(node, _)| node).collect();
    for _ in 0..seconds * 40 {
        for node in &nodes {
            cluster.tick(*node, STEP);
        }
        // Replies cause more messages. Ten rounds are more than enough to deliver all of them.
        for _ in 0..10 {
            for node in &nodes {
                cluster.persist(*node, usize::MAX);
            }
            for ((from, to), count) in cluster.links().busy() {
                (0..count).for_each(|_| cluster.deliver(from, to, 0));
            }
        }
        cluster.take_trace();
    }
    let terms = cluster.nodes().map(|(_, node)| node.raft.state().term().0);
    terms.max().unwrap_or_default()
}

/// Runs five nodes for a minute. Nodes 1, 2 and 3 are connected with each other, node 4 only with
/// 2, and node 5 only with 3. Returns how many terms began, and whether a majority follows one
/// leader at the end.
fn count_terms_in_a_minute(careful: bool) -> (u64, bool) {
    let mut cluster = Cluster::new(&Options {
        nodes: 5,
        pre_vote: careful,
        check_quorum: careful,
        ..Options::default()
    });
    pass(&mut cluster, 5);
    for (edge, only) in [(4, 2), (5, 3)] {
        for other in (1..=5).filter(|other| *other != edge && *other != only) {
            cluster.links_mut().cut(id(edge), id(other));
            cluster.links_mut().cut(id(other), id(edge));
        }
    }
    // The first leader may be node 4 or 5. Then another one must be elected first.
    let begun = pass(&mut cluster, 10);
    let terms = pass(&mut cluster, 60) - begun;
    let leader = cluster.nodes().find(|(_, node)| node.leads()).map(|(leader, _)| leader);
    let follows = |leader| {
        cluster.nodes().filter(|(_, node)| node.raft.state().leader() == Some(leader)).count()
    };
    (terms, leader.map_or(0, follows) >= 3)
}

// Goal: R18, links that are broken for good cause no elections: a node that receives nothing from
// the leader finds out that other nodes do.
// Method: one minute. Without pre-vote and check-quorum, the same minute has many terms.
#[test]
fn partial_connectivity_costs_no_elections() {
    assert_eq!(count_terms_in_a_minute(true), (0, true));
    let (terms, _) = count_terms_in_a_minute(false);
    assert!(terms > 5, "only {terms} terms: the network is not what it is meant to be");
}
