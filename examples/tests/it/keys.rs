//! A command with an `Idempotency-Key` is applied once, no matter where and when it is repeated.

use std::time::Duration;

use serde_json::json;

use crate::{
    cluster::Cluster,
    http::{self, ADD, Http},
    process::eventually,
};

const TIME_LIMIT: Duration = Duration::from_secs(20);

// Goal: a repeated POST with a key is applied once and gets the same answer. Without the key it is
// applied again.
// Method: post the same command on every node, twice.
#[test]
fn a_repeated_key_applies_once() {
    let cluster = Cluster::start(3);
    for (count, node) in cluster.addresses().into_iter().chain(cluster.addresses()).enumerate() {
        assert_eq!(http::add_keyed(node, 5, "order-17").number(), 5, "repeat {count}");
    }
    assert_eq!(http::value(cluster.http(2)), 5);
    assert_eq!(http::add_keyed(cluster.http(1), 5, "order-18").number(), 10, "another key");
    assert_eq!(http::add(cluster.http(1), 5), 15, "no key");
    assert_eq!(http::add(cluster.http(1), 5), 20, "no key, again");
}

// Goal: a key is still known after the leader that received it was killed.
// Method: post on one node, kill the leader, repeat at once on the other nodes, and on the former
// leader after its restart.
#[test]
fn a_key_is_known_after_the_leader_was_killed() {
    let mut cluster = Cluster::start(3);
    let former = cluster.leader();
    assert_eq!(http::add_keyed(cluster.http(former), 7, "k").number(), 7);
    cluster.kill(former);
    for id in cluster.ids().filter(|id| *id != former) {
        assert_eq!(http::add_keyed(cluster.http(id), 7, "k").number(), 7, "node {id}");
    }
    cluster.start_node(former);
    cluster.await_ready();
    assert_eq!(http::add_keyed(cluster.http(former), 7, "k").number(), 7, "the former leader");
    assert_eq!(http::value(cluster.http(former)), 7);
}

// Goal: a key is still known after all nodes were killed.
// Method: post, kill all nodes, start all, repeat on each.
#[test]
fn a_key_is_known_after_all_nodes_were_killed() {
    let mut cluster = Cluster::start(3);
    assert_eq!(http::add_keyed(cluster.http(2), 7, "k").number(), 7);
    assert_eq!(http::add(cluster.http(3), 1), 8);
    cluster.kill_all();
    cluster.start_all();
    for id in cluster.ids() {
        assert_eq!(http::add_keyed(cluster.http(id), 7, "k").number(), 7, "node {id}");
        assert_eq!(http::add_keyed(cluster.http(id), 8, "k").refused(422, "CX160"), REUSED);
    }
    assert_eq!(http::value(cluster.http(1)), 8);
}

const REUSED: &str =
    "this idempotency key was used with another body; use a new key for a new command";

// Goal: if the maximum number of keys is stored, new keys are refused, with advice. Known keys are
// still answered, with or without quotes in the header. Calls without a key are not affected.
#[test]
fn new_keys_are_refused_above_the_maximum() {
    let mut cluster = Cluster::prepare(1);
    cluster.start_node_with(1, &[("--idempotency-keys-max", "2")]);
    cluster.await_ready();
    let node = cluster.http(1);
    assert_eq!(http::add_keyed(node, 1, "a").number(), 1);
    assert_eq!(http::add_keyed(node, 2, r#""b""#).number(), 3);
    // The group accepts new keys until its members have told each other that they support the
    // limit.
    let mut number = 0;
    let refusal = eventually("new keys are refused", TIME_LIMIT, || {
        number += 1;
        let answer = http::add_keyed(node, 4, &format!("key-{number}"));
        (answer.status != 200).then(|| answer.refused(429, "CX110"))
    });
    assert!(refusal.contains("`idempotency_keys_max`"), "{refusal}");
    // The first release does not support the limit and would store other keys, so it must refuse
    // this data.
    let card = std::fs::read_to_string(cluster.data(1).join("identity.json")).expect("it is there");
    let card: serde_json::Value = serde_json::from_str(&card).expect("it is JSON");
    assert_eq!(card["format"], 8, "{card}");
    let value = http::value(node);
    for (by, key, reply) in [(1, "a", 1), (1, r#""a""#, 1), (2, r#""b""#, 3), (2, "b", 3)] {
        assert_eq!(http::add_keyed(node, by, key).number(), reply, "{key}");
    }
    assert_eq!(http::value(node), value);
    assert_eq!(http::add(node, 1), value + 1);
}

// Goal: a used key with another body is refused on every node. This changes nothing, and the key
// stays valid for the first body.
// Method: post another body with a used key, then the first body again.
#[test]
fn a_key_with_another_body_is_refused() {
    let cluster = Cluster::start(3);
    assert_eq!(http::add_keyed(cluster.http(1), 1, "k").number(), 1);
    for node in cluster.addresses() {
        assert_eq!(http::add_keyed(node, 2, "k").refused(422, "CX160"), REUSED);
        assert_eq!(http::add_keyed(node, 1, "k").number(), 1);
    }
    assert_eq!(http::value(cluster.http(1)), 1);
}

// Goal: the same arguments count as the same body, regardless of their format.
// Method: repeat with one key, with other spaces, and with the arguments in the URL.
#[test]
fn the_format_of_a_body_does_not_matter() {
    let cluster = Cluster::start(1);
    let node = cluster.http(1);
    let http = Http::new();
    let key = [("Idempotency-Key", "k")];
    let post = |path: &str, body: &str| {
        http.send("POST", node, path, &key, body).expect("the node answers").number()
    };
    assert_eq!(post(ADD, r#"{"by":3}"#), 3);
    assert_eq!(post(ADD, "{ \"by\" :\n3 }"), 3);
    assert_eq!(post(&format!("{ADD}?by=3"), ""), 3);
    assert_eq!(http::value(node), 3);
}

// Goal: an invalid key is refused with advice.
// Method: an empty key, one that is too long, and one with characters beyond ASCII.
#[test]
fn an_invalid_key_is_refused() {
    let cluster = Cluster::start(1);
    let node = cluster.http(1);
    let long = "k".repeat(10_000);
    for (key, reason) in [("", "1 to"), (&*long, "1 to"), ("schlüssel", "ASCII")] {
        let detail = http::add_keyed(node, 1, key).refused(400, "CX161");
        assert!(detail.contains(reason), "{detail}");
    }
    let body = json!({ "by": 1 }).to_string();
    assert_eq!(http::post(node, ADD, &body).number(), 1, "nothing was applied before");
}
