//! Builds and starts the nodes of a test.

use std::{path::Path, time::Duration};

use consensus_actors::{Node, NodeBuilder};

/// Starts a node that is a cluster by itself.
pub(crate) fn start_alone(data: &Path) -> Node {
    Node::builder().found_if_empty().data(data).start().expect("the node starts")
}

/// Starts such a node with a port for HTTP.
pub(crate) fn start_with_http(data: &Path) -> Node {
    Node::builder().found_if_empty().data(data).http("127.0.0.1:0").start().expect("it starts")
}

/// Returns one of the nodes that found a cluster at these addresses, which have the ids from 1 on.
/// Its directory is below `data`.
pub(crate) fn founder(id: u64, addresses: &[String], data: &Path) -> NodeBuilder {
    let mut builder = Node::builder().found_if_empty().id(id).data(data.join(id.to_string()));
    for (peer, address) in (1..).zip(addresses) {
        builder = builder.peer(peer, address);
    }
    builder
}

/// Shortens the elections of a node.
pub(crate) fn with_fast_elections(node: NodeBuilder) -> NodeBuilder {
    node.election_timeout(Duration::from_millis(300)).heartbeat(Duration::from_millis(60))
}
