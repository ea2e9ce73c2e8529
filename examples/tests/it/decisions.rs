//! Decisions over HTTP and the command line, while nodes are killed.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use serde_json::{Value, json};

use crate::{
    cluster::{Cluster, TIME_LIMIT, serve},
    http::{self, Http},
    process::{counter_command, eventually, run as run_to_end},
};

/// Defines tests that run with both protocols.
macro_rules! under_both {
    ($($test:ident),+ $(,)?) => {
        mod by_paxos {
            $(#[test]
            fn $test() {
                super::$test("paxos");
            })+
        }

        mod by_fast_paxos {
            $(#[test]
            fn $test() {
                super::$test("fast_paxos");
            })+
        }
    };
}

under_both! { decisions_survive_kills, command_line_and_http_agree }

fn path(name: u64) -> String {
    format!("/v1/decisions/name-{name}")
}

/// Proposes values under one name after another, on one node after another, until it is stopped.
/// Returns the answers, and adds their names to `answered`.
fn propose(
    nodes: &[SocketAddr],
    client: u64,
    name: &AtomicU64,
    answered: &Mutex<BTreeSet<u64>>,
    stop: &AtomicBool,
) -> Vec<(u64, Value)> {
    let http = Http::new();
    let mut answers = Vec::new();
    for turn in client.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let node = nodes[turn as usize % nodes.len()];
        let name = name.load(Ordering::Relaxed);
        let value = json!({ "client": client, "turn": turn }).to_string();
        let headers = [("Consensus-Deadline", "2s")];
        match http.send("PUT", node, &path(name), &headers, &value) {
            Ok(answer) if answer.status == 200 => {
                answers.push((name, answer.json()["value"].clone()));
                answered.lock().expect("no client panics").insert(name);
            }
            // The node is down, or has no majority.
            Ok(_) | Err(_) => thread::sleep(Duration::from_millis(20)),
        }
    }
    answers
}

// Goal: each name has a single value in all answers, although nodes are killed all the time. After
// all nodes were killed at once, all return the same values.
// Method: three clients propose on all nodes. Ten times, a node is killed while they propose under a
// new name, and is restarted. Two names are decided between the kills, since a slow machine could
// otherwise be without a majority all the time.
fn decisions_survive_kills(protocol: &'static str) {
    let mut cluster = Cluster::start_deciding_by(3, protocol);
    let name = Arc::new(AtomicU64::new(1));
    let stop = Arc::new(AtomicBool::new(false));
    let answered = Arc::new(Mutex::new(BTreeSet::new()));
    let clients: Vec<_> = (0..3)
        .map(|client| {
            let nodes = cluster.addresses();
            let name = Arc::clone(&name);
            let stop = Arc::clone(&stop);
            let answered = Arc::clone(&answered);
            thread::spawn(move || propose(&nodes, client, &name, &answered, &stop))
        })
        .collect();
    let next_name = || name.fetch_add(1, Ordering::Relaxed) + 1;
    for round in 0..10 {
        for _ in 0..2 {
            let name = next_name();
            eventually(&format!("name {name} is decided"), TIME_LIMIT, || {
                answered.lock().expect("no client panics").contains(&name).then_some(())
            });
        }
        let victim = round % 3 + 1;
        next_name();
        // So each kill comes at another moment of the decision.
        thread::sleep(Duration::from_millis(round));
        cluster.kill(victim);
        thread::sleep(Duration::from_millis(200));
        cluster.start_node(victim);
    }
    stop.store(true, Ordering::Relaxed);
    let mut decided: BTreeMap<u64, Value> = BTreeMap::new();
    for client in clients {
        for (name, value) in client.join().expect("a client ends") {
            let known = decided.entry(name).or_insert_with(|| value.clone());
            assert_eq!(*known, value, "{name}");
        }
    }
    assert!(decided.len() >= 20, "too little was decided: {}", decided.len());

    cluster.kill_all();
    cluster.start_all();
    for id in cluster.ids() {
        for (name, value) in &decided {
            let answer = http::get(cluster.http(id), &path(*name));
            assert_eq!(answer.json()["value"], *value, "{name} at node {id}");
        }
    }
}

// Goal: the command line and HTTP return decided values. A name without a decision has its own
// error.
fn command_line_and_http_agree(protocol: &'static str) {
    let mut cluster = Cluster::start_deciding_by(3, protocol);
    let addr = cluster.http(2).to_string();
    let run = |arguments: &[&str]| {
        let mut command = counter_command();
        let output = command.args(arguments).args(["--addr", &addr]).output().expect("it runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        (output.status.code(), text(&output.stdout), text(&output.stderr))
    };
    let (code, _, error) = run(&["decide", "color"]);
    assert_eq!(code, Some(1));
    assert!(error.contains("CX157") && error.contains("nothing is decided"), "{error}");
    assert_eq!(run(&["decide", "color", "blue"]).1, "blue");
    assert_eq!(run(&["decide", "color", "red"]).1, "blue");
    assert_eq!(run(&["decide", "color"]).1, "blue");
    assert_eq!(run(&["decide", "layout", r#"{"shards":4}"#]).1, r#"{"shards":4}"#);
    for id in cluster.ids() {
        let known = http::get(cluster.http(id), "/v1/decisions/color");
        assert_eq!(known.json(), json!({ "value": "blue" }));
    }
    let http = Http::new();
    let put =
        |body| http.send("PUT", cluster.http(1), "/v1/decisions/x", &[], body).expect("it answers");
    assert!(put("no json").refused(400, "CX153").contains("send the value"));
    let deleted =
        http.send("DELETE", cluster.http(1), "/v1/decisions/x", &[], "").expect("it answers");
    assert!(deleted.refused(405, "CX155").contains("GET or PUT"));

    // A node with decisions does not start with the other protocol.
    cluster.kill(1);
    let other = if protocol == "paxos" { "fast_paxos" } else { "paxos" };
    let refused = run_to_end(&mut serve(cluster.flags(1), &[("--decisions-protocol", other)]));
    let advice = format!("set `decisions.protocol` to {protocol}");
    assert_eq!(refused.err.lines().count(), 1, "{}", refused.err);
    assert!(
        refused.err.starts_with("error: CX405") && refused.err.contains(&advice),
        "{refused:?}"
    );
}
