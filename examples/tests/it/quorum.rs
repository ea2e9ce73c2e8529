//! Calls without a majority, and reads that must not be stale.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::{Duration, Instant},
};

use crate::{
    cluster::{Cluster, TIME_LIMIT},
    http::{self, GET, Http},
    process::{Signal, eventually, signal, throughout},
};

// Goal: without a majority, a command ends by its deadline with a correct outcome, and a query is
// refused. With a majority again, calls succeed. Commands reported as not applied have not been
// applied, and repeating a key reveals the result of an unknown one.
// Method: kill two of three nodes, so that only the leader is left. Each add sets a different bit.
#[test]
fn an_isolated_leader_reports_correct_outcomes() {
    check_isolated_node(|cluster, leader| cluster.ids().filter(|id| *id != leader).collect());
}

// Goal: the same holds if only a follower is left.
// Method: kill the leader and another node.
#[test]
fn an_isolated_follower_reports_correct_outcomes() {
    check_isolated_node(|cluster, leader| {
        let survivor = cluster.ids().find(|id| *id != leader);
        cluster.ids().filter(|id| Some(*id) != survivor).collect()
    });
}

fn check_isolated_node(victims: impl FnOnce(&Cluster, u64) -> Vec<u64>) {
    let mut cluster = Cluster::start(3);
    assert_eq!(http::add(cluster.http(1), 1), 1);
    let victims = victims(&cluster, cluster.leader());
    let survivor = cluster.ids().find(|id| !victims.contains(id)).expect("one survives");
    victims.iter().for_each(|id| cluster.kill(*id));

    let node = cluster.http(survivor);
    let http = Http::new();
    let mut not_applied = Vec::new();
    let mut unknown = Vec::new();
    for by in [2, 4, 8] {
        let begun = Instant::now();
        let key = format!("add-{by}");
        let headers = [("Consensus-Deadline", "1s"), ("Idempotency-Key", &*key)];
        let answer = http.add(node, by, &headers).expect("the survivor answers");
        let took = begun.elapsed();
        assert!(took < Duration::from_secs(3), "a deadline of 1 s took {took:?}");
        let problem = answer.problem();
        assert!(["CX101", "CX102"].contains(&&*problem.code), "{answer:?}");
        match (&*problem.outcome, answer.status) {
            ("not_applied", 503) => not_applied.push(by),
            ("unknown", 504) => unknown.push((by, key)),
            _ => panic!("{answer:?}"),
        }
        let read = http.get(node, GET, &[("Consensus-Deadline", "300ms")]);
        read.expect("the survivor answers").problem();
    }

    victims.iter().for_each(|id| cluster.start_node(*id));
    cluster.await_ready();
    let total = http::add(cluster.http(victims[0]), 16);
    assert_eq!(total & 17, 17, "what was acknowledged is there: {total}");
    for by in &not_applied {
        assert_eq!(total & by, 0, "{by} was said not to be applied: {total}");
    }
    // A repeat under its key makes each definite, and applies it once.
    for (by, key) in &unknown {
        http::add_keyed(cluster.http(victims[1]), *by, key).number();
    }
    let expected = 31 - not_applied.iter().sum::<i64>();
    assert_eq!(http::value(node), expected, "{not_applied:?} {unknown:?}");
}

// Goal: a minority elects no leader and answers no stale read, no matter how long it waits.
// Method: restart one of three nodes alone, after an add.
#[test]
fn a_node_that_starts_alone_serves_nothing() {
    let mut cluster = Cluster::start(3);
    assert_eq!(http::add(cluster.http(1), 1), 1);
    cluster.kill_all();
    cluster.start_node(2);
    eventually("the node lives", TIME_LIMIT, || {
        Http::new().get(cluster.http(2), "/livez", &[]).ok().filter(|answer| answer.status == 200)
    });
    throughout("nobody leads", Duration::from_secs(2), || {
        cluster.status(2).is_none_or(|status| status.role != "leader" && status.leader.is_none())
    });
    let read = Http::new().get(cluster.http(2), GET, &[("Consensus-Deadline", "300ms")]);
    read.expect("the node answers").refused(503, "CX101");
}

// Goal: a leader that was replaced while its process was stopped answers no read from its old
// state.
// Method: stop the leader, wait for a new one, add there, continue the old leader, and send it a
// query at once.
#[test]
fn a_paused_leader_serves_no_stale_read() {
    let mut cluster = Cluster::start(3);
    for round in 1..=5 {
        let old = cluster.leader();
        assert_eq!(http::value(cluster.http(old)), (round - 1) * 10);
        signal(cluster.process(old).pid(), Signal::Stop);
        let others: Vec<u64> = cluster.ids().filter(|id| *id != old).collect();
        let new = cluster.leader_of(&others);
        assert_eq!(http::add(cluster.http(new), 10), round * 10);
        signal(cluster.process(old).pid(), Signal::Continue);
        assert_eq!(http::value(cluster.http(old)), round * 10, "round {round}, on node {old}");
        cluster.settle();
    }
}

// Goal: the same holds if the query was already waiting in the socket, ahead of all messages from
// the new leader.
// Method: as above, but write the query to the stopped node's socket after the add was answered.
#[test]
fn a_query_to_a_paused_leader_is_not_stale() {
    let mut cluster = Cluster::start(3);
    for round in 1..=5 {
        let old = cluster.leader();
        // The kernel accepts the connection now. The request arrives while the process is stopped.
        let mut stream = TcpStream::connect(cluster.http(old)).expect("the leader serves");
        stream.set_read_timeout(Some(TIME_LIMIT)).expect("a socket takes a timeout");
        signal(cluster.process(old).pid(), Signal::Stop);
        let others: Vec<u64> = cluster.ids().filter(|id| *id != old).collect();
        let new = cluster.leader_of(&others);
        assert_eq!(http::add(cluster.http(new), 10), round * 10);
        write!(stream, "GET {GET} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
            .expect("the socket takes a request");
        signal(cluster.process(old).pid(), Signal::Continue);
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("the old leader answers");
        let expected = format!("{{\"reply\":{}}}", round * 10);
        assert!(answer.ends_with(&expected), "round {round}, on node {old}: {answer}");
        cluster.settle();
    }
}
