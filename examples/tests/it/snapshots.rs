//! Snapshots of real nodes: taking and listing them, sending them to nodes that are far behind, and
//! starting from them.

use std::{fs, path::Path};

use serde_json::Value;

use crate::{
    cluster::Cluster,
    http,
    process::{counter_command, eventually, run},
};

const SNAPSHOTS: &str = "/v1/groups/hits/snapshots";
const TIME_LIMIT: std::time::Duration = std::time::Duration::from_secs(30);

/// Returns a number from the status of the group on a node.
fn status(cluster: &Cluster, id: u64, name: &str) -> u64 {
    let status = http::get(cluster.http(id), "/v1/status").json();
    status["groups"][0][name].as_u64().expect("the status has this number")
}

fn indices(cluster: &Cluster, id: u64) -> Vec<u64> {
    let listed = http::get(cluster.http(id), SNAPSHOTS).json();
    let listed = listed["snapshots"].as_array().cloned().unwrap_or_default();
    listed.iter().filter_map(|snapshot| snapshot["index"].as_u64()).collect()
}

// Goal: a node that is far behind receives a snapshot. All nodes can start from their snapshots. No
// acknowledged add is lost, and repeated keys are still applied once (SES-P02).
// Method: one node misses writes. The other nodes take snapshots and restart, so they no longer
// have the missed entries. Then that node loses its snapshots, and recovers by itself.
#[test]
fn a_node_far_behind_receives_a_snapshot() {
    check_node_far_behind(Cluster::start(3), |snapshots| {
        fs::remove_dir_all(snapshots).expect("snapshots are removed");
    });
}

// Goal: the same holds under Multi-Paxos, where a node that lacks entries requests them itself.
#[test]
fn a_node_far_behind_requests_a_snapshot_under_multi_paxos() {
    check_node_far_behind(Cluster::start_under(3, "multi_paxos"), |snapshots| {
        for group in fs::read_dir(snapshots).expect("a directory of groups") {
            let group = group.expect("a group's directory").path();
            for file in fs::read_dir(group).expect("a directory of snapshots") {
                let file = file.expect("a file").path();
                let mut bytes = fs::read(&file).expect("it is read");
                let middle = bytes.len() / 2;
                bytes[middle] ^= 1;
                fs::write(file, bytes).expect("it is written");
            }
        }
    });
}

/// Lets a node miss entries that the other nodes then discard from their logs. Later `lose` removes
/// or damages the snapshots in the node's directory.
fn check_node_far_behind(mut cluster: Cluster, lose: fn(&Path)) {
    let mut total = 0;
    for key in 0..20 {
        total += 1;
        assert_eq!(http::add_keyed(cluster.http(1), 1, &format!("early-{key}")).number(), total);
    }
    cluster.settle();
    cluster.kill(3);
    for key in 0..20 {
        total += 1;
        assert_eq!(http::add_keyed(cluster.http(1), 1, &format!("late-{key}")).number(), total);
    }
    for id in [1, 2] {
        let taken = http::post(cluster.http(id), SNAPSHOTS, "");
        assert_eq!(taken.status, 200, "{taken:?}");
        let index = taken.json()["index"].as_u64().expect("it says which");
        assert_eq!(indices(&cluster, id).last(), Some(&index));
        eventually("the log before it is discarded", TIME_LIMIT, || {
            (status(&cluster, id, "snapshot") == index).then_some(())
        });
    }
    [1, 2].into_iter().for_each(|id| cluster.kill(id));
    [1, 2].into_iter().for_each(|id| cluster.start_node(id));
    cluster.await_ready();
    assert!(status(&cluster, 1, "first") > 20, "the entries are gone");

    cluster.start_node(3);
    cluster.await_ready();
    cluster.settle();
    assert!(status(&cluster, 3, "snapshot") > 20, "it was given a snapshot");
    for key in ["early-3", "late-7"] {
        let repeated = http::add_keyed(cluster.http(3), 1, key).number();
        assert!(repeated < total, "{key} is answered as it was");
    }
    assert_eq!(http::value(cluster.http(3)), total);

    cluster.kill(3);
    lose(&cluster.data(3).join("snapshots"));
    cluster.start_node(3);
    cluster.await_ready();
    cluster.settle();
    assert_eq!(cluster.values_one_by_one(), [total; 3]);
}

// Goal: snapshots are taken automatically as the log grows, old ones are deleted, and the command
// line lists and takes them.
#[test]
fn snapshots_are_taken_as_the_log_grows() {
    let mut cluster = Cluster::prepare(1);
    cluster.start_node_with(1, &[("--snapshot-every", "10")]);
    cluster.await_ready();
    for total in 1..=60 {
        assert_eq!(http::add(cluster.http(1), 1), total);
    }
    eventually("several were taken and old ones are gone", TIME_LIMIT, || {
        let indices = indices(&cluster, 1);
        (indices.len() == 2 && indices.iter().all(|index| *index > 20)).then_some(())
    });
    let node = cluster.http(1).to_string();
    let saved = run(counter_command().args(["snapshot", "save", "hits", "--addr", &node]));
    assert_eq!(saved.code, Some(0), "{saved:?}");
    assert!(saved.out.starts_with("snapshot of hits up to "), "{saved:?}");
    let listed =
        run(counter_command()
            .args(["snapshot", "list", "hits", "--addr", &node, "--output", "json"]));
    let listed: Value = serde_json::from_str(&listed.out).expect("it is JSON");
    let last = listed["snapshots"].as_array().and_then(|list| list.last()).cloned();
    let last = last.expect("one was just taken");
    assert!(saved.out.trim_end().ends_with(&last["index"].to_string()), "{saved:?}, {last}");
    http::get(cluster.http(1), "/v1/groups/hit/snapshots").refused(404, "CX151");
    let all = run(counter_command().args(["snapshot", "list", "--addr", &node]));
    assert!(all.out.contains("GROUP") && all.out.contains("hits"), "{all:?}");
    let nameless = run(counter_command().args(["snapshot", "save", "--addr", &node]));
    assert_eq!(nameless.code, Some(2), "{nameless:?}");
}
