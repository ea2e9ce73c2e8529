//! A cluster whose nodes agree once on a layout, and then use it permanently.
//!
//! ```console
//! $ cargo run --release -p examples --example agree -- dev   # three nodes, each with its own layout
//! $ agree decide layout                            # what they agreed upon
//! {"shards":4,"by":2}
//! $ agree decide color blue                        # anything else may be decided, too
//! blue
//! $ curl localhost:4703/v1/decisions/color
//! {"value":"blue"}
//! ```
//!
//! All nodes use the same layout, no matter which node proposes first and which nodes crash. The
//! layout stays the same after a restart. A setting that differs between nodes therefore cannot
//! split the data.

use std::{process, thread, time::Duration};

use consensus_actors::{Code, prelude::*};

/// How the keys are distributed. It must never change, because existing keys would no longer be
/// found.
#[derive(Debug, Serialize, Deserialize)]
struct Layout {
    shards: u64,
    /// The id of the node that proposed it.
    by: u64,
}

#[consensus_actors::main]
async fn main(node: Node) -> consensus_actors::Result {
    // Each node proposes a different layout.
    let proposal = Layout { shards: 2 * node.id(), by: node.id() };
    let layout: Layout = loop {
        match node.decide("layout", &proposal).await {
            // Most of the other nodes are still starting. It is safe to propose again.
            Err(error) if error.code() == Code::Deadline => eprintln!("{error}"),
            // The node waits to be added to its cluster.
            Err(error) if error.code() == Code::NoPart => thread::sleep(Duration::from_millis(200)),
            decided => break decided?,
        }
    };
    eprintln!("node {} (pid {}) works by {layout:?}", node.id(), process::id());
    for shard in 0..layout.shards {
        node.host::<Counter>(format!("shard-{shard}")).await?;
    }
    node.run().await
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Counter {
    values: std::collections::BTreeMap<String, i64>,
}

#[replicated]
impl Counter {
    /// Adds `by` to a key and returns its new total.
    #[command]
    fn add(&mut self, key: String, by: i64) -> i64 {
        let value = self.values.entry(key).or_default();
        *value += by;
        *value
    }
}
