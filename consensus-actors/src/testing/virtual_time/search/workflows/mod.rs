//! Callers that start, signal, ask, pause, retry and cancel the runs of a workflow.
//!
//! The steps check their own attempts (`program.rs`). In the end, what each run believes to have
//! done is compared with what has happened. `rules.rs` and `promises.rs` have a fixed sequence for
//! each safety rule.

mod children;
pub(super) mod program;
mod promises;
mod rules;

use std::{collections::BTreeMap, rc::Rc, sync::Arc, time::Duration};

use tokio::{task::JoinHandle, time::sleep};

use self::program::{COUNT, Diary, Move, NUDGE, SCRIPTS, Script, Theatre};
use super::{
    new_cluster,
    operator::Operator,
    plan::{Ending, Plan},
    rest::{eventually, served},
    service::{Host, Service},
};
use crate::{
    base::{error::Result, sync::lock},
    config::sharding::Sharding,
    node::{Shared, regions::splitting::split_region},
    testing::virtual_time::{platform::spawn, random::Random},
    workflow::{self, Receipt, Status},
};

/// The number of callers. Each is a tenant.
const TENANTS: u64 = 2;

const CALLS_PER_RUN: u64 = 6;

const MOVES: [Move; 13] = [
    Move::Step,
    Move::Step,
    Move::ConcurrentSteps,
    Move::Call,
    Move::ShakyTransaction,
    Move::Saga,
    Move::Sleep,
    Move::Receive { limit_ms: 1_500 },
    Move::Children,
    Move::Select,
    Move::Select,
    Move::Restart,
    Move::QuietRounds,
];

/// What a caller has asked of a run.
#[derive(Clone, Default)]
pub(super) struct Order {
    moves: Vec<Move>,
    is_start_sent: bool,
    is_started: bool,
    /// The signals that were accepted or kept.
    signals: Vec<u64>,
    /// The answers that callers have got.
    answers: Vec<(u64, u64)>,
}

pub(super) type RunOrders = BTreeMap<String, Order>;

fn calm_plan(nodes: u64) -> Plan {
    Plan { has_workflows: true, keys: 1, work: Vec::new(), ..Plan::calm(nodes) }
}

/// Starts callers, which run until they are aborted.
pub(super) fn start_callers(service: &Rc<Service>, random: &mut Random) -> Vec<JoinHandle<()>> {
    lock(&service.outside).stage.is_flaky = true;
    let start = |tenant| spawn(keep_calling(Rc::clone(service), tenant, random.fork()));
    (0..TENANTS).map(start).collect()
}

/// Checks that all runs end, and have done what they believe. The cluster has no faults.
pub(super) async fn check(service: &Service) {
    let orders = std::mem::take(&mut service.model.borrow_mut().runs);
    for (key, order) in &orders {
        ask(service, async |theatre| start_run(&theatre, key, &order.moves).await).await;
    }
    ask(service, async |theatre| theatre.scripts.resume_all().await).await;
    for (key, order) in &orders {
        let diary = check_run(service, key, &order.signals).await;
        for answer in &order.answers {
            assert!(diary.answers.contains(answer), "{key} has not given the answer {answer:?}");
        }
        let is_once = diary.answers.is_sorted_by(|earlier, later| earlier.0 != later.0);
        assert!(is_once, "{key} has got a question twice");
        children::check_tree(service, key, &diary).await;
    }
}

/// Resumes a new cluster, and ends the runs of the old one.
pub(super) async fn take_over(service: &Rc<Service>, random: &mut Random) {
    check_held(service, random).await;
    let orders = std::mem::take(&mut service.model.borrow_mut().runs);
    if service.plan.ending == Ending::Recover {
        // The groups may be from different moments, so a run may be unable to go on.
        for key in orders.keys() {
            ask(service, async |theatre| theatre.scripts.at(key).abandon().await).await.ok();
        }
        return;
    }
    ask(service, retry_restored_sagas).await;
    ask(service, async |theatre| theatre.scripts.release_all().await).await;
    ask(service, async |theatre| theatre.scripts.resume_all().await).await;
    // The callers repeat their starts, since the restore has lost some.
    for (key, order) in &orders {
        ask(service, async |theatre| start_run(&theatre, key, &order.moves).await).await;
    }
    for key in orders.keys() {
        await_diary(service, key).await;
    }
}

