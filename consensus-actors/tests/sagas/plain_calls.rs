//! Steps that call states without a guard.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use consensus_actors::{
    Family, MemoryCluster,
    eventual::Level,
    prelude::*,
    saga::{Guard, Guarded, Request, Saga, SagaCx, SagaDefinition, Sagas, StepOutcome, Undo},
};
use futures_util::FutureExt;

#[derive(Clone, Default, Serialize, Deserialize, Replicated)]
#[replica(keyed = String)]
struct Tab {
    cents: u32,
    guard: Guard,
}

#[replicated]
impl Tab {
    #[command(tx)]
    fn charge(&mut self, cents: u32) -> u32 {
        self.cents += cents;
        self.cents
    }

    #[command(tx)]
    fn settle(&mut self, cents: u32) -> Result<(), String> {
        self.cents = self.cents.checked_sub(cents).ok_or("too little")?;
        Ok(())
    }

    #[command]
    fn charge_once(&mut self, of: Request, cents: u32) -> Guarded<u32> {
        self.guard.act(of, || Ok::<_, String>(cents))
    }
}

struct Bar {
    tabs: Family<Tab>,
    attempts: Arc<AtomicU32>,
}

async fn start<S: SagaDefinition>() -> (MemoryCluster, Family<Tab>, Sagas) {
    let cluster = MemoryCluster::start(1).unwrap();
    let node = &cluster.nodes()[0];
    let tabs = node.family::<Tab>("tabs").await.unwrap();
    let bar = Bar { tabs: tabs.clone(), attempts: Arc::default() };
    let sagas = node.sagas("evenings").with(bar).register::<S>().await.unwrap();
    (cluster, tabs, sagas)
}

#[derive(Clone, Serialize, Deserialize)]
struct Round {
    cents: u32,
}

#[saga(version = 1)]
impl Round {
    /// Two of three attempts lose their result.
    #[step(pivot, retry(backoff = "1ms..5ms"))]
    async fn pay(&self, cx: &SagaCx) -> StepOutcome<[u32; 6]> {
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
            charge("cy").token().await.unwrap().0,
            charge("cy").write(Level::Quorum).token().await.unwrap().0,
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
    let (_cluster, _, sagas) = start::<Round>().await;
    for replies in [[5, 10, 5, 10, 5, 10], [15, 20, 15, 20, 15, 20]] {
        let run = sagas.start(Round { cents: 5 }).await.unwrap();
        assert_eq!(run.wait().await.unwrap(), Saga::Completed(replies));
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Closing {}

#[saga(version = 1)]
impl Closing {
    #[step(pivot)]
    async fn lock(&self, _cx: &SagaCx) -> StepOutcome<()> {
        StepOutcome::Done(())
    }

    /// The first two rounds are rejected, one by the command and one by the transaction.
    #[step(retriable, retry(backoff = "1ms..5ms"))]
    async fn settle(&self, cx: &SagaCx) -> StepOutcome<u32> {
        let Bar { tabs, attempts } = cx.get::<Bar>();
        let round = attempts.fetch_add(1, SeqCst);
        let tip = tabs.at("waiter").charge(5).await.unwrap();
        if round > 0 {
            tabs.at("ada").charge(1).key(round.to_string()).await.unwrap();
        }
        let by_command = tabs.at("ada").settle(1).await.unwrap();
        let by_transaction = tabs.transaction().call(tabs.at("ada").settle(1)).commit().await;
        if by_command.is_ok() && by_transaction.is_ok() {
            return StepOutcome::Done(tip * 10 + round);
        }
        StepOutcome::Rejected("too little".to_owned())
    }
}

// Goal: after a rejection, only the calls that were refused take effect again.
#[tokio::test]
async fn next_round_repeats_only_refused_calls() {
    let (_cluster, _, sagas) = start::<Closing>().await;
    let run = sagas.start(Closing {}).await.unwrap();
    let ending = tokio::time::timeout(std::time::Duration::from_secs(30), run.wait()).await;
    assert_eq!(ending.unwrap().unwrap(), Saga::Completed(52));
}

#[derive(Clone, Serialize, Deserialize)]
struct Twice {}

#[saga(version = 1)]
impl Twice {
    #[step(undo = forget, retry(max = 2, backoff = "1ms..5ms"))]
    async fn pay(&self, cx: &SagaCx) -> StepOutcome<u32> {
        let tab = cx.get::<Bar>().tabs.at("ada");
        tab.charge_once(cx.request(), 5).await.unwrap();
        tab.charge_once(cx.request(), 7).await.into()
    }

    async fn forget(&self, _cx: &SagaCx) -> Undo {
        Undo::Done
    }
}

// Goal: a second call to a guard is not taken for a repeat, and the saga's ending says why.
#[tokio::test]
async fn second_call_to_a_guard_is_refused() {
    let (_cluster, _, sagas) = start::<Twice>().await;
    let ending = sagas.start(Twice {}).await.unwrap().wait().await.unwrap();
    let Saga::Compensated { cause, .. } = ending else { panic!("{ending:?}") };
    assert!(cause.contains("only one call of a step"), "{cause}");
}

#[derive(Clone, Serialize, Deserialize)]
struct TopUp {}

#[saga(version = 1)]
impl TopUp {
    #[step(pivot)]
    async fn lock(&self, _cx: &SagaCx) -> StepOutcome<()> {
        StepOutcome::Done(())
    }

    /// Repeats a refused command itself. The first attempt loses its result.
    #[step(retriable, retry(backoff = "1ms..5ms"))]
    async fn settle(&self, cx: &SagaCx) -> StepOutcome<()> {
        let Bar { tabs, attempts } = cx.get::<Bar>();
        while tabs.at("ada").settle(1).await.unwrap().is_err() {
            tabs.at("ada").charge(10).await.unwrap();
        }
        if attempts.fetch_add(1, SeqCst) == 0 {
            StepOutcome::Unknown
        } else {
            StepOutcome::Done(())
        }
    }
}

// Goal: a refused command that succeeds when the step repeats it does not run in the next attempt.
#[tokio::test]
async fn own_repeat_of_a_refused_call_counts_once() {
    let (_cluster, tabs, sagas) = start::<TopUp>().await;
    sagas.start(TopUp {}).await.unwrap().wait().await.unwrap();
    assert_eq!(tabs.at("ada").charge(0).await, Ok(9));
}
