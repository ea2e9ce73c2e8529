//! Known bugs of the barrier (58, 59), which show that the other tests can fail.

use consensus_actors::saga::Op;
use consensus_core::saga::Mutant;

use crate::postgres::database::{TestDatabase, done, of_saga, request, with_epoch};

async fn with_mutant(mutant: Mutant) -> Option<TestDatabase> {
    let mut database = TestDatabase::open().await?;
    database.barrier = database.barrier.with_mutant(mutant);
    Some(database)
}

// Goal: without the barrier a repeated step has its effect twice, so the test of that can fail
// (58).
#[tokio::test]
async fn without_the_barrier_a_step_runs_twice() {
    let Some(database) = with_mutant(Mutant::NoBarrier).await else { return };
    let mut client = database.client().await;
    for _ in 0..2 {
        assert_eq!(database.act(&mut client, request(Op::Action)).await.unwrap(), done());
    }
    assert_eq!(database.count_traces("done").await, 2);
}

// Goal: without epochs the requests of a replaced executor are carried out, so the test of that can
// fail (59).
#[tokio::test]
async fn without_epochs_a_replaced_executor_is_not_refused() {
    let Some(database) = with_mutant(Mutant::BarrierIgnoresEpoch).await else { return };
    let mut client = database.client().await;
    let of = request(Op::Action);
    assert_eq!(database.act(&mut client, with_epoch(of, 4)).await.unwrap(), done());
    assert_eq!(database.act(&mut client, with_epoch(of_saga(of, 8), 3)).await.unwrap(), done());
    assert_eq!(database.count_traces("done").await, 2);
}
