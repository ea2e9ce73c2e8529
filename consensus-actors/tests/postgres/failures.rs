//! Failures during an effect, and the next attempt after them.

use std::sync::Arc;

use consensus_actors::saga::{
    Guarded, Op, StepOutcome,
    postgres::{Abort, Connection, Error},
};
use tokio::sync::Notify;
use tokio_postgres::Transaction;

use crate::postgres::{
    database::{TestDatabase, done, insert_trace, of_saga, request},
    proxy::{self, Cut, Rule},
    server::Server,
};

/// Asserts that there is no effect, and that the step can still be carried out.
async fn assert_may_be_tried_again(database: &TestDatabase, client: &mut Connection) {
    assert_eq!(database.count_traces("done").await, 0);
    assert_eq!(database.act(client, request(Op::Action)).await.unwrap(), done());
    assert_eq!(database.act(client, request(Op::Action)).await.unwrap(), done());
    assert_eq!(database.count_traces("done").await, 1);
}

// Goal: an effect that is aborted changes nothing and is not a refusal. It may be aborted by the
// database, by the program, or by an error of the database that the program ignored.
#[tokio::test]
async fn aborted_effect_can_be_retried() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    let of_database = async |transaction: &mut Transaction<'_>| {
        insert_trace(transaction).await?;
        transaction.execute("INSERT INTO trace VALUES (NULL)", &[]).await?;
        Ok("seventeen".to_owned())
    };
    let told = database.barrier.act(&mut client, request(Op::Action), of_database).await;
    let text = told.as_ref().unwrap_err().to_string();
    assert!(text.contains("null value"), "it says what the database says: {text}");
    assert_eq!(StepOutcome::<String>::from(told), StepOutcome::Unknown);
    let of_program = async |transaction: &mut Transaction<'_>| {
        insert_trace(transaction).await?;
        Err::<String, _>(Abort::failed("no rate"))
    };
    let told = database.barrier.act(&mut client, request(Op::Action), of_program).await;
    assert!(matches!(told, Err(Error::Effect(_))), "{told:?}");
    let careless = async |transaction: &mut Transaction<'_>| {
        let told = insert_trace(transaction).await;
        let _ = transaction.execute("INSERT INTO trace VALUES (NULL)", &[]).await;
        told
    };
    let told = database.barrier.act(&mut client, request(Op::Action), careless).await;
    assert!(matches!(told, Err(Error::Database(_))), "{told:?}");
    assert_may_be_tried_again(&database, &mut client).await;
}

// Goal: if the output of a step is too large for the log of its saga, the step has no effect.
#[tokio::test]
async fn step_with_too_large_output_is_rolled_back() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    let much = async |transaction: &mut Transaction<'_>| {
        insert_trace(transaction).await?;
        Ok("x".repeat(100_000))
    };
    let told = database.barrier.act(&mut client, request(Op::Action), much).await;
    assert!(matches!(told, Err(Error::TooLarge(_))), "{told:?}");
    assert_may_be_tried_again(&database, &mut client).await;
}

// Goal: an effect that is dropped while it runs, like a step at its timeout, leaves no changes, and
// the connection can still be used.
#[tokio::test]
async fn dropped_effect_is_rolled_back() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    let reached = Notify::new();
    let act = database.barrier.act(&mut client, request(Op::Action), async |transaction| {
        insert_trace(transaction).await?;
        reached.notify_one();
        std::future::pending::<Result<String, Abort>>().await
    });
    tokio::select! {
        _ = act => panic!("it never ends"),
        () = reached.notified() => {}
    }
    assert_may_be_tried_again(&database, &mut client).await;
}

// Goal: an effect that panics leaves no changes.
#[tokio::test]
async fn panicking_effect_is_rolled_back() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    let elsewhere = database.clone();
    let panics = tokio::spawn(async move {
        let act = elsewhere.barrier.act(&mut client, request(Op::Action), async |transaction| {
            insert_trace(transaction).await?;
            if transaction.query_one("SELECT true", &[]).await?.get(0) {
                panic!("on purpose");
            }
            Ok("seventeen".to_owned())
        });
        act.await
    });
    assert!(panics.await.unwrap_err().is_panic());
    assert_may_be_tried_again(&database, &mut database.client().await).await;
}

