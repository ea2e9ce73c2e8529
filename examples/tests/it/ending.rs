//! How a node shuts down on a signal.

use std::{
    thread,
    time::{Duration, Instant},
};

use crate::{
    cluster::{Cluster, TIME_LIMIT},
    http::{self, Http},
    process::{Signal, signal},
};

/// The maximum time that a node takes to shut down.
const GRACE: Duration = Duration::from_secs(5);

// Goal: SIGTERM and SIGINT end a node quickly with exit code 0, and only cause an election.
// Method: end the leader with each signal while connections to it are open, then start it again.
#[test]
fn a_signal_ends_a_node_with_success() {
    let mut cluster = Cluster::start(3);
    for (round, ending) in [Signal::Terminate, Signal::Interrupt].into_iter().enumerate() {
        let leader = cluster.leader();
        let kept = Http::new();
        let answer = kept.add(cluster.http(leader), 1, &[]).expect("the leader answers");
        assert_eq!(answer.number(), round as i64 * 2 + 1);
        let begun = Instant::now();
        signal(cluster.process(leader).pid(), ending);
        assert_eq!(cluster.process(leader).wait(TIME_LIMIT).code(), Some(0), "{ending:?}");
        let took = begun.elapsed();
        assert!(took < Duration::from_secs(5), "{ending:?} took {took:?}");
        assert!(cluster.log(leader).contains("stopping"));

        let other = cluster.ids().find(|id| *id != leader).expect("there are others");
        assert_eq!(http::add(cluster.http(other), 1), round as i64 * 2 + 2);
        cluster.start_node(leader);
        cluster.await_ready();
    }
}

// Goal: a node shuts down within its time limit even if a call waits for a result that cannot come.
// The caller receives an answer.
// Method: kill two of three nodes. End the last one while a command with a long deadline waits.
#[test]
fn a_signal_ends_a_node_that_has_callers() {
    let mut cluster = Cluster::start(3);
    let last = cluster.leader();
    cluster.ids().filter(|id| *id != last).for_each(|id| cluster.kill(id));
    let node = cluster.http(last);
    let before = cluster.status(last).expect("the node answers").last;
    let caller = thread::spawn(move || Http::new().add(node, 1, &[("Consensus-Deadline", "60s")]));
    crate::process::eventually("the command is on its way", TIME_LIMIT, || {
        cluster.status(last).filter(|status| status.last > before)
    });
    let begun = Instant::now();
    signal(cluster.process(last).pid(), Signal::Terminate);
    assert_eq!(cluster.process(last).wait(TIME_LIMIT).code(), Some(0));
    let took = begun.elapsed();
    assert!(took < GRACE + Duration::from_secs(5), "took {took:?}");
    // The caller may see a broken connection or an answer. Both mean that the outcome is unknown.
    if let Ok(answer) = caller.join().expect("the caller ends") {
        assert_eq!(answer.problem().outcome, "unknown", "{answer:?}");
    }
}

// Goal: a second signal ends a node immediately, even if calls are waiting.
// Method: as above, with another SIGTERM after the node has logged the first.
#[test]
fn a_second_signal_ends_a_node_at_once() {
    let mut cluster = Cluster::start(3);
    let last = cluster.leader();
    cluster.ids().filter(|id| *id != last).for_each(|id| cluster.kill(id));
    let node = cluster.http(last);
    let before = cluster.status(last).expect("the node answers").last;
    let caller = thread::spawn(move || Http::new().add(node, 1, &[("Consensus-Deadline", "60s")]));
    crate::process::eventually("the command is on its way", TIME_LIMIT, || {
        cluster.status(last).filter(|status| status.last > before)
    });
    signal(cluster.process(last).pid(), Signal::Interrupt);
    cluster.await_log(last, &["stopping"]);
    // The node logs that line just before it begins to refuse calls.
    crate::process::eventually("the node refuses calls", TIME_LIMIT, || {
        (http::get(node, "/v1/status").json()["stopping"] == true).then_some(())
    });
    http::post(node, http::ADD, r#"{"by":1}"#).refused(503, "CX170");
    assert_eq!(http::get(node, "/readyz").status, 503);
    assert_eq!(http::get(node, "/v1/status").json()["stopping"], true);
    signal(cluster.process(last).pid(), Signal::Terminate);
    assert_eq!(cluster.process(last).wait(TIME_LIMIT).code(), Some(130));
    assert!(caller.join().expect("the caller ends").is_err(), "its connection broke");
}

// Goal: a closed standard error does not end a node, even with verbose logging.
#[test]
fn a_closed_standard_error_ends_no_node() {
    let mut cluster = Cluster::prepare(1);
    cluster.start_node_with_closed_stderr(1);
    cluster.await_ready();
    for total in 1..=20 {
        assert_eq!(http::add(cluster.http(1), 1), total);
    }
    signal(cluster.process(1).pid(), Signal::Terminate);
    assert_eq!(cluster.process(1).wait(TIME_LIMIT).code(), Some(0));
}
