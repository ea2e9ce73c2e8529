//! Tests of pivots, cancellation, and orders of operators.

use std::{sync::Arc, time::Duration};

use consensus_core::saga::{
    AppendError, AttemptOutcome, Call, Direction, Graph, Order, OrderError, RESUMES_MAX, Reason,
    Record, Retry, Standing, Step, Verdict,
};

use super::{
    crashes::all_of_four,
    harness::{Harness, ID, graph},
};

// Goal: if a compensation fails, the saga is stuck, the other compensations are done, and an
// operator can have the saga finished.
#[test]
fn failed_undo_is_stuck_until_retried() {
    let mut harness = Harness::begin(graph("a b<a c<b"));
    harness.play(&|step| step == "c" || step == "undo b", None);
    assert_eq!((harness.stuck(), harness.verdict.clone()), (vec!["b"], None));
    assert_eq!((harness.effect("a"), harness.effect("b")), ((1, 1), (1, 0)));
    assert_eq!(harness.order(Order::Retry(Some(harness.id("a")))), Err(OrderError::NotStuck));
    harness.order(Order::Retry(Some(harness.id("b")))).expect("it is stuck");
    harness.play(&|_| false, None);
    assert!(matches!(harness.verdict, Some(Verdict::Compensated(_))));
    harness.check_whole();
}

/// Lets all attempts of the compensation of `a` end without an answer, until the saga is stuck.
/// Returns the last request.
fn lose_all_undos(harness: &mut Harness) -> Call {
    let mut last = None;
    while harness.stuck().is_empty() {
        harness.append();
        if !harness.calls.is_empty() {
            let call = harness.pick("undo a");
            harness.reply(&call, AttemptOutcome::Unknown);
            last = Some(call);
        }
        harness.tick(Duration::from_secs(5));
    }
    last.expect("it was requested")
}

fn begin_undo(graph: Arc<Graph>) -> Harness {
    let mut harness = Harness::begin(graph);
    harness.append();
    harness.serve("a");
    harness.reject("b");
    harness
}

// Goal: a compensation that may have taken effect keeps its key when an operator repeats it, and
// one that was refused gets a new key. The order of earlier releases keeps its meaning in old logs.
#[test]
fn compensation_keeps_its_key_until_it_is_refused() {
    let mut harness = begin_undo(graph("a b<a"));
    let first = lose_all_undos(&mut harness).key;
    harness.order(Order::Repeat(None)).expect("it is stuck");
    assert_eq!(lose_all_undos(&mut harness).key, first);

    harness.order(Order::Retry(None)).expect("it is stuck");
    let call = harness.pick("undo a");
    assert_eq!(call.key.round, 1);

    harness.reply(&call, AttemptOutcome::Rejected(Default::default()));
    harness.append();
    harness.order(Order::Repeat(None)).expect("it is stuck");
    assert_eq!(harness.pick("undo a").key.round, 2);
}

fn with_default_attempts(text: &str) -> Arc<Graph> {
    let graph = graph(text);
    let steps = graph.steps().map(|(_, step)| Step { retry: Retry::default(), ..step.clone() });
    Arc::new(Graph::new(("test", 1), None, steps.collect()).expect("it has the same steps"))
}

// Goal: by default, a compensation is repeated for a day before it needs an operator.
#[test]
fn compensation_is_repeated_for_a_day() {
    let mut harness = begin_undo(with_default_attempts("a b<a"));
    let began = harness.now;
    lose_all_undos(&mut harness);
    assert_eq!(harness.now.since(began).as_secs() / 60, 24 * 60);
}

// Goal: a retriable step that is rejected for a day does not flood the log.
#[test]
fn rejections_of_a_day_take_few_records() {
    let mut harness = Harness::begin(with_default_attempts("a! b+<a"));
    let began = harness.now;
    harness.append();
    harness.serve("a");
    while harness.stuck().is_empty() {
        if !harness.calls.is_empty() {
            harness.reject("b");
        }
        harness.tick(Duration::from_secs(5));
    }
    assert!(harness.now.since(began) >= Duration::from_secs(24 * 3600));
    assert!(harness.ledger.log(ID).len() < 120, "{}", harness.ledger.log(ID).len());
}

