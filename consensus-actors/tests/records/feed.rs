use std::time::Duration;

use consensus_actors::{MemoryCluster, changes::Change};

use super::*;

/// Reads a feed to its end, in short pages. Returns the changes by key, and in order for each.
async fn read(tills: &Family<Till>, cursor: &mut Option<String>) -> Result<Vec<String>> {
    let mut seen = Vec::new();
    loop {
        let page =
            tills.changes().resume(cursor.clone()).limit(2).query(|till| till.balance()).await?;
        seen.extend(page.items.into_iter().map(|change| match change {
            Change::State { key, value, .. } => format!("{key} = {value}"),
            Change::Item { key, value, .. } => format!("{key} + {value}"),
            Change::Deleted { key, .. } => format!("{key} deleted"),
        }));
        *cursor = Some(page.next);
        if !page.has_more {
            seen.sort_by_key(|change| change.chars().next());
            return Ok(seen);
        }
    }
}

// Goal: a consumer gets each item and deletion, and the latest states, wherever the keys move meanwhile.
// A new one gets only what exists.
#[tokio::test(flavor = "multi_thread")]
async fn feed_has_each_change_once() -> Result {
    in_both_storages(async |server, tills| {
        let cursor = &mut None;
        for (key, cents) in [("a", 1), ("n", 2), ("a", 3)] {
            book(&tills, key, cents).await?;
        }
        assert_eq!(read(&tills, cursor).await?, ["a + 1", "a + 3", "a = 4", "n + 2", "n = 2"]);
        split(server);
        assert_eq!(tills.at("a").book(-9).await?, Err(()));
        assert!(read(&tills, cursor).await?.is_empty());

        tills
            .transaction()
            .call(tills.at("a").book(-1))
            .call(tills.at("n").book(1))
            .commit()
            .await?;
        tills.at("a").trim(FAR_FUTURE).await?;
        tills.at("n").delete().await?;
        let moment = server.node.moment(&tills).await?;
        book(&tills, "n", 5).await?;
        let in_moment = read(&tills.as_of(&moment), &mut cursor.clone()).await?;
        assert_eq!(in_moment, ["a + -1", "a = 3", "n + 1", "n deleted"]);
        merge(server);
        let later = ["a + -1", "a = 3", "n + 1", "n deleted", "n + 5", "n = 5"];
        assert_eq!(read(&tills, cursor).await?, later);
        assert_eq!(read(&tills, &mut None).await?, ["a = 3", "n + 5", "n = 5"]);
        Ok(())
    })
    .await
}

// Goal: a consumer that waits is woken, and a failing query stops the feed without skipping its key.
#[tokio::test]
async fn consumer_waits_and_skips_nothing() -> Result {
    let cluster = MemoryCluster::start(3)?;
    let mut on_nodes = Vec::new();
    for node in cluster.nodes() {
        on_nodes.push(node.family::<Till>("tills").await?);
    }
    let tills = &on_nodes[1];
    let mut cursor = Some(tills.changes().states().await?.next);
    let waiting = tills.changes().resume(cursor.clone()).wait("60s").states();
    let (page, tagged) =
        tokio::join!(waiting, async { on_nodes[2].at("a").tag(vec!["x".into()]).await });
    tagged?;
    let page = page?;
    assert!(matches!(&page.items[..], [Change::State { value, .. }] if value.tags == ["x"]));

    book(tills, "b", 13).await?;
    let error = read(tills, &mut cursor).await.unwrap_err();
    assert!(error.code() == Code::Panicked && error.message().contains("\"b\""), "{error}");
    book(tills, "b", 1).await?;
    assert!(read(tills, &mut cursor).await?.contains(&"b = 14".to_owned()));

    let others = cluster.nodes()[0].family::<Till>("others").await?;
    assert_eq!(code_of(read(&others, &mut cursor).await), Some(Code::ForeignToken));
    Ok(())
}

