//! Prepared branches of a database without a coordinator: restarts, repetitions, and what operators
//! do by hand. The cases with restarts are those of PostgreSQL's own test of prepared transactions
//! that make sense with one server.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use consensus_actors::{
    Code, GroupId, MemoryCluster,
    transaction::{
        BranchInfo, Participant as _, Service, TransactionId, Vote,
        postgres::{Error, Participant},
    },
};
use tokio::time::sleep;

use crate::postgres::{
    bank::{Ledger, prepare},
    server::Server,
};

/// A group that does not exist.
const NOBODY: GroupId = GroupId(0);

/// Returns a branch that nobody resolves.
pub(crate) fn branch(id: u128) -> BranchInfo {
    let expires = SystemTime::now() + Duration::from_secs(3600);
    BranchInfo { id: TransactionId(id), home: NOBODY, expires: expires.into() }
}

/// Prepares a branch that adds an account with its number as the name and the money.
async fn add_account(service: &Service<Participant>, id: u128) -> consensus_actors::Result<Vote> {
    let statement = format!("INSERT INTO account VALUES ('{id}', {id})");
    prepare(service, branch(id), &statement).await
}

async fn assert_prepared(service: &Service<Participant>, id: u128) {
    let vote = add_account(service, id).await.unwrap();
    assert!(matches!(vote, Vote::Yes(_)), "{vote:?}");
}

/// Returns the names of all accounts.
async fn accounts(ledger: &Ledger) -> Vec<String> {
    let client = ledger.client().await;
    let rows = client.query("SELECT name FROM account ORDER BY cents", &[]).await.unwrap();
    rows.iter().map(|row| row.get(0)).collect()
}

// Goal: prepared branches survive a restart and a crash of the server, and can then be committed or
// rolled back. Both can be repeated. Afterwards their locks are gone, and other branches can be
// prepared.
#[tokio::test]
async fn branches_survive_restarts_of_the_server() {
    let Some(server) = Server::start() else { return };
    let ledger = Ledger::on(Arc::new(server)).await;
    let (_cluster, service) = ledger.with_node().await;
    let restarts: [fn(&Server); 2] = [Server::restart, Server::kill_and_restart];
    for (restart, id) in restarts.into_iter().zip([10, 20]) {
        assert_prepared(&service, id).await;
        assert_prepared(&service, id + 1).await;
        restart(&ledger.server);
        let in_doubt: Vec<TransactionId> =
            service.get().in_doubt().await.unwrap().iter().map(|branch| branch.id).collect();
        assert_eq!(in_doubt.len(), 2, "{in_doubt:?}");
        for _ in 0..2 {
            service.get().commit_prepared(TransactionId(id)).await.unwrap();
            service.get().rollback_prepared(TransactionId(id + 1)).await.unwrap();
        }
        // The server also replays the end of a branch after a crash.
        restart(&ledger.server);
        service.get().commit_prepared(TransactionId(id)).await.unwrap();
        ledger.execute("UPDATE account SET cents = cents").await;
    }
    assert_eq!(accounts(&ledger).await, ["10", "20"]);
    assert_eq!(ledger.prepared().await, [""; 0]);
}

// Goal: a branch that was rolled back can be prepared again under the same name, also if the server
// replays both after a crash. A branch that was committed cannot, so nothing happens twice.
#[tokio::test]
async fn committed_branch_is_not_prepared_again() {
    let Some(server) = Server::start() else { return };
    let ledger = Ledger::on(Arc::new(server)).await;
    let (_cluster, service) = ledger.with_node().await;
    let id = TransactionId(7);
    for _ in 0..2 {
        assert_prepared(&service, 7).await;
        service.get().rollback_prepared(id).await.unwrap();
    }
    assert_prepared(&service, 7).await;
    ledger.server.kill_and_restart();
    service.get().commit_prepared(id).await.unwrap();
    let again = prepare(&service, branch(7), "UPDATE account SET cents = 0").await.unwrap_err();
    assert!(again.message().contains("transaction_outcome_pkey"), "{again}");
    assert_eq!(ledger.cents("7").await, 7);
    assert_eq!(ledger.prepared().await, [""; 0]);
}

// Goal: a prepared branch keeps its locks until it ends. A branch that waits for them too long is a
// conflict, which leaves nothing.
#[tokio::test]
async fn prepared_branch_keeps_its_locks() {
    let Some(ledger) = Ledger::open().await else { return };
    ledger.open_account("bob", 5).await;
    let cluster = MemoryCluster::start(1).unwrap();
    let connecting = ledger.connecting(&cluster.nodes()[0], "ledger");
    let service = connecting.lock_timeout(Duration::from_millis(50)).await.unwrap();
    let add = "UPDATE account SET cents = cents + 1";
    let vote = prepare(&service, branch(1), add).await.unwrap();
    assert!(matches!(vote, Vote::Yes(_)), "{vote:?}");
    assert_eq!(prepare(&service, branch(2), add).await.unwrap(), Vote::Conflict);
    assert_eq!(ledger.prepared().await.len(), 1);
    service.get().commit_prepared(TransactionId(1)).await.unwrap();
    let vote = prepare(&service, branch(2), add).await.unwrap();
    assert!(matches!(vote, Vote::Yes(_)), "{vote:?}");
    service.get().rollback_prepared(TransactionId(2)).await.unwrap();
    assert_eq!(ledger.cents("bob").await, 6);
}

