//! Adds continue while nodes are killed, and none is lost or applied twice.

use std::{
    env, thread,
    time::{Duration, Instant},
};

use crate::{
    cluster::{Cluster, TIME_LIMIT},
    http,
    load::Load,
    process::eventually,
};

/// The number of clients.
const CLIENTS: usize = 4;

/// The time between two kills.
const KILL_EVERY: Duration = Duration::from_secs(2);
/// How long a killed node stays down.
const DOWN: Duration = Duration::from_secs(1);

// Goal: adds continue while leaders are killed repeatedly. Each is applied once, and none is lost
// when all nodes are killed.
// Method: three nodes, four clients; the leader is killed every two seconds.
#[test]
fn adds_survive_the_death_of_the_leader() {
    adds_survive(Cluster::start_alone(3), 1);
}

// Goal: the same holds under Multi-Paxos.
#[test]
fn adds_survive_the_death_of_the_leader_under_multi_paxos() {
    adds_survive(Cluster::start_alone_under(3, "multi_paxos"), 1);
}

// Goal: the same holds if the placement of Multi-Paxos's roles changes between starts.
#[test]
fn soak_adds_survive_the_death_of_the_leader_with_changing_placement() {
    adds_survive(Cluster::start_alone_changing_placement(3), 1);
}

// Goal: five nodes tolerate the loss of two at a time.
// Method: as above, with the leader and another node killed at the same time.
#[test]
fn soak_adds_survive_the_death_of_two_of_five() {
    adds_survive(Cluster::start_alone(5), 2);
}

fn adds_survive(mut cluster: Cluster, killed: usize) {
    let nodes = cluster.ids().count() as u64;
    let load = Load::start(&cluster.addresses(), CLIENTS);
    let begun = Instant::now();
    let mut kills = 0;
    while begun.elapsed() < duration() {
        let leader = cluster.leader();
        // The others are killed in turn.
        let others = cluster.ids().chain(cluster.ids()).skip(kills as usize % nodes as usize);
        let others = others.filter(|id| *id != leader).take(killed - 1);
        let victims: Vec<u64> = [leader].into_iter().chain(others).collect();
        let due = begun + KILL_EVERY * kills;
        kills += 1;
        sleep_until(due);
        victims.iter().for_each(|id| cluster.kill(*id));
        sleep_until(Instant::now() + DOWN);
        victims.iter().for_each(|id| cluster.start_node(*id));
    }
    let history = load.finish();
    eprintln!("{nodes} nodes, {kills} times {killed} killed: {}", history.summary());
    history.check();

    cluster.await_ready();
    for id in cluster.ids() {
        assert_eq!(http::value(cluster.http(id)), history.sum(), "node {id}");
    }
    cluster.kill_all();
    cluster.start_all();
    for id in cluster.ids() {
        assert_eq!(http::value(cluster.http(id)), history.sum(), "node {id}");
    }
    let values = cluster.values_one_by_one();
    assert_eq!(values, vec![history.sum(); nodes as usize], "the nodes' own states");
}

/// Returns how long the test kills leaders. `make soak` sets `FAILOVER_SECONDS` to more.
fn duration() -> Duration {
    let seconds = env::var("FAILOVER_SECONDS").ok();
    let seconds = seconds.map(|text| text.parse().expect("FAILOVER_SECONDS is a number"));
    Duration::from_secs(seconds.unwrap_or(6))
}

/// Waits until the time of the next kill or restart. The test does not assume that anything has
/// happened by then.
fn sleep_until(until: Instant) {
    thread::sleep(until.saturating_duration_since(Instant::now()));
}

// Goal: acknowledged adds are durable on a majority, even if all nodes are killed while they write.
// Method: kill and restart all nodes at the same time while clients write, five times.
#[test]
fn nothing_acknowledged_is_lost_when_all_nodes_die_at_once() {
    let mut cluster = Cluster::start_alone(3);
    let load = Load::start(&cluster.addresses(), CLIENTS);
    for _ in 0..5 {
        let before = http::value(cluster.http(1));
        eventually("clients write", TIME_LIMIT, || {
            (http::value(cluster.http(2)) > before + 1_000).then_some(())
        });
        cluster.kill_all();
        cluster.start_all();
    }
    let history = load.finish();
    eprintln!("three nodes, 5 times all killed: {}", history.summary());
    history.check();

    let values = cluster.values_one_by_one();
    assert_eq!(values, [history.sum(); 3], "after {} adds", history.len());
}
