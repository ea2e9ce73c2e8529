//! The example `ledger` as the only system of record, with its copy in PostgreSQL.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Duration,
};

use serde_json::{Value, json};

use crate::{
    cluster::{Cluster, serve_by},
    http::{self, Http},
    parcels::ask,
    process::{eventually, ledger_command, run},
    server::Server,
};

const TIME_LIMIT: Duration = Duration::from_secs(90);
const TENANTS: [&str; 4] = ["acme", "beta", "gamma", "delta"];
const ACCOUNTS: [(&str, &str); 4] = [("a", "Eur"), ("b", "Eur"), ("c", "Usd"), ("d", "Usd")];

fn start_node(cluster: &mut Cluster, id: u64, database: &str) {
    // The first node has its states on disk, and the others in memory.
    let storage = if id == 1 && cfg!(feature = "disk") { "disk" } else { "memory" };
    let flags = [("--sharding", "hash"), ("--storage", storage)];
    let mut command = serve_by(ledger_command(), cluster.flags(id), &flags);
    command.env("DATABASE_URL", database);
    cluster.run(id, command);
}

/// Returns the body of an answer with the status 200.
fn request(node: SocketAddr, method: &str, path: &str, body: &Value) -> Option<Value> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = Http::new().send(method, node, path, &[], &body).ok()?;
    (answer.status == 200).then(|| answer.json())
}

fn call(node: SocketAddr, tenant: &str, procedure: &str, arguments: &Value) -> Value {
    let path = format!("/v1/groups/ledger/keys/{tenant}/commands/{procedure}");
    eventually(&path, TIME_LIMIT, || request(node, "POST", &path, arguments))["reply"].take()
}

/// Makes transfers, each at one node after the other until it is acknowledged.
fn transfer_until(must_stop: &AtomicBool, nodes: &[SocketAddr], done: &AtomicU64) {
    while !must_stop.load(Ordering::Relaxed) {
        let number = done.load(Ordering::Relaxed) as usize;
        let [from, to] = [["a", "b"], ["d", "c"], ["b", "a"]][number % 3];
        let path = format!("/tenants/{}/transfers/{number}", TENANTS[number % 4]);
        let transfer = json!({ "from": from, "to": to, "cents": 1 + number % 7 });
        let send = || {
            nodes
                .iter()
                .cycle()
                .skip(number)
                .take(3)
                .find_map(|node| request(*node, "PUT", &path, &transfer))
        };
        assert_eq!(eventually(&path, TIME_LIMIT, send), json!({ "Ok": null }));
        done.fetch_add(1, Ordering::Relaxed);
    }
}

/// Checks the trial balance and a statement. Returns `None` if the node cannot answer now.
fn audit(node: SocketAddr) -> Option<()> {
    let lines = request(node, "GET", "/trial-balance", &Value::Null)?;
    let expected =
        ["Eur", "Usd"].map(|name| json!({ "currency": name, "accounts": 8, "cents": 0 }));
    assert_eq!(lines, json!(expected));
    let mut page = request(node, "GET", "/tenants/acme/accounts/a/statement", &Value::Null)?;
    let sum = |items: &Value| -> i64 {
        items.as_array().unwrap().iter().map(|item| item["value"]["cents"].as_i64().unwrap()).sum()
    };
    let mut cents = sum(&page["bookings"]);
    let log = format!(
        "/v1/groups/ledger.accounts/keys/acme%2Fa/log?order=descending&until={}",
        page["until"].as_str().unwrap()
    );
    let mut after = page["after"].take();
    while let Some(cursor) = after.as_str() {
        let mut earlier = request(node, "GET", &format!("{log}&after={cursor}"), &Value::Null)?;
        cents += sum(&earlier["items"]);
        after = earlier["next"].take();
    }
    assert_eq!(page["summary"]["cents"], cents);
    Some(())
}

