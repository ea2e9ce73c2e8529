//! `docs/partitions.md`

#[path = "../../../examples/cashbook/book.rs"]
pub(crate) mod book;

use consensus_actors::{Node, Result};

use self::book::{Ledger, Transfer};

async fn call(node: Node) -> Result {
    let ledger = node.keyspace::<Ledger>("ledger").await?;
    let transfer = Transfer { from: "ada".into(), to: "bob".into(), cents: 30 };
    let result = ledger.at("acme").transfer("t-1".into(), transfer).await?;
    let balance = ledger.accounts.at("acme/bob").balance().await?;
    Ok(())
}
