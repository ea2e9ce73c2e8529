//! Steps that call states without a guard.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use consensus_actors::{
    Family, MemoryCluster,
    prelude::*,
    saga::{Saga, SagaCx, StepOutcome},
};
use futures_util::FutureExt;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Tab {
    cents: u32,
}

#[replicated]
impl Tab {
    #[command(tx)]
    fn charge(&mut self, cents: u32) -> u32 {
        self.cents += cents;
        self.cents
    }
}

struct Bar {
    tabs: Family<Tab>,
    attempts: Arc<AtomicU32>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Round {
    cents: u32,
}

#[saga(version = 1)]
impl Round {
    /// Two of three attempts lose their result.
    #[step(pivot, retry(backoff = "1ms..5ms"))]
    async fn pay(&self, cx: &SagaCx) -> StepOutcome<[u32; 4]> {
        let Bar { tabs, attempts } = cx.get::<Bar>();
        let charge = |name| tabs.at(name).charge(self.cents);
        if attempts.load(SeqCst) == 0 {
            // The step gives up on a call that is under way, and sends it again below.
            charge("ada").into_future().now_or_never();
        }
        let replies = [
            charge("ada").await.unwrap(),
            charge("ada").await.unwrap(),
            charge("bob").await.unwrap(),
            tabs.transaction().call(charge("bob")).commit().await.unwrap().0,
        ];
        match attempts.fetch_add(1, SeqCst) % 3 {
            2 => StepOutcome::Done(replies),
            _ => StepOutcome::Unknown,
        }
    }
}

// Goal: each command and transaction of a step takes effect once, however often the step runs.
// Equal calls of one step, and those of another saga, all take effect.
#[tokio::test]
async fn calls_of_a_repeated_step_take_effect_once() {
    let cluster = MemoryCluster::start(1).unwrap();
    let node = &cluster.nodes()[0];
    let bar = Bar { tabs: node.family("tabs").await.unwrap(), attempts: Arc::default() };
    let sagas = node.sagas("rounds").with(bar).register::<Round>().await.unwrap();
    for replies in [[5, 10, 5, 10], [15, 20, 15, 20]] {
        let run = sagas.start(Round { cents: 5 }).await.unwrap();
        assert_eq!(run.wait().await.unwrap(), Saga::Completed(replies));
    }
}
