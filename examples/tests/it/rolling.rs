//! Nodes that are restarted one after another while clients send calls.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use crate::{
    cluster::{Cluster, TIME_LIMIT},
    http::{self, Http},
    process::{Signal, signal},
};

/// The number of clients.
const CLIENTS: usize = 4;

/// The time that a refused client waits before it tries the next node.
const PAUSE: Duration = Duration::from_millis(2);

/// The results of a client.
#[derive(Debug, Default)]
struct ClientResults {
    adds: u64,
    /// How often it was refused, or could not reach a node.
    refused: u64,
    slowest: Duration,
}

/// Adds on one node after another until `stop` is set. A node that is shutting down, or has just
/// started and hosts no group yet, may refuse a call without applying it, or not be reachable. Any
/// other error is a failed call.
fn add_until(stop: &AtomicBool, nodes: &[SocketAddr], client: usize) -> ClientResults {
    let http = Http::new();
    let mut results = ClientResults::default();
    let mut turn = client;
    while !stop.load(Ordering::SeqCst) {
        let begun = Instant::now();
        let key = format!("client-{client}-add-{}", results.adds);
        loop {
            turn += 1;
            match http.add(nodes[turn % nodes.len()], 1, &[("Idempotency-Key", &key)]) {
                Ok(answer) if answer.status == 200 => break,
                Ok(answer) => {
                    let starts = answer.problem().code == "CX171";
                    answer.refused(503, if starts { "CX171" } else { "CX170" });
                }
                Err(_) => {}
            }
            results.refused += 1;
            thread::sleep(PAUSE);
        }
        results.adds += 1;
        results.slowest = results.slowest.max(begun.elapsed());
    }
    results
}

// Goal: no call fails if nodes are restarted one after another. A node that shuts down transfers
// its leadership, refuses new calls, answers the others, and ends with exit code 0.
// Method: four clients add on all nodes. Each node gets a SIGTERM in turn, twice. The longest
// latency is printed.
#[test]
fn no_call_fails_while_nodes_restart_in_turn() {
    let mut cluster = Cluster::start_alone(3);
    let stop = Arc::new(AtomicBool::new(false));
    let nodes = cluster.addresses();
    let client = |number| {
        let stop = Arc::clone(&stop);
        let nodes = nodes.clone();
        thread::spawn(move || add_until(&stop, &nodes, number))
    };
    let clients: Vec<_> = (0..CLIENTS).map(client).collect();
    let mut led = 0;
    for id in cluster.ids().chain(cluster.ids()) {
        led += u64::from(cluster.leader() == id);
        signal(cluster.process(id).pid(), Signal::Terminate);
        assert_eq!(cluster.process(id).wait(TIME_LIMIT).code(), Some(0), "node {id}");
        assert!(!cluster.log(id).contains("before its shutdown is complete"), "node {id}");
        cluster.start_node(id);
        cluster.await_ready();
    }
    stop.store(true, Ordering::SeqCst);
    let results = clients.into_iter().map(|client| client.join().expect("a call failed"));
    let results: Vec<ClientResults> = results.collect();
    let adds: u64 = results.iter().map(|result| result.adds).sum();
    let refused: u64 = results.iter().map(|result| result.refused).sum();
    let slowest = results.iter().map(|result| result.slowest).max().unwrap_or_default();
    eprintln!(
        "6 restarts, {led} of the leader: {adds} adds, {refused} refused calls, slowest add \
         {slowest:?}"
    );
    assert!(adds > 100 && led > 0, "{adds} adds, {led} times the leader");
    for id in cluster.ids() {
        assert_eq!(http::value(cluster.http(id)), adds as i64, "node {id}");
    }
}
