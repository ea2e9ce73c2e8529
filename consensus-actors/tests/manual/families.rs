//! The snippets of `docs/concepts.md`, `docs/families.md`, `docs/sharding.md` and `docs/idempotency.md`.

use consensus_actors::{Family, Result, Sharding, prelude::*};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Account {
    cents: u64,
}

#[replicated]
impl Account {
    #[command]
    fn deposit(&mut self, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }

    #[query]
    fn balance(&self) -> u64 {
        self.cents
    }
}

async fn host(node: Node) -> Result {
    let bank = node.family::<Account>("bank").await?;
    bank.at("alice").deposit(30).await?;
    Ok(())
}

async fn without_waiting(bank: Family<Account>) {
    let first = bank.at("alice").deposit(30).into_future();
    let second = bank.at("alice").deposit(70).into_future();
    let (first, second) = tokio::join!(first, second);
}

async fn list(bank: Family<Account>) -> Result {
    let mut cursor = None;
    loop {
        let scan = bank.scan().prefix("eu/").limit(100).resume(cursor);
        let page = scan.query(|account| account.balance()).await?;
        for (key, cents) in page.items {
            println!("{key} has {cents}");
        }
        let Some(last) = page.next else { break };
        cursor = Some(last);
    }
    Ok(())
}

async fn shard(node: Node) -> Result {
    let bank = node.family::<Account>("bank").sharding(Sharding::Hash).await?;
    Ok(())
}

async fn retry(bank: Family<Account>) -> Result {
    let first = bank.at("alice").deposit(30).key("payment-17").await?;
    let retry = bank.at("alice").deposit(30).key("payment-17").await?;
    assert_eq!(first, retry); // Alice has received 30 cents, not 60.
    Ok(())
}
