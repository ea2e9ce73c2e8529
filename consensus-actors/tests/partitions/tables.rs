//! Tables as families, and the hosting of a keyspace.

use consensus_actors::{MemoryCluster, Protocol};

use super::*;
use crate::effects::splits::operate;

// Goal: scans, lookups, deletions and sinks of a table see only its states, under the user's keys.
#[tokio::test]
async fn table_is_a_family() -> Result {
    let cluster = MemoryCluster::start(1)?;
    let node = &cluster.nodes()[0];
    let (sender, mut senders) = tokio::sync::mpsc::unbounded_channel();
    node.sink(AUDIT, async move |message| sender.send(message.key).map_err(Error::application))?;
    let bank = node.keyspace::<Bank>("bank").groups(4).await?;
    let keys = ["a/1", "a/2", "b", "c/1", "d/1", "e/1"];
    for key in keys {
        bank.accounts.at(key).deposit(2).await?;
        bank.notes.at(key).deposit("paid".into()).await?;
    }
    let first = bank.accounts.scan().limit(4).keys().await?;
    let rest = bank.accounts.scan().resume(first.next).keys().await?;
    assert_eq!([first.items, rest.items].concat(), keys);
    let highest = bank.notes.scan().range(.."c").descending().query(|note| note.text()).await?;
    assert_eq!(highest.items[0], ("b".to_owned(), "paid".to_owned()));
    assert_eq!(bank.accounts.by_balance().equal(2).key_prefix("a/").keys().await?.items, keys[..2]);

    assert_eq!(bank.accounts.at("c/1").own_key().await?, "c/1");
    assert_eq!(soon(senders.recv()).await.unwrap(), "c/1");
    assert_eq!(bank.accounts.delete_prefix("a/").await?, 2);
    assert_eq!([bank.at("a").total().await?, bank.at("e").total().await?], [0, 2]);
    assert_eq!(bank.notes.session().scan().keys().await?.items, keys);
    Ok(())
}

// Goal: a split takes a partition's states, idempotency keys and events along.
#[tokio::test(flavor = "multi_thread")]
async fn partition_stays_whole_in_a_split() -> Result {
    in_both_storages(async |server, bank| {
        let partitions = ["a", "b", "c", "d"];
        let mut events = bank.accounts.events().await?;
        let pay = |name: &str| bank.at(name).transfer("0".into(), "1".into(), 1).key("once");
        for name in partitions {
            bank.at(name).fill(2, false).await?;
            assert_eq!(pay(name).await?, Ok(0));
        }
        for name in partitions {
            operate(&server.node, &format!("bank/split?at={name}"), "\"done\":true");
        }
        for name in partitions {
            assert_eq!(pay(name).await?, Ok(0));
            assert_eq!(bank.accounts.at(format!("{name}/1")).balance().await?, 2);
            assert_eq!(soon(events.try_next()).await?.unwrap().value, Some(2));
        }
        assert_eq!(bank.accounts.scan().keys().await?.items.len(), 8);
        Ok(())
    })
    .await
}

// Goal: what a keyspace cannot have is refused, and no table hides other states.
#[tokio::test]
async fn wrong_hosting_is_refused() -> Result {
    let server = Server::start();
    let node = &server.node;
    let by_range = node.keyspace::<Bank>("a").sharding(Sharding::Range).await;
    assert_eq!(code_of(by_range), Some(Code::Config));
    let leaderless =
        node.keyspace::<Bank>("b").each(|group| group.protocol(Protocol::EPaxos)).await;
    assert_eq!(code_of(leaderless), Some(Code::Config));

    node.family::<Account>("c.accounts").await?;
    let error = node.keyspace::<Bank>("c").await.unwrap_err();
    assert!(error.message().contains("would hide the states"), "{error}");
    node.keyspace::<Bank>("d").await?;
    assert_eq!(code_of(node.family::<Note>("d.notes").await), Some(Code::GroupExists));
    Ok(())
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, delete)]
struct Address {
    street: String,
}

#[replicated]
impl Address {
    #[command]
    fn set(&mut self, street: String) {
        self.street = street;
    }
}

#[derive(Partition)]
#[replica(keyed = u32)]
struct Branch {
    addresses: Table<Address>,
    notes: Table<Note>,
}

#[replicated]
impl Branch {
    #[procedure]
    fn forget(&mut self, name: String) {
        self.addresses.delete(name);
    }
}

// Goal: a table without events keeps no notice of a deletion, although another table has events. And
// it stores no state that the procedures could not reach.
#[tokio::test(flavor = "multi_thread")]
async fn erasure_leaves_no_key_of_a_table() -> Result {
    let server = Server::start();
    let branches = server.node.keyspace::<Branch>("branches").groups(1).await?;
    let set = |key: &str| branches.addresses.at(key).set("street".into());
    assert_eq!(code_of(set("007/ada").await), Some(Code::InvalidArgument));
    for key in ["7/GONE-1", "7/GONE-2", "7/KEPT"] {
        set(key).await?;
    }
    branches.addresses.at("7/GONE-1").delete().await?;
    branches.at(7_u32).forget("GONE-2".into()).await?;
    server.erase();
    let is_stored = |text| {
        let mut grep = std::process::Command::new("grep");
        grep.args(["-rq", text]).arg(server.data.path()).status().unwrap().success()
    };
    assert!(is_stored("KEPT") && !is_stored("GONE"));
    Ok(())
}
