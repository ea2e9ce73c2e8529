//! Shopping carts that stay writable on both sides of a cut link.
//!
//! ```console
//! $ cargo run --release -p examples --example cart -- dev     # three nodes on this machine
//! ```
//!
//! `docs/choosing.md` has the commands that cut the cluster, write on both sides, and heal it.

use consensus_actors::{eventual::*, prelude::*};

#[consensus_actors::main]
async fn main(node: Node) -> consensus_actors::Result {
    node.family::<Cart>("carts").await?;
    node.run().await
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
struct Cart {
    items: AddWinsSet<String>,
    visits: Counter,
    note: LastWrite<String>,
}

#[replicated]
impl Cart {
    /// Puts an item into the cart.
    #[command]
    fn put(&mut self, item: String, cx: &mut Cx) {
        self.items.insert(cx, item);
    }

    /// Takes an item out. It stays if another node puts it in at the same time.
    #[command]
    fn take(&mut self, item: String, cx: &mut Cx) -> bool {
        self.items.remove(cx, &item)
    }

    /// Counts a visit, and returns the visits that this node knows of.
    #[command]
    fn visit(&mut self, cx: &mut Cx) -> i64 {
        self.visits.add(cx, 1)
    }

    /// Replaces the note for the delivery.
    #[command]
    fn set_note(&mut self, note: String, cx: &mut Cx) {
        self.note.set(cx, note);
    }

    /// Returns the items.
    #[query]
    fn items(&self) -> Vec<String> {
        self.items.iter().cloned().collect()
    }

    /// Returns the whole cart.
    #[query]
    fn show(&self) -> Self {
        self.clone()
    }
}

#[simulate(seeds = 50)]
fn carts_converge(sim: Sim<Cart>) {}
