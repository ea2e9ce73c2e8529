//! Nodes that run a program defined by a test: the test binary, started again for each node.

use std::env;

use consensus_actors::{Node, NodeBuilder, Replicated};

use crate::cluster::NODE;

/// The flags for one node of a cluster.
pub(crate) struct Flags(Vec<(String, String)>);

impl Flags {
    /// Returns the flags if this process must run as a node.
    pub(crate) fn of_this_process() -> Option<Self> {
        let flags = env::var(NODE).ok()?;
        Some(Self(serde_json::from_str(&flags).expect("flags as JSON")))
    }

    /// Returns the value of a flag, which must be set.
    pub(crate) fn get(&self, name: &str) -> &str {
        let found = self.0.iter().find(|(flag, _)| flag == name);
        found.map(|(_, value)| value.as_str()).expect("the flag is given")
    }

    /// Runs this process as a node that hosts the group `hits`.
    pub(crate) fn serve<S: Replicated>(&self) {
        self.serve_from::<S>(Node::builder());
    }

    /// Does the same with a builder that has further settings.
    pub(crate) fn serve_from<S: Replicated>(&self, builder: NodeBuilder) {
        let mut builder = builder
            .found_if_empty()
            .id(self.get("--id").parse().expect("an id is a number"))
            .http(self.get("--http"))
            .data(self.get("--data"))
            .cluster(self.get("--cluster"));
        for peer in self.get("--peers").split(',') {
            let (id, address) = peer.split_once('=').expect("a peer is ID=HOST:PORT");
            builder = builder.peer(id.parse().expect("an id is a number"), address);
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let ran = runtime.expect("a runtime").block_on(async {
            let node = builder.start()?;
            node.host::<S>("hits").await?;
            node.run().await
        });
        ran.expect("the node runs");
    }
}
