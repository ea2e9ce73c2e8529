//! A fixed sequence for each safety rule of workflows, and the bugs that it must find.

use std::{rc::Rc, sync::Arc, time::Duration};

use consensus_core::internal::INDIRECT_STARTS_FACTOR;
use tokio::time::sleep;

use super::{
    ask, await_diary, await_status, calm_plan, check_held, check_run,
    program::{Move, NUDGE, STEPS_AT_ONCE, Script},
    split, start_run, theatre,
};
use crate::{
    base::{error::Code, known_bugs::WorkflowBug, sync::lock},
    config::sharding::Sharding,
    testing::virtual_time::{
        faults::Cluster,
        random::Random,
        search::{
            known_bugs::found_bugs,
            new_cluster,
            operator::{self, Operator},
            plan::Plan,
            rest::{await_service, within},
            scenarios::run,
            service::Service,
        },
    },
    workflow::{Receipt, Refusal, Status, Workflow},
};

pub(super) const KEY: &str = "run";
pub(super) const LONG_WAIT: Move = Move::Receive { limit_ms: 3_600_000 };

found_bugs! {
    OfWorkflows(WorkflowBug);
    early_step_is_found: StepStartsBeforeCommit in result_is_committed_before_the_next_step,
        "has built on a result that was lost";
    changing_key_is_found: StepKeyChanges in one_of_two_attempts_counts,
        "has two idempotency keys";
    lost_signal_is_found: EarlySignalLost in restart_keeps_signals_and_changes_keys,
        "differ from the accepted ones";
}

pub(super) async fn start(service: &Service, key: &str, moves: &[Move]) {
    let reply = theatre(service).scripts.at(key).start(Script::of(moves)).await;
    assert_eq!(reply, Ok(Ok(Receipt::Accepted)));
}

pub(super) async fn nudge(service: &Service, key: &str, number: u64) {
    assert_eq!(
        theatre(service).scripts.at(key).signal(NUDGE, number).await,
        Ok(Ok(Receipt::Accepted))
    );
}

pub(super) fn set_hanging(service: &Service, hangs: bool) {
    lock(&service.outside).stage.hangs = hangs;
}

pub(super) async fn await_attempts(service: &Service, wanted: u64) {
    within(Duration::from_secs(5), "the wait for the attempts", async || {
        let attempts = lock(&service.outside).stage.attempts;
        if attempts >= wanted { Ok(()) } else { Err(format!("there are {attempts}")) }
    })
    .await;
}

async fn lose_power_for(service: &Rc<Service>, outage: Duration) {
    service.machines.crash(1, true);
    service.machines.skip(outage);
    service.restart(1);
    await_service(service).await;
}

// Goal: after a crash, a step is repeated with the same result of the step before it.
#[test]
fn result_is_committed_before_the_next_step() {
    run(calm_plan(1), async |service, _| {
        set_hanging(&service, true);
        start(&service, KEY, &[Move::Step, Move::HangingStep]).await;
        await_attempts(&service, 2).await;
        lose_power_for(&service, Duration::ZERO).await;
        set_hanging(&service, false);
        check_run(&service, KEY, &[]).await;
    });
}

// Goal: two attempts at once have one key, and the outdated one leaves no trace in the history.
#[test]
fn one_of_two_attempts_counts() {
    run(calm_plan(1), async |service, _| {
        set_hanging(&service, true);
        start(&service, KEY, &[Move::HangingStep, LONG_WAIT]).await;
        await_attempts(&service, 1).await;
        theatre(&service).scripts.at(KEY).retry().await.unwrap().unwrap();
        await_attempts(&service, 2).await;
        set_hanging(&service, false);
        sleep(Duration::from_secs(1)).await;
        let described = theatre(&service).scripts.at(KEY).describe().await.unwrap().unwrap();
        let results = Vec::from_iter(described.history.into_iter().map(|finished| finished.value));
        assert_eq!(results, [2], "an outdated attempt counts");
    });
}

