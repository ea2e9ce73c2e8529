//! The snippet of `docs/decisions.md`.

use consensus_actors::{Node, Result};

async fn choose(node: Node) -> Result {
    let shards: u64 = node.decide("shards", &16).await?;
    let known: Option<u64> = node.decided("shards").await?;
    Ok(())
}