/// Waits until the runs follow the present rules. The upgrade notes then ask for a new backup.
pub(super) async fn finish_update(operator: &mut Operator) {
    operator.return_to_normal().await;
    operator.backup = None;
    let service = &operator.service;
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

/// Starts and steers one run after the other.
async fn keep_calling(service: Rc<Service>, tenant: u64, mut random: Random) {
    loop {
        let key = format!("{tenant}/{}", service.model.borrow_mut().new_id());
        let moves = Vec::from_iter((0..6).map(|_| random.pick(&MOVES)));
        service.model.borrow_mut().runs.insert(key.clone(), Order { moves, ..Order::default() });
        for number in 0..CALLS_PER_RUN {
            sleep(Duration::from_millis(random.between(20, 500))).await;
            if let Some(host) = service.any_host(&mut random) {
                call(&service, &host, &key, number, &mut random).await;
            }
        }
    }
}

/// Makes a random call to a run. A signal has the value `number`.
async fn call(service: &Rc<Service>, host: &Host, key: &str, number: u64, random: &mut Random) {
    let order = service.model.borrow().runs[key].clone();
    let update = |change: &dyn Fn(&mut Order)| {
        change(service.model.borrow_mut().runs.get_mut(key).expect("it was ordered"));
    };
    let theatre = host.handles.theatre.clone().expect("the plan has workflows");
    let run = theatre.scripts.at(key);
    let choice = if order.is_started || random.chance(200) { random.between(1, 16) } else { 0 };
    match choice {
        0 => {
            update(&|order| order.is_start_sent = true);
            let key = key.to_owned();
            let start = async move { start_run(&theatre, &key, &order.moves).await };
            if host.process.run(start).await == Some(Ok(())) {
                update(&|order| order.is_started = true);
            }
        }
        1 => drop(host.process.run(run.cancel().into_future()).await),
        2..=4 => drop(host.process.run(run.retry().into_future()).await),
        5 if service.plan.sharding == Sharding::Range => {
            drop(split(service, key.to_owned(), random).await)
        }
        6 => {
            host.process.run(run.pause().into_future()).await;
            sleep(Duration::from_millis(random.between(20, 500))).await;
            host.process.run(run.resume().into_future()).await;
        }
        7 | 8 => {
            let asking = run.ask(COUNT, number).into_future();
            let briefly = async move { tokio::time::timeout(Duration::from_secs(1), asking).await };
            if let Some(Ok(Ok(answer))) = host.process.run(briefly).await {
                assert_eq!(answer.0, number, "{key} has answered another question");
                update(&|order| order.answers.push(answer));
            }
        }
        _ => match host.process.run(run.signal(NUDGE, number).into_future()).await {
            Some(Ok(Ok(Receipt::Accepted | Receipt::Kept))) => {
                update(&|order| order.signals.push(number));
            }
            Some(Ok(Ok(Receipt::Ignored))) => {
                let may_be_ignored = order.is_start_sent || service.plan.begins_outdated;
                assert!(may_be_ignored, "a signal before the start of {key} is ignored");
            }
            Some(_) | None => {}
        },
    }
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
    served("a call", async || call(theatre(service)).await).await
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
        // The pause of a caller who has given up may arrive late.
        if summary.status == Status::Paused && wanted == Status::Completed {
            ask(service, async |theatre| theatre.scripts.at(key).resume().await).await.ok();
        }
        // A node that was given a short key lifetime has stopped the run. The group has kept its keys.
        let doubts_key =
            summary.error.as_ref().is_some_and(|error| error.contains("retry --force"));
        if doubts_key && service.model.borrow().had_short_key_lifetime {
            ask(service, async |theatre| theatre.scripts.at(key).force_retry().await).await.ok();
        }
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
    new_cluster::resume(service, random).await;
    sleep(Duration::from_secs(3)).await;
    assert_eq!(lock(&service.outside).stage.attempts, attempts, "a restored run goes on");
    let count =
        async |theatre: Theatre| theatre.scripts.by_status().range(..Status::Held).count().await;
    assert_eq!(ask(service, count).await, 0, "an unfinished run is not held");
}
