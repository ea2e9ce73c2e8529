//! The same reads over HTTP and from `connect`, and the descriptions of routes.

use consensus_actors::{Moment, Role, http::web};
use serde_json::{Value, json};

use super::*;
use crate::partitions::outside::{agent, get, post};

// Goal: each route answers in its documented form, and explains a mistake.
#[tokio::test(flavor = "multi_thread")]
async fn http_serves_totals_logs_and_changes() -> Result {
    let server = Server::start();
    let tills = server.node.family::<Till>("tills").groups(2).await?;
    let time = book(&tills, "a", 5).await?.0;
    tills.at("a").tag(vec!["x".into()]).await?;
    let read = |path: &str| get(&server, &format!("/v1/groups/tills/{path}")).1;
    assert_eq!(read("totals/money"), json!({ "count": 1, "sum": 5 }));
    assert_eq!(read("totals/tagged?equal=y"), json!({ "count": 0, "sum": 0 }));
    let values = json!({ "values": [{ "value": "x", "count": 1, "sum": 5 }], "next": null });
    assert_eq!(read("totals/tagged/values"), values);

    let url =
        format!("http://{}/v1/groups/tills/keys/a/queries/balance", server.node.http().unwrap());
    let answer = agent().get(url).call().unwrap();
    let cursor = answer.headers()["Event-Cursor"].to_str().unwrap();
    book(&tills, "a", 1).await?;
    let log = read(&format!("keys/a/log?until={cursor}"));
    let revision = &log["items"][0]["revision"];
    assert_eq!(
        log,
        json!({ "items": [{ "time": time, "revision": revision, "value": "5" }], "next": null })
    );

    let page = read("changes/balance");
    assert_eq!(
        page["changes"][0],
        json!({ "kind": "item", "key": "a", "revision": revision, "time": time, "value": "5" })
    );
    assert_eq!((&page["changes"][2]["value"], &page["has_more"]), (&json!(6), &json!(false)));
    let states = post(&server, "/v1/groups/tills/changes", Value::Null).1;
    assert_eq!(states["changes"][2]["value"], json!({ "cents": 6, "tags": ["x"] }));
    tills.at("a").delete().await?;
    let later = read(&format!("changes/balance?after={}", page["next"].as_str().unwrap()));
    assert_eq!(later["changes"][0]["kind"], "deleted");

    for (path, words) in [
        ("totals/mony", "it has: money"),
        ("totals/money?limit=1", "not a parameter"),
        ("indexes/money/keys", "has no index"),
        ("keys/a/log?limit=0", "1 to 1000"),
        ("changes/balance?after=x", "not a cursor"),
    ] {
        assert!(read(path)["detail"].as_str().unwrap().contains(words), "{path}: {}", read(path));
    }
    Ok(())
}

// Goal: an export of logs has each item once, although its pages end within logs and between them.
#[tokio::test(flavor = "multi_thread")]
async fn logs_are_exported() -> Result {
    let server = Server::start();
    let tills = server.node.family::<Till>("tills").groups(2).await?;
    let counts = [("a", 1_000), ("b:c", 1_500), ("d", 1)];
    for (key, count) in counts {
        tills.at(key).note(String::new(), count).await?;
    }
    let mut exported = Vec::new();
    let mut after = String::new();
    loop {
        let page = post(&server, &format!("/v1/groups/tills/export/log{after}"), Value::Null).1;
        tills.at("d").note("later".into(), 1).await?;
        let items = page["items"].as_array().unwrap_or_else(|| panic!("{page}"));
        exported.extend(items.iter().map(|item| json!([item["key"], item["value"]])));
        let Some(next) = page["next"].as_str() else { break };
        after = format!("?after={next}");
    }
    let expected =
        counts.map(|(key, count)| (0..count).map(move |number| json!([key, number.to_string()])));
    assert!(exported.into_iter().eq(expected.into_iter().flatten()));
    let damaged = post(&server, "/v1/groups/tills/export/log?after=d", Value::Null).1;
    assert_eq!(damaged["code"], "CX150", "{damaged}");
    Ok(())
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = u8, log = u32)]
struct Meter {}

#[replicated]
impl Meter {
    #[command]
    fn tick(&mut self, count: u32, cx: &mut Cx<Self>) {
        (0..count).for_each(|number| cx.append(number));
    }
}

// Goal: an export of logs compares integer keys by their values, also where a page ends.
#[tokio::test(flavor = "multi_thread")]
async fn logs_of_integer_keys_are_exported() -> Result {
    let server = Server::start();
    let meters = server.node.family::<Meter>("meters").groups(2).await?;
    for key in [1, 9, 10, 11, 100] {
        meters.at(key).tick(1_100).await?;
    }
    let mut keys = Vec::new();
    let mut after = String::new();
    loop {
        let path = format!("/v1/groups/meters/export/log?start=2&end=100&limit=2{after}");
        let page = post(&server, &path, Value::Null).1;
        let items = page["items"].as_array().unwrap_or_else(|| panic!("{page}"));
        keys.extend(items.iter().map(|item| item["key"].clone()));
        let Some(next) = page["next"].as_str() else { break };
        after = format!("&after={}", next.replace('\0', "%00"));
    }
    assert_eq!(keys, ["9", "10", "11"].map(|key| vec![json!(key); 1_100]).concat());
    Ok(())
}

