//! All that a program can use works in the simulation.

use consensus_actors::{
    MemoryCluster,
    eventual::{Counter, Level},
};
use tokio::time::sleep;

use super::*;

// Goal: a keyed state that sends messages passes the simulation of one struct, although regions
// cannot merge while both have messages that wait.
#[simulate(seeds = 10)]
fn keyed_state_with_messages_splits_and_merges(sim: Sim<Jar>) {
    sim.command(|g| jar::Send { family: "jars".into(), to: g.string(), coins: 1 });
}

// Goal: a cluster in memory hosts a sharded family, and waits for its messages and due timers.
#[tokio::test]
async fn cluster_in_memory_settles() -> Result {
    let cluster = MemoryCluster::start(3)?;
    let mut families = Vec::new();
    for node in cluster.nodes() {
        families.push(jars(node).await?);
    }
    families[0].at("bob").add_every(DAY).await?;
    families[0].at("ada").send("jars".into(), "bob".into(), 5).await?;
    cluster.advance("25h")?;
    cluster.settle().await?;
    assert_eq!(families[2].at("bob").coins().await?, 6);
    Ok(())
}

// Goal: under each protocol and with all faults, a call counts once if it succeeds.
#[simulate(
    service = hits,
    seeds = 1,
    nodes = 4,
    protocols(raft, multi_paxos, zab, epaxos, pbft),
    with(disk_full, slow_disk, clock_jump)
)]
async fn each_protocol_serves(sim: ServiceSim<HitsClient>) -> Result {
    let calls = sim.callers(2, 80, async |hits, _| hits.hit().await).await;
    assert_eq!(calls.succeeded.len() + calls.failed.len() + calls.died.len(), 80);
    sim.advance("30d").await;
    sim.any().hit().await?;
    assert!((calls.succeeded.len() as u64 + 1..=81).contains(&sim.any().count().await?));
    Ok(())
}

// Goal: a stream goes on through the split and the merge that a test causes.
#[simulate(service = jars, seeds = 1)]
async fn events_follow_their_keys(sim: ServiceSim<Jars>) -> Result {
    let jar = sim.node(1).at("max");
    let mut events = jar.events().await?;
    assert!(sim.merge("jars").await.is_err());
    jar.add(1).await?.unwrap();
    sim.split("jars", "m").await?;
    sim.settle().await;
    jar.add(1).await?.unwrap();
    sim.merge("jars").await?;
    sim.settle().await;
    jar.add(1).await?.unwrap();
    for coins in 1..=3 {
        assert_eq!(events.try_next().await?.unwrap().value, Some(coins));
    }
    Ok(())
}

// Goal: a test can move the leader, and cut it off.
#[simulate(service = hits, seeds = 1)]
async fn chosen_faults_strike(sim: ServiceSim<HitsClient>) -> Result {
    let first = sim.leader("hits").unwrap();
    sim.elect("hits").await?;
    sim.settle().await;
    let second = sim.leader("hits").unwrap();
    assert_ne!(first, second);
    sim.isolate(second);
    assert!(sim.node(second).count().await.is_err());
    sim.node(first).hit().await?;
    sim.settle().await;
    assert_eq!(sim.node(second).count().await?, 1);
    Ok(())
}

async fn ticking(node: &Node, ticks: Count) -> Result {
    let tick = async |ticks: Count| loop {
        sleep(Duration::from_millis(100)).await;
        ticks.raise();
    };
    if node.id() == 1 {
        tokio::spawn(tick(ticks.clone()));
        tokio::task::spawn_local(tick(ticks));
    }
    Ok(())
}

// Goal: the tasks and the callers of a node pause and end with it, and its start function runs again.
#[simulate(service = ticking, seeds = 1)]
async fn tasks_belong_to_their_node(sim: ServiceSim<()>, ticks: Count) {
    let ticks_in_a_second = async || {
        let before = ticks.read();
        sleep(Duration::from_secs(1)).await;
        ticks.read() - before
    };
    assert!((18..=22).contains(&ticks_in_a_second().await));
    sim.pause(1, "1100ms");
    assert_eq!(ticks_in_a_second().await, 0);
    let crashing = async |_: &()| {
        sim.crash(1);
        sleep(Duration::from_millis(1)).await;
    };
    assert_eq!(sim.on(1, crashing).await, None);
    assert_eq!(ticks_in_a_second().await, 0);
    sim.restart(1).await;
    assert!((18..=22).contains(&ticks_in_a_second().await));
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(protocol = eventual, keyed = String)]
struct Page {
    visits: Counter,
}

#[replicated]
impl Page {
    #[command]
    fn visit(&mut self, cx: &mut Cx) {
        self.visits.add(cx, 1);
    }

    #[query]
    fn visits(&self) -> i64 {
        self.visits.value()
    }
}

async fn pages(node: &Node) -> Result<(Node, Family<Page>)> {
    Ok((node.clone(), node.family("pages").await?))
}

// Goal: all callers get the same decision, and `settle` waits until eventual replicas have merged.
#[simulate(service = pages, seeds = 2)]
async fn decisions_and_eventual_groups_agree(sim: ServiceSim<(Node, Family<Page>)>) -> Result {
    let calls = sim
        .callers(3, 60, async |(node, pages), g| {
            pages.at("home").visit().await?;
            node.decide("colour", &g.range(0..1_000)).await
        })
        .await;
    assert!(calls.succeeded.windows(2).all(|pair| pair[0] == pair[1]));
    sim.settle().await;
    sim.isolate(1);
    sim.node(1).1.at("other").visit().write(Level::One).await?;
    sim.settle().await;
    assert_eq!(sim.node(2).1.at("other").visits().read(Level::One).await?, 1);
    Ok(())
}

// Goal: an invariant does not apply to earlier commands that a node replays, and `settle` ends a pause.
#[simulate(service = hits, seeds = 1)]
async fn invariant_counts_from_its_addition(sim: ServiceSim<HitsClient>) -> Result {
    sim.any().hit().await?;
    sim.any().hit().await?;
    sim.invariant(|hits: &Hits| hits.count >= 2);
    sim.crash(1);
    sim.pause(2, "5m");
    sim.settle().await;
    sim.node(2).hit().await
}
