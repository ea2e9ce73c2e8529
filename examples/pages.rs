//! A store of pages that grows with its cluster: each page is a state of a sharded family.
//!
//! ```console
//! $ cargo run --release -p examples --example pages -- dev --nodes 5 --sharding hash
//! $ cargo run --release -p examples --example pages -- call pages put --key home text=Welcome
//! 1
//! $ cargo run --release -p examples --example pages -- regions list
//! ```
//!
//! `FAMILIES=pages,drafts` in the environment hosts several stores.

use consensus_actors::prelude::*;

#[consensus_actors::main]
async fn main(node: Node) -> consensus_actors::Result {
    let families = std::env::var("FAMILIES").unwrap_or_else(|_| "pages".to_owned());
    for name in families.split(',') {
        node.family::<Page>(name).await?;
    }
    node.run().await
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, delete)]
struct Page {
    text: String,
    edits: u64,
}

#[replicated]
impl Page {
    /// Replaces the text, and returns how often that was done.
    #[command]
    fn put(&mut self, text: String) -> u64 {
        self.text = text;
        self.edits += 1;
        self.edits
    }

    /// Returns the text.
    #[query]
    fn text(&self) -> String {
        self.text.clone()
    }

    /// Returns how often the text was replaced.
    #[query]
    fn edits(&self) -> u64 {
        self.edits
    }
}
