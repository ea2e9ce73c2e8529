//! A primary with a synchronous standby fails, and the standby is promoted.

use std::{
    process::Command,
    sync::{Arc, Once},
    time::Duration,
};

use consensus_actors::{
    Code, MemoryCluster,
    prelude::*,
    saga::{
        Op, Saga, SagaCx, StepOutcome,
        postgres::{Barrier, Connection, Database},
    },
    transaction::{Participant as _, TransactionId},
};
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use crate::postgres::{
    bank::{Account, add_to_row, prepare},
    branches::branch,
    database::{insert_trace, request},
    proxy::{self, Rule},
    recovery::is_commit,
    server::Server,
};

const TIME_LIMIT: Duration = Duration::from_secs(90);

const SCHEMA: &str = "
    CREATE TABLE account (name text, cents bigint);
    INSERT INTO account VALUES ('bob', 0);
    CREATE TABLE trace (what text);
    CREATE ROLE shop LOGIN;
    GRANT ALL ON SCHEMA public TO shop;
    GRANT ALL ON ALL TABLES IN SCHEMA public TO shop;
    ALTER ROLE shop SET synchronous_commit = local;
    ALTER ROLE shop SET client_min_messages = error;
";

/// Two servers. The role `shop` has no special rights, and the least helpful defaults.
struct Pair {
    primary: Server,
    standby: Server,
    admin: Connection,
    /// The process of the primary that sends its log to the standby.
    sender: String,
}

impl Pair {
    async fn start() -> Option<Self> {
        let primary = Server::start()?;
        let admin = connect(primary.config()).await;
        Barrier::default().create(&admin).await.unwrap();
        admin.batch_execute(SCHEMA).await.unwrap();
        let standby = primary.start_standby();
        let require = "ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (spare2, *)'";
        admin.batch_execute(require).await.unwrap();
        // The checkpointer is the process that makes commits wait.
        admin.batch_execute("SELECT pg_reload_conf()").await.unwrap();
        await_row(&admin, "SELECT FROM pg_stat_replication WHERE sync_state = 'quorum'").await;
        admin.batch_execute("CHECKPOINT").await.unwrap();
        let sender = "SELECT pid::text FROM pg_stat_replication WHERE sync_state = 'quorum'";
        let sender = admin.query_one(sender, &[]).await.unwrap().get(0);
        Some(Self { primary, standby, admin, sender })
    }

    fn connection_string(&self) -> String {
        let hosts = [&self.primary, &self.standby].map(Server::directory).join(",");
        format!("host={hosts} user=shop dbname=postgres target_session_attrs=primary")
    }

    /// Cancels the next commit that waits for the standby, once it has waited for `patience`.
    async fn cancel_commit(&self, patience: &str) {
        let cancel = format!(
            "SELECT pg_cancel_backend(pid) FROM pg_stat_activity \
             WHERE wait_event = 'SyncRep' AND query_start <= now() - interval '{patience}'"
        );
        await_row(&self.admin, &cancel).await;
    }

    /// Runs `work` while a watchdog cancels all commits that wait.
    async fn with_watchdog<T>(&self, patience: &str, work: impl Future<Output = T>) -> T {
        let watchdog = async {
            loop {
                self.cancel_commit(patience).await;
            }
        };
        tokio::select! {
            result = work => result,
            never = watchdog => never,
        }
    }

    /// Sends this signal to all processes of the primary, and connects to the promoted standby.
    async fn fail_over(&self, signal: &str) -> Connection {
        self.primary.signal(signal);
        let promoted = connect(self.standby.config()).await;
        promoted.batch_execute("SELECT pg_promote()").await.unwrap();
        promoted
    }
}

fn freeze(process: &str) {
    assert!(Command::new("kill").args(["-STOP", process]).status().unwrap().success());
}

async fn connect(connection_string: &str) -> Connection {
    Database::new(connection_string).unwrap().connect().await.unwrap()
}

