//! Elections in a network with links that are broken for good.

use std::time::Duration;

use consensus_core::raft::Raft;

use crate::{kv_host::KvCluster, runner::id};

const STEP: Duration = Duration::from_millis(25);

/// Lets time pass on all nodes, in steps, and delivers all messages that can arrive. Returns the
/// highest term.
fn pass(cluster: &mut KvCluster<Raft>, seconds: u32) -> u64 {
    let nodes = cluster.ids();
    for _ in 0..seconds * 40 {
        cluster.tick(&nodes, STEP);
        cluster.execute("stabilize");
    }
    let terms = nodes.iter().map(|node| cluster.process(*node).state().term().0);
    terms.max().unwrap_or_default()
}

/// Runs five nodes for a minute. Nodes 1, 2 and 3 are connected with each other, node 4 only with
/// 2, and node 5 only with 3. Returns how many terms began, and whether a majority follows one
/// leader at the end.
fn count_terms_in_a_minute(careful: bool) -> (u64, bool) {
    let options = format!("nodes=5 prevote={careful} checkquorum={careful}");
    let mut cluster = KvCluster::<Raft>::start(&options, None);
    pass(&mut cluster, 5);
    for (edge, only) in [(4, 2), (5, 3)] {
        for other in (1..=5).filter(|other| *other != edge && *other != only) {
            cluster.links.cut(id(edge), id(other));
            cluster.links.cut(id(other), id(edge));
        }
    }
    // The first leader may be node 4 or 5. Then another one must be elected first.
    let begun = pass(&mut cluster, 10);
    let terms = pass(&mut cluster, 60) - begun;
    let nodes = cluster.ids();
    let leader = nodes.iter().copied().find(|node| cluster.leads(*node));
    let follows = |leader| {
        nodes.iter().filter(|node| cluster.process(**node).state().leader() == Some(leader)).count()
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