// Goal: a consumer gets the changes before a failing key, also if its page has room for more.
#[tokio::test]
async fn failing_key_withholds_no_earlier_change() -> Result {
    let cluster = MemoryCluster::start(1)?;
    let tills = cluster.nodes()[0].family::<Till>("tills").groups(1).await?;
    book(&tills, "a", 1).await?;
    book(&tills, "b", 13).await?;
    let page = tills.changes().query(|till| till.balance()).await?;
    assert_eq!((page.items.len(), page.has_more), (3, true));
    let next = tills.changes().after(page.next).query(|till| till.balance()).await;
    assert_eq!(code_of(next), Some(Code::Panicked));
    Ok(())
}

// Goal: only a consumer that has missed an expired deletion loses its place, however long it was away.
#[tokio::test]
async fn deletions_expire_after_a_week() -> Result {
    let cluster = MemoryCluster::start(1)?;
    let tills = cluster.nodes()[0].family::<Till>("tills").groups(1).await?;
    book(&tills, "a", 1).await?;
    let mut lagging = None;
    read(&tills, &mut lagging).await?;
    tills.at("a").delete().await?;
    let mut current = lagging.clone();
    assert_eq!(read(&tills, &mut current).await?, ["a deleted"]);
    book(&tills, "b", 1).await?;

    cluster.advance(Duration::from_secs(8 * 24 * 3_600))?;
    let is_lost = async {
        while code_of(read(&tills, &mut lagging.clone()).await) != Some(Code::CursorTooOld) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), is_lost).await.expect("the deletion expires");
    assert_eq!(read(&tills, &mut current).await?, ["b + 1", "b = 1"]);
    Ok(())
}

mod without_feed {
    use consensus_actors::prelude::*;

    /// The release before the feed was added.
    #[derive(Clone, Default, Serialize, Deserialize, Replicated)]
    #[replica(keyed = String, log = String)]
    pub(super) struct Note {}

    #[replicated(pub(super))]
    impl Note {
        #[command]
        fn write(&mut self, cx: &mut Cx<Self>) {
            cx.append("old");
        }
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, log = String, changes, version = 2)]
struct Note {}

#[replicated]
impl Note {
    #[command]
    fn write(&mut self, cx: &mut Cx<Self>) {
        cx.append("old");
    }
}

// Goal: a feed that a later release adds begins with all earlier data, which a restart has kept.
#[tokio::test(flavor = "multi_thread")]
async fn new_feed_lists_earlier_data() -> Result {
    for storage in [Storage::Memory, Storage::Disk] {
        let server = Server::start();
        let Server { node, peer_address, data } = &server;
        let notes = node.family::<without_feed::Note>("notes").groups(1).storage(storage).await?;
        let write =
            |number: u32| notes.at(number.to_string()).write().deadline("60s").into_future();
        futures_util::future::try_join_all((0..1_100).map(write)).await?;
        node.shutdown().await;

        let node = Node::builder().peer(1, peer_address).data(data.path()).start()?;
        let notes = node.family::<Note>("notes").groups(1).storage(storage).await?;
        let mut counts = [0, 0];
        let mut page = notes.changes().wait("30s").states().await?;
        while !page.items.is_empty() {
            for change in &page.items {
                counts[usize::from(matches!(change, Change::State { .. }))] += 1;
            }
            page = notes.changes().after(page.next).states().await?;
        }
        assert_eq!(counts, [1_100, 1_100]);
    }
    Ok(())
}

// Goal: a moment does not pretend that a copy with later changes is a copy of itself.
#[tokio::test(flavor = "multi_thread")]
async fn moment_refuses_a_later_cursor() -> Result {
    in_both_storages(async |server, tills| {
        let mut cursor = None;
        read(&tills, &mut cursor).await?;
        let moment = server.node.moment(&tills).await?;
        book(&tills, "a", 1).await?;
        read(&tills, &mut cursor).await?;
        let in_moment = read(&tills.as_of(&moment), &mut cursor).await;
        assert_eq!(code_of(in_moment), Some(Code::InvalidArgument));
        Ok(())
    })
    .await
}
