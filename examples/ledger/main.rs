//! A ledger that is the only system of record: accounts in several currencies, transfers with ids,
//! holds that expire, statements and a trial balance. Each tenant is a partition.
//!
//! ```console
//! $ cargo run --release -p examples --example ledger -- dev
//! $ cargo run --release -p examples --example ledger -- call ledger open --key acme name=ada currency=Eur overdraft=100
//! $ cargo run --release -p examples --example ledger -- call ledger open --key acme name=bob currency=Eur overdraft=0
//! $ curl -X PUT localhost:4701/tenants/acme/transfers/t-1 --json '{"from":"ada","to":"bob","cents":30}'
//! {"Ok":null}
//! $ curl localhost:4701/tenants/acme/accounts/bob/statement
//! $ curl localhost:4701/trial-balance
//! [{"currency":"Eur","accounts":2,"cents":0}]
//! ```
//!
//! With the feature `postgres`, it keeps a copy in the database that `DATABASE_URL` names.

mod account;
mod book;
#[cfg(feature = "postgres")]
mod copy;
mod routes;

use consensus_actors::prelude::*;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[consensus_actors::main]
async fn main(node: Node) -> consensus_actors::Result {
    let ledger = node.keyspace::<book::Ledger>("ledger").await?;
    #[cfg(feature = "postgres")]
    if let Ok(url) = std::env::var("DATABASE_URL") {
        actix_rt::spawn(copy::keep_up_to_date(ledger.accounts.clone(), url));
    }
    node.routes(move |config| routes::add(config, &ledger))?;
    node.run().await
}
