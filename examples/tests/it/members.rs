//! Membership after a start: nodes that wait to be added, that have a new address, or whose flags
//! do not match their data.

use std::time::Duration;

use serde_json::Value;

use crate::{
    cluster::{Cluster, TIME_LIMIT, serve},
    http,
    process::{eventually, free_address, run, throughout},
};

/// Returns the members that a node reports.
fn members(cluster: &Cluster, id: u64) -> Value {
    http::get(cluster.http(id), "/v1/members").json()
}

// Goal: a node started with `--join` hosts its groups, finds the cluster, and waits to be added
// without disturbing it. It reports what it waits for, and the cluster shows it to operators. The
// same holds after a restart without flags.
// Method: start a fourth node next to three. Check its status and that of the other nodes.
#[test]
fn a_node_that_joins_waits_to_be_added() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let term = cluster.status(leader).expect("the leader answers").term;
    let fourth = cluster.spare();
    cluster.start_node(fourth);
    let address = cluster.peer(fourth).to_string();
    for _ in 0..2 {
        let advice = format!("waits to be added to cluster \"test\": run `add 4 {address}`");
        http::await_unready(cluster.http(fourth), &advice);
        cluster.await_log(fourth, &[&advice]);
        for id in 1..=3 {
            eventually("all members know of it", TIME_LIMIT, || {
                let members = members(&cluster, id);
                let waiting = members["waiting"].get(0)?;
                assert_eq!(waiting["id"], 4, "{members}");
                assert_eq!(waiting["address"], *address, "{members}");
                Some(())
            });
        }
        throughout("it stays quiet", Duration::from_secs(1), || {
            let status = cluster.status(fourth).expect("the fourth node answers");
            status.term == 0 && status.leader.is_none()
        });
        cluster.kill(fourth);
        cluster.start_node_again(fourth);
    }
    let table = run(crate::process::counter_command().args([
        "members",
        "--addr",
        &cluster.http(1).to_string(),
    ]));
    for words in ["n1 ", "n3 ", "voter", "n4 waits to be added: `add 4 "] {
        assert!(table.out.contains(words), "{words:?} is missing in {}", table.out);
    }
    let status = cluster.status(leader).expect("the leader answers");
    assert_eq!((&*status.role, status.term), ("leader", term), "nobody was disturbed");
    assert_eq!(http::add(cluster.http(1), 1), 1);
}

// Goal: a node may restart with another address. It reports the address to its peers, and all of
// them store it.
// Method: move one of three nodes to another port with a flag. Then start all nodes from their data
// directories only.
#[test]
fn a_node_that_moves_is_found() {
    let mut cluster = Cluster::start(3);
    assert_eq!(http::add(cluster.http(1), 1), 1);
    cluster.settle();
    let moved = cluster.ids().find(|id| *id != cluster.leader()).expect("there are followers");
    cluster.kill(moved);
    let former = cluster.peer(moved).to_string();
    let elsewhere = free_address();
    cluster.move_to(moved, elsewhere);
    cluster.start_node_with(moved, &[]);
    cluster.await_ready();
    let told = format!("address={elsewhere}");
    for id in cluster.ids().filter(|id| *id != moved) {
        cluster.await_log(id, &["the peer has a new address", &format!("peer=n{moved}"), &told]);
    }
    assert_eq!(http::add(cluster.http(moved), 1), 2);
    cluster.settle();

    cluster.kill_all();
    cluster.ids().for_each(|id| cluster.start_node_again(id));
    cluster.await_ready();
    assert_eq!(http::value(cluster.http(moved)), 2);
    cluster.settle();
    for id in cluster.ids() {
        let members = members(&cluster, id);
        assert!(!members.to_string().contains(&former), "{id} still knows {former}: {members}");
        assert_eq!(members["members"][moved as usize - 1]["address"], *elsewhere.to_string());
    }
}

// Goal: a founder that lost its data is refused with advice, and stays idle.
// Method: delete the data of one of three nodes, start it with its old id, and check whether it is
// ready.
#[test]
fn a_wiped_node_reports_what_to_do() {
    let mut cluster = Cluster::start(3);
    assert_eq!(http::add(cluster.http(1), 1), 1);
    cluster.settle();
    let wiped = cluster.ids().find(|id| *id != cluster.leader()).expect("there are followers");
    cluster.kill(wiped);
    std::fs::remove_dir_all(cluster.data(wiped)).expect("the directory can be removed");
    cluster.start_node(wiped);
    let advice = format!("run `replace {wiped} NEW ADDRESS`");
    http::await_unready(cluster.http(wiped), &advice);
    assert!(cluster.process(wiped).ended().is_none(), "it does not end, to be started again");
    assert_eq!(http::value(cluster.http(cluster.leader_of(&[1, 2, 3]))), 1);
}

// Goal: a data directory permanently belongs to a founder or to a node that joined. No flag can
// change this, because other nodes rely on the data.
// Method: `--join` with a founder's directory, `--peers` with the directory of a node that joined,
// `--join` without an own address, and `--join` together with `--peers`.
#[test]
fn a_directory_of_a_founder_or_of_a_joined_node_stays_one() {
    let mut cluster = Cluster::start(1);
    assert_eq!(http::add(cluster.http(1), 1), 1);
    let second = cluster.spare();
    cluster.start_node(second);
    http::await_unready(cluster.http(second), "waits to be added");
    cluster.kill_all();
    let refused = |id: u64, flags: Vec<(&'static str, String)>, words: &[&str]| {
        let flags = [flags, cluster.restart_flags(id)].concat();
        let done = run(&mut serve(flags, &[]));
        assert_eq!(done.code, Some(2), "{done:?}");
        for word in ["CX405"].iter().chain(words) {
            assert!(done.err.contains(word), "{word:?} is missing in {}", done.err);
        }
    };
    let first_peer = cluster.peer(1).to_string();
    let second_peer = cluster.peer(second).to_string();
    let listen = |address: &str| ("--listen", address.to_owned());
    let join = || ("--join", second_peer.clone());
    refused(1, vec![join(), listen(&first_peer)], &["created a cluster", "--join", "--data"]);
    let peers = ("--peers", format!("1={first_peer},2={second_peer}"));
    refused(second, vec![peers.clone()], &["joined its cluster", "--peers", "--data"]);
    refused(second, vec![peers, join()], &["node 2 cannot both create", "join one", "--peers"]);
    let elsewhere = cluster.dir().join("fresh").display().to_string();
    let flags = [vec![join()], cluster.restart_flags(second)].concat();
    let done = run(&mut serve(flags, &[("--data", &elsewhere)]));
    assert!(done.err.contains("CX405") && done.err.contains("--listen"), "{done:?}");

    cluster.start_node_again(1);
    cluster.start_node_again(second);
    eventually("the founder serves", TIME_LIMIT, || {
        cluster.status(1).filter(|status| status.role == "leader")
    });
    assert_eq!(http::value(cluster.http(1)), 1);
    http::await_unready(cluster.http(second), "waits to be added");
}
