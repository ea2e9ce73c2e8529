//! Transfers between accounts while nodes are killed. No money is lost or made.

use std::{
    collections::BTreeSet,
    env, thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::{
    cluster::{Cluster, TIME_LIMIT},
    http::{self, Http},
    process::eventually,
};

const NAMES: [&str; 8] = ["alice", "bob", "carol", "dave", "erin", "frank", "grace", "heidi"];

/// The cents of all accounts together.
const TOTAL: u64 = 8_000;

/// Returns the sum of all accounts, read by one transaction.
fn total(cluster: &Cluster, id: u64) -> Option<u64> {
    let balance = |name: &&str| json!({ "group": "bank", "key": name, "call": "balance" });
    let calls: Vec<Value> = NAMES.iter().map(balance).collect();
    let body = json!({ "calls": calls, "timeout": "5s" }).to_string();
    let answer = http::post(cluster.http(id), "/v1/transactions", &body);
    let answer = Some(answer).filter(|answer| answer.status == 200)?;
    answer.json()["replies"].as_array()?.iter().map(Value::as_u64).sum()
}

fn unfinished(cluster: &Cluster, id: u64) -> Option<usize> {
    let answer = Http::new().get(cluster.http(id), "/v1/transactions?all=true", &[]).ok()?;
    answer.json()["transactions"].as_array().map(Vec::len)
}

/// Returns how long the test kills nodes. `BANK_SECONDS` can set it.
fn duration() -> Duration {
    let seconds = env::var("BANK_SECONDS").ok();
    let seconds = seconds.map(|text| text.parse().expect("BANK_SECONDS is a number"));
    Duration::from_secs(seconds.unwrap_or(15))
}

// Goal: while each node moves money between accounts, and nodes are killed in turn, the total that
// a transaction reads is always the same. At the end no transaction is in doubt.
#[test]
fn money_survives_the_death_of_nodes() {
    let mut cluster = Cluster::start_bank(3);
    // The nodes open the accounts one by one, and move no money before all are open.
    eventually("all accounts are open", TIME_LIMIT, || {
        total(&cluster, 1).filter(|sum| *sum == TOTAL)
    });
    let begun = Instant::now();
    let mut reads = 0;
    for victim in cluster.ids().cycle() {
        let killed = Instant::now();
        cluster.kill(victim);
        while killed.elapsed() < Duration::from_secs(2) {
            for id in cluster.ids().filter(|id| *id != victim) {
                if let Some(cents) = total(&cluster, id) {
                    assert_eq!(cents, TOTAL);
                    reads += 1;
                }
            }
        }
        cluster.start_node(victim);
        if begun.elapsed() > duration() {
            break;
        }
        thread::sleep(Duration::from_millis(500));
    }
    assert!(reads > 0);
    cluster.await_ready();

    // The nodes stop moving money.
    cluster.kill_all();
    cluster.start_idle_bank();
    for id in cluster.ids() {
        eventually("nothing is in doubt", TIME_LIMIT, || {
            unfinished(&cluster, id).filter(|count| *count == 0)
        });
        assert_eq!(total(&cluster, id), Some(TOTAL), "node {id}");
    }
}

// Goal: each export of a busy bank has the whole sum, although each account is on a page of its own.
#[test]
fn export_shows_one_moment() {
    let cluster = Cluster::start_bank(3);
    eventually("all accounts are open", TIME_LIMIT, || {
        total(&cluster, 1).filter(|sum| *sum == TOTAL)
    });
    // The pages come from all nodes in turn.
    let export = || {
        let mut cents = Vec::new();
        let mut after = String::new();
        for id in cluster.ids().cycle() {
            let path = format!("/v1/groups/bank/export?limit=1{after}");
            let answer = http::post(cluster.http(id), &path, "");
            let page = Some(answer).filter(|answer| answer.status == 200)?.json();
            cents.extend(page["states"][0]["state"]["cents"].as_u64());
            let Some(next) = page["next"].as_str() else { break };
            after = format!("&after={next}");
        }
        Some(cents)
    };
    let mut seen = BTreeSet::new();
    eventually("exports show five moments", TIME_LIMIT, || {
        let cents = export()?;
        assert_eq!(cents.iter().sum::<u64>(), TOTAL, "{cents:?}");
        seen.insert(cents);
        (seen.len() == 5).then_some(())
    });
}

// Goal: over HTTP, a key with a scope pays once, also after all nodes were killed. A scope that the
// transaction does not change is refused.
#[test]
fn scoped_key_survives_the_death_of_all_nodes() {
    let mut cluster = Cluster::start_bank(3);
    let pay = |cluster: &Cluster, field: &str, scope: &str| {
        let calls = ["shop/1", "shop/2", "shop/3"].map(|key| {
            json!({ "group": "bank", "key": key, "call": "deposit", "arguments": { "cents": 1 } })
        });
        let body = json!({ "calls": calls, field: scope, "timeout": "20s" }).to_string();
        let headers = [("Idempotency-Key", "order-17")];
        Http::new()
            .send("POST", cluster.http(1), "/v1/transactions", &headers, &body)
            .expect("the node runs")
    };
    pay(&cluster, "scope", "bank/shop").refused(400, "CX150");
    assert_eq!(pay(&cluster, "scope", "bank/shop/1").json()["replies"], json!([1, 1, 1]));
    cluster.kill_all();
    cluster.start_idle_bank();
    for field in ["scope", "transitional_scope"] {
        assert_eq!(pay(&cluster, field, "bank/shop/1").json()["replies"], json!([1, 1, 1]));
    }
    assert_eq!(pay(&cluster, "scope", "bank/shop/2").json()["replies"], json!([2, 2, 2]));
}

// Goal: a scope that is null or in the URL does not turn the key into one without a scope.
#[test]
fn misplaced_scope_is_refused() {
    let cluster = Cluster::start_bank(1);
    let pay = |path: &str, body: Value| {
        let headers = [("Idempotency-Key", "order-17")];
        Http::new()
            .send("POST", cluster.http(1), path, &headers, &body.to_string())
            .expect("the node runs")
    };
    let call =
        json!({ "group": "bank", "key": "a", "call": "deposit", "arguments": { "cents": 1 } });
    for field in ["scope", "transitional_scope"] {
        let path = format!("/v1/transactions?{field}=bank/a");
        pay(&path, json!({ "calls": [call] })).refused(400, "CX150");
        pay("/v1/transactions", json!({ "calls": [call], field: null })).refused(400, "CX153");
    }
}
