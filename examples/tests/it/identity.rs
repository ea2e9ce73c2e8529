//! A node may only run with its latest data and in one process, at any address. Otherwise it is
//! refused.

use std::fs;

use crate::{
    cluster::{Cluster, TIME_LIMIT},
    http::{self, GET, Http},
    process::{copy, counter_command, eventually, free_address, run},
};

// Goal: if two of three nodes restart with older copies of their data, they are refused, and
// entries that only the third node has are not lost. They stay refused even if no peer with newer
// data is running. A node that gets its latest data back serves again.
// Method: copy the data of two nodes between two runs, write more, kill all nodes, and replace the
// data with the copies.
#[test]
fn old_disks_are_refused() {
    let mut cluster = Cluster::start(3);
    assert_eq!(http::add(cluster.http(1), 1), 1);
    cluster.settle();
    cluster.kill_all();
    let aside = cluster.dir().join("aside");
    for id in [1, 2] {
        copy(&cluster.data(id), &aside.join(id.to_string()));
    }
    cluster.start_all();
    for total in 2..=11 {
        assert_eq!(http::add(cluster.http(1), 1), total);
    }
    cluster.settle();
    cluster.kill_all();
    let newest = aside.join("newest");
    fs::rename(cluster.data(1), &newest).expect("a directory can be renamed");
    fs::remove_dir_all(cluster.data(2)).expect("a directory can be removed");
    for id in [1, 2] {
        copy(&aside.join(id.to_string()), &cluster.data(id));
    }

    for id in [3, 2, 1] {
        cluster.start_node(id);
    }
    for id in [1, 2] {
        http::await_unready(cluster.http(id), "older copy of its disk");
        cluster.await_log(
            id,
            &["ERROR", "excluded from its cluster", &format!("`replace {id} NEW ADDR")],
        );
        let answer = Http::new().get(cluster.http(id), GET, &[]).expect("it answers");
        answer.refused(503, "CX172");
        let status = http::get(cluster.http(id), "/v1/status").json();
        assert_eq!(status["standing"], "refused");
        assert!(
            status["refusal"].as_str().is_some_and(|refusal| refusal.contains("older copy")),
            "{status}"
        );
    }
    cluster.await_log(3, &["older copy of its disk"]);

    cluster.kill_all();
    cluster.start_node(2);
    http::await_unready(cluster.http(2), "older copy of its disk");
    fs::remove_dir_all(cluster.data(1)).expect("a directory can be removed");
    fs::rename(&newest, cluster.data(1)).expect("a directory can be renamed");
    cluster.start_node(1);
    cluster.start_node(3);
    eventually("the two whole disks serve", TIME_LIMIT, || {
        Http::new().get(cluster.http(1), GET, &[]).ok().filter(|answer| answer.status == 200)
    });
    assert_eq!(http::value(cluster.http(3)), 11);
}

// Goal: a second process on a copy of a data directory is refused while the first one runs, and
// both report it. The first process is not disturbed, and can restart at once after it was killed.
#[test]
fn a_copy_is_refused_while_the_node_runs() {
    let mut cluster = Cluster::start(3);
    assert_eq!(http::add(cluster.http(1), 1), 1);
    let (copied, http) = cluster.start_copy(2);
    http::await_unready(http, "is running already");
    assert!(copied.log().contains("n2 is running already"), "{}", copied.log());
    cluster.await_log(1, &["WARN", "n2 is running already"]);
    cluster.await_log(2, &["WARN", "n2 is running already"]);
    Http::new().get(http, GET, &[]).expect("it answers").refused(503, "CX172");
    assert_eq!(http::add(cluster.http(2), 1), 2);
    drop(copied);
    cluster.kill(2);
    cluster.start_node(2);
    cluster.await_ready();
    cluster.settle();
    assert_eq!(http::value(cluster.http(2)), 2);
}

// Goal: members that have all moved at the same time find each other through the address of one of
// them. A member that cannot be found is reported.
// Method: two nodes join a third. All get other ports, and the two only receive the address of the
// third.
#[test]
fn members_that_have_all_moved_find_each_other() {
    let mut cluster = Cluster::start(1);
    assert_eq!(http::add(cluster.http(1), 5), 5);
    for id in [2, 3] {
        assert_eq!(cluster.spare(), id);
        cluster.start_node(id);
        let id = id.to_string();
        let to = cluster.http(1).to_string();
        eventually("the node is added", TIME_LIMIT, || {
            let done = run(counter_command().args(["add", &id, "--yes", "--addr", &to]));
            (done.code == Some(0)).then_some(())
        });
    }
    cluster.settle();
    cluster.kill_all();
    for id in cluster.ids() {
        cluster.move_to(id, free_address());
    }
    cluster.start_all();
    cluster.settle();
    assert_eq!(http::value(cluster.http(3)), 5);
    cluster.kill(3);
    cluster.await_log(2, &["WARN", "n3", "the peer cannot be reached"]);
}