// Goal: a branch that an operator has rolled back by hand is never reported as committed. The error
// has the statement that says that its changes were made by hand.
#[tokio::test]
async fn rollback_by_hand_is_reported() {
    let Some(ledger) = Ledger::open().await else { return };
    let (_cluster, service) = ledger.with_node().await;
    assert_prepared(&service, 7).await;
    let name = ledger.prepared().await.remove(0);
    ledger.execute(&format!("ROLLBACK PREPARED '{name}'")).await;
    let told = service.get().commit(TransactionId(7)).await.unwrap_err();
    assert_eq!(told.code(), Code::UnknownTransaction, "{told}");
    let told = service.get().commit_prepared(TransactionId(7)).await.unwrap_err();
    let Error::RolledBack { id: TransactionId(7), confirmation } = told else { panic!("{told}") };
    ledger.open_account("7", 7).await;
    ledger.execute(&confirmation).await;
    service.get().commit_prepared(TransactionId(7)).await.unwrap();
}

// Goal: prepared transactions of other programs, databases, clusters and participants are ignored,
// and so are those whose names cannot be read.
#[tokio::test]
async fn foreign_prepared_transactions_are_ignored() {
    let Some(ledger) = Ledger::open().await else { return };
    let (cluster, service) = ledger.with_node().await;
    let stock = ledger.connecting(&cluster.nodes()[0], "stock").await.unwrap();
    assert_prepared(&service, 7).await;
    assert_prepared(&stock, 8).await;
    let own = ledger.prepared().await;
    let id = TransactionId(7).to_string();
    let own = own.iter().find(|name| name.contains(&id)).expect("a branch");
    let foreign = [format!("other-{own}"), format!("{own}-damaged")];
    for name in &foreign {
        ledger.execute(&format!("BEGIN; PREPARE TRANSACTION '{name}'")).await;
    }
    let other = Ledger::on(Arc::clone(&ledger.server)).await;
    let (_cluster, elsewhere) = other.with_node().await;
    assert_eq!(elsewhere.get().in_doubt().await.unwrap(), []);
    let in_doubt = service.get().in_doubt().await.unwrap();
    assert_eq!(in_doubt.iter().map(|branch| branch.id).collect::<Vec<_>>(), [TransactionId(7)]);
    service.get().rollback_prepared(TransactionId(7)).await.unwrap();
    stock.get().rollback_prepared(TransactionId(8)).await.unwrap();
    assert_eq!(ledger.prepared().await.len(), foreign.len());
    for name in &foreign {
        ledger.execute(&format!("ROLLBACK PREPARED '{name}'")).await;
    }
}

// Goal: a server that allows no prepared transactions is refused, and the error says what to do.
#[tokio::test]
async fn server_without_prepared_transactions_is_refused() {
    let Some(server) = Server::start_with(0) else { return };
    let cluster = MemoryCluster::start(1).unwrap();
    let told = cluster.nodes()[0].postgres("ledger", server.config()).await.unwrap_err();
    assert_eq!(told.code(), Code::Config);
    for part in ["max_prepared_transactions = 100", "postgresql.conf", "restart the server"] {
        assert!(told.message().contains(part), "{told}");
    }
}

// Goal: if the server has as many prepared transactions as it allows, the error says so, and
// nothing is left of the branch.
#[tokio::test]
async fn too_many_prepared_transactions_are_reported() {
    let Some(server) = Server::start_with(1) else { return };
    let ledger = Ledger::on(Arc::new(server)).await;
    let (_cluster, service) = ledger.with_node().await;
    assert_prepared(&service, 1).await;
    let told = add_account(&service, 2).await.unwrap_err();
    assert_eq!(told.code(), Code::Busy, "{told}");
    assert!(told.message().contains("max_prepared_transactions"), "{told}");
    service.get().commit_prepared(TransactionId(1)).await.unwrap();
    assert_prepared(&service, 2).await;
    service.get().commit_prepared(TransactionId(2)).await.unwrap();
    assert_eq!(accounts(&ledger).await, ["1", "2"]);
}

// Goal: the rows that tell outcomes are deleted when nobody has needed them for long enough.
#[tokio::test]
async fn old_outcomes_are_deleted() {
    let Some(ledger) = Ledger::open().await else { return };
    let cluster = MemoryCluster::start(1).unwrap();
    let connecting = ledger.connecting(&cluster.nodes()[0], "ledger");
    let kept = Duration::from_millis(200);
    let service = connecting.outcomes_kept(kept).await.unwrap();
    assert_prepared(&service, 7).await;
    service.get().commit_prepared(TransactionId(7)).await.unwrap();
    service.get().commit_prepared(TransactionId(7)).await.expect("its row is there");
    let client = ledger.client().await;
    let row = format!("SELECT FROM transaction_outcome WHERE id = '{}'", TransactionId(7));
    while !client.query(&row, &[]).await.unwrap().is_empty() {
        sleep(kept / 4).await;
    }
    assert_eq!(ledger.cents("7").await, 7);
}
