//! Replicas that all differ.

use std::fs;

use consensus_actors::prelude::*;

use crate::{
    cluster::{Cluster, Program, TIME_LIMIT},
    http::{self, GET},
    node::Flags,
    process::eventually,
};

/// The macros cannot see that this differs between the nodes.
fn bonus() -> i64 {
    std::process::id().into()
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Counter {
    value: i64,
}

#[replicated]
impl Counter {
    #[command]
    fn add(&mut self, by: i64) -> i64 {
        self.value += by + bonus();
        self.value
    }

    #[query]
    fn get(&self) -> i64 {
        self.value
    }
}

// Goal: if three replicas have three states, only the one that the caller was told is served.
#[test]
fn only_the_leader_serves_if_no_majority_agrees() {
    if let Some(flags) = Flags::of_this_process() {
        let file = format!("{}.toml", flags.get("--data"));
        fs::write(&file, "digest_every = '1s'").expect("a file can be written");
        return flags.serve_from::<Counter>(Node::builder().file(file).expect("it is valid"));
    }
    let program = Program::Test("divergence::only_the_leader_serves_if_no_majority_agrees");
    let mut cluster = Cluster::prepare_program(3, program);
    cluster.start_all();
    let leader = cluster.leader();
    let told = http::add(cluster.http(leader), 100);
    for follower in cluster.ids().filter(|id| *id != leader) {
        eventually("a follower stops", TIME_LIMIT, || {
            (http::get(cluster.http(follower), "/readyz").status == 503).then_some(())
        });
        let answer = http::get(cluster.http(follower), GET);
        assert!(answer.status == 503 || answer.number() == told, "{answer:?}");
    }
    assert_eq!(http::value(cluster.http(leader)), told);
}