// Goal: an operator's order is in the log with its reason. An executor that was replaced cannot
// carry out orders.
#[test]
fn orders_are_logged_and_fenced() {
    let mut harness = Harness::begin(graph("a b<a"));
    harness.play(&|step| step == "b" || step == "undo a", None);
    assert_eq!(harness.stuck(), ["a"]);
    let old = harness.epoch;
    let new = harness.ledger.claim();
    let mut out = Vec::new();
    harness
        .saga
        .order(harness.now, Order::Skip(harness.id("a")), "by hand", &mut out)
        .expect("stuck");
    let entry = out.iter().find_map(|effect| match effect {
        consensus_core::saga::Effect::Append(entry) => Some(entry.clone()),
        _ => None,
    });
    let entry = entry.expect("it is written");
    assert_eq!(entry.epoch, old);
    assert!(matches!(&entry.record, Record::Ordered { reason, .. } if reason == "by hand"));
    assert_eq!(harness.ledger.append(ID, entry), Err(AppendError::Stale(new)));
    harness.crash().expect("the log makes sense");
    harness.append();
    harness.order(Order::Skip(harness.id("a"))).expect("it is stuck");
    assert!(matches!(harness.verdict, Some(Verdict::Compensated(_))));
    assert_eq!(harness.order(Order::Abandon), Err(OrderError::Over));
}

// Goal: a step after the pivot cannot be skipped if later steps depend on it, but the saga can be
// abandoned.
#[test]
fn needed_step_cannot_be_skipped() {
    let mut harness = Harness::begin(graph("a! b+<a c+<b"));
    harness.append();
    harness.serve("a");
    for _ in 0..3 {
        harness.reject("b");
        harness.tick(Duration::from_millis(500));
    }
    assert_eq!(harness.stuck(), ["b"]);
    assert_eq!(harness.order(Order::Skip(harness.id("b"))), Err(OrderError::Needed));
    harness.order(Order::Abandon).expect("it has not ended");
    assert_eq!(harness.verdict, Some(Verdict::Abandoned));
    assert_eq!(harness.saga.state().course, Direction::Abandoned);
}

// Goal: the pivot begins when all steps before it are done, even those that it does not name.
#[test]
fn pivot_waits_for_all() {
    let mut harness = Harness::begin(graph("a b c!<a"));
    harness.append();
    harness.serve("a");
    assert_eq!(harness.requests(), ["b"]);
    harness.serve("b");
    assert_eq!(harness.requests(), ["c"]);
}

// Goal: after the pivot nothing is undone. A step that fails there is retried, then reported to
// operators.
#[test]
fn failure_after_the_pivot_undoes_nothing() {
    let mut harness = Harness::begin(graph("a b!<a c+<b"));
    harness.play(&|step| step == "c", None);
    assert_eq!((harness.stuck(), harness.verdict.clone()), (vec!["c"], None));
    assert_eq!(harness.done, ["a", "b"]);
    harness.order(Order::Retry(None)).expect("it is stuck");
    harness.play(&|_| false, None);
    assert_eq!(harness.verdict, Some(Verdict::Completed));
}

// Goal: a pivot with an unknown outcome is neither undone nor forgotten.
#[test]
fn lost_pivot_waits_for_an_operator() {
    let mut harness = Harness::begin(graph("a b!<a"));
    harness.append();
    harness.serve("a");
    let call = harness.pick("b");
    harness.deliver(&call, false);
    for _ in 0..3 {
        harness.tick(Duration::from_secs(1));
        harness.tick(Duration::from_secs(1));
        harness.calls.clear();
    }
    harness.append();
    assert_eq!((harness.stuck(), harness.standing("b")), (vec!["b"], Standing::Lost));
    assert_eq!(harness.order(Order::Cancel), Err(OrderError::Decided));
    harness.order(Order::Retry(None)).expect("it is stuck");
    harness.play(&|_| false, None);
    assert_eq!(harness.verdict, Some(Verdict::Completed));
    assert_eq!(harness.effect("b"), (1, 0));
}

// Goal: a saga can be cancelled once, and only before the pivot was requested.
#[test]
fn cancel_before_pivot_only() {
    let mut harness = Harness::begin(graph("a b!<a"));
    harness.append();
    harness.serve("a");
    assert_eq!(harness.order(Order::Cancel), Err(OrderError::Decided), "b was asked for");
    harness.play(&|_| false, None);
    assert_eq!(harness.verdict, Some(Verdict::Completed));

    let mut harness = Harness::begin(graph("a b!<a"));
    harness.append();
    harness.order(Order::Cancel).expect("nothing is decided");
    assert_eq!(harness.order(Order::Cancel), Err(OrderError::TurnedBack));
    harness.play(&|_| false, None);
    assert_eq!(harness.verdict, Some(Verdict::Compensated(Reason::Cancelled)));
    harness.check_whole();
}

