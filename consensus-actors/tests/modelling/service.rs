//! What each node hosts, and the sink that writes the archive.

use consensus_actors::{Family, Result, prelude::*};

use crate::modelling::accounts::{ARCHIVE, Account, Entry, account};

/// Storage outside of the cluster, such as an object store.
pub(crate) trait Archive: Send + 'static {
    /// Creates or replaces an object, and returns once it is durable.
    async fn put(&self, name: &str, entries: &[Entry]) -> Result;
}

pub(crate) async fn billing(node: &Node, archive: impl Archive) -> Result<Family<Account>> {
    let accounts = node.family::<Account>("accounts").await?;
    add_archive(node, accounts.clone(), archive)?;
    Ok(accounts)
}

fn add_archive(node: &Node, accounts: Family<Account>, archive: impl Archive) -> Result {
    node.sink_with_reply(ARCHIVE, async move |message| {
        let account = accounts.at(&message.key);
        let mut cursor = None;
        loop {
            let page = account.log().resume(cursor).await?;
            let entries = Vec::from_iter(page.items.iter().map(|item| item.value));
            if let Some(first) = page.items.first() {
                archive.put(&format!("{}/{}", message.key, first.revision), &entries).await?;
            }
            let Some(next) = page.next else { return Ok(account::Discard {}) };
            cursor = Some(next);
        }
    })
}
