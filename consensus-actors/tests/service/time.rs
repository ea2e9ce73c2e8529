//! `advance` skips time for timers, sleeps and sagas.

use consensus_actors::saga::{SagaCx, Sagas, StepOutcome};
use tokio::time::{sleep, timeout};

use super::*;

// Goal: a daily timer fires on each day of a month, also on nodes that start after time was skipped.
#[simulate(service = jars, seeds = 1)]
async fn daily_timer_fires_each_day(sim: ServiceSim<Jars>) -> Result {
    sim.any().at("ada").add_every(DAY).await?;
    sim.advance(DAY * 30 + DAY / 2).await;
    assert_eq!(sim.any().at("ada").coins().await?, 30);
    (1..=3).for_each(|node| sim.crash(node));
    sim.advance(DAY).await;
    assert_eq!(sim.any().at("ada").add(1).await?, Ok(32));
    Ok(())
}

// Goal: a timer with a short period does not keep `advance` from ending.
#[simulate(service = jars, seeds = 1, nodes = 1)]
async fn frequent_timer_is_passed_over(sim: ServiceSim<Jars>) -> Result {
    sim.any().at("ada").add_every(Duration::from_secs(1)).await?;
    let began = sim.time();
    sim.advance("365d").await;
    assert!(sim.time().since(began) >= DAY * 365);
    assert!((100..200).contains(&sim.any().at("ada").coins().await?));
    Ok(())
}

async fn daily_hits(node: &Node, runs: Count) -> Result<HitsClient> {
    let hits = hits(node).await?;
    node.singleton(&hits, "daily", async move |hits, token| {
        runs.raise();
        loop {
            sleep(DAY).await;
            hits.hit().fenced(&token).await?;
        }
    })?;
    Ok(hits)
}

// Goal: a singleton wakes from each long sleep, and skipped time causes no election.
#[simulate(service = daily_hits, seeds = 1)]
async fn singleton_sleeps_through_skipped_time(sim: ServiceSim<HitsClient>, runs: Count) -> Result {
    sim.advance(DAY * 7 + DAY / 2).await;
    assert_eq!((sim.any().count().await?, runs.read()), (7, 1));
    Ok(())
}

#[derive(Clone, Serialize, Deserialize)]
struct Delivery {
    takes: Duration,
}

#[saga(version = 1)]
impl Delivery {
    #[step(pivot, timeout = "2h", retry(max = 3, backoff = "1h..1h"))]
    async fn deliver(&self, cx: &SagaCx) -> StepOutcome<()> {
        sleep(self.takes).await;
        cx.get::<Count>().raise();
        StepOutcome::Done(())
    }
}

async fn deliveries(node: &Node, delivered: Count) -> Result<Sagas> {
    node.sagas("deliveries").with(delivered).register::<Delivery>().await
}

// Goal: `settle` waits for sagas, and `advance` ends the sleep of a step.
#[simulate(service = deliveries, seeds = 1)]
async fn sagas_end(sim: ServiceSim<Sagas>, delivered: Count) -> Result {
    let _run = sim.any().start(Delivery { takes: Duration::from_secs(2) }).await?;
    sim.settle().await;
    assert_eq!(delivered.read(), 1);
    let _run = sim.any().start(Delivery { takes: DAY / 24 }).await?;
    sim.advance("50m").await;
    assert_eq!(delivered.read(), 1);
    sim.advance("20m").await;
    assert_eq!(delivered.read(), 2);
    Ok(())
}

// Goal: the time limits and pauses of a step pass with skipped time, and a stuck saga is a failure.
#[simulate(service = deliveries, seeds = 1, no_shrink)]
#[should_panic = "is stuck"]
async fn saga_gets_stuck(sim: ServiceSim<Sagas>, _delivered: Count) -> Result {
    let _run = sim.any().start(Delivery { takes: DAY }).await?;
    sim.advance("12h").await;
    sim.settle().await;
    Ok(())
}

async fn hourly_work(_: &Node, done: Count) -> Result {
    tokio::task::spawn_local(async move {
        loop {
            sleep(DAY / 24).await;
            let work = async {
                sleep(Duration::from_secs(1)).await;
                sleep(Duration::from_secs(1)).await;
            };
            timeout(Duration::from_secs(30), work).await.expect("it takes two seconds");
            done.raise();
        }
    });
    Ok(())
}

// Goal: time does not jump in the middle of a task's work, even when `advance` makes fewer stops.
#[simulate(service = hourly_work, seeds = 1, nodes = 1)]
async fn skipped_time_causes_no_timeout(sim: ServiceSim<()>, done: Count) {
    sim.advance("4d").await;
    assert!(done.read() > 40);
}

// Goal: time passes while the test polls without a sleep.
#[simulate(service = jars, seeds = 1, nodes = 1)]
async fn polling_takes_time(sim: ServiceSim<Jars>) -> Result {
    sim.any().at("ada").add_every(Duration::from_millis(200)).await?;
    while sim.any().at("ada").coins().stale("5s").await? == 0 {}
    Ok(())
}