// Goal: early signals wait in order, also across a restart, after which steps have new keys.
#[test]
fn restart_keeps_signals_and_changes_keys() {
    run(calm_plan(1), async |service, _| {
        let receive = Move::Receive { limit_ms: 0 };
        let moves =
            [Move::HangingStep, receive, Move::Restart, Move::HangingStep, receive, receive];
        set_hanging(&service, true);
        start(&service, KEY, &moves).await;
        nudge(&service, KEY, 1).await;
        nudge(&service, KEY, 2).await;
        set_hanging(&service, false);
        assert_eq!(check_run(&service, KEY, &[1, 2]).await.signals, [1, 2]);
    });
}

/// Loses the result of an operation that has taken effect, in an outage of two days.
fn outlive_key(operation: Move, result: serde_json::Value) {
    run(calm_plan(1), async move |service, _| {
        let noted = Arc::clone(&lock(&service.outside).stage.noted);
        if matches!(operation, Move::Transaction) {
            let groups = Arc::clone(&service.hosts()[0].shared().groups);
            let stop_runs = Box::new(move || groups.stop("scripts.1-of-1"));
            lock(&service.outside).stage.after_transaction = Some(stop_runs);
        }
        start(&service, KEY, &[operation]).await;
        noted.notified().await;
        if matches!(operation, Move::Transaction) {
            // The till stores the key only with the decision, and must do so before the outage.
            theatre(&service).tills.at(KEY).notes().await.unwrap();
        }
        lose_power_for(&service, Duration::from_secs(2 * 86_400)).await;
        assert!(await_status(&service, KEY, Status::Stuck).await.contains("`workflow skip`"));

        let scripts = theatre(&service).scripts;
        assert_eq!(scripts.retry_all().await, Ok(matches!(operation, Move::Call).into()));
        await_status(&service, KEY, Status::Stuck).await;
        assert_eq!(scripts.at(KEY).skip(1, &result).await, Ok(Err(Refusal::WrongPosition)));
        assert_eq!(scripts.at(KEY).skip(0, &result).await, Ok(Ok(Receipt::Accepted)));
        assert_eq!(await_diary(&service, KEY).await.notes.len(), 1);
    });
}

// Goal: a run whose idempotency key has expired waits for an operator instead of paying twice.
#[test]
fn call_is_not_repeated_after_a_long_outage() {
    outlive_key(Move::Call, serde_json::Value::Null);
}

#[test]
fn transaction_is_not_repeated_after_a_long_outage() {
    outlive_key(Move::Transaction, serde_json::json!([null, null]));
}

