//! SQL that is harmless on a single server does no harm in a step or a branch.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use consensus_actors::{
    Family,
    prelude::*,
    saga::{Guarded, Op, Saga, SagaCx, StepOutcome, postgres::Abort},
    transaction::{CommitProtocol, Service, postgres::Participant},
};
use tokio_postgres::Transaction;

use crate::postgres::{
    bank::{Account, Ledger, add_to_row},
    database::{TestDatabase, done, insert_trace, of_saga, request},
};

const LEAVE_TRACES: &str = "SET app.tenant = 'ada'; SET search_path = pg_catalog; SELECT pg_advisory_lock(pg_backend_pid())";

/// Returns the process of a session, and what is left in it of [`LEAVE_TRACES`].
async fn read_traces(db: &Transaction<'_>) -> Result<(i32, String), Abort> {
    let read = "SELECT pg_backend_pid(), concat(current_setting('app.tenant', true), \
        (SELECT 'locked' FROM pg_locks WHERE locktype = 'advisory' AND objid = pg_backend_pid()))";
    let row = db.query_one(read, &[]).await?;
    Ok((row.get(0), row.get(1)))
}

// Goal: a step's settings and locks reach neither the barrier's own statements nor the next step.
#[tokio::test]
async fn step_leaves_nothing_in_its_session() {
    let Some(database) = TestDatabase::open().await else { return };
    let pool = database.pool(database.server.config());
    let mut replies = Vec::new();
    for saga in [1, 2] {
        let mut client = pool.connect().await.unwrap();
        let of = of_saga(request(Op::Action), saga);
        let step = database.barrier.act(&mut client, of, async |db| {
            let traces = read_traces(db).await?;
            db.batch_execute(LEAVE_TRACES).await?;
            Ok(traces)
        });
        replies.push(step.await.unwrap());
    }
    assert!(matches!(&replies[0], Guarded::Done((_, traces)) if traces.is_empty()));
    assert_eq!(replies[0], replies[1]);
}

// Goal: the same for a branch.
#[tokio::test]
async fn branch_leaves_nothing_in_its_session() {
    let Some(ledger) = Ledger::open().await else { return };
    let (cluster, rows) = ledger.with_node().await;
    let bank = cluster.nodes()[0].family::<Account>("bank").groups(1).await.unwrap();
    let run = async || {
        let branch = rows.transaction(async |db: &mut Transaction<'_>| {
            let traces = read_traces(db).await?;
            db.batch_execute(LEAVE_TRACES).await?;
            Ok(traces)
        });
        bank.transaction().branch(branch).commit().await.unwrap().0
    };
    let first = run().await;
    assert_eq!(first.1, "");
    assert_eq!(run().await, first);
}

// Goal: a step cannot commit its changes without the barrier's record, and so make them twice.
#[tokio::test]
async fn commit_in_a_step_fails() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    let step = database.barrier.act(&mut client, request(Op::Action), async |db| {
        Ok(db.batch_execute("BEGIN; INSERT INTO trace VALUES ('done'); COMMIT").await?)
    });
    let error = step.await.unwrap_err();
    assert_eq!(database.count_traces("done").await, 0);
    assert!(error.to_string().contains("leave out COMMIT"), "{error}");
}

// Goal: nor can it write after a ROLLBACK, or report success after a COMMIT that has failed.
#[tokio::test]
async fn step_that_ends_its_transaction_changes_nothing() {
    let Some(database) = TestDatabase::open().await else { return };
    for ending in ["ROLLBACK", "ROLLBACK AND CHAIN", "COMMIT"] {
        let mut client = database.client().await;
        let step = database.barrier.act(&mut client, request(Op::Action), async |db| {
            db.batch_execute(ending).await.ok();
            insert_trace(db).await
        });
        let error = step.await.unwrap_err();
        assert_eq!(database.count_traces("done").await, 0, "{ending}");
        assert!(error.to_string().contains("leave out COMMIT and ROLLBACK"), "{ending}: {error}");
    }
}

// Goal: a conflict is repeated, even if the step takes each error of the database for a refusal.
#[tokio::test]
async fn conflict_is_no_rejection() {
    let Some(database) = TestDatabase::open().await else { return };
    let mut client = database.client().await;
    let tries = AtomicU32::new(0);
    let step = database.barrier.act(&mut client, request(Op::Action), async |db| {
        if tries.fetch_add(1, SeqCst) == 0 {
            let conflict = "DO $$ BEGIN RAISE serialization_failure; END $$";
            db.batch_execute(conflict).await.map_err(Abort::rejected)?;
        }
        insert_trace(db).await
    });
    assert_eq!(step.await.unwrap(), done());
    let step = database.barrier.act(&mut client, of_saga(request(Op::Action), 8), async |db| {
        db.batch_execute("INSERT INTO trace VALUES (NULL)").await.map_err(Abort::rejected)
    });
    assert!(matches!(step.await, Ok(Guarded::Rejected(_))));
}

