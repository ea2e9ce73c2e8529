use std::{fs, path::Path};

use super::*;

// Goal: a log has the items of exactly the commands that have succeeded, and `until` matches a query.
#[tokio::test(flavor = "multi_thread")]
async fn log_matches_its_state() -> Result {
    in_both_storages(async |server, tills| {
        let ada = tills.at("n");
        let first_time = book(&tills, "n", 5).await?;
        book(&tills, "n1", 99).await?;
        assert_eq!(ada.book(-6).await?, Err(()));
        let refused = tills.transaction().call(ada.book(1)).call(tills.at("b").book(-1));
        assert_eq!(code_of(refused.commit().await), Some(Code::Refused));
        tills.transaction().call(ada.book(-2)).call(tills.at("b").book(2)).commit().await?;
        let (balance, cursor) = ada.balance().cursor().await?;
        split(server);
        let last_time = book(&tills, "n", 4).await?;
        assert_eq!(items_of(&ada).await?, ["5", "-2", "4"]);

        let statement = || ada.log().until(cursor.clone()).descending().limit(1);
        let newest = statement().await?;
        let oldest = statement().resume(newest.next).await?;
        assert_eq!((balance, &*newest.items[0].value, &*oldest.items[0].value), (3, "-2", "5"));
        assert_eq!((oldest.items[0].time, oldest.next), (first_time, None));
        assert_eq!(ada.log().range(..first_time).await?.items, []);
        assert_eq!(ada.log().range(last_time..).await?.items.last().unwrap().value, "4");

        let (_, of_other_region) = tills.at("b").balance().cursor().await?;
        assert_eq!(code_of(ada.log().until(of_other_region).await), Some(Code::ForeignToken));
        assert_eq!(code_of(ada.log().after("x").await), Some(Code::ForeignToken));
        Ok(())
    })
    .await
}

// Goal: a log of many pages moves with its key, and a trim or a deletion hides all of it at once.
#[tokio::test(flavor = "multi_thread")]
async fn long_log_moves_and_ends() -> Result {
    in_both_storages(async |server, tills| {
        let long = "-".repeat(600);
        let [trimmed, deleted] = [tills.at("t"), tills.at("u")];
        for till in [&trimmed, &deleted] {
            till.note(long.clone(), 2_500).deadline("60s").await?;
        }
        assert_eq!(tills.scan().keys().await?.items, ["t", "u"], "an item keeps a default state");
        let expected = Vec::from_iter((0..2_500).map(|number| format!("{long}{number}")));
        split(server);
        assert!(items_of(&trimmed).await? == expected);
        let moment = server.node.moment(&tills).await?;

        trimmed.trim(FAR_FUTURE).await?;
        deleted.delete().await?;
        for till in [&trimmed, &deleted] {
            till.note("new".into(), 1).await?;
            assert_eq!(items_of(till).await?, ["new0"]);
        }
        assert!(items_of(&tills.as_of(&moment).at("u")).await? == expected);
        merge(server);
        assert_eq!(items_of(&trimmed).await?, ["new0"]);
        assert_eq!(items_of(&deleted).await?, ["new0"]);
        Ok(())
    })
    .await
}

fn has_text(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| has_text(&entry.path(), text)),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(text),
    }
}

// Goal: an erasure removes trimmed and deleted items from all files, and a lagging consumer is told.
#[tokio::test(flavor = "multi_thread")]
async fn erasure_removes_hidden_items() -> Result {
    in_both_storages(async |server, tills| {
        let lagging = tills.changes().query(|till| till.balance()).await?.next;
        for (key, text) in [("a", "trimmed"), ("b", "deleted"), ("c", "visible")] {
            tills.at(key).note(format!("{text}-secret-"), 200).await?;
        }
        tills.at("a").trim(FAR_FUTURE).await?;
        tills.at("b").delete().await?;
        server.erase();
        let is_stored = |text| has_text(server.data.path(), &format!("{text}-secret-199"));
        assert_eq!(["trimmed", "deleted", "visible"].map(is_stored), [false, false, true]);
        let resumed = tills.changes().after(lagging).query(|till| till.balance()).await;
        assert_eq!(code_of(resumed), Some(Code::CursorTooOld));
        assert_eq!(tills.changes().query(|till| till.balance()).await?.items.len(), 202);
        Ok(())
    })
    .await
}
