//! A wholesaler's orders and payments, derived from TPC-C. Each warehouse is a partition, so an order
//! is one procedure: it takes the stock, gets its number and is stored, all or nothing.
//!
//! ```console
//! $ cargo run --release -p examples --example wholesale -- dev
//! $ curl -X PUT localhost:4701/warehouses/1 --json '{"customers":30,"items":1000}'
//! $ curl localhost:4701/warehouses/1/orders \
//!     --json '{"district":2,"customer":7,"lines":[{"item":11,"supplier":1,"quantity":3}]}'
//! {"order":1,"total":356}
//! ```
//!
//! * `rows.rs` has the states.
//! * `shop.rs` has the procedures, and the transactions that reach into another warehouse.
//! * `routes.rs` serves them over HTTP, and `sums.rs` adds up a warehouse for an audit.

mod routes;
mod rows;
mod shop;
mod sums;
#[cfg(all(test, feature = "simulation"))]
mod tests;

use consensus_actors::prelude::*;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[consensus_actors::main]
async fn main(node: Node) -> consensus_actors::Result {
    routes::add(&node, shop::host(&node).await?)?;
    node.run().await
}
