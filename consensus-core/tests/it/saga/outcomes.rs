//! Tests of unknown outcomes, retries and deadlines.

use std::time::Duration;

use consensus_core::saga::{
    AttemptOutcome, Class, Op, Order, Phase, Reason, Record, Standing, UnderWay, Verdict,
};

use super::harness::{Harness, ID, TIMEOUT, graph, graph_within};

/// Returns the numbers of attempts in the log, in its order, like `("a", Op::Action, 2)`.
fn counts(harness: &Harness) -> Vec<(&str, Op, u32)> {
    let outcomes = harness.ledger.log(ID).iter().filter_map(|entry| entry.record.attempts());
    let named = |((id, op), attempts)| {
        (harness.graph.step(id).expect("a step").name.as_str(), op, attempts)
    };
    outcomes.map(named).collect()
}

// Goal: all attempts at a step have the same key.
#[test]
fn retry_has_the_same_key() {
    let mut harness = Harness::begin(graph("a"));
    harness.append();
    let first = harness.pick("a");
    harness.tick(TIMEOUT);
    harness.tick(Duration::from_secs(1));
    let second = harness.pick("a");
    assert_eq!(first.key, second.key);
    assert_eq!((first.attempt, second.attempt), (1, 2));
}

// Goal: nothing is undone while the outcome of a requested step is unknown. Then that step is
// undone, too.
#[test]
fn unknown_is_resolved_first() {
    let mut harness = Harness::begin(graph("a b"));
    harness.append();
    let b = harness.pick("b");
    harness.deliver(&b, false);
    harness.serve("a");
    harness.order(Order::Cancel).expect("nothing is decided");
    assert!(harness.requests().is_empty(), "b is not resolved: {:?}", harness.requests());
    harness.tick(TIMEOUT);
    harness.append();
    assert_eq!(harness.requests(), ["undo a", "undo b"]);
    harness.play(&|_| false, None);
    assert_eq!(harness.verdict, Some(Verdict::Compensated(Reason::Cancelled)));
    harness.check_whole();
}

// Goal: a step without any answer to all its attempts is undone as well.
#[test]
fn lost_step_is_undone() {
    let mut harness = Harness::begin(graph("a"));
    harness.append();
    let call = harness.pick("a");
    harness.deliver(&call, false);
    for _ in 0..3 {
        harness.tick(TIMEOUT);
        harness.tick(Duration::from_secs(1));
        harness.calls.retain(|call| call.key.op == Op::Undo);
    }
    harness.append();
    assert_eq!(harness.standing("a"), Standing::Lost);
    harness.play(&|_| false, None);
    assert_eq!(harness.verdict, Some(Verdict::Compensated(Reason::Unresolved(harness.id("a")))));
    assert_eq!(harness.effect("a"), (1, 1));
}

// Goal: an unknown outcome does not count as a rejection. The step is requested again, and its
// result counts.
#[test]
fn unknown_is_not_rejected() {
    let mut harness = Harness::begin(graph("a"));
    harness.append();
    let call = harness.pick("a");
    harness.deliver(&call, false);
    harness.reply(&call, AttemptOutcome::Unknown);
    harness.play(&|_| false, None);
    assert_eq!(harness.verdict, Some(Verdict::Completed));
    assert_eq!(harness.effect("a"), (1, 0));
}

// Goal: a compensation that fails temporarily is retried, after pauses within their limits.
#[test]
fn undo_is_tried_again() {
    let mut harness = Harness::begin(graph("a b<a"));
    harness.append();
    harness.serve("a");
    harness.reject("b");
    for longest in [100, 200] {
        harness.lose("undo a");
        let pause = harness.saga.due().expect("it is tried again").since(harness.now);
        assert!(pause <= Duration::from_millis(longest), "{pause:?}");
        harness.tick(pause);
    }
    harness.play(&|_| false, None);
    assert!(matches!(harness.verdict, Some(Verdict::Compensated(_))));
    harness.check_whole();
}

// Goal: pauses differ, so that requests that failed together are not repeated at the same time.
#[test]
fn pauses_are_jittered() {
    let pauses: std::collections::BTreeSet<Duration> = (0..20)
        .map(|seed| {
            let retry = graph("a").steps().next().map(|(_, step)| step.retry).expect("a step");
            retry.pause(3, seed * 7_919_000_003)
        })
        .collect();
    assert!(pauses.len() > 15, "{pauses:?}");
}

// Goal: a saga is undone after its deadline, but only when all requests in flight are resolved.
#[test]
fn deadline_resolves_then_undoes() {
    let mut harness = Harness::begin(graph_within("a b<a", Some(Duration::from_millis(500))));
    harness.append();
    harness.serve("a");
    let call = harness.pick("b");
    harness.tick(Duration::from_millis(500));
    harness.append();
    assert!(harness.requests().is_empty());
    let outcome = harness.deliver(&call, false);
    harness.reply(&call, outcome);
    harness.play(&|_| false, None);
    assert_eq!(harness.verdict, Some(Verdict::Compensated(Reason::Deadline)));
    assert_eq!(harness.done, ["a", "b", "undo b", "undo a"]);
}

