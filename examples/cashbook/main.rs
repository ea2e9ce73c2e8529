//! A ledger for each tenant. A transfer is one procedure, and is stored under its id. So a caller can
//! repeat it at any time, and it takes effect once. The example `ledger` adds statements, sums and a feed.
//!
//! ```console
//! $ cargo run --release -p examples --example cashbook -- dev
//! $ cargo run --release -p examples --example cashbook -- call ledger open --key acme name=ada overdraft=100
//! $ cargo run --release -p examples --example cashbook -- call ledger open --key acme name=bob overdraft=0
//! $ curl localhost:4701/v1/groups/ledger/keys/acme/commands/transfer \
//!     --json '{"id":"t-1","transfer":{"from":"ada","to":"bob","cents":30}}'
//! {"reply":{"Ok":null}}
//! $ cargo run --release -p examples --example cashbook -- call ledger.accounts balance --key acme/bob
//! 30
//! ```

mod book;

use consensus_actors::prelude::*;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[consensus_actors::main]
async fn main(node: Node) -> consensus_actors::Result {
    node.keyspace::<book::Ledger>("ledger").await?;
    node.run().await
}
