//! The clients of a program: typed ones, by address, and under every runtime. Also the
//! configurations that `Node::builder` refuses.

use std::{collections::BTreeMap, time::Duration};

use actix::{Addr, Recipient};
use consensus_actors::prelude::*;
use tempfile::TempDir;

use crate::{
    nodes::{founder, start_alone, with_fast_elections},
    ports::free_address,
};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = raft)]
struct Counter {
    value: i64,
    by_caller: BTreeMap<String, i64>,
}

#[replicated]
impl Counter {
    /// Adds `by` and returns the new total.
    #[command]
    fn add(&mut self, by: i64) -> i64 {
        self.value += by;
        self.value
    }

    /// Changes the state, and then panics.
    #[command]
    fn fail(&mut self) -> i64 {
        self.value += 1_000;
        let empty: Option<i64> = self.by_caller.get("nobody").copied();
        empty.expect("nobody is there")
    }

    /// Returns the total.
    #[query]
    fn get(&self) -> i64 {
        self.value
    }
}

/// Starts a single node that hosts a counter.
async fn single() -> (Node, CounterClient, TempDir) {
    let data = tempfile::tempdir().expect("a temporary directory");
    let node = start_alone(data.path());
    let hits = node.host::<Counter>("hits").await.expect("it hosts");
    (node, hits, data)
}

/// Uses a client like a program does.
async fn use_it(hits: &CounterClient) {
    assert_eq!(hits.add(2).await.expect("added"), 2);
    let elsewhere = hits.clone();
    let added = std::thread::spawn(move || {
        actix::System::new().block_on(async move { elsewhere.add(3).deadline("2s").await })
    });
    assert_eq!(added.join().expect("the thread ends").expect("added"), 5);
    assert_eq!(hits.get().deadline(Duration::from_secs(2)).await.expect("read"), 5);
}

// Goal: the client works under #[tokio::main].
#[tokio::test(flavor = "multi_thread")]
async fn client_works_under_tokio() {
    let (node, hits, _data) = single().await;
    use_it(&hits).await;
    node.stop();
}

// Goal: the client works under #[actix::main].
#[actix::test]
async fn client_works_under_actix() {
    let (node, hits, _data) = single().await;
    use_it(&hits).await;
    node.stop();
}

// Goal: the client works under #[actix_web::main], and its errors are responses.
#[actix_web::test]
async fn client_works_under_actix_web() {
    use actix_web::{ResponseError, http::StatusCode};

    let (node, hits, _data) = single().await;
    use_it(&hits).await;
    let error = hits.fail().await.expect_err("the command panics");
    assert_eq!(error.status_code(), StatusCode::INTERNAL_SERVER_ERROR);
    node.stop();
}

// Goal: the address of the replica accepts commands and queries as messages, like the address of an
// actor.
#[actix::test]
async fn address_takes_messages() {
    let (node, hits, _data) = single().await;
    let addr: Addr<Replica<Counter>> = hits.addr();
    assert_eq!(addr.send(counter::Add { by: 4 }).await.expect("delivered").expect("added"), 4);
    let recipient: Recipient<counter::Add> = addr.clone().recipient();
    assert_eq!(recipient.send(counter::Add { by: 1 }).await.expect("delivered").expect("added"), 5);
    assert_eq!(addr.send(counter::Get {}).await.expect("delivered").expect("read"), 5);
    node.stop();
}

// Goal: the panic of a command is returned as an outcome, and the node continues.
#[actix::test]
async fn panicking_command_returns_an_error() {
    let (node, hits, _data) = single().await;
    let error = hits.fail().await.expect_err("the command panics");
    assert_eq!((error.code(), error.outcome()), (Code::Panicked, Outcome::NotApplied));
    assert_eq!(hits.add(1).await.expect("the node lives"), 1);
    node.stop();
}

// Goal: after a restart from disk, the node has everything that it had confirmed, and continues.
#[actix::test]
async fn confirmed_commands_survive_a_restart() {
    let (node, hits, data) = single().await;
    for _ in 0..10 {
        hits.add(1).await.expect("added");
    }
    node.stop();
    let error = hits.add(1).await.expect_err("the node has stopped");
    assert_eq!(error.code(), Code::Stopping);

    let node = start_alone(data.path());
    let hits = node.host::<Counter>("hits").await.expect("it hosts");
    assert_eq!(hits.get().await.expect("read"), 10);
    node.stop();
}

// Goal: a command with a key is applied once, and the key is refused for another command.
#[actix::test]
async fn key_applies_once() {
    let (node, hits, _data) = single().await;
    let client: &Client<Counter> = hits.client();
    for _ in 0..3 {
        let total = client.command_once("order-17", counter::Add { by: 7 }).await;
        assert_eq!(total.expect("applied once"), 7);
    }
    let again = hits.add(7).key("order-17").deadline("5s").await;
    assert_eq!(again.expect("it was applied before"), 7);
    for error in [
        client.command_once("order-17", counter::Add { by: 8 }).await,
        hits.add(8).key("order-17").await,
    ] {
        assert_eq!(error.expect_err("another command").code(), Code::KeyReused);
    }
    let error = hits.add(1).key("").await;
    assert_eq!(error.expect_err("no key").code(), Code::InvalidKey);
    let error = client.transfer(None).key("order-17").await;
    assert_eq!(error.expect_err("no command").code(), Code::InvalidArgument);
    assert_eq!(hits.get().await.expect("read"), 7);
    node.stop();
}

