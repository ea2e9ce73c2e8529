//! Requests that arrive more than once, concurrently or in another order.

use std::time::Duration;

use consensus_actors::saga::{
    EffectKey, Guarded, Op, StepOutcome, Undo,
    postgres::{Abort, Error},
};
use tokio::sync::Notify;
use tokio_postgres::Transaction;

use crate::postgres::database::{TestDatabase, done, insert_trace, of_saga, request};

/// A saga that deletes the rows of ended sagas. One saga in 64 does that.
const DELETES: u128 = 64 * 80;

// Goal: a repeated request gets the first answer again, and nothing happens twice.
#[tokio::test]
async fn a_repeated_step_is_carried_out_once() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    for _ in 0..3 {
        assert_eq!(database.act(&mut client, request(Op::Action)).await.unwrap(), done());
    }
    for _ in 0..3 {
        let undone = database.undo(&mut client, request(Op::Undo)).await.unwrap();
        assert_eq!(undone, Guarded::Done(()));
    }
    assert_eq!(database.count_traces("done").await, 1);
    assert_eq!(database.count_traces("undone seventeen").await, 1, "it gets what the step brought");
}

// Goal: of many concurrent requests for a step one is carried out, and all get the same answer.
// Method: the first one waits within its effect until all others wait for it.
#[tokio::test]
async fn concurrent_requests_are_carried_out_once() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    let others = std::cell::RefCell::new(Vec::new());
    let first = database.barrier.act(&mut client, request(Op::Action), async |transaction| {
        for _ in 0..5 {
            let database = database.clone();
            others.borrow_mut().push(tokio::spawn(async move {
                let mut client = database.client().await;
                database.act(&mut client, request(Op::Action)).await
            }));
        }
        database.wait_for_waiters("transactionid", 5).await;
        insert_trace(transaction).await
    });
    assert_eq!(first.await.unwrap(), done());
    for other in others.take() {
        assert_eq!(other.await.unwrap().unwrap(), done());
    }
    assert_eq!(database.count_traces("done").await, 1);
}

// Goal: if a request waits too long for another one of the same step, its outcome is unknown and
// not a refusal. When it is repeated, it gets the answer.
#[tokio::test]
async fn lock_timeout_is_not_a_refusal() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut first = database.client().await;
    let hasty = database.barrier.clone().lock_timeout(Duration::from_millis(50));
    let act = database.barrier.act(&mut first, request(Op::Action), async |transaction| {
        let mut second = database.client().await;
        let other =
            hasty.act(&mut second, request(Op::Action), async |other| insert_trace(other).await);
        let refused = other.await;
        assert!(matches!(refused, Err(Error::Busy(_))), "{refused:?}");
        assert_eq!(StepOutcome::<String>::from(refused), StepOutcome::Unknown);
        let undone: Result<Guarded<()>, _> =
            hasty.undo(&mut second, request(Op::Undo), async |_, _: String| Ok(())).await;
        assert_eq!(Undo::from(undone), Undo::Unknown, "nobody knows yet what there is to undo");
        insert_trace(transaction).await
    });
    assert_eq!(act.await.unwrap(), done());
    assert_eq!(database.act(&mut first, request(Op::Action)).await.unwrap(), done());
    assert_eq!(database.count_traces("done").await, 1);
}

// Goal: a compensation that arrives before its step undoes nothing, and the step is refused from
// then on.
#[tokio::test]
async fn compensation_before_its_step_does_nothing() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    for _ in 0..2 {
        let undone = database.undo(&mut client, request(Op::Undo)).await.unwrap();
        assert_eq!(undone, Guarded::Done(()));
        let late = database.act(&mut client, request(Op::Action)).await.unwrap();
        assert_eq!(late, Guarded::Refused);
    }
    assert_eq!(database.count_traces("done").await, 0);
    assert_eq!(database.count_traces("undone seventeen").await, 0);
}

// Goal: a step that arrives again after its compensation is refused.
#[tokio::test]
async fn step_after_its_compensation_is_refused() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    assert_eq!(database.act(&mut client, request(Op::Action)).await.unwrap(), done());
    database.undo(&mut client, request(Op::Undo)).await.unwrap();
    let late = database.act(&mut client, request(Op::Action)).await.unwrap();
    assert_eq!(late, Guarded::Refused);
    assert_eq!(database.count_traces("done").await, 1);
    assert_eq!(database.count_traces("undone seventeen").await, 1);
}

// Goal: if a step and its compensation arrive concurrently, no effect is left, whichever is first.
#[tokio::test]
async fn concurrent_step_and_compensation_leave_no_effect() {
    let Some(database) = TestDatabase::open().await else { return };
    let (mut one, mut two) = (database.client().await, database.client().await);
    for saga in 0..50 {
        let act = database.act(&mut one, of_saga(request(Op::Action), saga));
        let undo = database.undo(&mut two, of_saga(request(Op::Undo), saga));
        let (acted, undone) = tokio::join!(act, undo);
        assert_eq!(undone.unwrap(), Guarded::Done(()));
        assert!([done(), Guarded::Refused].contains(&acted.unwrap()));
    }
    let undone = database.count_traces("undone seventeen").await;
    assert_eq!(database.count_traces("done").await, undone);
}

