//! Requests of replaced executors.

use std::time::Duration;

use consensus_actors::saga::{
    CoordinatorId, Guarded, Op, Request,
    postgres::{Abort, Error},
};
use tokio::sync::Notify;
use tokio_postgres::Transaction;

use crate::postgres::database::{TestDatabase, done, insert_trace, of_saga, request, with_epoch};

// Goal: all requests of a replaced executor are refused after the database has received a request
// of the next one. Executors of another coordinator are not affected.
#[tokio::test]
async fn replaced_executor_is_refused() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    let of = request(Op::Action);
    assert_eq!(database.act(&mut client, with_epoch(of, 4)).await.unwrap(), done());
    assert_eq!(database.act(&mut client, with_epoch(of, 3)).await.unwrap(), Guarded::Refused);
    let stale = with_epoch(of_saga(of, 8), 3);
    assert_eq!(database.act(&mut client, stale).await.unwrap(), Guarded::Refused);
    let undo = with_epoch(request(Op::Undo), 3);
    assert_eq!(database.undo(&mut client, undo).await.unwrap(), Guarded::Refused);
    let other = Request { coordinator: CoordinatorId(2), ..stale };
    assert_eq!(database.act(&mut client, other).await.unwrap(), done());
    assert_eq!(database.count_traces("done").await, 2);
    assert_eq!(database.count_traces("undone seventeen").await, 0);
}

// Goal: the epoch of the next executor is stored even if its request fails.
#[tokio::test]
async fn epoch_is_stored_even_if_the_request_fails() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    let of = request(Op::Action);
    let fails = async |_: &mut Transaction<'_>| Err::<String, _>(Abort::failed("no rate"));
    database.barrier.act(&mut client, with_epoch(of, 2), fails).await.unwrap_err();
    assert_eq!(database.act(&mut client, of).await.unwrap(), Guarded::Refused);
    assert_eq!(database.count_traces("done").await, 0);
}

// Goal: an effect of an executor is committed before the epoch of the next executor is stored, or
// not at all.
// Method: the next executor sends a request while an effect of the earlier one, for another saga,
// is in progress.
#[tokio::test]
async fn executor_commits_before_the_next_epoch_is_stored() {
    let Some(database) = TestDatabase::open().await else { return };
    let (mut former, mut next) = (database.client().await, database.client().await);
    let hasty = database.barrier.clone().lock_timeout(Duration::from_millis(50));
    let other = with_epoch(of_saga(request(Op::Action), 8), 2);
    let act = database.barrier.act(&mut former, request(Op::Action), async |transaction| {
        let mut client = database.client().await;
        let early = hasty.act(&mut client, other, async |other| insert_trace(other).await).await;
        assert!(matches!(early, Err(Error::Busy(_))), "{early:?}");
        insert_trace(transaction).await
    });
    assert_eq!(act.await.unwrap(), done());
    assert_eq!(database.act(&mut next, other).await.unwrap(), done());
    let late = database.act(&mut former, of_saga(request(Op::Action), 9)).await.unwrap();
    assert_eq!(late, Guarded::Refused);
    assert_eq!(database.count_traces("done").await, 2);
}

// Goal: a program that is suspended during an effect blocks the next executor only for a limited
// time, and its changes are rolled back.
// Method: the effect of the earlier executor never ends.
#[tokio::test]
async fn suspended_executor_blocks_the_next_only_briefly() {
    let Some(database) = TestDatabase::open().await else { return };
    let (mut former, mut next) = (database.client().await, database.client().await);
    let brief = database.barrier.clone().idle(Duration::from_millis(300));
    let reached = Notify::new();
    let stands_still = brief.act(&mut former, request(Op::Action), async |transaction| {
        insert_trace(transaction).await?;
        reached.notify_one();
        std::future::pending::<Result<String, Abort>>().await
    });
    let goes_on = async {
        reached.notified().await;
        database.act(&mut next, with_epoch(request(Op::Action), 2)).await
    };
    tokio::select! {
        _ = stands_still => panic!("it stands still"),
        told = goes_on => assert_eq!(told.unwrap(), done()),
    }
    assert_eq!(database.count_traces("done").await, 1);
    database.act(&mut former, request(Op::Action)).await.expect_err("its session has ended");
}
