//! Services that take part in transactions, on the node that begins them and on others.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use consensus_actors::{
    Code, Family, MemoryCluster, Node, Outcome, Result,
    transaction::{
        BranchInfo, Bytes, CommitProtocol, Participant, ParticipantFuture, TransactionId, Vote,
        decode_request,
    },
};
use tempfile::TempDir;

use crate::{
    nodes::{founder, with_fast_elections},
    ports::free_address,
    transactions::bank::{Account, Bank},
};

/// A list of entries outside of the cluster. It survives the nodes, as a database does.
#[derive(Clone, Debug, Default)]
struct Ledger(Arc<Mutex<Book>>);

#[derive(Debug, Default)]
struct Book {
    prepared: BTreeMap<TransactionId, (BranchInfo, String)>,
    committed: BTreeSet<TransactionId>,
    entries: Vec<String>,
}

impl Ledger {
    fn entries(&self) -> Vec<String> {
        self.0.lock().unwrap().entries.clone()
    }

    fn is_in_doubt(&self) -> bool {
        !self.0.lock().unwrap().prepared.is_empty()
    }
}

impl Participant for Ledger {
    fn prepare(&self, info: BranchInfo, request: Bytes) -> ParticipantFuture<'_, Result<Vote>> {
        Box::pin(async move {
            let entry: String = decode_request(&request)?;
            assert_ne!(entry, "panic", "the ledger panics");
            if entry == "refuse" {
                return Ok(Vote::No("the ledger is closed".to_owned()));
            }
            let mut book = self.0.lock().unwrap();
            book.prepared.insert(info.id, (info, entry));
            Vote::yes(&(book.entries.len() as u64 + 1))
        })
    }

    fn commit(&self, id: TransactionId) -> ParticipantFuture<'_, Result> {
        Box::pin(async move {
            let mut book = self.0.lock().unwrap();
            match book.prepared.remove(&id) {
                Some((_, entry)) => {
                    book.entries.push(entry);
                    book.committed.insert(id);
                }
                None => assert!(book.committed.contains(&id), "the branch is lost"),
            }
            Ok(())
        })
    }

    fn abort(&self, id: TransactionId) -> ParticipantFuture<'_, Result> {
        Box::pin(async move {
            self.0.lock().unwrap().prepared.remove(&id);
            Ok(())
        })
    }

    fn in_doubt(&self) -> ParticipantFuture<'_, Result<Vec<BranchInfo>>> {
        Box::pin(async move {
            Ok(self.0.lock().unwrap().prepared.values().map(|(info, _)| *info).collect())
        })
    }
}

/// Puts 5 cents into an account, and `entry` into the ledger of some node.
async fn pay(node: &Node, bank: &Family<Account>, entry: &str) -> Result<(u64, u64)> {
    let ledger = node.remote_participant("ledger");
    let paid = bank.transaction().call(bank.at("alice").deposit(5));
    paid.branch(ledger.call::<u64>(&entry.to_owned())?).timeout("5s").commit().await
}