// Goal: a cancelled saga requests no more steps, even if the outcome of one is unknown. That step
// is undone, and is refused if its request arrives later.
// Method: cancel once before the step is requested again, and once with another executor.
#[test]
fn cancelled_saga_requests_no_more_steps() {
    let mut harness = Harness::begin(graph("a b"));
    harness.append();
    harness.serve("a");
    harness.lose("b");
    harness.order(Order::Cancel).expect("nothing is decided");
    assert_eq!(harness.requests(), ["undo a", "undo b"]);
    harness.play(&|_| false, None);
    assert_eq!(harness.verdict, Some(Verdict::Compensated(Reason::Cancelled)));
    assert_eq!((harness.effect("a"), harness.effect("b")), ((1, 1), (0, 0)));

    let mut harness = Harness::begin(graph("a b"));
    harness.append();
    harness.serve("a");
    let late = harness.pick("b");
    harness.order(Order::Cancel).expect("nothing is decided");
    assert!(harness.requests().is_empty(), "b may be answered: {:?}", harness.requests());
    harness.crash().expect("the log makes sense");
    harness.append();
    assert_eq!(harness.requests(), ["undo a", "undo b"]);
    harness.play(&|_| false, None);
    assert_eq!(harness.deliver(&late, false), AttemptOutcome::Unknown);
    assert_eq!((harness.effect("a"), harness.effect("b")), ((1, 1), (0, 0)));
}

// Goal: a nested saga is undone together with its parent, even if it is completed. Each step is
// undone once, after all steps that depend on it.
// Method: use each graph of four steps, and crash after each record, both before and during the
// undo.
#[test]
fn completed_saga_is_revoked() {
    for (text, crash_at) in all_of_four().flat_map(|text| (0..20).map(move |at| (text.clone(), at)))
    {
        let mut harness = Harness::begin(graph(&text));
        harness.play(&|_| false, Some(crash_at));
        assert_eq!(harness.verdict, Some(Verdict::Completed));
        assert_eq!(harness.order(Order::Cancel), Err(OrderError::Over), "nobody else undoes it");
        harness.order(Order::Revoke).expect("it has no pivot");
        assert_eq!(harness.order(Order::Revoke), Err(OrderError::TurnedBack));
        harness.play(&|_| false, Some(crash_at));
        assert_eq!(harness.verdict, Some(Verdict::Compensated(Reason::Revoked)), "{text}");
        harness.check_whole();
        let undone =
            |name: &str| harness.done.iter().position(|action| *action == format!("undo {name}"));
        for (_, after) in harness.graph.steps() {
            for before in after.after.iter().filter_map(|id| harness.graph.step(*id)) {
                assert!(undone(&after.name) < undone(&before.name), "{text}: {:?}", harness.done);
            }
        }
    }
}

// Goal: a completed saga cannot be undone if it has a pivot, and neither can a saga whose pivot was
// requested.
#[test]
fn saga_after_its_pivot_is_not_revoked() {
    let mut harness = Harness::begin(graph("a b!<a"));
    harness.append();
    harness.serve("a");
    assert_eq!(harness.order(Order::Revoke), Err(OrderError::Decided));
    harness.play(&|_| false, None);
    assert_eq!(harness.order(Order::Revoke), Err(OrderError::Decided));
    assert_eq!(harness.verdict, Some(Verdict::Completed));
}

// Goal: the log of a saga that waits for an operator does not grow when another executor resumes
// it, and the saga is not quarantined.
// Method: resume it more often than is allowed for a saga without progress.
#[test]
fn resuming_a_stuck_saga_writes_no_record() {
    let mut harness = Harness::begin(graph("a b<a"));
    harness.play(&|step| step == "b" || step == "undo a", None);
    assert_eq!(harness.stuck(), ["a"]);
    let log = harness.ledger.log(ID).to_vec();
    for _ in 0..2 * RESUMES_MAX {
        harness.crash().expect("the log makes sense");
        harness.append();
        assert!(harness.requests().is_empty());
    }
    assert_eq!(harness.ledger.log(ID), log);
    assert_eq!((harness.stuck(), harness.saga.state().is_quarantined()), (vec!["a"], false));
    harness.order(Order::Retry(None)).expect("it is stuck");
    harness.play(&|_| false, None);
    harness.check_whole();
}