// Goal: a clock that jumps causes no early deadline, because each executor measures the time spent
// with its own clock.
// Method: continue with another executor whose clock is a million seconds ahead.
#[test]
fn clock_jumps_make_no_deadline_early() {
    let mut harness = Harness::begin(graph_within("a b<a", Some(Duration::from_secs(10))));
    harness.append();
    harness.tick(Duration::from_millis(900));
    harness.serve("a");
    harness.crash().expect("the log makes sense");
    harness.append();
    harness.tick(Duration::from_millis(9_000));
    assert_eq!(harness.saga.state().course, consensus_core::saga::Direction::Forward);
    let due = harness.saga.due().expect("there is a deadline").since(harness.now);
    assert!(due <= Duration::from_millis(100), "what was spent before counts: {due:?}");
}

// Goal: a rejected retriable step is requested again with another key.
#[test]
fn retriable_step_has_another_key_each_round() {
    let mut harness = Harness::begin(graph("a! b+<a"));
    harness.append();
    harness.serve("a");
    let first = harness.calls[0].key;
    harness.reject("b");
    harness.tick(Duration::from_secs(1));
    let second = harness.calls[0].key;
    assert_eq!((first.round, second.round), (0, 1));
    harness.play(&|_| false, None);
    assert_eq!(harness.verdict, Some(Verdict::Completed));
    let class = harness.graph.step(harness.id("b")).map(|step| step.class);
    assert_eq!(class, Some(Class::Retriable));
}

// Goal: each outcome in the log contains the total number of attempts at the step or compensation,
// including those that were lost, rejected, or retried by an operator.
#[test]
fn outcomes_contain_the_number_of_attempts() {
    let mut harness = Harness::begin(graph("a b<a"));
    harness.append();
    harness.lose("a");
    harness.tick(Duration::from_secs(1));
    harness.serve("a");
    harness.reject("b");
    for _ in 0..3 {
        harness.lose("undo a");
        harness.tick(Duration::from_secs(1));
    }
    harness.append();
    let expected = [("a", Op::Action, 2), ("b", Op::Action, 1), ("a", Op::Undo, 3)];
    assert_eq!(counts(&harness), expected);
    assert_eq!(harness.stuck(), ["a"]);
    harness.order(Order::Retry(None)).expect("it is stuck");
    harness.serve("undo a");
    assert_eq!(counts(&harness)[3..], [("a", Op::Undo, 4)]);

    let mut harness = Harness::begin(graph("a! b+<a"));
    harness.append();
    harness.serve("a");
    for _ in 0..3 {
        harness.reject("b");
        harness.tick(Duration::from_secs(1));
    }
    let rejected = |attempts| ("b", Op::Action, attempts);
    // After the last rejection, another record says that the executor gives up.
    let expected = [("a", Op::Action, 1), rejected(1), rejected(2), rejected(3), rejected(3)];
    assert_eq!(counts(&harness), expected);
}

// Goal: a step whose request was never sent before the saga was cancelled has zero attempts, and is
// undone.
#[test]
fn unsent_request_counts_no_attempt() {
    let mut harness = Harness::begin(graph("a"));
    harness.append_one();
    harness.order(Order::Cancel).expect("nothing is decided");
    assert_eq!(counts(&harness), [("a", Op::Action, 0)]);
    assert_eq!(harness.requests(), ["undo a"]);
}

// Goal: the next executor continues the count from the log. It does not know of attempts without an
// outcome in the log.
#[test]
fn next_executor_continues_the_count_from_the_log() {
    let mut harness = Harness::begin(graph("a! b+<a"));
    harness.append();
    harness.serve("a");
    harness.reject("b");
    harness.tick(Duration::from_secs(1));
    harness.lose("b");
    harness.crash().expect("the log makes sense");
    harness.append();
    harness.serve("b");
    let expected = [("a", Op::Action, 1), ("b", Op::Action, 1), ("b", Op::Action, 2)];
    assert_eq!(counts(&harness), expected);
    assert!(matches!(harness.ledger.log(ID).last().expect("a log").record, Record::Done { .. }));
}

// Goal: for each current request, the executor reports the number of attempts, since when it waits,
// and the time of the next attempt. It reports nothing else.
#[test]
fn current_requests_are_reported() {
    let mut harness = Harness::begin(graph("a b<a"));
    let under_way = |harness: &Harness| harness.saga.under_way().collect::<Vec<_>>();
    let step = harness.id("a");
    let op = Op::Action;
    let phase = Phase::Resting(harness.now);
    assert_eq!(under_way(&harness), [UnderWay { step, op, attempts: 0, phase }]);
    harness.append();
    let phase = Phase::Asked { since: harness.now, until: harness.now + TIMEOUT };
    assert_eq!(under_way(&harness), [UnderWay { step, op, attempts: 1, phase }]);
    harness.lose("a");
    let due = harness.saga.due().expect("it is asked for again");
    let phase = Phase::Resting(due);
    assert_eq!(under_way(&harness), [UnderWay { step, op, attempts: 1, phase }]);
    harness.tick(due.since(harness.now));
    let phase = Phase::Asked { since: due, until: due + TIMEOUT };
    assert_eq!(under_way(&harness), [UnderWay { step, op, attempts: 2, phase }]);
    harness.serve("a");
    harness.reject("b");
    let phase = Phase::Asked { since: due, until: due + TIMEOUT };
    assert_eq!(under_way(&harness), [UnderWay { step, op: Op::Undo, attempts: 1, phase }]);
    harness.serve("undo a");
    assert_eq!(under_way(&harness), []);
}