// Goal: only the runs with other histories are stuck, and they go on when the code is right again.
#[test]
fn changed_code_stops_only_its_runs() {
    run(calm_plan(1), async |service, _| {
        start(&service, KEY, &[Move::Step, LONG_WAIT]).await;
        await_status(&service, KEY, Status::Waiting).await;
        lock(&service.outside).stage.are_steps_renamed = true;
        nudge(&service, KEY, 1).await;
        let error = await_status(&service, KEY, Status::Stuck).await;
        assert!(error.contains(r#"has the step "plain", but the code has the step "renamed""#));
        start(&service, "new", &[Move::Step]).await;
        check_run(&service, "new", &[]).await;
        lock(&service.outside).stage.are_steps_renamed = false;
        check_run(&service, KEY, &[1]).await;
    });
}

// Goal: a run that has ended is not started again, and does not abort the transaction of a signal.
#[test]
fn repeated_start_and_late_signal_do_no_harm() {
    run(calm_plan(1), async |service, _| {
        let moves = [Move::Restart, Move::Call];
        start(&service, KEY, &moves).await;
        check_run(&service, KEY, &[]).await;
        let theatre = theatre(&service);
        let ended = theatre.scripts.at(KEY);
        let repeated = ended.start(Script::of(&moves)).await;
        assert_eq!(repeated, Ok(Ok(Receipt::Ended)), "a second start changes the run");
        assert_eq!(ended.start(Script::of(&[])).await, Ok(Err(Refusal::OtherInput)));

        let payment =
            theatre.tills.transaction().call(theatre.tills.at("late").note("paid".into()));
        let replies = payment.call(ended.signal(NUDGE, 1)).commit().await;
        assert_eq!(replies, Ok(((), Receipt::Ignored)), "a late signal aborts its transaction");
    });
}

// Goal: the function learns the outcome of a running step, and only then of the cancellation.
#[test]
fn cancellation_awaits_the_step() {
    run(calm_plan(1), async |service, _| {
        set_hanging(&service, true);
        start(&service, KEY, &[Move::HangingStep, Move::Step]).await;
        await_attempts(&service, 1).await;
        for expected in [Receipt::Accepted, Receipt::Unchanged] {
            assert_eq!(theatre(&service).scripts.at(KEY).cancel().await, Ok(Ok(expected)));
        }
        set_hanging(&service, false);
        let diary = check_run(&service, KEY, &[]).await;
        assert!(diary.is_cancelled);
        assert_eq!(diary.steps, ["run/0"]);
    });
}

// Goal: a backlog of hanging steps keeps to its limit and refuses new runs. Signals, sleeps and other
// steps go on meanwhile.
#[test]
fn hanging_steps_hold_up_only_their_name() {
    run(calm_plan(1), async |service, _| {
        set_hanging(&service, true);
        start(&service, KEY, &[LONG_WAIT, Move::Sleep, Move::Step]).await;
        await_status(&service, KEY, Status::Waiting).await;
        for number in 0..Script::BACKLOG_MAX {
            start(&service, &number.to_string(), &[Move::HangingStep]).await;
        }
        let refused = theatre(&service).scripts.at("more").start(Script::of(&[])).await;
        assert_eq!(refused.map_err(|error| error.code()), Err(Code::Busy), "the backlog grows");

        nudge(&service, KEY, 1).await;
        let expected_attempts = STEPS_AT_ONCE as u64 + 1;
        await_attempts(&service, expected_attempts).await;
        check_run(&service, KEY, &[1]).await;
        assert_eq!(lock(&service.outside).stage.attempts, expected_attempts);
    });
}

// Goal: the starts that messages bring wait at their sender beyond a higher backlog, and none is lost.
#[test]
fn messages_cannot_flood_a_workflow() {
    run(calm_plan(1), async |service, _| {
        let theatre = theatre(&service);
        let limit = Script::BACKLOG_MAX * INDIRECT_STARTS_FACTOR;
        set_hanging(&service, true);
        for number in 0..limit + 5 {
            theatre.tills.at(number.to_string()).launch().await.unwrap();
            sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(theatre.scripts.by_status().count().await, Ok(limit as u64));
        set_hanging(&service, false);
        within(Duration::from_secs(10), "the end of all runs", async || {
            let completed = theatre.scripts.by_status().equal(Status::Completed).count().await;
            if completed == Ok(limit as u64 + 5) { Ok(()) } else { Err(format!("{completed:?}")) }
        })
        .await;
    });
}

// Goal: in memory and on disk, restored runs neither repeat steps nor time out before their release,
// so a lost signal can be sent again. The backup is taken after a split during concurrent steps.
#[test]
fn restored_runs_wait_for_their_release() {
    for storage_memory in [None, Some(30_000)] {
        let plan = Plan { sharding: Sharding::Range, storage_memory, ..calm_plan(1) };
        run(plan, async |service, mut random| {
            set_hanging(&service, true);
            start(&service, KEY, &[Move::ConcurrentSteps, Move::Restart, Move::Step]).await;
            await_attempts(&service, 3).await;
            ask(&service, async |_| split(&service, KEY.into(), &mut Random::new(0)).await).await;
            start(&service, "paying", &[Move::Receive { limit_ms: 3_000 }]).await;
            await_status(&service, "paying", Status::Waiting).await;
            let backup = Operator::new(&service, random.fork()).last_backup().await;
            set_hanging(&service, false);
            check_run(&service, KEY, &[]).await;

            let restored = new_cluster::restore(&service, backup);
            check_held(&restored, &mut random).await;
            let scripts = theatre(&restored).scripts;
            assert_eq!(scripts.at(KEY).retry().await, Ok(Err(Refusal::Held)));
            nudge(&restored, "paying", 1).await;
            assert_eq!(scripts.at("paying").release().await, Ok(Ok(Receipt::Accepted)));
            assert_eq!(check_run(&restored, "paying", &[1]).await.signals, [1]);
            assert_eq!(scripts.release_all().await, Ok(1));
            check_run(&restored, KEY, &[]).await;
        });
    }
}

// Goal: with a backup that is two days old, only a run that still waits is released without force.
#[test]
fn old_work_is_repeated_only_by_force() {
    run(calm_plan(1), async |service, mut random| {
        let for_a_week = Move::Receive { limit_ms: 7 * 86_400_000 };
        set_hanging(&service, true);
        start(&service, "busy", &[Move::HangingStep]).await;
        for (key, wait) in [
            ("due", Move::Receive { limit_ms: 2_000 }),
            ("signalled", for_a_week),
            ("calm", for_a_week),
        ] {
            start(&service, key, &[wait]).await;
            await_status(&service, key, Status::Waiting).await;
        }
        let backup = Operator::new(&service, random.fork()).last_backup().await;
        set_hanging(&service, false);
        sleep(Duration::from_secs(3)).await;

        let restored = new_cluster::restore(&service, backup);
        check_held(&restored, &mut random).await;
        restored.machines.skip(Duration::from_secs(2 * 86_400));
        sleep(Duration::from_secs(3)).await;
        nudge(&restored, "signalled", 1).await;
        let scripts = theatre(&restored).scripts;
        assert_eq!(scripts.release_all().await, Ok(1), "old work is repeated");
        for key in ["busy", "due", "signalled"] {
            assert_eq!(scripts.at(key).release().await, Ok(Err(Refusal::KeysMayHaveExpired)));
            assert_eq!(scripts.at(key).force_release().await, Ok(Ok(Receipt::Accepted)));
            await_diary(&restored, key).await;
        }
    });
}

// Goal: an operator sends a lost signal and cancellation again. The run and its child then repeat
// their steps with the same keys, although fewer waits have timed out, and only then is it cancelled.
#[test]
fn restored_run_repeats_its_work_with_the_same_keys() {
    run(calm_plan(1), async |service, mut random| {
        start(&service, KEY, &[Move::Poll, Move::Step, Move::Child, LONG_WAIT]).await;
        await_status(&service, KEY, Status::Waiting).await;
        let backup = Operator::new(&service, random.fork()).last_backup().await;
        sleep(Duration::from_secs(5)).await;
        nudge(&service, KEY, 1).await;
        await_attempts(&service, 2).await;

        let restored = new_cluster::restore(&service, backup);
        check_held(&restored, &mut random).await;
        nudge(&restored, KEY, 1).await;
        let held = theatre(&restored).scripts.at(KEY);
        held.cancel().await.unwrap().unwrap();
        held.force_release().await.unwrap().unwrap();
        assert!(check_run(&restored, KEY, &[]).await.is_cancelled);
        check_run(&restored, "child", &[]).await;
    });
}

// Goal: a run that the old cluster has cancelled does not get further after a restore.
#[test]
fn restored_run_does_not_overtake_its_cancellation() {
    run(calm_plan(1), async |service, mut random| {
        lock(&service.outside).stage.is_down = true;
        start(&service, KEY, &[Move::HangingStep, Move::Step]).await;
        await_status(&service, KEY, Status::Retrying).await;
        let backup = Operator::new(&service, random.fork()).last_backup().await;
        theatre(&service).scripts.at(KEY).cancel().await.unwrap().unwrap();
        check_run(&service, KEY, &[]).await;

        let restored = new_cluster::restore(&service, backup);
        lock(&restored.outside).stage.is_down = false;
        let attempts = lock(&restored.outside).stage.attempts;
        check_held(&restored, &mut random).await;
        let held = theatre(&restored).scripts.at(KEY);
        held.cancel().await.unwrap().unwrap();
        assert_eq!(held.release().await, Ok(Err(Refusal::CancelledWhileHeld)));
        held.cancel_now().await.unwrap().unwrap();
        held.release().await.unwrap().unwrap();
        assert_eq!(check_run(&restored, KEY, &[]).await.notes, ["run/0 cleaned"]);
        assert_eq!(lock(&restored.outside).stage.attempts, attempts);
    });
}

// Goal: a start that was on its way in the backup is held too, and its run has the same keys.
// Method: the receiver takes no messages while a flood of others is waiting there.
#[test]
fn restored_message_starts_the_same_run() {
    run(calm_plan(1), async |service, mut random| {
        let last = Script::BACKLOG_MAX * INDIRECT_STARTS_FACTOR;
        set_hanging(&service, true);
        for number in 0..=last {
            theatre(&service).tills.at(number.to_string()).launch().await.unwrap();
            sleep(Duration::from_millis(50)).await;
        }
        let backup = Operator::new(&service, random.fork()).last_backup().await;
        set_hanging(&service, false);
        await_attempts(&service, last as u64 + 1).await;

        let restored = new_cluster::restore(&service, backup);
        await_service(&restored).await;
        within(Duration::from_secs(20), "holding all runs", async || {
            let held = theatre(&restored).scripts.by_status().equal(Status::Held).count().await;
            if held == Ok(last as u64 + 1) { Ok(()) } else { Err(format!("{held:?}")) }
        })
        .await;
        check_held(&restored, &mut random).await;
        theatre(&restored).scripts.release_all().await.unwrap();
        check_run(&restored, &last.to_string(), &[]).await;
    });
}

// Goal: a restored loop needs fewer rounds to get to a step, which has the same key all the same.
#[test]
fn restored_loop_keeps_its_keys() {
    run(calm_plan(1), async |service, mut random| {
        start(&service, KEY, &[Move::Step, Move::QuietRounds, Move::Step]).await;
        sleep(Duration::from_millis(500)).await;
        let backup = Operator::new(&service, random.fork()).last_backup().await;
        check_run(&service, KEY, &[]).await;

        let restored = new_cluster::restore(&service, backup);
        check_held(&restored, &mut random).await;
        assert_eq!(theatre(&restored).scripts.release_all().await, Ok(1));
        check_run(&restored, KEY, &[]).await;
    });
}

// Goal: a run that the restore has lost gets the same keys if a timer, a parent's transaction, or a
// call with an idempotency key starts it again, directly or through a message.
#[test]
fn lost_runs_start_again_with_the_same_keys() {
    run(calm_plan(1), async |service, mut random| {
        theatre(&service).tills.at("timed").launch_soon().await.unwrap();
        start(&service, KEY, &[LONG_WAIT, Move::ChildInTransaction]).await;
        await_status(&service, KEY, Status::Waiting).await;
        let backup = Operator::new(&service, random.fork()).last_backup().await;
        let go_on = async |service: &Service| {
            nudge(service, KEY, 1).await;
            theatre(service).scripts.release_all().await.unwrap();
            start_run(&theatre(service), "called", &[Move::Step]).await.unwrap();
            theatre(service).tills.at("sent").launch().key("launch").await.unwrap();
            sleep(Duration::from_secs(6)).await;
            for key in ["timed", "twin", "called", "sent"] {
                check_run(service, key, &[]).await;
            }
        };
        go_on(&service).await;

        let restored = new_cluster::restore(&service, backup);
        await_service(&restored).await;
        operator::resume(&restored, &mut random).await;
        go_on(&restored).await;
        assert_eq!(lock(&restored.outside).stage.attempts, 8);
    });
}

// Goal: a step during which its node always crashes gets longer and longer pauses, and is reported.
#[test]
fn step_that_crashes_its_node_becomes_stuck() {
    run(calm_plan(1), async |service, _| {
        set_hanging(&service, true);
        start(&service, KEY, &[Move::HangingStep]).await;
        for crashes in 0..5 {
            within(Duration::from_secs(60), "the next attempt", async || {
                let attempts = lock(&service.outside).stage.attempts;
                if attempts > crashes { Ok(()) } else { Err(format!("there are {attempts}")) }
            })
            .await;
            lose_power_for(&service, Duration::from_secs(1)).await;
        }
        assert!(await_status(&service, KEY, Status::Stuck).await.contains("keep restarting"));
        set_hanging(&service, false);
        theatre(&service).scripts.at(KEY).retry().await.unwrap().unwrap();
        check_run(&service, KEY, &[]).await;
    });
}
