//! The run in which callers start, signal, retry and cancel the runs of a workflow, while faults come
//! and go and regions change. Some seeds then restore or recover the cluster.
//!
//! The steps check their own attempts (`program.rs`). In the end, what each run believes to have
//! done is compared with what has happened. `rules.rs` has a fixed sequence for each safety rule.

pub(super) mod program;
mod rules;

use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use self::program::{Diary, Move, NUDGE, SCRIPTS, Script, Theatre};
use super::{
    new_cluster,
    operator::{self, Action, Operator},
    plan::{Ending, Plan},
    rest::{await_service, eventually},
    service::Service,
    storm::{FAULTS, Storm},
};
use crate::{
    base::{error::Result, sync::lock},
    config::{protocols::Protocol, sharding::Sharding},
    node::{Shared, regions::splitting::split_region},
    testing::virtual_time::{faults::end_all_faults, platform::spawn, random::Random},
    workflow::{self, Receipt, Status},
};

const STORM: Duration = Duration::from_secs(16);

const MOVES: [Move; 9] = [
    Move::Step,
    Move::Step,
    Move::ConcurrentSteps,
    Move::Call,
    Move::ShakyTransaction,
    Move::Saga,
    Move::Sleep,
    Move::Receive { limit_ms: 1_500 },
    Move::Restart,
];

/// The runs whose starts were acknowledged, each with the signals that it has accepted.
type Promises = BTreeMap<String, Vec<u64>>;

fn calm_plan(nodes: u64) -> Plan {
    Plan { has_workflows: true, keys: 1, work: Vec::new(), ..Plan::calm(nodes) }
}

pub(super) fn choose_plan(protocol: Protocol, random: &mut Random) -> Plan {
    let has_leader = !protocol.is_leaderless();
    Plan {
        protocol,
        sharding: if has_leader && random.chance(600) { Sharding::Range } else { Sharding::Fixed },
        storage_memory: (has_leader && random.chance(400)).then_some(30_000),
        faults: FAULTS.into_iter().filter(|_| random.chance(300)).collect(),
        actions: vec![Action::Merge, Action::Move, Action::Backup],
        ending: random.pick(&[Ending::None, Ending::None, Ending::Restore, Ending::Recover]),
        ..calm_plan(random.between(3, 4))
    }
}

pub(super) async fn play(service: &Rc<Service>, random: &mut Random) {
    lock(&service.outside).stage.is_flaky = true;
    let callers =
        Vec::from_iter((0..3).map(|id| spawn(call(Rc::clone(service), id, random.fork()))));
    let operator = spawn(Operator::new(service, random.fork()).work_for(STORM));
    Storm::new(service, random.fork()).rage(STORM).await;
    tracing::info!(target: "phase", "all faults end");
    end_all_faults(service);
    service.level_clocks();
    let mut promises = Promises::new();
    for caller in callers {
        promises.extend(caller.await.expect("a caller comes to an end"));
    }
    let mut operator = operator.await.expect("the operator comes to an end");
    await_service(service).await;
    let successor = match service.plan.ending {
        Ending::None => {
            let mut keys = all_keys(service).await;
            keys.retain(|key| !promises.contains_key(key));
            promises.extend(keys.into_iter().map(|key| (key, Vec::new())));
            for (key, signals) in promises {
                check_run(service, &key, &signals).await;
            }
            return;
        }
        Ending::Restore => new_cluster::restore(service, operator.last_backup().await),
        Ending::Recover => new_cluster::recover(service, None, random),
    };
    check_held(&successor, random).await;
    // After `recover`, the groups may be from different moments, so a run may need an operator.
    if service.plan.ending == Ending::Restore {
        ask(&successor, retry_restored_sagas).await;
        ask(&successor, async |theatre| theatre.scripts.release_all().await).await;
        for key in all_keys(&successor).await {
            await_diary(&successor, &key).await;
        }
    }
}

/// A saga that was running at the backup waits for an operator, and its run waits for it.
async fn retry_restored_sagas(theatre: Theatre) -> Result {
    for saga in theatre.sagas.stuck(None).await? {
        theatre.sagas.retry(saga.id, "the cluster is restored").await?;
    }
    Ok(())
}

