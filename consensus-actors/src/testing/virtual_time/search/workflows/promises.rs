//! Fixed sequences for what callers rely on: signals arrive, cancellations stop, and no restart,
//! tenant or choice of a node holds a run up.

use std::time::Duration;

use consensus_actors::prelude::{Deserialize, Deterministic, Serialize};
use tokio::time::{Instant, sleep};

use super::{
    await_status, calm_plan, check_run,
    program::{Move, NUDGE, Script},
    rules::{KEY, LONG_WAIT, await_attempts, nudge, set_hanging, start},
    theatre,
};
use crate::{
    base::{error::Code, runtime::join_all, sync::lock},
    config::protocols::Protocol,
    testing::virtual_time::search::{
        plan::Plan, rest::await_service, scenarios::run, service::Service,
    },
    workflow::{Receipt, Signal, Status, Workflow},
};

const GROUP: &str = "scripts.1-of-1";

async fn dead_letters(service: &Service) -> usize {
    let group = service.hosts()[0].shared().catalog.group(GROUP).unwrap();
    let count = group.log.replica().ask(|host| host.replica().effects().dead_letters().len());
    count.await.unwrap()
}

// Goal: a start adopts earlier signals and cancellations. After a day, signals are dead letters.
#[test]
fn early_signals_wait_for_a_day() {
    run(calm_plan(1), async |service, _| {
        let scripts = theatre(&service).scripts;
        for key in [KEY, "forgotten", "forgotten"] {
            assert_eq!(scripts.at(key).signal(NUDGE, 1).await, Ok(Ok(Receipt::Kept)));
        }
        assert_eq!(scripts.at("unwanted").cancel().await, Ok(Ok(Receipt::Kept)));
        assert_eq!(scripts.by_status().equal(Status::Unstarted).count().await, Ok(3));
        start(&service, KEY, &[LONG_WAIT]).await;
        start(&service, "unwanted", &[Move::Step]).await;
        assert_eq!(check_run(&service, KEY, &[1]).await.signals, [1]);
        assert!(check_run(&service, "unwanted", &[]).await.is_cancelled);

        service.machines.skip(Duration::from_secs(86_400));
        sleep(Duration::from_secs(3)).await;
        assert_eq!(scripts.scan().keys().await.unwrap().items, [KEY, "unwanted"]);
        assert_eq!(dead_letters(&service).await, 2);
    });
}

// Goal: a signal passes a queue of starts, but not the start of its own run.
#[test]
fn signal_follows_its_start() {
    run(calm_plan(1), async |service, _| {
        let scripts = theatre(&service).scripts;
        let script = Script::of(&[LONG_WAIT]);
        let mut calls =
            Vec::from_iter((0..2_000).map(|_| scripts.at("other").start(script.clone())));
        calls.push(scripts.at(KEY).start(script));
        calls.push(scripts.at(KEY).signal(NUDGE, 1));
        let replies = join_all(calls.into_iter().map(IntoFuture::into_future)).await;
        assert_eq!(replies.last(), Some(&Ok(Ok(Receipt::Accepted))));
    });
}

// Goal: a busy run takes a burst of messages. It lets callers wait, whose keys stay unused.
#[test]
fn busy_run_loses_no_signal() {
    run(calm_plan(1), async |service, _| {
        let theatre = theatre(&service);
        let busy = theatre.scripts.at(KEY);
        set_hanging(&service, true);
        start(&service, KEY, &[Move::HangingStep, LONG_WAIT, LONG_WAIT, Move::Sleep]).await;
        for first in (0..1_001).step_by(77) {
            theatre.tills.at(KEY).nudge_often(first, 77).await.unwrap();
        }
        sleep(Duration::from_secs(2)).await;
        assert_eq!(dead_letters(&service).await, 0);
        let call = || busy.signal(NUDGE, 7).key("call");
        let transaction = || theatre.scripts.transaction().call(busy.signal(NUDGE, 8)).key("all");
        assert_eq!(call().await.map_err(|error| error.code()), Err(Code::Busy));
        assert_eq!(transaction().commit().await.map_err(|error| error.code()), Err(Code::Busy));

        set_hanging(&service, false);
        sleep(Duration::from_millis(500)).await;
        assert_eq!(call().await, Ok(Ok(Receipt::Accepted)));
        await_status(&service, KEY, Status::Completed).await;
        assert!(transaction().commit().await.is_ok());
    });
}

// Goal: an operator can drop a signal of another type, and the run then takes the next one.
#[test]
fn unreadable_signal_can_be_dropped() {
    run(calm_plan(1), async |service, _| {
        let waiting = theatre(&service).scripts.at(KEY);
        start(&service, KEY, &[Move::Step, LONG_WAIT]).await;
        waiting.signal(Signal::<bool>::named("nudge"), true).await.unwrap().unwrap();
        nudge(&service, KEY, 1).await;
        let error = await_status(&service, KEY, Status::Stuck).await;
        assert!(error.contains("`workflow skip NAME KEY 1`"), "{error}");
        assert_eq!(waiting.skip(1, &()).await, Ok(Ok(Receipt::SignalDropped)));
        assert_eq!(check_run(&service, KEY, &[1]).await.signals, [1]);
    });
}

