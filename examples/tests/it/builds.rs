//! Another build of a program does not run the commands in the log again.

use std::{fs, io::Write, path::PathBuf};

use crate::{
    cluster::{Cluster, TIME_LIMIT, serve_by},
    http,
    process::{Signal, command_of, counter, signal},
};

/// Returns a copy of the counter that has another hash.
fn other_build(cluster: &Cluster) -> PathBuf {
    let path = cluster.dir().join("counter-2");
    fs::copy(counter(), &path).expect("the program can be copied");
    let mut file = fs::File::options().append(true).open(&path).expect("the copy is ours");
    file.write_all(b"2").expect("the copy is ours");
    path
}

/// Returns a cluster whose log has a command that no snapshot covers, and another build.
fn cluster_with_command(nodes: u64) -> (Cluster, PathBuf) {
    let cluster = Cluster::start(nodes);
    assert_eq!(http::add(cluster.http(1), 42), 42);
    let program = other_build(&cluster);
    (cluster, program)
}

// Goal: after SIGTERM, the next build starts without any further step.
#[test]
fn next_build_follows_an_orderly_stop() {
    let (mut cluster, program) = cluster_with_command(1);
    signal(cluster.process(1).pid(), Signal::Terminate);
    assert!(cluster.process(1).wait(TIME_LIMIT).success());
    cluster.run(1, serve_by(command_of(&program), cluster.flags(1), &[]));
    cluster.await_ready();
    assert_eq!(http::add(cluster.http(1), 1), 43);
}

// Goal: after a crash, the only node refuses another build, and the flag that it names works.
#[test]
fn only_node_replays_another_build_on_request() {
    let (mut cluster, program) = cluster_with_command(1);
    cluster.kill(1);
    cluster.run(1, serve_by(command_of(&program), cluster.flags(1), &[]));
    http::await_unready(cluster.http(1), "--replay-from");
    let reason = http::get(cluster.http(1), "/readyz").text;
    let (_, after_flag) = reason.split_once("--replay-from ").expect("it was there before");
    let (hash, _) = after_flag.split_once('`').expect("the flag is quoted");

    cluster.kill(1);
    cluster.run(1, serve_by(command_of(&program), cluster.flags(1), &[("--replay-from", hash)]));
    cluster.await_ready();
    assert_eq!(http::add(cluster.http(1), 1), 43);
}

// Goal: nodes that are updated with `kill -9`, one by one, get the state from their peers.
#[test]
fn next_build_fetches_the_state_after_a_crash() {
    let (mut cluster, program) = cluster_with_command(3);
    for (id, total) in cluster.ids().zip(43..) {
        cluster.kill(id);
        cluster.run(id, serve_by(command_of(&program), cluster.flags(id), &[]));
        cluster.await_ready();
        assert_eq!(http::add(cluster.http(id), 1), total);
    }
}
