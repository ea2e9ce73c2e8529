//! A store of pages that grows with its cluster: each page is a state of a sharded family.
//!
//! ```console
//! $ cargo run --release -p examples --example pages -- dev --nodes 5 --sharding hash
//! $ cargo run --release -p examples --example pages -- call pages put --key home text=Welcome
//! 1
//! $ cargo run --release -p examples --example pages -- regions list
//! ```
//!
//! `FAMILIES=pages,drafts` in the environment hosts several stores. `INDEXED=1` runs a later
//! release, which finds pages by their length: `scan pages --index length --descending`.

use consensus_actors::prelude::*;

#[consensus_actors::main]
async fn main(node: Node) -> consensus_actors::Result {
    let families = std::env::var("FAMILIES").unwrap_or_else(|_| "pages".to_owned());
    let is_indexed = std::env::var("INDEXED").is_ok_and(|value| value == "1");
    for name in families.split(',') {
        if is_indexed {
            node.family::<IndexedPage>(name).await?;
        } else {
            node.family::<Page>(name).await?;
        }
    }
    node.run().await
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated, Deterministic)]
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

/// The same state and calls with an index. It opens the data of `Page`, and runs beside it.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(name = "page", keyed = String, delete)]
#[serde(transparent)]
struct IndexedPage(Page);

#[replicated]
impl IndexedPage {
    #[command]
    fn put(&mut self, text: String) -> u64 {
        self.0.put(text)
    }

    #[query]
    fn text(&self) -> String {
        self.0.text()
    }

    #[query]
    fn edits(&self) -> u64 {
        self.0.edits()
    }

    /// The length of the text in bytes.
    #[index]
    fn length(&self) -> u64 {
        self.0.text.len() as u64
    }
}
