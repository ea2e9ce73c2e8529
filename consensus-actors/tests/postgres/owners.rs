//! Two clusters with the same names, and one database.

use std::{process::Command, sync::Arc};

use consensus_actors::{
    Code,
    transaction::{Participant as _, TransactionId},
};

use crate::{
    nodes::start_with_http,
    postgres::{
        bank::{Account, Ledger, prepare},
        branches::branch,
        server::Server,
    },
};

fn run_backup(arguments: &[&str]) {
    let output =
        Command::new(env!("CARGO_BIN_EXE_consensus")).arg("backup").args(arguments).output();
    assert!(output.as_ref().unwrap().status.success(), "{output:?}");
}

// Goal: another cluster never ends the branches of the owner. A restored one takes over, but only
// when the owner is gone. If nothing is left of that, any cluster may, except just after
// a restart of the server.
#[tokio::test(flavor = "multi_thread")]
async fn database_refuses_a_stranger() {
    let Some(server) = Server::start() else { return };
    let ledger = Ledger::on(Arc::new(server)).await;
    let data = tempfile::tempdir().unwrap();
    let [owner, stranger, restored, file] = ["owner", "stranger", "restored", "backup"]
        .map(|name| data.path().join(name).to_str().unwrap().to_owned());
    let assert_refused = async |directory: &str, reason: &str| {
        let node = start_with_http(directory.as_ref());
        let error = ledger.connecting(&node, "ledger").await.unwrap_err();
        assert!(error.code() == Code::Config && error.message().contains(reason), "{error}");
        node.stop();
    };

    let node = start_with_http(owner.as_ref());
    let rows = ledger.connecting(&node, "ledger").await.unwrap();
    let bank = node.family::<Account>("bank").groups(1).await.unwrap();
    bank.at("alice").add(1).await.unwrap().unwrap();
    let running = tokio::spawn({
        let node = node.clone();
        async move { node.run().await }
    });
    run_backup(&["save", &file, "--addr", &node.http().unwrap().to_string()]);
    run_backup(&["restore", &file, &restored]);
    prepare(&rows, branch(1), "SELECT").await.unwrap();
    assert_refused(&stranger, "end that and its sessions").await;
    assert_refused(&restored, "end that and its sessions").await;
    running.abort();
    node.stop();
    assert_refused(&stranger, "has left prepared transactions").await;
    assert_eq!(ledger.prepared().await.len(), 1);

    let node = start_with_http(restored.as_ref());
    let rows = ledger.connecting(&node, "ledger").await.unwrap();
    assert_refused(&owner, "end that and its sessions").await;
    rows.get().abort(TransactionId(1)).await.unwrap();
    node.stop();

    let node = start_with_http(stranger.as_ref());
    ledger.connecting(&node, "ledger").await.unwrap();
    node.stop();

    ledger.server.restart();
    assert_refused(&owner, "has just started").await;
}
