//! A state of a gigabyte, for measuring the cost of its snapshots.
//!
//! ```console
//! $ cargo run --release -p examples --example large -- dev --snapshot-every 1000000
//! $ cargo run --release -p examples --example large -- call shelf fill from=0 count=1000
//! 1000
//! $ cargo run --release -p examples --example large -- snapshot save shelf
//! snapshot of shelf up to 4
//! ```
//!
//! Each item has a size of 1 KiB, so fifty calls of `fill` with a `count` of 20,000 make about a
//! gigabyte. Copying the state delays only the callers of its group.

use std::collections::BTreeMap;

use consensus_actors::prelude::*;

#[consensus_actors::main]
async fn main(node: Node) -> consensus_actors::Result {
    node.host::<Shelf>("shelf").await?;
    node.run().await
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = raft, snapshot(every = 10_000, bytes = "64MiB", keep = 2))]
struct Shelf {
    items: BTreeMap<u64, String>,
}

#[replicated]
impl Shelf {
    /// Puts `count` items of 1 KiB each at the positions from `from` on. Returns the number of
    /// items.
    #[command]
    fn fill(&mut self, from: u64, count: u64) -> u64 {
        let positions = from..from.saturating_add(count.min(20_000));
        self.items.extend(positions.map(|position| (position, format!("{position:01024}"))));
        self.items.len() as u64
    }

    /// Puts a text at `at`.
    #[command]
    fn put(&mut self, at: u64, text: String) {
        self.items.insert(at, text);
    }

    /// Returns how many items there are.
    #[query]
    fn count(&self) -> u64 {
        self.items.len() as u64
    }
}
