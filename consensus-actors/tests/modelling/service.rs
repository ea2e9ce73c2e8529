//! What each node hosts, and the sink that writes the archive.

use consensus_actors::{Family, Result, Sharding, prelude::*};

use crate::modelling::{
    accounts::Account,
    ledger::{ARCHIVE, Entry, ExportedPage, LedgerPage, ledger_page},
};

pub(crate) struct Billing {
    pub(crate) accounts: Family<Account>,
    pub(crate) ledger: Family<LedgerPage>,
}

/// Storage outside of the cluster, such as an object store.
pub(crate) trait Archive: Send + 'static {
    /// Creates or replaces an object, and returns once it is durable.
    async fn put(&self, name: &str, entries: &[Entry]) -> Result;
}

pub(crate) async fn billing(node: &Node, archive: impl Archive) -> Result<Billing> {
    let accounts = node.family::<Account>("accounts").await?;
    let ledger = node.family::<LedgerPage>("ledger").sharding(Sharding::Range).await?;
    add_archive(node, archive)?;
    Ok(Billing { accounts, ledger })
}

fn add_archive(node: &Node, archive: impl Archive) -> Result {
    node.sink_with_reply(ARCHIVE, async move |message| {
        let ExportedPage { account, page, entries } = message.value;
        archive.put(&format!("{}/{}", message.key, message.id), &entries).await?;
        Ok(ledger_page::Discard { account, page })
    })
}
