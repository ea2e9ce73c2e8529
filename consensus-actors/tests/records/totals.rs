use std::sync::atomic::{AtomicI64, Ordering};

use consensus_actors::MemoryCluster;
use futures_util::future::try_join_all;

use super::*;

fn total(count: u64, sum: i128) -> Total {
    Total { count, sum }
}

async fn by_tag(tills: &Family<Till>) -> Result<Vec<(String, u64, i128)>> {
    let mut rows = Vec::new();
    let mut cursor = None;
    loop {
        let page = tills.total_tagged().limit(2).resume(cursor).by_value().await?;
        rows.extend(page.items.into_iter().map(|(tag, Total { count, sum })| (tag, count, sum)));
        let Some(next) = page.next else { return Ok(rows) };
        cursor = Some(next);
    }
}

// Goal: a total follows each kind of change, exceeds 64 bits, and stays as it was in a moment.
#[tokio::test(flavor = "multi_thread")]
async fn total_equals_the_states_of_its_moment() -> Result {
    in_both_storages(async |server, tills| {
        let most = i128::from(i64::MAX);
        for (key, cents, tags) in
            [("a", 1, "x y"), ("b/1", 20, "y y"), ("n", i64::MAX, "z"), ("o", i64::MAX, "z")]
        {
            book(&tills, key, cents).await?;
            tills.at(key).tag(tags.split(' ').map(String::from).collect()).await?;
        }
        let before = [("x".into(), 1, 1), ("y".into(), 3, 41), ("z".into(), 2, 2 * most)];
        assert_eq!(by_tag(&tills).await?, before);
        let moment = server.node.moment(&tills).await?;

        split(server);
        assert_eq!(tills.at("a").book(-5).await?, Err(()));
        tills.at("a").tag(vec!["w".into()]).await?;
        tills.at("o").delete().await?;
        let transfer = tills.transaction().call(tills.at("n").book(-7));
        transfer.call(tills.at("b/2").book(7)).commit().await?;
        let after = [("w".into(), 1, 1), ("y".into(), 2, 40), ("z".into(), 1, most - 7)];
        assert_eq!(by_tag(&tills).await?, after);
        merge(server);
        assert_eq!(by_tag(&tills).await?, after);
        assert_eq!(tills.total_money().get().await?, total(4, most + 21));
        assert_eq!(tills.total_tagged().range("x".."z").get().await?, total(2, 40));
        assert_eq!(tills.total_money().key_prefix("b/").get().await?, total(2, 27));

        let then = tills.as_of(&moment);
        assert_eq!(by_tag(&then).await?, before);
        assert_eq!(then.total_money().key_prefix("b/").get().await?, total(1, 20));
        assert_eq!(then.total_tagged().key_prefix("o").equal("z").get().await?, total(1, most));
        Ok(())
    })
    .await
}

// Goal: a total is exact although its group answers in portions, from its sums and from its states.
#[tokio::test]
async fn large_total_counts_each_amount_once() -> Result {
    let cluster = MemoryCluster::start(1)?;
    let tills = cluster.nodes()[0].family::<Till>("tills").groups(1).await?;
    let tag = |number| {
        let tags = (0..8).map(|tag| format!("{number}-{tag}")).collect();
        tills.at(format!("a{number}")).tag(tags).deadline("60s").into_future()
    };
    try_join_all((0..2_100).map(tag)).await?;
    assert_eq!(tills.total_tagged().get().await?.count, 16_800);
    assert_eq!(tills.total_tagged().key_prefix("a").get().await?.count, 16_800);
    let first = || tills.total_tagged().limit(50);
    assert_eq!(first().key_prefix("a").by_value().await?, first().by_value().await?);
    Ok(())
}

// Goal: a stale total may lack recent changes, and no other total does.
#[tokio::test]
async fn stale_total_shares_a_moment() -> Result {
    let cluster = MemoryCluster::start(1)?;
    let tills = cluster.nodes()[0].family::<Till>("tills").await?;
    for cents in 1..=3 {
        book(&tills, "a", 1).await?;
        assert_eq!(tills.total_money().stale("60s").get().await?.sum, 1);
        assert_eq!(tills.total_money().get().await?.sum, cents);
    }
    Ok(())
}

// Goal: a method that fails for one state gives no wrong sum, and the total recovers with that state.
#[tokio::test(flavor = "multi_thread")]
async fn failing_method_is_named() -> Result {
    in_both_storages(async |_, tills| {
        for tag in ["bad".to_owned(), "long".repeat(300)] {
            tills.at("a").tag(vec![tag]).await?;
            let error = tills.total_tagged().get().await.unwrap_err();
            assert!(error.code() == Code::Panicked && error.message().contains("\"a\""), "{error}");
            assert_eq!(tills.total_tagged().key_prefix("b").get().await?, total(0, 0));
        }
        tills.at("a").tag(vec!["good".into()]).await?;
        assert_eq!(tills.total_tagged().get().await?, total(1, 0));
        Ok(())
    })
    .await
}

static RATE: AtomicI64 = AtomicI64::new(1);

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, settings(digest_every = "50ms"))]
struct Purse {
    coins: i64,
}

fn rate() -> i64 {
    RATE.load(Ordering::Relaxed)
}

#[replicated]
impl Purse {
    #[command]
    fn add(&mut self) {
        self.coins += 1;
    }

    #[total]
    fn worth(&self) -> i64 {
        self.coins * rate()
    }
}

// Goal: a method that reads more than its state cannot let a sum drift for long.
#[tokio::test(flavor = "multi_thread")]
async fn impure_method_is_found() -> Result {
    let cluster = MemoryCluster::start(2)?;
    let host = |node: &Node| node.family::<Purse>("purses").groups(1).into_future();
    let purses = try_join_all(cluster.nodes().iter().map(host)).await?.remove(0);
    purses.at("a").add().await?;
    assert_eq!(purses.total_worth().get().await?, total(1, 1));
    RATE.store(2, Ordering::Relaxed);
    for _ in 0..2_000 {
        purses.at("b").add().await?;
        if code_of(purses.total_worth().get().await) == Some(Code::Panicked) {
            return Ok(());
        }
    }
    panic!("the total has drifted unnoticed");
}
