//! The run in which callers start, signal, retry and cancel the runs of a workflow, while faults come
//! and go, regions change, and an operator restarts and updates nodes and erases. Some seeds then
//! restore or recover the cluster.
//!
//! The steps check their own attempts (`program.rs`). In the end, what each run believes to have
//! done is compared with what has happened. `rules.rs` and `promises.rs` have a fixed sequence for
//! each safety rule.

pub(super) mod program;
mod promises;
mod rules;

use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use self::program::{Diary, Move, NUDGE, SCRIPTS, Script, Theatre};
use super::{
    erasure::erase,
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
    node::{Shared, operations::erasure::ErasureScope, regions::splitting::split_region},
    testing::virtual_time::{faults::end_all_faults, platform::spawn, random::Random},
    workflow,
    workflow::{Receipt, Status},
};

const STORM: Duration = Duration::from_secs(16);

const MOVES: [Move; 10] = [
    Move::Step,
    Move::Step,
    Move::ConcurrentSteps,
    Move::Call,
    Move::ShakyTransaction,
    Move::Saga,
    Move::Sleep,
    Move::Receive { limit_ms: 1_500 },
    Move::Restart,
    Move::QuietRounds,
];

/// What a caller has asked of a run.
#[derive(Default)]
struct Order {
    moves: Vec<Move>,
    is_start_sent: bool,
    is_started: bool,
    /// The signals that were accepted or kept.
    signals: Vec<u64>,
}

type Orders = BTreeMap<String, Order>;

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
        actions: vec![Action::Merge, Action::Move, Action::Backup, Action::Restart, Action::Update],
        begins_outdated: random.chance(250),
        ending: random.pick(&[Ending::None, Ending::None, Ending::Restore, Ending::Recover]),
        ..calm_plan(random.between(3, 4))
    }
}

pub(super) async fn play(service: &Rc<Service>, random: &mut Random) {
    lock(&service.outside).stage.is_flaky = true;
    let callers =
        Vec::from_iter((0..3).map(|id| spawn(call(Rc::clone(service), id, random.fork()))));
    let operator = spawn(Operator::new(service, random.fork()).work_for(STORM));
    let mut storm = Storm::new(service, random.fork());
    tokio::select! {
        biased;
        () = storm.rage(STORM) => {}
        () = keep_erasing(Operator::new(service, random.fork())) => {}
    }
    tracing::info!(target: "phase", "all faults end");
    end_all_faults(service);
    service.level_clocks();
    let mut orders = Orders::new();
    for caller in callers {
        orders.extend(caller.await.expect("a caller comes to an end"));
    }
    let mut operator = operator.await.expect("the operator comes to an end");
    operator.finish().await;
    await_service(service).await;
    let successor = match service.plan.ending {
        Ending::None => {
            for (key, order) in &orders {
                ask(service, async |theatre| start_run(&theatre, key, &order.moves).await).await;
                check_run(service, key, &order.signals).await;
            }
            return;
        }
        Ending::Restore if service.plan.begins_outdated => {
            // The upgrade notes ask for a new backup after the update.
            await_present_rules(service).await;
            let mut operator = Operator::new(service, random.fork());
            new_cluster::restore(service, operator.last_backup().await)
        }
        Ending::Restore => new_cluster::restore(service, operator.last_backup().await),
        Ending::Recover => new_cluster::recover(service, None, random),
    };
    check_held(&successor, random).await;
    // After `recover`, the groups may be from different moments, so a run may need an operator.
    if service.plan.ending == Ending::Restore {
        ask(&successor, retry_restored_sagas).await;
        ask(&successor, async |theatre| theatre.scripts.release_all().await).await;
        // The callers repeat their starts, since the restore has lost some.
        for (key, order) in &orders {
            ask(&successor, async |theatre| start_run(&theatre, key, &order.moves).await).await;
        }
        for key in orders.keys() {
            await_diary(&successor, key).await;
        }
    }
}

async fn await_present_rules(service: &Service) {
    eventually("the switch of all groups", async || {
        let groups = service.hosts()[0].shared().groups.all();
        for name in groups.keys().filter(|name| name.starts_with(SCRIPTS)) {
            let leader = service.leader(name).and_then(|leader| service.host(leader));
            let group = leader.and_then(|leader| leader.shared().groups.find(name));
            if group.is_some_and(|group| group.log.status.versions().has_former_run_rules()) {
                return Err(name.clone());
            }
        }
        Ok(())
    })
    .await;
}

async fn keep_erasing(mut operator: Operator) {
    loop {
        sleep(Duration::from_secs(5)).await;
        erase(&mut operator, None, ErasureScope::default()).await.ok();
    }
}

async fn start_run(theatre: &Theatre, key: &str, moves: &[Move]) -> Result {
    let reply = theatre.scripts.at(key).start(Script::of(moves)).key("start").await?;
    reply.expect("each key has one script");
    Ok(())
}

/// A saga that was running at the backup waits for an operator, and its run waits for it.
async fn retry_restored_sagas(theatre: Theatre) -> Result {
    for saga in theatre.sagas.stuck(None).await? {
        theatre.sagas.retry(saga.id, "the cluster is restored").await?;
    }
    Ok(())
}

/// Starts and steers runs for as long as the storm lasts.
async fn call(service: Rc<Service>, caller: u64, mut random: Random) -> Orders {
    let mut orders = Orders::new();
    let until = Instant::now() + STORM;
    for number in (0..).take_while(|_| Instant::now() < until) {
        sleep(Duration::from_millis(random.between(20, 500))).await;
        let Some(host) = service.any_host(&mut random) else { continue };
        // Each caller is a tenant.
        let key = format!("{caller}/{}", number / 6);
        let order = orders.entry(key.clone()).or_insert_with(|| Order {
            moves: Vec::from_iter((0..6).map(|_| random.pick(&MOVES))),
            ..Order::default()
        });
        let theatre = host.handles.theatre.expect("the plan has workflows");
        let run = theatre.scripts.at(&key);
        let choice = if order.is_started || random.chance(200) { random.between(1, 12) } else { 0 };
        match choice {
            0 => {
                order.is_start_sent = true;
                let moves = order.moves.clone();
                let start = async move { start_run(&theatre, &key, &moves).await };
                order.is_started = host.process.run(start).await == Some(Ok(()));
            }
            1 => drop(host.process.run(run.cancel().into_future()).await),
            2..=4 => drop(host.process.run(run.retry().into_future()).await),
            5 if service.plan.sharding == Sharding::Range => {
                drop(split(&service, key, &mut random).await)
            }
            _ => match host.process.run(run.signal(NUDGE, number).into_future()).await {
                Some(Ok(Ok(Receipt::Accepted | Receipt::Kept))) => order.signals.push(number),
                Some(Ok(Ok(Receipt::Ignored))) => {
                    let may_be_ignored = order.is_start_sent || service.plan.begins_outdated;
                    assert!(may_be_ignored, "a signal before the start of {key} is ignored");
                }
                Some(_) | None => {}
            },
        }
    }
    orders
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
    if let Some(interrupted) = &diary.interrupted {
        attempted.retain(|id| !id.starts_with(interrupted));
    }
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
