//! Moments of families and keyspaces. The search over whole nodes checks their cuts under faults.

use consensus_actors::{Family, MemoryCluster};
use serde_json::{Value, json};

use super::{
    outside::{agent, post},
    *,
};
use crate::effects::splits::operate;

/// Reads a family in all ways, in short pages.
async fn contents(accounts: &Family<Account>) -> Result<String> {
    let mut seen = String::new();
    for is_descending in [false, true] {
        let mut cursor = None;
        loop {
            let scan = accounts.scan().limit(3).resume(cursor);
            let scan = if is_descending { scan.descending() } else { scan };
            let page = scan.query(|account| account.balance()).await?;
            seen.extend(page.items.iter().map(|item| format!("{item:?}")));
            let Some(next) = page.next else { break };
            cursor = Some(next);
        }
    }
    let mut cursor = None;
    loop {
        let page = accounts.by_balance().limit(2).resume(cursor).keys().await?;
        seen.extend(page.items);
        let Some(next) = page.next else { break };
        cursor = Some(next);
    }
    for key in ["a/1", "b/1", "b/new", "c/0", "d/2"] {
        seen += &format!(" {}", accounts.at(key).balance().await?);
    }
    Ok(format!("{seen} {}", accounts.by_balance().range(3..).count().await?))
}

/// Changes states in each way, and then moves all of them to other regions and back.
async fn change_and_move(server: &Server, name: &str, accounts: &Family<Account>) -> Result {
    accounts.at("a/1").deposit(100).await?;
    accounts.at("b/1").delete().await?;
    accounts.at("b/new").deposit(7).await?;
    operate(&server.node, &format!("{name}/split?at=c"), "\"done\":true");
    let transfer = accounts.transaction().call(accounts.at("d/2").withdraw(1));
    transfer.call(accounts.at("a/0").deposit(1)).commit().await?;
    accounts.at("c/0").delete().await?;
    accounts.at("d/new").deposit(9).await?;
    operate(&server.node, &format!("{name}.1-of-1.r1/merge"), "merged");
    Ok(())
}

async fn fill(accounts: &Family<Account>) -> Result {
    for (cents, number) in (1..).zip(0..12) {
        let key = format!("{}/{}", ["a", "b", "c", "d"][number % 4], number / 4);
        accounts.at(key).deposit(cents).await?;
    }
    Ok(())
}

// Goal: a moment of a family and a keyspace answers as they did, whatever happens to them later.
#[tokio::test(flavor = "multi_thread")]
async fn moment_outlasts_changes_splits_and_merges() -> Result {
    for storage in [Storage::Memory, Storage::Disk] {
        let server = Server::start();
        let hosting = server.node.family::<Account>("plain").groups(1).sharding(Sharding::Range);
        let plain = hosting.storage(storage).await?;
        fill(&plain).await?;
        let before = contents(&plain).await?;
        let moment = server.node.moment(&plain).await?;
        change_and_move(&server, "plain", &plain).await?;
        assert_eq!(contents(&plain.as_of(&moment)).await?, before);
        let now = contents(&plain).await?;
        assert_ne!(now, before);
        assert_eq!(contents(&plain.as_of(&server.node.moment(&plain).await?)).await?, now);
    }
    in_both_storages(async |server, bank| {
        fill(&bank.accounts).await?;
        let before = (contents(&bank.accounts).await?, bank.at("b").total().await?);
        let moment = server.node.moment(&bank).await?;
        bank.at("b").fill(5, false).await?;
        bank.at("b").close("2".into()).await?;
        change_and_move(server, "bank", &bank.accounts).await?;
        let then = bank.as_of(&moment);
        assert_eq!((contents(&then.accounts).await?, then.at("b").total().await?), before);
        Ok(())
    })
    .await
}

// Goal: a count is exact although its group answers in portions. Method: more keys than one portion
// examines have changed, and more have not.
#[tokio::test]
async fn count_has_each_key_once() -> Result {
    let cluster = MemoryCluster::start(1)?;
    let node = &cluster.nodes()[0];
    let bank = node.keyspace::<Bank>("bank").groups(1).await?;
    let fill = |partition: &'static str| bank.at(partition).fill(9_000, false).deadline("60s");
    for partition in ["a", "b", "c", "d"] {
        fill(partition).await?;
    }
    let moment = node.moment(&bank).await?;
    for partition in ["a", "c", "e"] {
        fill(partition).await?;
    }
    assert_eq!(bank.as_of(&moment).accounts.by_balance().count().await?, 36_000);
    Ok(())
}

