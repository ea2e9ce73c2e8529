//! Families under EPaxos, whose replicas apply the commands of different keys in different orders.

use consensus_actors::{MemoryCluster, Protocol, prelude::*};

use super::{host, next, soon};

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = epaxos, keyed = String)]
struct Likes {
    count: u64,
}

#[replicated]
impl Likes {
    #[command]
    fn like(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    #[query]
    fn count(&self) -> u64 {
        self.count
    }
}

// Goal: a user's family is linearizable under faults.
#[simulate(seeds = 20)]
fn family_survives(sim: Sim<Likes>) {}

// Goal: a timer fires once, and its message and events arrive, although no node leads.
#[tokio::test]
async fn effects_need_no_leader() {
    let cluster = MemoryCluster::configured(3, |node| node.protocol(Protocol::EPaxos)).unwrap();
    let banks = host(cluster.nodes(), 2).await;
    let mut events = banks[2].at("bob").events().await.unwrap();
    banks[0].at("ada").add(2).await.unwrap().unwrap();
    banks[1].at("ada").close_later("bob".into()).await.unwrap();
    cluster.advance("1h").unwrap();
    assert_eq!([next(&mut events).await, next(&mut events).await], [Some(1), Some(2)]);
    assert_eq!(
        banks[2].scan().query(|account| account.cents()).await.unwrap().items,
        [("bob".into(), 2)]
    );
}

// Goal: watches, and the limit and lifetime of idempotency keys, count commands between barriers.
#[tokio::test]
async fn commands_between_barriers_count() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "idempotency_keys_max = 10").unwrap();
    let cluster = MemoryCluster::configured(3, |node| node.file(&file).unwrap()).unwrap();
    let mut posts = Vec::new();
    for node in cluster.nodes() {
        posts.push(node.family::<Likes>("likes").groups(1).await.unwrap().at("post"));
    }
    let mut watch = posts[2].count().watch().await.unwrap();
    for count in 0..10 {
        assert_eq!(soon(watch.try_next()).await, Ok(Some(count)));
        posts[1].like().key(count.to_string()).await.unwrap();
    }
    assert_eq!(posts[1].like().key("more").await.unwrap_err().code(), Code::Busy);
    cluster.advance("48h").unwrap();
    soon(async { while posts[1].like().key("more").await != Ok(11) {} }).await;
}
