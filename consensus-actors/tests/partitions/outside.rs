//! A keyspace as other programs use it: over HTTP, and with `connect`.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use super::*;

pub(crate) fn agent() -> ureq::Agent {
    ureq::Agent::config_builder().http_status_as_error(false).proxy(None).build().into()
}

fn request(server: &Server, path: &str, body: Option<Value>) -> (u16, Value) {
    let agent = agent();
    let url = format!("http://{}{path}", server.node.http().unwrap());
    let mut response = match body {
        Some(Value::Null) => agent.post(url).send_empty(),
        Some(body) => agent.post(url).content_type("application/json").send(body.to_string()),
        None => agent.get(url).call(),
    }
    .unwrap();
    let text = response.body_mut().read_to_string().unwrap();
    (response.status().as_u16(), serde_json::from_str(&text).unwrap())
}

pub(crate) fn get(server: &Server, path: &str) -> (u16, Value) {
    request(server, path, None)
}

pub(crate) fn post(server: &Server, path: &str, body: Value) -> (u16, Value) {
    request(server, path, Some(body))
}

// Goal: each route of a family serves the tables, and procedures are the commands of the keyspace.
#[tokio::test(flavor = "multi_thread")]
async fn http_serves_tables_and_procedures() -> Result {
    let server = Server::start();
    let bank = server.node.keyspace::<Bank>("bank").groups(3).await?;
    let groups = |path: &str| get(&server, &format!("/v1/groups/{path}"));
    let command = |path: &str, body| post(&server, &format!("/v1/groups/{path}"), body);
    let fill = json!({ "count": 2, "panics": false });
    assert_eq!(command("bank/keys/a/commands/fill", fill.clone()).0, 200);
    assert_eq!(command("bank/keys/a%2Fb/commands/fill", fill).0, 400);
    let deposited = command("bank.accounts/keys/b%2Fx/commands/deposit", json!({ "cents": 30 }));
    assert_eq!(deposited.1["reply"], 30);
    assert_eq!(command("bank.notes/keys/b/commands/deposit", json!({ "text": "t" })).0, 200);
    assert_eq!(groups("bank/keys/a/queries/total").1["reply"], 2);
    assert_eq!(groups("bank.notes/keys/b/queries/text").0, 403);

    let calls = json!([
        { "group": "bank.accounts", "key": "b/x", "call": "withdraw", "arguments": { "cents": 4 } },
        { "group": "bank", "key": "a", "call": "collect", "arguments": { "cents": 4 } },
    ]);
    let (_, answer) = post(&server, "/v1/transactions", json!({ "calls": calls }));
    assert_eq!(answer["replies"], json!([{ "Ok": 26 }, { "Ok": [26] }]), "{answer}");
    let forged = json!({ "cents": 1, "balances": [{ "Ok": 1 }] });
    assert_eq!(command("bank/keys/a/commands/collect", forged).0, 400);

    let (_, page) = groups("bank.accounts/scan/balance?prefix=a/&after=a/0");
    assert_eq!([&page["keys"], &page["replies"]], [&json!(["a/1", "a/own"]), &json!([1, 4])]);
    assert_eq!(groups("bank.accounts/indexes/balance/keys?equal=26").1["keys"], json!(["b/x"]));
    let exported = json!([{ "key": "b", "state": { "text": "t" } }]);
    assert_eq!(post(&server, "/v1/groups/bank.notes/export", Value::Null).1["states"], exported);
    for path in ["bank/keys", "bank/indexes/any/keys", "bank.1-of-3/keys"] {
        let (status, problem) = groups(path);
        assert!(status == 400 && problem.to_string().contains("bank.accounts"), "{problem}");
    }
    assert_eq!(groups("bank").1["tables"], json!(["bank.accounts", "bank.notes"]));
    let (_, document) = get(&server, "/openapi.json");
    for path in ["bank/keys/{key}/commands/fill", "bank.notes/keys/{key}/commands/deposit"] {
        assert!(document["paths"][format!("/v1/groups/{path}")].is_object(), "{path}");
    }
    assert_eq!(bank.at("a").total().await?, 6);
    Ok(())
}

// Goal: the rule sees each call under its table's name and the user's key, however it arrives. It
// keeps a tenant to its partition.
#[tokio::test(flavor = "multi_thread")]
async fn rule_keeps_a_tenant_to_its_partition() -> Result {
    let server = Server::start();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&seen);
    server.node.authorize(move |call| {
        let key = call.key.or_else(|| Some(call.range?.prefix)).unwrap_or("*");
        log.lock().unwrap().push(format!("{} {} {key}", call.group, call.operation));
        call.is_within("a/")
    });
    let take_seen = || std::mem::take(&mut *seen.lock().unwrap());
    let local = server.bank(Storage::Memory).await;
    local.accounts.at("b/x").deposit(9).await?;
    let bank = BankClient::connect([&server.peer_address], "bank").keyspace().await?;

    bank.at("a").fill(1, false).await?;
    bank.accounts.at("a/x").deposit(2).await?;
    bank.notes.at("a").deposit("own".into()).await?;
    let expected = ["bank fill a/", "bank.accounts deposit a/x", "bank.notes deposit a/"];
    assert_eq!(take_seen(), expected);
    assert_eq!(get(&server, "/v1/groups/bank/keys/a/queries/total").1["reply"], 3);
    assert_eq!(take_seen(), ["bank total a/"]);
    assert_eq!(bank.accounts.scan().prefix("a/").keys().await?.items, ["a/0", "a/x"]);
    assert_eq!(bank.accounts.by_balance().equal(2).key_prefix("a/").count().await?, 1);
    assert!(take_seen().iter().all(|call| call == "bank.accounts scan a/"));
    bank.transaction().then(bank.at("a").collect(1)).commit().await?;
    let mut events = bank.accounts.at("a/x").events().oldest().await?;
    assert_eq!(soon(events.try_next()).await?.unwrap().key, "a/x");

    let withdrawal = bank.accounts.at("b/x").withdraw(1);
    let refusals = [
        code_of(bank.at("b").total().await),
        code_of(bank.at("ab").fill(1, false).await),
        code_of(bank.accounts.scan().keys().await),
        code_of(bank.accounts.by_balance().count().await),
        code_of(bank.accounts.events().await),
        code_of(bank.notes.at("a/x").text().await),
        code_of(bank.transaction().call(withdrawal).then(bank.at("a").collect(1)).commit().await),
    ];
    assert_eq!(refusals, [Some(Code::Forbidden); 7]);
    Ok(())
}
