//! Commands and queries that panic. The nodes run a program of their own: this test, started again
//! for each node.

use std::net::SocketAddr;

use consensus_actors::prelude::*;
use serde_json::json;

use crate::{
    cluster::{Cluster, Program, TIME_LIMIT},
    http::{self, Answer},
    node::Flags,
    process::eventually,
};

/// A counter whose commands panic.
#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = raft)]
struct PanickingCounter {
    value: i64,
}

#[replicated]
impl PanickingCounter {
    /// Adds `by`. Panics before the change if `by` is negative.
    #[command]
    fn add(&mut self, by: i64) -> i64 {
        assert!(by >= 0, "only up");
        self.value += by;
        self.value
    }

    /// Adds `by`, and then panics.
    #[command]
    fn add_and_panic(&mut self, by: i64) -> i64 {
        self.value += by;
        panic!("after the change")
    }

    #[query]
    fn get(&self) -> i64 {
        self.value
    }

    #[query]
    fn fail(&self) -> i64 {
        panic!("no answer")
    }
}

fn command(node: SocketAddr, name: &str, by: i64) -> Answer {
    http::post(node, &format!("/v1/groups/hits/commands/{name}"), &json!({ "by": by }).to_string())
}

#[track_caller]
fn panicked(answer: &Answer) {
    let problem = answer.problem();
    assert_eq!((answer.status, &*problem.code, &*problem.outcome), (500, "CX140", "not_applied"));
}

// Goal: a command that panics has the same outcome on every replica. The nodes keep running, and
// their states are equal.
// Method: panic before and after a change, on each node. Then compare the value that each node
// returns as the leader, also after all have replayed the log.
#[test]
fn a_command_that_panics_has_one_outcome() {
    if let Some(flags) = Flags::of_this_process() {
        return flags.serve::<PanickingCounter>();
    }
    let program = Program::Test("panics::a_command_that_panics_has_one_outcome");
    let mut cluster = Cluster::prepare_program(3, program);
    cluster.start_all();
    let mut expected = 0;
    for node in cluster.addresses() {
        panicked(&command(node, "add", -1));
        panicked(&command(node, "add_and_panic", 10));
        assert_eq!(command(node, "add", 1).number(), expected + 1, "the change is undone");
        expected += 1;
    }
    // The outcome is stored like any other. Repeating the key does not run the command again.
    let body = json!({ "by": 100 }).to_string();
    for node in cluster.addresses() {
        let path = "/v1/groups/hits/commands/add_and_panic";
        let answer = http::Http::new().send("POST", node, path, &[("Idempotency-Key", "k")], &body);
        panicked(&answer.expect("the node answers"));
    }
    for node in cluster.addresses() {
        assert_eq!(http::value(node), expected);
    }

    for id in cluster.ids() {
        assert!(cluster.process(id).ended().is_none(), "node {id} lives");
        assert!(cluster.process(id).log().contains("after the change"), "node {id} ran it");
    }
    // Each node answers from its own state when it leads. Former leaders are restarted, and rebuild
    // their states from the log.
    let mut led = std::collections::BTreeSet::new();
    eventually("every node has led", TIME_LIMIT * 3, || {
        let leader = cluster.leader();
        assert_eq!(http::value(cluster.http(leader)), expected, "node {leader}");
        led.insert(leader);
        if led.len() == 3 {
            return Some(());
        }
        cluster.kill(leader);
        let others: Vec<u64> = cluster.ids().filter(|id| *id != leader).collect();
        let next = cluster.leader_of(&others);
        assert_eq!(http::value(cluster.http(next)), expected, "node {next}");
        led.insert(next);
        cluster.start_node(leader);
        cluster.await_ready();
        None
    });
}

// Goal: a query that panics is answered with an error on every node, and changes nothing.
// Method: send such a query to each node, and then a valid one.
#[test]
fn a_query_that_panics_is_answered() {
    if let Some(flags) = Flags::of_this_process() {
        return flags.serve::<PanickingCounter>();
    }
    let program = Program::Test("panics::a_query_that_panics_is_answered");
    let mut cluster = Cluster::prepare_program(3, program);
    cluster.start_all();
    assert_eq!(command(cluster.http(1), "add", 1).number(), 1);
    for node in cluster.addresses() {
        let problem = http::get(node, "/v1/groups/hits/queries/fail").problem();
        assert_eq!((&*problem.code, &*problem.outcome), ("CX140", "not_applied"), "{problem:?}");
        assert_eq!(http::value(node), 1);
    }
}
