//! Procedures and queries of one partition.

use consensus_actors::PROCEDURE_KEYS_MAX;

use super::*;

// Goal: a procedure changes all of its states or none, and emits events only if it succeeds.
#[tokio::test]
async fn procedure_is_atomic() -> Result {
    in_both_storages(async |_, bank| {
        let acme = bank.at("acme");
        let mut deposits = bank.accounts.events().await?;
        let mut payers = bank.events().await?;
        assert_eq!(acme.transfer("eve".into(), "bob".into(), 5).await?, Err(Short));
        assert_eq!(code_of(acme.fill(3, true).await), Some(Code::Panicked));
        assert!(bank.accounts.scan().keys().await?.items.is_empty());
        assert!(bank.notes.scan().keys().await?.items.is_empty());

        bank.accounts.at("acme/ada").deposit(10).await?;
        assert_eq!(acme.transfer("ada".into(), "bob".into(), 3).await?, Ok(7));
        assert_eq!(bank.accounts.at("acme/bob").balance().await?, 3);
        assert_eq!(bank.notes.at("acme").text().await?, "ada pays bob in acme");
        assert_eq!([acme.total().await?, bank.at("other").total().await?], [10, 0]);
        for expected in [("acme/ada", 10), ("acme/bob", 3)] {
            let event = soon(deposits.try_next()).await?.unwrap();
            assert_eq!((&*event.key, event.value.unwrap()), expected);
        }
        let event = soon(payers.try_next()).await?.unwrap();
        assert_eq!((&*event.key, event.value.as_deref()), ("acme", Some("ada")));
        Ok(())
    })
    .await
}

// Goal: a procedure's scan sees its own deletions, and no key of another partition.
#[tokio::test]
async fn scan_stays_in_its_partition() -> Result {
    in_both_storages(async |_, bank| {
        for key in ["a", "a/x/1", "a/x/2", "a/y", "a-/z", "a0/z", "b/z"] {
            bank.accounts.at(key).deposit(1).await?;
        }
        assert_eq!(bank.at("a").total().await?, 4);
        assert_eq!(bank.at("a").close("x/".into()).await?, ["y", ""]);
        assert_eq!(bank.accounts.by_balance().equal(1).key_prefix("a").count().await?, 4);
        Ok(())
    })
    .await
}

// Goal: too many keys, and a key outside of any partition, are errors without effect.
#[tokio::test]
async fn limits_are_errors_without_effect() -> Result {
    let server = Server::start();
    let bank = server.bank(Storage::Memory).await;
    let limit = PROCEDURE_KEYS_MAX as u32;
    for count in [limit + 1, u32::MAX] {
        let error = bank.at("a").fill(count, false).deadline("60s").await.unwrap_err();
        assert_eq!((error.code(), error.outcome()), (Code::TooLarge, Outcome::NotApplied));
    }
    assert_eq!(bank.at("a").total().await?, 0);
    bank.at("a").fill(limit, false).deadline("60s").await?;

    let error = bank.at("a/b").fill(1, false).await.unwrap_err();
    assert!(error.message().contains("has a slash"), "{error}");
    assert_eq!(code_of(bank.accounts.at("a/").deposit(1).await), Some(Code::InvalidArgument));
    Ok(())
}

// Goal: timers and messages reach the states of tables, and procedures. A deletion ends a timer.
#[tokio::test]
async fn timers_and_messages_arrive() -> Result {
    in_both_storages(async |server, bank| {
        bank.at("a").promise("ada".into(), "b".into(), 10).await?;
        for partition in ["a", "b"] {
            let mut totals = bank.at(partition).total().watch().await?;
            while soon(totals.try_next()).await? != Some(2) {}
        }
        bank.at("c").promise("ada".into(), "d".into(), 3_600_000).await?;
        assert_eq!(outside::get(server, "/v1/groups/bank/timers").1["total"], 2);
        bank.at("c").close("ada".into()).await?;
        assert_eq!(outside::get(server, "/v1/groups/bank/timers").1["total"], 1);
        Ok(())
    })
    .await
}

// Goal: a message for a key that no partition has becomes a dead letter, and blocks no later one.
#[tokio::test]
async fn message_with_impossible_key_is_a_dead_letter() -> Result {
    let server = Server::start();
    let bank = server.bank(Storage::Memory).await;
    bank.at("a").promise("ada".into(), "b/c".into(), 3_600_000).await?;
    bank.at("a").promise(String::new(), "d".into(), 3_600_000).await?;
    let mut totals = bank.at("d").total().watch().await?;
    while soon(totals.try_next()).await? != Some(1) {}
    assert_eq!(outside::get(&server, "/v1/groups/bank/dead-letters").1["total"], 2);
    Ok(())
}

// Goal: a procedure can be tested without a node.
#[test]
fn procedure_runs_in_a_unit_test() {
    let mut bank = Bank::default();
    bank.fill(3, false);
    assert_eq!(bank.close("2".into()), ["1", "0"]);
    assert_eq!(bank.collect(vec![Ok(4)], 5), Ok(vec![4]));
    assert_eq!(bank.total(), 7);
}