// Goal: without a majority, a call ends at its deadline and reports that nothing was applied.
#[actix::test]
async fn no_majority_ends_at_the_deadline() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let peers = [(); 3].map(|()| free_address());
    let node = founder(1, &peers, data.path()).start().expect("a node starts without its peers");
    let hits = node.host::<Counter>("hits").await.expect("hosting needs no leader");
    let error = hits.add(1).deadline("300ms").await.expect_err("nobody leads");
    assert_eq!((error.code(), error.outcome()), (Code::NoLeader, Outcome::NotApplied));
    node.stop();
}

// Goal: three nodes in one process replicate, whichever node is called. Many concurrent calls are
// each applied once.
#[actix::test]
async fn three_nodes_replicate() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let peers = [(); 3].map(|()| free_address());
    let start = |id| with_fast_elections(founder(id, &peers, data.path())).start().unwrap();
    let nodes: Vec<Node> = (1..=3).map(start).collect();
    let mut clients = Vec::new();
    for node in &nodes {
        clients.push(node.host::<Counter>("hits").await.expect("it hosts"));
    }

    let mut calls = Vec::new();
    for client in clients.iter().cycle().take(300) {
        calls.push(actix::spawn(client.add(1).into_future()));
    }
    for call in calls {
        call.await.expect("the call ends").expect("added");
    }
    for client in &clients {
        assert_eq!(client.get().await.expect("read"), 300);
    }
    nodes.iter().for_each(Node::stop);
}

// Goal: a new node has the space for its first journal file once it has started, so that its first
// vote does not wait for the file. The first record then needs no further file.
#[actix::test]
async fn first_journal_file_is_ready_at_the_start() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let lengths = || -> Vec<u64> {
        let files = std::fs::read_dir(data.path().join("journal")).expect("the directory exists");
        files.map(|file| file.and_then(|entry| entry.metadata()).expect("a file").len()).collect()
    };
    let node = start_alone(data.path());
    assert_eq!(lengths(), [16 << 20]);
    let hits = node.host::<Counter>("hits").await.expect("it hosts");
    assert_eq!(hits.add(1).await.expect("added"), 1);
    assert_eq!(lengths(), [16 << 20]);
    node.stop();
}

// Goal: if a failed write ends a program that has no log, the program still prints the reason.
// Method: the test runs itself as that program, and removes the directory of its journal.
#[actix::test]
async fn failed_journal_is_reported_without_a_log() {
    const DATA: &str = "FAILING_NODE_DATA";
    if let Some(data) = std::env::var_os(DATA).map(std::path::PathBuf::from) {
        let node = start_alone(&data);
        std::fs::remove_dir_all(data.join("journal")).expect("the directory can be removed");
        let hits = node.host::<Counter>("hits").await.expect("it hosts");
        panic!("the process continues: {:?}", hits.add(1).await);
    }
    let data = tempfile::tempdir().expect("a temporary directory");
    let mut program = std::process::Command::new(std::env::current_exe().expect("it runs"));
    program.arg("failed_journal_is_reported_without_a_log").env(DATA, data.path());
    let ended = program.output().expect("the program starts");
    let printed = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(74), "{ended:?}");
    assert!(printed.contains("a write to the journal failed"), "{printed}");
    assert!(printed.contains("No such file or directory"), "{printed}");
}

// Goal: a group name is refused if it is already hosted, or if it is not valid in a URL.
#[actix::test]
async fn group_name_is_checked() {
    let (node, _hits, _data) = single().await;
    let error = node.host::<Counter>("hits").await.err().expect("it is hosted");
    assert_eq!(error.code(), Code::GroupExists);
    let error = node.host::<Counter>("hits/today").await.err().expect("no URL takes it");
    assert_eq!(error.code(), Code::Config);
    node.stop();
}

// Goal: arguments that are too large, and an invalid deadline, are refused before anything is sent.
#[actix::test]
async fn invalid_calls_are_refused() {
    let (node, hits, _data) = single().await;
    let error = hits.add(1).deadline("soon").await.expect_err("no duration");
    assert_eq!((error.code(), error.outcome()), (Code::InvalidArgument, Outcome::NotApplied));
    let key = "k".repeat(256);
    let error = hits.client().command_once(&key, counter::Add { by: 1 }).await;
    assert_eq!(error.expect_err("too long").code(), Code::InvalidKey);
    assert_eq!(hits.get().await.expect("read"), 0);
    node.stop();
}

// Goal: an invalid configuration is refused with a message that says what to set.
#[test]
fn builder_refuses_what_cannot_work() {
    let refused = |builder: consensus_actors::NodeBuilder| {
        let error = builder.start().expect_err("it cannot work");
        (error.code(), error.message().to_owned())
    };
    let (code, message) =
        refused(Node::builder().found_if_empty().heartbeat(Duration::from_millis(400)));
    assert_eq!(code, Code::Config);
    assert!(message.contains("set heartbeat to 333ms or less"), "{message}");
    let (code, message) = refused(Node::builder().found_if_empty().id(4).peer(1, "127.0.0.1:1"));
    assert_eq!(code, Code::Config);
    assert!(message.contains("add 4=HOST:PORT, or set --id to one of: 1"), "{message}");
    let (code, message) = refused(Node::builder().found_if_empty().http("0.0.0.0:0"));
    assert_eq!(code, Code::NotLoopback);
    assert!(message.contains("no TLS yet"), "{message}");
    let empty = tempfile::tempdir().expect("a temporary directory");
    let (code, message) = refused(Node::builder().data(empty.path()));
    assert_eq!(code, Code::Config);
    assert!(
        message.contains("mount its volume") && message.contains("found_if_empty"),
        "{message}"
    );
}