// Goal: nothing that a moment cannot do reaches the present states, and an ended moment gives no data.
#[tokio::test(flavor = "multi_thread")]
async fn moment_refuses_all_but_its_reads() -> Result {
    let server = Server::start();
    let bank = server.bank(Storage::Memory).await;
    let other = server.node.family::<Note>("other").await?;
    bank.accounts.at("a/1").deposit(5).await?;
    let moment = server.node.moment(&bank.accounts).await?;
    let then = bank.as_of(&moment);
    let ada = then.accounts.at("a/1");
    assert_eq!(code_of(ada.deposit(1).await), Some(Code::InvalidArgument));
    assert_eq!(code_of(ada.delete().await), Some(Code::InvalidArgument));
    assert_eq!(code_of(then.at("a").fill(1, false).await), Some(Code::InvalidArgument));
    assert!(bank.transaction().call(ada.deposit(1)).commit().await.is_err());
    assert!(bank.transaction().call(ada.balance()).commit().await.is_err());
    assert!(then.accounts.transaction().call(ada.deposit(1)).commit().await.is_err());
    assert!(soon(ada.events().into_future()).await.is_err());
    assert_eq!(code_of(other.as_of(&moment).at("a").text().await), Some(Code::UnknownGroup));
    assert_eq!([ada.balance().await?, bank.accounts.at("a/1").balance().await?], [5, 5]);
    drop(moment);
    assert_eq!(code_of(ada.balance().await), Some(Code::MomentEnded));

    let moment = server.node.moment((&bank, &other)).await?;
    server.erase();
    let error = bank.as_of(&moment).at("a").total().await.unwrap_err();
    assert!(error.code() == Code::MomentEnded && error.message().contains("erasure"), "{error}");
    Ok(())
}

// Goal: the header selects a moment for each kind of read, and no other route ignores it. The pages
// of an export have one moment without it.
#[tokio::test(flavor = "multi_thread")]
async fn http_reads_a_moment() -> Result {
    let server = Server::start();
    server.node.authorize(|call| call.operation != "moment" || call.group == "bank");
    let bank = server.node.keyspace::<Bank>("bank").groups(3).await?;
    fill(&bank.accounts).await?;
    let open = |groups| post(&server, "/v1/moments", json!({ "groups": groups }));
    assert_eq!([open(json!(["bank.notes"])).0, open(json!([])).0], [403, 400]);
    let id = open(json!(["bank"])).1["id"].as_str().unwrap().to_owned();
    let first_page = post(&server, "/v1/groups/bank.accounts/export?limit=11", Value::Null).1;
    bank.accounts.at("d/2").deposit(100).await?;

    let send = |method: &str, path: &str| {
        let url = format!("http://{}/v1/{path}", server.node.http().unwrap());
        let request = ureq::http::Request::builder().method(method).uri(url);
        let mut response =
            agent().run(request.header("Consensus-Moment", &id).body("").unwrap()).unwrap();
        (response.status().as_u16(), response.body_mut().read_json::<Value>().unwrap())
    };
    let read = |path: &str| send("GET", &format!("groups/{path}")).1;
    assert_eq!(read("bank.accounts/keys/d%2F2/queries/balance")["reply"], 12);
    assert_eq!(read("bank/keys/d/queries/total")["reply"], 24);
    assert_eq!(read("bank.accounts/scan/balance?prefix=d/")["replies"], json!([4, 8, 12]));
    assert_eq!(read("bank.accounts/indexes/balance/keys?equal=12")["keys"], json!(["d/2"]));
    assert_eq!(read("bank.accounts/indexes/balance/count?start=100")["count"], 0);
    let last_state = json!([{ "key": "d/2", "state": { "cents": 12 } }]);
    assert_eq!(send("POST", "groups/bank.accounts/export?key=d/2").1["states"], last_state);
    assert_eq!(send("POST", "groups/bank.accounts/keys/a/commands/deposit?cents=1").0, 400);
    assert_eq!(send("GET", "groups/bank.accounts/keys/a/queries/balance/watch").0, 400);

    let cursor = first_page["next"].as_str().unwrap();
    let last_page =
        || post(&server, &format!("/v1/groups/bank.accounts/export?after={cursor}"), Value::Null);
    assert_eq!(last_page().1["states"], last_state);
    assert_eq!(last_page().0, 410);
    let url = format!("http://{}/v1/moments/{id}", server.node.http().unwrap());
    assert_eq!(agent().delete(url).call().unwrap().status(), 200);
    assert_eq!(read("bank/keys/d/queries/total")["code"], "CX168");
    Ok(())
}
