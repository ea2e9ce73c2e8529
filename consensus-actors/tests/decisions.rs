//! Decisions of a cluster: each value is decided once and is the same on all nodes, under each
//! protocol.

use std::cell::Cell;

use consensus_actors::{Code, DecisionProtocol, MemoryCluster, Node, Outcome};
use serde::{Deserialize, Serialize};

use crate::{nodes::founder, ports::free_address};

/// Defines tests that run under both protocols.
macro_rules! under_both {
    ($($test:ident),+ $(,)?) => {
        mod by_paxos {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $test() {
                super::$test(consensus_actors::DecisionProtocol::Paxos).await;
            })+
        }

        mod by_fast_paxos {
            $(#[tokio::test(flavor = "multi_thread")]
            async fn $test() {
                super::$test(consensus_actors::DecisionProtocol::FastPaxos).await;
            })+
        }
    };
}

under_both! {
    all_nodes_get_the_same_value, refusals_say_why, without_a_majority_no_value_is_returned
}

fn cluster(nodes: u64, protocol: DecisionProtocol) -> MemoryCluster {
    MemoryCluster::configured(nodes, |node| node.decisions_protocol(protocol)).unwrap()
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Layout {
    shards: u32,
    zones: Vec<String>,
}

fn layout(shards: u32) -> Layout {
    Layout { shards, zones: vec!["eu".to_owned(), "us".to_owned()] }
}

// Goal: all proposers get the same chosen value, however many propose at the same time, and it is
// one of the proposals. A caller that only reads gets it too, and gets nothing before the decision.
async fn all_nodes_get_the_same_value(protocol: DecisionProtocol) {
    let cluster = cluster(3, protocol);
    let nodes = cluster.nodes();
    assert_eq!(nodes[1].decided::<Layout>("layout").await.unwrap(), None);
    let proposals: Vec<Layout> = (1..=12).map(layout).collect();
    let calls = proposals.iter().zip(nodes.iter().cycle()).map(|(proposal, node)| {
        let deciding = node.decide("layout", proposal).deadline("20s");
        tokio::spawn(async move { deciding.await })
    });
    let calls: Vec<_> = calls.collect();
    let mut told = Vec::new();
    for call in calls {
        told.push(call.await.unwrap().unwrap());
    }
    assert!(proposals.contains(&told[0]));
    assert!(told.iter().all(|value| *value == told[0]), "{told:?}");
    for node in nodes {
        assert_eq!(node.decided::<Layout>("layout").await.unwrap().as_ref(), Some(&told[0]));
        assert_eq!(node.decide("layout", &layout(99)).await.unwrap(), told[0]);
    }
    assert_eq!(nodes[0].decide("another", &7).await.unwrap(), 7);
}

// Goal: an invalid call is refused with a code that gives the reason, and decides nothing.
async fn refusals_say_why(protocol: DecisionProtocol) {
    let cluster = cluster(1, protocol);
    let node = &cluster.nodes()[0];
    let code = |error: consensus_actors::Error| error.code();
    assert_eq!(node.decide("", &1).await.map_err(code), Err(Code::InvalidArgument));
    let long = "x".repeat(2 << 20);
    assert_eq!(node.decide("long", &long).await.map_err(code), Err(Code::TooLarge));
    assert_eq!(node.decided::<String>("long").await.unwrap(), None);
    assert_eq!(node.decide("number", &1).deadline("soon").await.map_err(code).unwrap_err(), {
        Code::InvalidArgument
    });
    assert_eq!(node.decide("number", &1).await.unwrap(), 1);
    assert_eq!(node.decide("number", &"text".to_owned()).await.map_err(code), {
        Err(Code::Undecodable)
    });
}

// Goal: without a majority no caller gets a value. The value of a proposer that gave up may still
// be chosen, and its error says so.
async fn without_a_majority_no_value_is_returned(protocol: DecisionProtocol) {
    let directory = tempfile::tempdir().unwrap();
    let addresses = [(); 3].map(|()| free_address());
    let start = |id| {
        let builder = founder(id, &addresses, directory.path()).cluster("decisions");
        builder.decisions_protocol(protocol).start().unwrap()
    };
    let first = start(1);
    let error = first.decide("color", &"red".to_owned()).deadline("300ms").await.unwrap_err();
    assert_eq!((error.code(), error.outcome()), (Code::Deadline, Outcome::Unknown));
    let second = start(2);
    let chosen = second.decide("color", &"blue".to_owned()).deadline("20s").await.unwrap();
    let known = first.decided::<String>("color").deadline("20s").await.unwrap();
    assert_eq!(known.as_ref(), Some(&chosen));
    // The decision survives a restart of the processes.
    first.stop();
    second.stop();
    let (second, third) = (start(2), start(3));
    let known = second.decided::<String>("color").deadline("20s").await.unwrap();
    assert_eq!(known, Some(chosen));
    // The nodes must stop before their data is deleted.
    second.stop();
    third.stop();
}

// Goal: nodes with different protocols decide nothing together. On both sides, the error names the
// difference and what to do.
#[tokio::test]
async fn different_protocols_are_reported() {
    let id = Cell::new(0);
    let cluster = MemoryCluster::configured(4, |node| {
        id.set(id.get() + 1);
        let is_fast = id.get() > 2;
        node.decisions_protocol(DecisionProtocol::ALL[usize::from(is_fast)])
    });
    let cluster = cluster.unwrap();
    let nodes = cluster.nodes();
    for (node, told) in [
        (&nodes[0], "with paxos, but node 3, node 4 with fast_paxos; set the same"),
        (&nodes[2], "with fast_paxos, but node 1, node 2 with paxos; set the same"),
    ] {
        let error = node.decide("color", &node.id()).deadline("1s").await.unwrap_err();
        assert_eq!(error.code(), Code::Deadline);
        assert!(error.message().contains(told), "{error}");
    }
    // A node that has made no proposal knows the difference too.
    let error = nodes[3].decided::<u64>("color").deadline("1s").await.unwrap_err();
    assert!(error.message().contains("node 1, node 2 with paxos"), "{error}");
}

// Goal: a node refuses to start if its data has decisions of the other protocol, and the error says
// what to set. With that setting the decisions are still there. A node without decisions may change
// its protocol.
#[tokio::test(flavor = "multi_thread")]
async fn data_of_the_other_protocol_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let start = |protocol: DecisionProtocol| {
        let builder = Node::builder().found_if_empty().cluster("decisions").data(directory.path());
        builder.decisions_protocol(protocol).start()
    };
    let [paxos, fast] = DecisionProtocol::ALL;
    start(paxos).unwrap().stop();
    let node = start(fast).unwrap();
    assert_eq!(node.decide("color", &7).await.unwrap(), 7);
    node.stop();
    let error = start(paxos).unwrap_err();
    assert_eq!(error.code(), Code::Config);
    let told = "made with fast_paxos, but the node is configured for paxos; set \
                `decisions.protocol` to fast_paxos";
    assert!(error.message().contains(told), "{error}");
    let node = start(fast).unwrap();
    let known = node.decided::<u32>("color").await.unwrap();
    assert_eq!(known, Some(7));
    node.stop();
}
