//! The tables of the barrier.

use consensus_actors::saga::{
    Op,
    postgres::{Barrier, Error},
};

use crate::postgres::{
    database::{TestDatabase, done, insert_trace, request},
    server::Server,
};

// Goal: without the tables the outcome of a step is unknown, and the error says what to do.
#[tokio::test]
async fn missing_tables_are_reported() {
    let Some(server) = Server::shared() else { return };
    let database = TestDatabase::without_tables(server).await;
    let mut client = database.client().await;
    let told = database.act(&mut client, request(Op::Action)).await.unwrap_err();
    assert!(matches!(told, Error::NoTables(_)), "{told:?}");
    assert!(told.to_string().contains("call Barrier::create"), "{told}");
}

// Goal: services that start at the same time create the tables once, and a later service keeps
// their rows. This also holds for a schema with any name, whatever the `search_path` is.
#[tokio::test]
async fn many_services_create_the_tables_at_once() {
    let Some(server) = Server::shared() else { return };
    let database = TestDatabase::without_tables(server).await;
    let name = format!("Say \"sagas\"; {:p}", &raw const database);
    let barrier = Barrier::in_schema(&name);
    let creating = (0..8).map(|_| {
        let database = database.clone();
        let barrier = barrier.clone();
        tokio::spawn(async move { barrier.create(&database.client().await).await })
    });
    for created in creating.collect::<Vec<_>>() {
        created.await.unwrap().unwrap();
    }
    let mut client = database.client().await;
    client.batch_execute("CREATE TABLE trace (what text NOT NULL)").await.unwrap();
    for _ in 0..2 {
        let act = barrier.act(&mut client, request(Op::Action), async |transaction| {
            insert_trace(transaction).await
        });
        assert_eq!(act.await.unwrap(), done());
        barrier.create(&client).await.unwrap();
    }
    assert_eq!(database.count_traces("done").await, 1);
    let dropped = format!("DROP SCHEMA \"{}\" CASCADE", name.replace('"', "\"\""));
    client.batch_execute(&dropped).await.unwrap();
}

// Goal: an epoch that is too large for the tables is reported as an error.
#[tokio::test]
async fn too_large_epoch_is_an_error() {
    let Some(database) = TestDatabase::open().await else { return };
    let of = crate::postgres::database::with_epoch(request(Op::Action), u64::MAX);
    let told = database.act(&mut database.client().await, of).await.unwrap_err();
    assert!(matches!(told, Error::Odd(_)), "{told:?}");
}