// Goal: a branch that begins by locking a table sees all that was committed before it had the lock.
#[tokio::test]
async fn branch_sees_what_precedes_its_table_lock() {
    let Some(ledger) = Ledger::open().await else { return };
    let (cluster, rows) = ledger.with_node().await;
    let bank = cluster.nodes()[0].family::<Account>("bank").groups(1).await.unwrap();
    let other_program = Arc::new(ledger.client().await);
    let count = rows.transaction(async move |db: &mut Transaction<'_>| {
        other_program.batch_execute("INSERT INTO account VALUES ('bob', 1)").await?;
        db.batch_execute("LOCK TABLE account").await?;
        Ok(db.execute("SELECT FROM account", &[]).await?)
    });
    assert_eq!(bank.transaction().branch(count).commit().await, Ok((1,)));
}

// Goal: a caller reads its own writes, also if no group stores the decision.
#[tokio::test]
async fn caller_reads_its_writes_without_a_group() {
    let Some(ledger) = Ledger::open().await else { return };
    ledger.open_account("bob", 0).await;
    let data = tempfile::tempdir().unwrap();
    let node = Node::builder().found_if_empty().data(data.path()).start().unwrap();
    let rows = ledger.connecting(&node, "ledger").await.unwrap();
    let client = ledger.client().await;
    let read = client.prepare("SELECT cents FROM account").await.unwrap();
    for cents in 1..=30_i64 {
        let payment = node.transaction().branch(add_to_row(&rows, "bob", 1));
        payment.protocol(CommitProtocol::PaxosCommit).timeout("30s").commit().await.unwrap();
        assert_eq!(client.query_one(&read, &[]).await.unwrap().get::<_, i64>(0), cents);
    }
    node.stop();
}

#[derive(Clone, Serialize, Deserialize)]
struct Payment {
    has_key: bool,
}

#[saga(version = 1)]
impl Payment {
    #[step(pivot)]
    async fn pay(&self, cx: &SagaCx) -> StepOutcome<i64> {
        let (bank, rows) = cx.get::<(Family<Account>, Service<Participant>)>();
        let mut payment = bank.transaction().branch(add_to_row(rows, "bob", 1));
        if self.has_key {
            payment = payment.key(cx.key().to_string());
        }
        match payment.commit().await {
            Ok((cents,)) => StepOutcome::Done(cents),
            Err(error) => StepOutcome::Rejected(error.to_string()),
        }
    }
}

// Goal: a step cannot run a closure that its next attempt would commit again.
#[tokio::test]
async fn closure_in_a_step_needs_a_key() {
    let Some(ledger) = Ledger::open().await else { return };
    ledger.open_account("bob", 0).await;
    let (cluster, rows) = ledger.with_node().await;
    let node = &cluster.nodes()[0];
    let bank = node.family::<Account>("bank").groups(1).await.unwrap();
    let sagas = node.sagas("payments").with((bank, rows)).register::<Payment>().await.unwrap();
    let pay = async |has_key| sagas.start(Payment { has_key }).await.unwrap().wait().await.unwrap();
    let refused = pay(false).await;
    assert!(matches!(&refused, Saga::Compensated { cause, .. } if cause.contains(".key(")));
    assert_eq!(pay(true).await, Saga::Completed(1));
}

#[derive(Clone, Serialize, Deserialize)]
struct Twice {}

#[saga(version = 1)]
impl Twice {
    #[step(pivot)]
    async fn trace(&self, cx: &SagaCx) -> StepOutcome<[bool; 2]> {
        let database = cx.get::<TestDatabase>();
        let mut client = database.client().await;
        let first = database.act(&mut client, cx.request()).await;
        let second = database.act(&mut client, cx.request()).await;
        StepOutcome::Done([first.is_ok(), second.is_ok()])
    }
}

// Goal: a step's second call to a barrier is not taken for a repeat of its first.
#[tokio::test]
async fn second_call_to_a_barrier_is_refused() {
    let Some(database) = TestDatabase::open().await else { return };
    let cluster = consensus_actors::MemoryCluster::start(1).unwrap();
    let sagas =
        cluster.nodes()[0].sagas("traces").with(database).register::<Twice>().await.unwrap();
    let run = sagas.start(Twice {}).await.unwrap();
    assert_eq!(run.wait().await.unwrap(), Saga::Completed([true, false]));
}