// Goal: a remote client has all these reads, also in a moment, and the rule sees each by its name.
#[tokio::test(flavor = "multi_thread")]
async fn remote_client_reads_under_the_rule() -> Result {
    let server = Server::start();
    server.node.authorize(|call| match call.operation {
        "log" | "total" => call.group == "tills" || call.is_within("own/"),
        _ => true,
    });
    for name in ["tills", "guarded"] {
        server.node.family::<Till>(name).groups(1).sharding(Sharding::Range).await?;
    }
    let connect = |name| TillClient::connect([&server.peer_address], name).family();
    let [tills, guarded] = [connect("tills").await?, connect("guarded").await?];
    book(&tills, "a", 1).await?;
    book(&tills, "n", 2).await?;
    book(&guarded, "own/a", 4).await?;
    split(&server);
    let moment = Moment::open((&tills, &guarded)).await?;
    book(&tills, "n", 8).await?;
    for (family, cents, items) in [(tills.clone(), 10, 2), (tills.as_of(&moment), 2, 1)] {
        assert_eq!(family.at("n").balance().await?, cents);
        assert_eq!(family.scan().keys().await?.items, ["a", "n"]);
        assert_eq!(family.total_money().get().await?.sum, i128::from(cents) + 1);
        assert_eq!(items_of(&family.at("n")).await?.len(), items);
        assert_eq!(family.changes().query(|till| till.balance()).await?.items.len(), 3 + items);
    }
    for family in [guarded.clone(), guarded.as_of(&moment)] {
        assert_eq!(family.total_money().key_prefix("own/").get().await?.sum, 4);
        assert_eq!(items_of(&family.at("own/a")).await?, ["4"]);
        assert_eq!(code_of(family.total_money().get().await), Some(Code::Forbidden));
        assert_eq!(code_of(family.at("b").log().await), Some(Code::Forbidden));
        assert_eq!(
            code_of(family.changes().query(|till| till.balance()).await),
            Some(Code::Forbidden)
        );
    }
    let export_logs = |name| post(&server, &format!("/v1/groups/{name}/export/log"), Value::Null).0;
    assert_eq!(["tills", "guarded"].map(export_logs), [200, 403]);
    Ok(())
}

#[derive(Serialize, Deserialize)]
struct Payment {
    cents: u32,
    note: Option<String>,
}

async fn pay(
    _: web::Path<(String, u32)>,
    _: web::Query<Payment>,
    body: web::Json<Payment>,
) -> Result<web::Json<Payment>> {
    Ok(body)
}

// Goal: each route of the program is described, and a typed one with the types of its handler.
#[tokio::test(flavor = "multi_thread")]
async fn own_routes_are_described() -> Result {
    let server = Server::start();
    server.node.family::<Till>("tills").await?;
    server.node.routes(|config| {
        config.post(r"/shops/{shop}/tills/{till:\d+}", Role::Write, pay).summary("Pays.");
        config.route("/files/{name}.json", None, web::get().to(async || "text"));
    })?;
    let payment = json!({ "cents": 1, "note": null });
    assert_eq!(post(&server, "/shops/a/tills/2?cents=3", payment.clone()), (200, payment));

    let document = get(&server, "/openapi.json?only=routes").1;
    let paths = document["paths"].as_object().unwrap();
    assert!(paths.keys().eq(["/files/{name}.json", "/shops/{shop}/tills/{till}"]));
    assert_eq!(paths["/files/{name}.json"]["get"]["security"], json!([]));
    assert_eq!(paths["/files/{name}.json"]["get"]["parameters"][0]["name"], "name");
    let route = &paths["/shops/{shop}/tills/{till}"]["post"];
    assert_eq!([&route["operationId"], &route["summary"]], ["pay", "Pays."]);
    let parameters = route["parameters"].as_array().unwrap().iter();
    let parameters = parameters.map(|parameter| {
        json!([
            parameter["name"],
            parameter["in"],
            parameter["schema"]["type"],
            parameter["required"]
        ])
    });
    let expected = json!([
        ["shop", "path", "string", true],
        ["till", "path", "integer", true],
        ["cents", "query", "integer", true],
        ["note", "query", "string", false],
    ]);
    assert_eq!(Value::from_iter(parameters), expected);
    for part in [&route["requestBody"], &route["responses"]["200"]] {
        let reference = part["content"]["application/json"]["schema"]["$ref"].as_str().unwrap();
        assert_eq!(
            document.pointer(&reference[1..]).unwrap()["properties"]["cents"]["type"],
            "integer"
        );
    }

    let whole = get(&server, "/openapi.json").1;
    assert!(whole["paths"]["/files/{name}.json"].is_object());
    for path in ["totals/money", "totals/tagged/values", "keys/{key}/log", "changes/balance"] {
        assert!(whole["paths"][format!("/v1/groups/tills/{path}")]["get"].is_object(), "{path}");
    }
    Ok(())
}
