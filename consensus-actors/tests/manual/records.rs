//! The snippets of `docs/moments.md#totals` and `docs/changes.md`.

#[path = "../../../examples/ledger/account.rs"]
mod account;

use consensus_actors::{Family, Result, Total, changes::Change, prelude::*};

use self::account::{Account, Currency};

async fn add_up(accounts: Family<Account>) -> Result<(u64, i128, usize)> {
    let Total { count, sum } = accounts.total_money().equal(Currency::Eur).get().await?;
    let by_currency = accounts.total_money().by_value().await?;
    Ok((count, sum, by_currency.items.len()))
}

async fn print_statement(accounts: Family<Account>, march: WallTime) -> Result {
    let ada = accounts.at("acme/ada");
    let (summary, cursor) = ada.summary().cursor().await?;
    let page = ada.log().until(cursor).range(march..).descending().limit(50).await?;
    println!("{} after {} bookings", summary.cents, page.items.len());
    Ok(())
}

async fn print_changes(accounts: Family<Account>) -> Result {
    let mut cursor = None;
    loop {
        let feed = accounts.changes().resume(cursor).wait("30s");
        let page = feed.query(|account| account.summary()).await?;
        for change in page.items {
            match change {
                Change::State { key, value, .. } => println!("{key} has {}", value.cents),
                Change::Item { key, value, .. } => println!("{key} has booked {}", value.cents),
                Change::Deleted { key, .. } => println!("{key} is gone"),
            }
        }
        cursor = Some(page.next);
    }
}
