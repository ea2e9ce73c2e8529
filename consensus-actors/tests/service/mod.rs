//! The simulation of whole services. `examples/auction` has the bugs that it must find.

mod features;
mod reports;
mod sinks;
mod time;
mod update;
mod workflow_features;
mod workflows;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use consensus_actors::{Family, Result, Sharding, effects::Target, prelude::*};

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// A number outside of the cluster.
#[derive(Clone, Default)]
struct Count(Arc<AtomicU64>);

impl Count {
    fn raise(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn read(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String, outbox, events = u64)]
struct Jar {
    coins: u64,
}

#[replicated]
impl Jar {
    #[command]
    fn add(&mut self, coins: u64, cx: &mut Cx<Self>) -> Result<u64, String> {
        if coins == 0 {
            return Err("no coins".to_owned());
        }
        self.coins = self.coins.checked_add(coins).expect("the jar overflows");
        cx.emit(self.coins);
        Ok(self.coins)
    }

    #[command]
    fn send(&mut self, family: String, to: String, coins: u64, cx: &mut Cx<Self>) {
        let target = if family == "jars" { "jars" } else { "nowhere" };
        cx.send(Target::<Self>::named(target).at(to), jar::Add { coins });
    }

    #[command]
    fn add_every(&mut self, period: Duration, cx: &mut Cx<Self>) {
        cx.schedule_every("add", period, jar::Add { coins: 1 });
    }

    #[query]
    fn coins(&self) -> u64 {
        self.coins
    }
}

type Jars = Family<Jar>;

async fn jars(node: &Node) -> Result<Jars> {
    node.family("jars").sharding(Sharding::Range).await
}

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
struct Hits {
    count: u64,
}

#[replicated]
impl Hits {
    #[command]
    fn hit(&mut self) {
        self.count += 1;
    }

    #[query]
    fn count(&self) -> u64 {
        self.count
    }
}

async fn hits(node: &Node) -> Result<HitsClient> {
    node.host::<Hits>("hits").await
}
