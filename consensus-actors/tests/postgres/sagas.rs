//! Sagas whose steps use a PostgreSQL database.

use consensus_actors::{
    MemoryCluster,
    prelude::*,
    saga::{Saga, SagaCx, Sagas, StepOutcome, Undo, postgres::Abort},
};
use tokio_postgres::Transaction;

use crate::{nodes::with_fast_elections, postgres::database::TestDatabase, sagas::undone};

/// An order: goods are taken from the stock and then shipped, each by one SQL statement.
#[derive(Clone, Serialize, Deserialize)]
struct Order {
    goods: i64,
    refused: bool,
}

#[saga(version = 1)]
impl Order {
    #[step(undo = put_back, retry(max = 20, backoff = "5ms..50ms"))]
    async fn take(&self, cx: &SagaCx) -> StepOutcome<i64> {
        let database = cx.get::<TestDatabase>();
        let goods = self.goods;
        let take = async |transaction: &mut Transaction<'_>| {
            let take = "UPDATE stock SET count = count - $1 WHERE count >= $1";
            if transaction.execute(take, &[&goods]).await? == 0 {
                return Err(Abort::rejected("not enough in stock"));
            }
            Ok(goods)
        };
        let mut client = database.client().await;
        let taken = database.barrier.act(&mut client, cx.request(), take).await;
        // The reply to every first attempt is lost.
        if cx.attempt() == 1 { StepOutcome::Unknown } else { taken.into() }
    }

    async fn put_back(&self, cx: &SagaCx) -> Undo {
        let database = cx.get::<TestDatabase>();
        let back = async |transaction: &mut Transaction<'_>, goods: i64| {
            let back = "UPDATE stock SET count = count + $1, returned = returned + 1";
            transaction.execute(back, &[&goods]).await?;
            Ok(())
        };
        let mut client = database.client().await;
        let undone = database.barrier.undo(&mut client, cx.request(), back).await;
        if cx.attempt() == 1 { Undo::Unknown } else { undone.into() }
    }

    #[step(pivot, after(take), retry(max = 20, backoff = "5ms..50ms"))]
    async fn ship(&self, cx: &SagaCx) -> StepOutcome<String> {
        let database = cx.get::<TestDatabase>();
        let refused = self.refused;
        database
            .barrier
            .act(&mut database.client().await, cx.request(), async |transaction| {
                transaction.execute("UPDATE stock SET shipped = shipped + 1", &[]).await?;
                if refused { Err(Abort::rejected("no lorry")) } else { Ok("shipped".to_owned()) }
            })
            .await
            .into()
    }
}

async fn sagas(cluster: &MemoryCluster, database: &TestDatabase) -> Vec<Sagas> {
    let mut all = Vec::new();
    for node in cluster.nodes() {
        let hosting = node.sagas("orders").with(database.clone()).register::<Order>();
        all.push(hosting.await.unwrap());
    }
    all
}

// Goal: sagas whose first replies are all lost are carried out or undone like any others. The sums
// in the database are correct.
#[tokio::test]
async fn sagas_are_atomic_in_a_database() {
    let Some(database) = TestDatabase::open().await else { return };
    let client = database.client().await;
    client
        .batch_execute(
            "CREATE TABLE stock (count bigint, shipped bigint, returned bigint); \
             INSERT INTO stock VALUES (15, 0, 0)",
        )
        .await
        .unwrap();
    let cluster = MemoryCluster::configured(3, with_fast_elections).unwrap();
    let sagas = sagas(&cluster, &database).await;
    for n in 0..9 {
        let order = Order { goods: 2, refused: n % 3 == 2 };
        let told = sagas[n % 3].start(order).await.unwrap().wait().await.unwrap();
        match n {
            2 | 5 | 8 => assert_eq!(told, undone("ship", "no lorry")),
            _ => assert_eq!(told, Saga::Completed("shipped".to_owned())),
        }
    }
    let order = Order { goods: 4, refused: false };
    let told = sagas[0].start(order).await.unwrap().wait().await.unwrap();
    assert_eq!(told, undone("take", "not enough in stock"));
    let row = client.query_one("SELECT count, shipped, returned FROM stock", &[]).await.unwrap();
    assert_eq!((row.get(0), row.get(1), row.get(2)), (3_i64, 6_i64, 3_i64));
}