// Goal: a refusal is stored, the changes before it are not, and there is nothing to undo. This also
// holds if a statement has failed before.
#[tokio::test]
async fn a_refusal_is_kept_and_its_effect_is_not() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    let refused = async |transaction: &mut Transaction<'_>| {
        insert_trace(transaction).await?;
        let failed = transaction.execute("INSERT INTO trace VALUES (NULL)", &[]).await;
        Err::<String, _>(Abort::rejected(failed.map_or("none left", |_| "it was no text")))
    };
    let told = database.barrier.act(&mut client, request(Op::Action), refused).await.unwrap();
    assert_eq!(told, Guarded::Rejected("none left".to_owned()));
    let told = database.act(&mut client, request(Op::Action)).await.unwrap();
    assert_eq!(told, Guarded::Rejected("none left".to_owned()));
    let undone = database.undo(&mut client, request(Op::Undo)).await.unwrap();
    assert_eq!(undone, Guarded::Done(()));
    assert_eq!(database.count_traces("done").await, 0);
    assert_eq!(database.count_traces("undone seventeen").await, 0);
}

// Goal: when an operator retries a refused compensation, it counts as another effect.
#[tokio::test]
async fn refused_compensation_runs_again_in_its_next_round() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    database.act(&mut client, request(Op::Action)).await.unwrap();
    let locked = async |_: &mut Transaction<'_>, _: String| Err(Abort::rejected("locked"));
    let told = database.barrier.undo(&mut client, request(Op::Undo), locked).await.unwrap();
    assert_eq!(told, Guarded::Rejected("locked".to_owned()));
    let told = database.undo(&mut client, request(Op::Undo)).await.unwrap();
    assert_eq!(told, Guarded::Rejected("locked".to_owned()));
    let mut again = request(Op::Undo);
    again.key = EffectKey { round: 1, ..again.key };
    assert_eq!(database.undo(&mut client, again).await.unwrap(), Guarded::Done(()));
    assert_eq!(database.count_traces("undone seventeen").await, 1);
}

// Goal: the rows of ended sagas are deleted, and requests of these sagas are refused. Steps that
// were admitted before the deletion commit first, and the rows of other sagas stay.
// Method: a step of an old saga is in progress when a request of a much later saga reports that the
// old one has ended. A step that arrives then waits for the deletion; otherwise new steps could
// delay the deletion forever.
#[tokio::test]
async fn ended_sagas_are_forgotten_and_refused() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut old = database.client().await;
    let mut later = database.client().await;
    database.act(&mut old, of_saga(request(Op::Action), 8)).await.unwrap();
    let mut next = of_saga(request(Op::Action), DELETES);
    next.age.oldest = next.age.place;
    let begun = Notify::new();
    let acts = database.barrier.act(&mut old, request(Op::Action), async |transaction| {
        begun.notify_one();
        database.wait_for_waiters("advisory", 2).await;
        insert_trace(transaction).await
    });
    let forgets = async {
        begun.notified().await;
        database.act(&mut later, next).await.unwrap()
    };
    let arrives = async {
        database.wait_for_waiters("advisory", 1).await;
        let of = of_saga(request(Op::Action), DELETES + 1);
        database.act(&mut database.client().await, of).await.unwrap()
    };
    let (acted, told, arrived) = tokio::join!(acts, forgets, arrives);
    assert_eq!((acted.unwrap(), told, arrived), (done(), done(), done()));
    let rows = later.query("SELECT FROM saga_barrier", &[]).await.unwrap();
    assert_eq!(rows.len(), 2, "those of the ones that go on");
    assert_eq!(database.act(&mut old, request(Op::Action)).await.unwrap(), Guarded::Refused);
    assert_eq!(database.undo(&mut old, request(Op::Undo)).await.unwrap(), Guarded::Refused);
    assert_eq!(database.act(&mut later, next).await.unwrap(), done());
    assert_eq!(database.count_traces("done").await, 4);
}

// Goal: concurrent steps that read a row and then write it lose no update, and none fails.
#[tokio::test]
async fn steps_that_read_and_write_lose_no_update() {
    let Some(database) = TestDatabase::open().await else { return };
    let client = database.client().await;
    client.batch_execute("CREATE TABLE stock AS SELECT 100::bigint AS units").await.unwrap();
    let pool = database.pool(database.server.config()).connections(4);
    let take = async |saga| {
        let mut client = pool.connect().await.unwrap();
        let of = of_saga(request(Op::Action), saga);
        let taken = database.barrier.act(&mut client, of, async |db| {
            let units: i64 = db.query_one("SELECT units FROM stock", &[]).await?.get(0);
            db.execute("UPDATE stock SET units = $1", &[&(units - 1)]).await?;
            Ok(())
        });
        assert_eq!(taken.await.unwrap(), Guarded::Done(()));
    };
    futures_util::future::join_all((0..40).map(take)).await;
    assert_eq!(
        client.query_one("SELECT units FROM stock", &[]).await.unwrap().get::<_, i64>(0),
        60
    );
}

// Goal: the barrier's own rows cause no conflicts between steps that use different data.
#[tokio::test]
async fn unrelated_steps_run_once() {
    let Some(database) = TestDatabase::open().await else { return };
    database.act(&mut database.client().await, of_saga(request(Op::Action), 100)).await.unwrap();
    let pool = database.pool(database.server.config()).connections(8);
    let runs = std::cell::Cell::new(0);
    let insert = async |saga| {
        let mut client = pool.connect().await.unwrap();
        let of = of_saga(request(Op::Action), saga);
        let inserted = database.barrier.act(&mut client, of, async |db| {
            runs.update(|count| count + 1);
            insert_trace(db).await
        });
        assert_eq!(inserted.await.unwrap(), done());
    };
    futures_util::future::join_all((0..80).map(insert)).await;
    assert_eq!(runs.get(), 80);
}