/// Runs a subcommand, and returns the JSON lines that it prints.
fn lines_of(node: SocketAddr, arguments: &[&str]) -> Vec<Value> {
    let (verb, rest) = arguments.split_first().unwrap();
    let output = run(ledger_command().args([verb, "--addr", &node.to_string()]).args(rest));
    assert_eq!(output.code, Some(0), "{}", output.err);
    output.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn rows_of(database: &str, query: &str) -> BTreeSet<String> {
    let rows = ask(database, async |client| client.query(query, &[]).await).unwrap_or_default();
    rows.iter().map(|row| row.get(0)).collect()
}

fn await_copy(node: SocketAddr, database: &str) -> usize {
    let show = |lines: Vec<Value>, fields: [&str; 2]| {
        let show_line = |line: &Value| {
            format!(
                "{} {}",
                line["key"].as_str().unwrap(),
                fields
                    .map(|field| line.pointer(field).unwrap().to_string().replace('"', ""))
                    .join(" ")
            )
        };
        BTreeSet::from_iter(lines.iter().map(show_line))
    };
    let accounts =
        show(lines_of(node, &["export", "ledger.accounts"]), ["/state/currency", "/state/cents"]);
    let bookings = show(
        lines_of(node, &["export", "ledger.accounts", "--log"]),
        ["/revision", "/value/cents"],
    );
    eventually("the copy equals the export", TIME_LIMIT, || {
        let copied_accounts =
            rows_of(database, "SELECT concat_ws(' ', key, currency, cents) FROM accounts");
        let copied_bookings =
            rows_of(database, "SELECT concat_ws(' ', key, revision, cents) FROM bookings");
        (copied_accounts == accounts && copied_bookings == bookings).then_some(())
    });
    bookings.len()
}

/// A hold reserves money until it expires or is captured.
fn check_holds(node: SocketAddr) {
    let ok = json!({ "Ok": null });
    for (tenant, name) in [("acme", "a\0"), (&*"t".repeat(3_000), "a")] {
        let account = json!({ "name": name, "currency": "Eur", "overdraft": 0 });
        assert_eq!(call(node, tenant, "open", &account), json!({ "Err": "BadName" }));
    }
    call(node, "acme", "open", &json!({ "name": "e", "currency": "Eur", "overdraft": 10 }));
    let transfer = json!({ "from": "e", "to": "b", "cents": 10 });
    let hold = |id: &str, seconds: u32| {
        call(node, "acme", "hold", &json!({ "id": id, "transfer": transfer, "seconds": seconds }))
    };
    let capture = |id: &str| call(node, "acme", "capture", &json!({ "id": id }));
    assert_eq!(hold("short", 1), ok);
    eventually("the hold expires", TIME_LIMIT, || (hold("long", 3_600) == ok).then_some(()));
    assert_eq!(hold("third", 1), json!({ "Err": "TooLittleMoney" }));
    assert_eq!(capture("short"), json!({ "Err": "NotHeld" }));
    assert_eq!([capture("long"), capture("long")], [ok.clone(), ok.clone()]);
    let back = json!({ "id": "back", "transfer": { "from": "b", "to": "e", "cents": 10 } });
    assert_eq!(call(node, "acme", "transfer", &back), ok);
    assert_eq!(call(node, "acme", "close", &json!({ "name": "e" })), ok);
}

/// The command line saves its cursor only after the command has succeeded.
fn check_feed_on_command_line(cluster: &Cluster, changes: usize) {
    let node = cluster.http(2);
    let cursor = cluster.dir().join("cursor");
    let follow = [
        "changes",
        "ledger.accounts",
        "summary",
        "--once",
        "--cursor-file",
        cursor.to_str().unwrap(),
    ];
    let failed =
        run(ledger_command().args(follow).args(["--addr", &node.to_string(), "--", "false"]));
    assert!(failed.code != Some(0) && !cursor.exists(), "{}", failed.err);
    assert_eq!(lines_of(node, &[&follow[..], &["--", "cat"]].concat()).len(), changes);
    assert_eq!(lines_of(node, &follow).len(), 0);
    let total = lines_of(
        node,
        &["total", "ledger.accounts", "money", "--equal", "Usd", "--output", "json"],
    );
    assert_eq!(total, [json!({ "count": 8, "sum": 0 })]);
    let log = lines_of(
        node,
        &["log", "ledger.accounts", "acme/b", "--descending", "--limit", "1", "--output", "json"],
    );
    assert_eq!(log[0]["items"][0]["value"], json!({ "transfer": "back", "cents": -10 }));
}

// Goal: each trial balance is zero, each statement adds up, and the copy has each booking once.
// Method: transfers go on while a region is split and merged, and each node is killed with its consumer.
#[test]
fn books_agree_although_nodes_are_killed() {
    let Some(server) = Server::start() else { return };
    let database = server.config();
    let mut cluster = Cluster::prepare(3);
    cluster.ids().for_each(|id| start_node(&mut cluster, id, database));
    let nodes = cluster.addresses();
    for (tenant, (name, currency)) in
        TENANTS.iter().flat_map(|tenant| ACCOUNTS.map(|account| (tenant, account)))
    {
        call(
            nodes[0],
            tenant,
            "open",
            &json!({ "name": name, "currency": currency, "overdraft": u32::MAX }),
        );
    }
    let must_stop = AtomicBool::new(false);
    let done = AtomicU64::new(0);
    let audit_for_a_while = |node: SocketAddr| {
        let enough = done.load(Ordering::Relaxed) + 120;
        eventually("transfers go on", TIME_LIMIT, || {
            audit(node).filter(|()| done.load(Ordering::Relaxed) > enough)
        });
    };
    let operate = |arguments: &[&str]| {
        let attempt =
            || run(ledger_command().args(arguments).args(["--addr", &nodes[0].to_string()]));
        eventually(&arguments.join(" "), TIME_LIMIT, || (attempt().code == Some(0)).then_some(()));
    };
    thread::scope(|scope| {
        scope.spawn(|| transfer_until(&must_stop, &nodes, &done));
        let _stops_on_panic = Stop(&must_stop);
        audit_for_a_while(nodes[1]);
        operate(&["regions", "split", "ledger", "--at", "acme"]);
        for id in 1..=3 {
            cluster.kill(id);
            audit_for_a_while(nodes[id as usize % 3]);
            start_node(&mut cluster, id, database);
            eventually("the node is back", TIME_LIMIT, || audit(nodes[id as usize - 1]));
        }
        let region = http::get(nodes[0], "/v1/regions/ledger?key=acme").json();
        operate(&[
            "regions",
            "merge",
            region["name"].as_str().unwrap_or_else(|| panic!("{region}")),
        ]);
        audit_for_a_while(nodes[2]);
    });
    let bookings = 2 * done.into_inner() as usize;
    assert_eq!(await_copy(nodes[0], database), bookings);
    check_holds(nodes[0]);
    assert_eq!(await_copy(nodes[1], database), bookings + 2);
    check_feed_on_command_line(&cluster, bookings + 2 + 16);
}

/// Ends the transfers when it is dropped.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