async fn wait_until(is_done: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is_done() {
        assert!(begun.elapsed() < Duration::from_secs(60), "it takes too long");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

// Goal: a transaction can include a service that another node has added, and the replies come back.
// If the service refuses, or panics, nothing is changed.
#[tokio::test]
async fn service_of_another_node_takes_part() {
    let bank = Bank::open(2).await;
    let ledger = Ledger::default();
    bank.cluster.nodes()[2].participant("ledger", ledger.clone()).unwrap();
    for (number, node) in (1..).zip(bank.cluster.nodes()) {
        let paid = pay(node, &bank.accounts[0], "paid").await.unwrap();
        assert_eq!(paid, (5 * number, number));
        wait_until(|| ledger.entries().len() as u64 == number).await;

        let refused = pay(node, &bank.accounts[0], "refuse").await.unwrap_err();
        assert_eq!((refused.code(), refused.outcome()), (Code::Refused, Outcome::NotApplied));
        assert!(refused.message().contains("the ledger is closed"), "{refused}");
        let broken = pay(node, &bank.accounts[0], "panic").await.unwrap_err();
        assert_eq!(broken.outcome(), Outcome::NotApplied);
        assert!(broken.message().contains("panicked"), "{broken}");
    }
    assert_eq!(bank.balance("alice").await, 15);
    assert!(!ledger.is_in_doubt());
}

// Goal: a participant that no node has is an error that says what to do, and changes nothing.
#[tokio::test]
async fn unknown_participant_is_explained() {
    let bank = Bank::open(1).await;
    let missing = pay(&bank.cluster.nodes()[0], &bank.accounts[0], "paid").await.unwrap_err();
    assert_eq!((missing.code(), missing.outcome()), (Code::Unreachable, Outcome::NotApplied));
    assert!(missing.message().contains("\"ledger\""), "{missing}");
    assert_eq!(bank.balance("alice").await, 0);
}

/// Starts nodes that are connected by TCP, with their accounts.
async fn start_nodes(data: &TempDir) -> Vec<(Node, Family<Account>)> {
    let peers = [(); 3].map(|()| free_address());
    let mut nodes = Vec::new();
    for id in 1..=3 {
        let node = with_fast_elections(founder(id, &peers, data.path())).start().unwrap();
        let bank = node.family::<Account>("bank").groups(2).await.unwrap();
        nodes.push((node, bank));
    }
    nodes
}

// Goal: the node of the coordinator ends at any time, and the ledger of another node still agrees
// with the account, without an operator.
// Method: one node pays in a loop, and is stopped in the middle.
#[tokio::test(flavor = "multi_thread")]
async fn service_agrees_after_the_coordinator_has_ended() {
    let data = TempDir::new().unwrap();
    let nodes = start_nodes(&data).await;
    let ledger = Ledger::default();
    nodes[2].0.participant("ledger", ledger.clone()).unwrap();
    let (node, bank) = nodes[0].clone();
    // The nodes are connected a little later.
    while pay(&node, &bank, "paid").await.is_err() {}
    let paying = tokio::spawn(async move { while pay(&node, &bank, "paid").await.is_ok() {} });
    wait_until(|| ledger.entries().len() >= 20).await;
    let stopped = nodes[0].0.clone();
    tokio::task::spawn_blocking(move || stopped.stop()).await.unwrap();
    paying.await.unwrap();

    let balance = nodes[1].1.at("alice").balance().deadline("30s").await.unwrap();
    wait_until(|| !ledger.is_in_doubt()).await;
    let entries = ledger.entries().len() as u64;
    assert_eq!(nodes[1].1.at("alice").balance().deadline("30s").await.unwrap(), entries * 5);
    assert!(balance >= 100);
    for (node, _) in nodes {
        node.stop();
    }
}

const PROTOCOLS: [CommitProtocol; 2] =
    [CommitProtocol::PaxosCommit, CommitProtocol::ThreePhaseCommit];

/// Writes an entry into two ledgers, without any group.
async fn write_both(
    node: &Node,
    protocol: CommitProtocol,
    entries: [&str; 2],
) -> Result<(u64, u64)> {
    let [left, right] = ["left", "right"].map(|name| node.remote_participant(name));
    let written = node.transaction().branch(left.call::<u64>(&entries[0].to_owned())?);
    let written = written.branch(right.call::<u64>(&entries[1].to_owned())?);
    written.protocol(protocol).timeout("5s").commit().await
}

// Goal: services commit together without any group, by each protocol, whichever node begins. If one
// of them refuses or is missing, none changes.
#[tokio::test]
async fn services_commit_without_a_group() {
    for protocol in PROTOCOLS {
        let cluster = MemoryCluster::start(3).unwrap();
        let (left, right) = (Ledger::default(), Ledger::default());
        cluster.nodes()[1].participant("left", left.clone()).unwrap();
        let missing = write_both(&cluster.nodes()[0], protocol, ["a", "b"]).await.unwrap_err();
        assert_eq!((missing.code(), missing.outcome()), (Code::Unreachable, Outcome::NotApplied));
        cluster.nodes()[2].participant("right", right.clone()).unwrap();
        for (number, node) in (1..).zip(cluster.nodes()) {
            let written = write_both(node, protocol, ["a", "b"]).await.unwrap();
            assert_eq!(written, (number, number), "{protocol:?}");
            wait_until(|| !left.is_in_doubt() && !right.is_in_doubt()).await;
            let refused = write_both(node, protocol, ["a", "refuse"]).await.unwrap_err();
            assert_eq!((refused.code(), refused.outcome()), (Code::Refused, Outcome::NotApplied));
        }
        wait_until(|| !left.is_in_doubt()).await;
        assert_eq!((left.entries(), right.entries()), (vec!["a".into(); 3], vec!["b".into(); 3]));
    }
}

// Goal: what needs a group is refused with an error that says so.
#[tokio::test]
async fn protocols_without_a_group_are_explained() {
    let bank = Bank::open(1).await;
    let accounts = &bank.accounts[0];
    let begun = || accounts.transaction().protocol(CommitProtocol::PaxosCommit);
    let call = begun().call(accounts.at("alice").deposit(1)).commit().await.unwrap_err();
    assert!(call.message().contains("leave out `.protocol(..)`"), "{call}");
    let key = begun().key("order-17").commit().await.unwrap_err();
    assert_eq!((call.code(), key.code()), (Code::InvalidArgument, Code::InvalidArgument));
}

// Goal: two ledgers agree although the node that begins the transactions ends in the middle of one.
#[tokio::test(flavor = "multi_thread")]
async fn ledgers_agree_after_nodes_have_ended() {
    for protocol in PROTOCOLS {
        let data = TempDir::new().unwrap();
        let nodes = start_nodes(&data).await;
        let (left, right) = (Ledger::default(), Ledger::default());
        nodes[1].0.participant("left", left.clone()).unwrap();
        nodes[2].0.participant("right", right.clone()).unwrap();
        let node = nodes[0].0.clone();
        while write_both(&node, protocol, ["x", "x"]).await.is_err() {}
        let writing =
            tokio::spawn(
                async move { while write_both(&node, protocol, ["x", "x"]).await.is_ok() {} },
            );
        wait_until(|| left.entries().len() >= 20).await;
        let stopped = nodes[0].0.clone();
        tokio::task::spawn_blocking(move || stopped.stop()).await.unwrap();
        writing.await.unwrap();
        wait_until(|| !left.is_in_doubt() && !right.is_in_doubt()).await;
        assert_eq!(left.entries(), right.entries(), "{protocol:?}");
        for (node, _) in nodes {
            tokio::task::spawn_blocking(move || node.stop()).await.unwrap();
        }
    }
}

// Goal: an idempotency key is valid for the request to a service that it was committed with.
#[tokio::test]
async fn key_is_refused_for_another_request() {
    let bank = Bank::open(4).await;
    let accounts = &bank.accounts[0];
    let ledger = bank.cluster.nodes()[0].participant("ledger", Ledger::default()).unwrap();
    let pay = |entry: &str| {
        let pay = accounts.transaction().call(accounts.at("alice").deposit(1));
        pay.branch(ledger.call::<u64>(&entry.to_owned()).unwrap()).key("order").commit()
    };
    assert_eq!(pay("rent").await.unwrap(), (1, 1));
    assert_eq!(pay("food").await.unwrap_err().code(), Code::KeyReused);
    assert_eq!(pay("rent").await.unwrap(), (1, 1));
}