/// Starts and steers runs for as long as the storm lasts.
async fn call(service: Rc<Service>, caller: u64, mut random: Random) -> Promises {
    let mut promises = Promises::new();
    let until = Instant::now() + STORM;
    for number in (0..).take_while(|_| Instant::now() < until) {
        sleep(Duration::from_millis(random.between(20, 500))).await;
        let Some(host) = service.any_host(&mut random) else { continue };
        let key = format!("{}-of-{caller}", number / 6);
        let run = host.handles.theatre.expect("the plan has workflows").scripts.at(&key);
        let choice = if promises.contains_key(&key) { random.between(1, 12) } else { 0 };
        match choice {
            0 => {
                let moves = Vec::from_iter((0..6).map(|_| random.pick(&MOVES)));
                if let Some(Ok(_)) =
                    host.process.run(run.start(Script::of(&moves)).into_future()).await
                {
                    promises.insert(key, Vec::new());
                }
            }
            1 => drop(host.process.run(run.cancel().into_future()).await),
            2..=4 => drop(host.process.run(run.retry().into_future()).await),
            5 if service.plan.sharding == Sharding::Range => {
                drop(split(&service, key, &mut random).await)
            }
            _ => {
                let reply = host.process.run(run.signal(NUDGE, number).into_future()).await;
                if reply == Some(Ok(Ok(Receipt::Accepted))) {
                    promises.entry(key).or_default().push(number);
                }
            }
        }
    }
    promises
}

async fn split(service: &Rc<Service>, key: String, random: &mut Random) -> Result {
    let what = format!("split the runs at {key}");
    let request = async move |node: Arc<Shared>| split_region(&node, SCRIPTS, Some(&key)).await;
    Operator::new(service, random.fork()).request(what, request).await.map(drop)
}

fn theatre(service: &Service) -> Theatre {
    service.hosts().swap_remove(0).handles.theatre.expect("the plan has workflows")
}

/// Repeats a call until it is answered.
async fn ask<T>(service: &Service, call: impl AsyncFn(Theatre) -> Result<T>) -> T {
    eventually("a call", async || call(theatre(service)).await.map_err(|error| error.to_string()))
        .await
}

async fn all_keys(service: &Service) -> Vec<String> {
    let mut page = ask(service, async |theatre| theatre.scripts.scan().keys().await).await;
    let mut keys = page.items;
    while let Some(last) = page.next {
        page = ask(service, async |theatre| theatre.scripts.scan().after(&last).keys().await).await;
        keys.extend(page.items);
    }
    keys
}

/// Waits until a run has a status, and returns its error. It must not end instead.
async fn await_status(service: &Service, key: &str, wanted: Status) -> String {
    eventually(&format!("the status {wanted:?} of {key}"), async || {
        let summary = ask(service, async |theatre| theatre.scripts.at(key).summary().await).await;
        let summary = summary.expect("the run exists");
        if summary.status == wanted {
            return Ok(summary.error.unwrap_or_default());
        }
        assert!(summary.ended_at.is_none(), "{key} has ended, and should be {wanted:?}");
        Err(format!("{summary:?}"))
    })
    .await
}

/// Waits for the end of a run, and checks that each call and transaction has taken effect once.
async fn await_diary(service: &Service, key: &str) -> Diary {
    await_status(service, key, Status::Completed).await;
    let ending = ask(service, async |theatre| theatre.scripts.at(key).wait().await).await;
    let workflow::Ending::Completed(diary) = ending else { unreachable!("it is completed") };
    let notes = ask(service, async |theatre| theatre.tills.at(key).notes().await).await;
    assert_eq!(notes, diary.notes, "the calls of {key} differ from its history");
    service.machines.count("run of a workflow");
    diary
}

/// Also checks that the run knows of all its steps, and has each accepted signal once and in order.
async fn check_run(service: &Service, key: &str, accepted_signals: &[u64]) -> Diary {
    let diary = await_diary(service, key).await;
    let prefix = format!("{key}/");
    let mut attempted = Vec::from_iter(lock(&service.outside).stage.keys.keys().cloned());
    attempted.retain(|id| id.starts_with(&prefix));
    assert_eq!(attempted, diary.steps, "the steps of {key} differ from its history");

    let description = ask(service, async |theatre| theatre.scripts.at(key).describe().await).await;
    let unread = description.expect("the run exists").unread_signals;
    let mut signals = diary.signals.clone();
    signals.extend(unread.iter().filter_map(|signal| signal.value.as_u64()));
    signals.retain(|signal| accepted_signals.contains(signal));
    assert_eq!(signals, accepted_signals, "the signals of {key} differ from the accepted ones");
    diary
}

/// Resumes a new cluster, and checks that no run goes on by itself.
async fn check_held(service: &Rc<Service>, random: &mut Random) {
    // The steps since the backup run again, and get other results.
    lock(&service.outside).stage.earlier_results.clear();
    let attempts = lock(&service.outside).stage.attempts;
    service.level_clocks();
    await_service(service).await;
    operator::resume(service, random).await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(lock(&service.outside).stage.attempts, attempts, "a restored run goes on");
    let count =
        async |theatre: Theatre| theatre.scripts.by_status().range(..Status::Held).count().await;
    assert_eq!(ask(service, count).await, 0, "an unfinished run is not held");
}