async fn eventually(what: &str, holds: impl AsyncFn() -> bool) {
    let waiting = async {
        while !holds().await {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIME_LIMIT, waiting).await.expect(what);
}

async fn await_row(client: &Client, query: &str) {
    eventually(query, async || client.execute(query, &[]).await.unwrap() > 0).await;
}

// Goal: no half of a transfer is lost if its commit has stopped waiting for the standby.
// Method: the standby is cut off just before COMMIT PREPARED, which then runs into a timeout.
#[tokio::test]
async fn transfer_survives_a_commit_that_the_standby_lacks() {
    let Some(pair) = Pair::start().await else { return };
    let sender = pair.sender.clone();
    let first = Once::new();
    let rule: Rule = Arc::new(move |message| {
        if is_commit(message) {
            first.call_once(|| freeze(&sender));
        }
        None
    });
    let port = proxy::start(&pair.primary.config().parse().unwrap(), rule).await;
    let servers = format!(
        "host=127.0.0.1,{} port={port},5432 user=shop dbname=postgres sslmode=disable \
         options=-cstatement_timeout=2s",
        pair.standby.directory()
    );
    let cluster = MemoryCluster::start(1).unwrap();
    let node = &cluster.nodes()[0];
    let ledger = node.postgres("ledger", servers).await.unwrap();
    let bank = node.family::<Account>("bank").groups(1).await.unwrap();
    bank.at("alice").add(100).await.unwrap().unwrap();
    let transfer = bank.transaction().call(bank.at("alice").add(-30));
    transfer.branch(add_to_row(&ledger, "bob", 30)).commit().await.unwrap();

    await_row(&pair.admin, "SELECT FROM account WHERE cents = 30").await;
    for _ in 0..3 {
        pair.cancel_commit("100ms").await;
    }
    let promoted = pair.fail_over("KILL").await;
    await_row(&promoted, "SELECT FROM account WHERE cents = 30").await;
    assert_eq!(bank.at("alice").balance().await.unwrap(), 70);
}

// Goal: no prepare, commit or rollback succeeds without the standby, nor does its repetition.
#[tokio::test]
async fn cancelled_waits_are_no_successes() {
    let Some(pair) = Pair::start().await else { return };
    let cluster = MemoryCluster::start(1).unwrap();
    let ledger = cluster.nodes()[0].postgres("ledger", pair.connection_string()).await.unwrap();
    for id in [1, 2] {
        prepare(&ledger, branch(id), "INSERT INTO trace VALUES ('done')").await.unwrap();
    }
    freeze(&pair.sender);
    let requests = async {
        prepare(&ledger, branch(3), "SELECT").await.unwrap_err();
        for _ in 0..2 {
            ledger.get().commit_prepared(TransactionId(1)).await.unwrap_err();
            ledger.get().rollback_prepared(TransactionId(2)).await.unwrap_err();
        }
    };
    pair.with_watchdog("0", requests).await;
    let health = ledger.get().in_doubt().await.unwrap_err();
    assert!(health.message().contains("standby"), "{health}");

    let promoted = pair.fail_over("KILL").await;
    assert_eq!(promoted.execute("SELECT FROM pg_prepared_xacts", &[]).await.unwrap(), 2);
    eventually("the commit", async || ledger.get().commit(TransactionId(1)).await.is_ok()).await;
    assert_eq!(promoted.execute("SELECT FROM trace", &[]).await.unwrap(), 1);
}

// Goal: transfers leave a primary that hangs, although each has less time than `connect_timeout`.
#[tokio::test]
async fn frozen_primary_is_left() {
    let Some(pair) = Pair::start().await else { return };
    let cluster = MemoryCluster::start(1).unwrap();
    let node = &cluster.nodes()[0];
    let servers = pair.connection_string() + " connect_timeout=3";
    let ledger = node.postgres("ledger", servers).await.unwrap();
    let bank = node.family::<Account>("bank").groups(1).await.unwrap();
    let transfer = async || {
        let both = bank.transaction().call(bank.at("alice").add(1));
        both.branch(add_to_row(&ledger, "bob", -1)).timeout("1s").commit().await.is_ok()
    };
    eventually("a transfer", &transfer).await;
    let promoted = pair.fail_over("STOP").await;
    eventually("a transfer after the failover", &transfer).await;
    let alice = bank.at("alice").balance().await.unwrap();
    await_row(&promoted, &format!("SELECT FROM account WHERE cents = -{alice}")).await;
}

// Goal: open connections stop writing to a server that is made read-only before a switchover.
#[tokio::test]
async fn read_only_server_is_left() {
    let Some(pair) = Pair::start().await else { return };
    let cluster = MemoryCluster::start(1).unwrap();
    let servers = pair.connection_string() + " target_session_attrs=read-write";
    let mut client = connect(&servers).await;
    let ledger = cluster.nodes()[0].postgres("ledger", servers).await.unwrap();
    prepare(&ledger, branch(1), "SELECT").await.unwrap();
    pair.admin.batch_execute("ALTER SYSTEM SET default_transaction_read_only = on").await.unwrap();
    pair.admin.batch_execute("SELECT pg_reload_conf()").await.unwrap();
    await_row(&client, "SELECT WHERE current_setting('transaction_read_only')::bool").await;
    eventually("a report", async || ledger.get().in_doubt().await.is_err()).await;

    let error = prepare(&ledger, branch(2), "SELECT").await.unwrap_err();
    assert!(error.message().contains("read-only"), "{error}");
    let barrier = Barrier::default();
    let step = barrier.act(&mut client, request(Op::Action), async |db| insert_trace(db).await);
    assert!(step.await.unwrap_err().to_string().contains("read-only"));

    let promoted = connect(pair.standby.config()).await;
    promoted.batch_execute("SELECT pg_promote()").await.unwrap();
    eventually("a branch", async || prepare(&ledger, branch(2), "SELECT").await.is_ok()).await;
    assert_eq!(promoted.execute("SELECT FROM pg_prepared_xacts", &[]).await.unwrap(), 2);
}

// Goal: a lazy node starts while its database is down, and uses the database once it is up.
#[tokio::test]
async fn node_starts_without_its_database() {
    let Some(server) = Server::start() else { return };
    server.stop();
    let cluster = MemoryCluster::start(1).unwrap();
    let node = &cluster.nodes()[0];
    assert_eq!(node.postgres("ledger", "port=x").lazy().await.unwrap_err().code(), Code::Config);
    node.postgres("ledger", server.config()).await.unwrap_err();
    let ledger = node.postgres("ledger", server.config()).lazy().await.unwrap();
    let error = prepare(&ledger, branch(1), "SELECT").await.unwrap_err();
    assert!(error.message().contains("cannot connect"), "{error}");
    server.restart();
    prepare(&ledger, branch(1), "SELECT").await.unwrap();
    ledger.get().commit_prepared(TransactionId(1)).await.unwrap();
}

#[derive(Clone, Serialize, Deserialize)]
struct Shipment {
    parcels: u32,
}

#[saga(version = 1)]
impl Shipment {
    #[step(pivot, retry(max = 1000, backoff = "5ms..200ms"))]
    async fn ship(&self, cx: &SagaCx) -> StepOutcome<String> {
        let shipping = async {
            let mut client = cx.get::<Database>().connect().await?;
            let barrier = Barrier::default();
            barrier.act(&mut client, cx.request(), async |db| insert_trace(db).await).await
        };
        shipping.await.into()
    }
}

// Goal: a saga whose step the standby has missed runs that step again after the failover.
#[tokio::test]
async fn saga_survives_a_step_that_the_standby_lacks() {
    let Some(pair) = Pair::start().await else { return };
    let database = Database::new(&pair.connection_string()).unwrap();
    let cluster = MemoryCluster::start(1).unwrap();
    let hosting = cluster.nodes()[0].sagas("shipments").with(database).register::<Shipment>();
    let sagas = hosting.await.unwrap();
    sagas.start(Shipment { parcels: 1 }).await.unwrap().wait().await.unwrap();
    freeze(&pair.sender);
    let second = sagas.start(Shipment { parcels: 1 }).await.unwrap();
    for _ in 0..3 {
        pair.cancel_commit("0").await;
    }
    await_row(&pair.admin, "SELECT FROM trace OFFSET 1").await;
    let promoted = pair.fail_over("KILL").await;
    assert_eq!(second.wait().await.unwrap(), Saga::Completed("seventeen".to_owned()));
    assert_eq!(promoted.execute("SELECT FROM trace", &[]).await.unwrap(), 2);
}

// Goal: operators learn that a failover would lose data, also if the role has no special rights.
#[tokio::test]
async fn asynchronous_standbys_are_reported() {
    let Some(pair) = Pair::start().await else { return };
    let cluster = MemoryCluster::start(1).unwrap();
    let ledger = cluster.nodes()[0].postgres("ledger", pair.connection_string()).await.unwrap();
    ledger.get().in_doubt().await.unwrap();
    assert_eq!(ledger.get().warning(), None);

    pair.admin.batch_execute("ALTER SYSTEM RESET synchronous_standby_names").await.unwrap();
    pair.admin.batch_execute("SELECT pg_reload_conf()").await.unwrap();
    eventually("the warning", async || ledger.get().warning().is_some()).await;
}
