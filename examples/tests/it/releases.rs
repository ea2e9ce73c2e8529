//! A program that changes between two releases. Nodes with both releases run together, and are
//! updated one by one.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::{
    cluster::{Cluster, Program, TIME_LIMIT},
    http::{self, Answer, Http},
    node::Flags,
    process::eventually,
};

/// The first release of the counter.
mod first {
    use consensus_actors::prelude::*;

    #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
    pub(super) struct Counter {
        value: i64,
    }

    #[replicated(pub(super))]
    impl Counter {
        #[command]
        fn add(&mut self, by: i64) -> i64 {
            self.value += by;
            self.value
        }

        #[query]
        fn get(&self) -> i64 {
            self.value
        }
    }
}

/// The second release. It has a new field and a new command, and `add` behaves differently.
mod second {
    use consensus_actors::prelude::*;

    #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
    #[replica(version = 2)]
    pub(super) struct Counter {
        value: i64,
        #[serde(default)]
        adds: u64,
    }

    #[replicated(pub(super))]
    impl Counter {
        #[command]
        fn add(&mut self, by: i64, cx: &mut Cx) -> i64 {
            self.adds += 1;
            self.value += if cx.version() < 2 { by } else { 2 * by };
            self.value
        }

        /// Resets the counter, and returns the number of adds.
        #[command(since = 2)]
        fn reset(&mut self) -> u64 {
            self.value = 0;
            self.adds
        }

        #[query]
        fn get(&self) -> i64 {
            self.value
        }
    }
}

/// A release in which the command was renamed by mistake.
mod renamed {
    use consensus_actors::prelude::*;

    #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
    pub(super) struct Counter {
        value: i64,
    }

    #[replicated(pub(super))]
    impl Counter {
        #[command]
        fn increase(&mut self, by: i64) -> i64 {
            self.value += by;
            self.value
        }

        #[query]
        fn get(&self) -> i64 {
            self.value
        }
    }
}

/// Stops a node, and starts another release of its program on the same data.
fn update(cluster: &mut Cluster, id: u64, release: &'static str) {
    cluster.kill(id);
    cluster.start_node_with(id, &[("--release", release)]);
}

/// Returns the status of the group on a node.
fn status(node: SocketAddr) -> Option<Value> {
    let answer = Http::new().get(node, "/v1/status", &[]).ok()?;
    answer.json()["groups"].get(0).cloned()
}

fn reset(node: SocketAddr) -> Answer {
    http::post(node, "/v1/groups/hits/commands/reset", "{}")
}

/// Waits until the node's replica has stopped, and returns why.
fn stopped(cluster: &Cluster, id: u64) -> String {
    let reason = eventually(&format!("the group stops on node {id}"), TIME_LIMIT, || {
        status(cluster.http(id))?["stopped"].as_str().map(str::to_owned)
    });
    assert_eq!(http::get(cluster.http(id), "/readyz").status, 503, "node {id} is not ready");
    reason
}

// Goal: a program can be updated without losing data. A release that lacks a command stops on its
// node, and the other nodes continue. Once all nodes have the new release, its behaviour applies
// from one log entry on. After that, the previous release refuses to continue.
#[test]
fn program_changes_in_a_rolling_update() {
    if let Some(flags) = Flags::of_this_process() {
        return match flags.get("--release") {
            "first" => flags.serve::<first::Counter>(),
            "second" => flags.serve::<second::Counter>(),
            _ => flags.serve::<renamed::Counter>(),
        };
    }
    let program = Program::Test("releases::program_changes_in_a_rolling_update");
    let mut cluster = Cluster::prepare_program(3, program);
    cluster.ids().for_each(|id| cluster.start_node_with(id, &[("--release", "first")]));
    cluster.await_ready();
    let nodes = cluster.addresses();
    assert_eq!(http::add(nodes[0], 100), 100);

    update(&mut cluster, 1, "renamed");
    let reason = stopped(&cluster, 1);
    assert!(reason.contains("`add`") || reason.contains("\"add\""), "{reason}");
    assert_eq!((http::add(nodes[1], 1), http::add(nodes[2], 1)), (101, 102), "the others go on");

    update(&mut cluster, 1, "second");
    cluster.await_ready();
    assert_eq!(http::add(nodes[0], 1), 103, "`add` does what it did");
    reset(nodes[0]).refused(409, "CX116");
    for id in [2, 3] {
        update(&mut cluster, id, "second");
        cluster.await_ready();
    }
    for id in cluster.ids() {
        eventually(&format!("the group is raised on node {id}"), TIME_LIMIT, || {
            (status(cluster.http(id))?["version"] == json!(2)).then_some(())
        });
    }
    assert_eq!(http::add(nodes[1], 1), 105, "`add` does what is new");
    assert_eq!(reset(nodes[2]).number(), 1, "adds count from the same entry on");

    cluster.kill_all();
    cluster.ids().for_each(|id| cluster.start_node_with(id, &[("--release", "second")]));
    cluster.await_ready();
    assert_eq!((http::add(nodes[0], 4), reset(nodes[1]).number()), (8, 2));

    update(&mut cluster, 3, "first");
    let reason = stopped(&cluster, 3);
    assert!(reason.contains("version 2"), "{reason}");
    assert_eq!(http::add(nodes[1], 1), 2, "the others go on");
}
