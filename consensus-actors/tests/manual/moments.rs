//! `docs/moments.md`

use consensus_actors::{Family, Node, Result};

use super::partitions::book::Account;

async fn add_up(node: Node, accounts: Family<Account>, fees: Family<Account>) -> Result<i64> {
    let moment = node.moment((&accounts, &fees)).await?;
    let mut cents = fees.as_of(&moment).at("cards").balance().await?;
    let mut cursor = None;
    loop {
        let scan = accounts.as_of(&moment).scan().resume(cursor);
        let page = scan.query(|account| account.balance()).await?;
        cents += page.items.iter().map(|(_, balance)| balance).sum::<i64>();
        let Some(next) = page.next else { break };
        cursor = Some(next);
    }
    Ok(cents)
}