// Goal: a function does not go on without a field that a later release has sent.
#[test]
fn unknown_field_is_not_dropped() {
    #[derive(Serialize, Deserialize, Deterministic)]
    struct LaterOffer {
        cents: u64,
        discount: u64,
    }
    run(calm_plan(1), async |service, _| {
        start(&service, KEY, &[Move::ReceiveOffer]).await;
        let offer = LaterOffer { cents: 10_500, discount: 3_000 };
        let waiting = theatre(&service).scripts.at(KEY);
        waiting.signal(Signal::named("offer"), offer).await.unwrap().unwrap();
        let error = await_status(&service, KEY, Status::Stuck).await;
        assert!(error.contains("unknown field `discount`"), "{error}");
    });
}

// Goal: after `cancel`, no attempt begins at a step that is paused, running or queued.
#[test]
fn cancelled_step_gets_no_further_attempt() {
    run(calm_plan(1), async |service, _| {
        lock(&service.outside).stage.is_down = true;
        start(&service, "paused", &[Move::HangingStep]).await;
        await_status(&service, "paused", Status::Retrying).await;
        theatre(&service).scripts.at("paused").cancel().await.unwrap().unwrap();
        let earlier_attempts = lock(&service.outside).stage.attempts;
        set_hanging(&service, true);
        // Four of their six steps run at once.
        for key in ["running", "queued"] {
            start(&service, key, &[Move::ConcurrentSteps]).await;
        }
        await_attempts(&service, earlier_attempts + 4).await;
        for key in ["running", "queued"] {
            theatre(&service).scripts.at(key).cancel().await.unwrap().unwrap();
        }
        set_hanging(&service, false);
        for key in ["paused", "running", "queued"] {
            let diary = check_run(&service, key, &[]).await;
            assert_eq!(diary.notes, [format!("{key}/0 cleaned")]);
            assert!(diary.interrupted.is_some());
        }
        assert_eq!(lock(&service.outside).stage.attempts, earlier_attempts + 4);
    });
}

// Goal: after each orderly restart, a long step begins again at once.
#[test]
fn orderly_restarts_are_no_crashes() {
    run(calm_plan(1), async |service, _| {
        set_hanging(&service, true);
        start(&service, KEY, &[Move::HangingStep]).await;
        for attempts in 1..=7 {
            await_attempts(&service, attempts).await;
            service.reconfigure(1, |_| {}).await;
            await_service(&service).await;
        }
        set_hanging(&service, false);
        check_run(&service, KEY, &[]).await;
    });
}

// Goal: a tenant that has filled the backlog keeps another one neither out nor waiting.
#[test]
fn tenants_take_turns() {
    run(calm_plan(1), async |service, _| {
        set_hanging(&service, true);
        for number in 0..Script::BACKLOG_MAX {
            start(&service, &format!("big/{number}"), &[Move::HangingStep]).await;
        }
        let refused = theatre(&service).scripts.at("big/more").start(Script::of(&[])).await;
        assert_eq!(refused.map_err(|error| error.code()), Err(Code::Busy));
        start(&service, "small/0", &[Move::HangingStep]).await;
        sleep(Duration::from_secs(1)).await;
        set_hanging(&service, false);
        check_run(&service, "small/0", &[]).await;
        let run = theatre(&service).scripts.at("small/0").describe().await.unwrap().unwrap();
        // The result is the number of the attempt, and four have hung.
        assert_eq!(run.history[0].value, 5);
    });
}

// Goal: a caller at a follower learns of a run's end without waiting for a heartbeat.
#[test]
fn followers_are_as_quick_as_the_leader() {
    let in_memory =
        [Protocol::Raft, Protocol::MultiPaxos, Protocol::Zab].map(|protocol| (protocol, None));
    for (protocol, storage_memory) in in_memory.into_iter().chain([(Protocol::Raft, Some(400_000))])
    {
        run(Plan { protocol, storage_memory, ..calm_plan(3) }, async move |service, _| {
            let mut times = Vec::new();
            for host in service.hosts() {
                let scripts = host.handles.theatre.unwrap().scripts;
                let began = Instant::now();
                for number in 0..10 {
                    let quick = scripts.at(format!("{}-{number}", host.id));
                    quick.start(Script::of(&[Move::Step; 3])).await.unwrap().unwrap();
                    quick.wait().await.unwrap().output().unwrap();
                }
                times.push(began.elapsed());
            }
            times.sort();
            assert!(times[2] < times[0] * 3 / 2, "{protocol:?} takes {times:?}");
        });
    }
}