// Goal: if the server ends the session between an effect and its commit, no changes are left.
#[tokio::test]
async fn effect_of_a_lost_session_is_rolled_back() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    let other = database.client().await;
    let told = database.barrier.act(&mut client, request(Op::Action), async |transaction| {
        let told = insert_trace(transaction).await;
        let session = transaction.query_one("SELECT pg_backend_pid()", &[]).await?;
        let session: i32 = session.get(0);
        other.execute("SELECT pg_terminate_backend($1)", &[&session]).await?;
        told
    });
    let told = told.await;
    assert!(matches!(told, Err(Error::Database(_))), "{told:?}");
    assert_may_be_tried_again(&database, &mut database.client().await).await;
}

// Goal: if the server is killed during an effect, the effect is gone after the restart, and the
// earlier answers are still there.
#[tokio::test]
async fn killed_server_has_committed_all_or_nothing() {
    let Some(server) = Server::start() else { return };
    let database = TestDatabase::on(Arc::new(server)).await;
    let mut client = database.client().await;
    let answered = of_saga(request(Op::Action), 8);
    let one = async |transaction: &mut Transaction<'_>| {
        transaction.execute("INSERT INTO trace VALUES ('before')", &[]).await?;
        Ok("before".to_owned())
    };
    database.barrier.act(&mut client, answered, one).await.unwrap();
    let told = database.barrier.act(&mut client, request(Op::Action), async |transaction| {
        let told = insert_trace(transaction).await;
        database.server.kill_and_restart();
        told
    });
    let told = told.await;
    assert!(matches!(told, Err(Error::Database(_))), "{told:?}");
    let mut client = database.client().await;
    assert_may_be_tried_again(&database, &mut client).await;
    let again = database.act(&mut client, answered).await.unwrap();
    assert_eq!(again, Guarded::Done("before".to_owned()));
    assert_eq!(database.count_traces("before").await, 1);
}

// Goal: if the reply to a commit is lost, the next attempt finds the result.
#[tokio::test]
async fn commit_with_a_lost_reply_is_found() {
    let Some(database) = TestDatabase::open().await else { return };
    // The first request stores the epoch, in a commit of its own.
    let first = of_saga(request(Op::Undo), 8);
    database.undo(&mut database.client().await, first).await.unwrap();
    let rule: Rule = Arc::new(|message| message.ends_with(b"COMMIT\0").then_some(Cut::Reply));
    let port = proxy::start(&database.server.config().parse().unwrap(), rule).await;
    let direct: tokio_postgres::Config = database.server.config().parse().unwrap();
    let user = direct.get_user().unwrap_or("postgres");
    let name = direct.get_dbname().unwrap_or(user);
    let proxied = format!("host=127.0.0.1 port={port} user={user} dbname={name} sslmode=disable");
    let mut client = database.pool(&proxied).connect().await.unwrap();
    let told = database.act(&mut client, request(Op::Action)).await;
    assert!(matches!(told, Err(Error::Commit(_))), "{told:?}");
    assert_eq!(StepOutcome::<String>::from(told), StepOutcome::Unknown);
    assert_eq!(database.count_traces("done").await, 1);
    let again = database.act(&mut database.client().await, request(Op::Action)).await;
    assert_eq!(again.unwrap(), done());
    assert_eq!(database.count_traces("done").await, 1);
}

// Goal: a pool hands out a connection again after a step, but not after a failure, nor after
// statements of the program that may have left a transaction open.
#[tokio::test]
async fn only_healthy_connections_are_reused() {
    let Some(database) = TestDatabase::open().await else { return };
    let pool = database.pool(database.server.config()).connections(1);
    let connect = async || {
        let client = pool.connect().await.unwrap();
        let process: i32 = client.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
        (client, process)
    };
    let (mut client, first) = connect().await;
    database.act(&mut client, request(Op::Action)).await.unwrap();
    drop(client);

    let (mut client, second) = connect().await;
    assert_eq!(second, first);
    let fails = async |_: &mut Transaction<'_>| Err::<String, _>(Abort::failed("no rate"));
    database.barrier.act(&mut client, of_saga(request(Op::Action), 8), fails).await.unwrap_err();
    drop(client);

    let (mut client, third) = connect().await;
    assert_ne!(third, second);
    database.act(&mut client, request(Op::Action)).await.unwrap();
    client.batch_execute("BEGIN").await.unwrap();
    drop(client);
    assert_ne!(connect().await.1, third);
}
