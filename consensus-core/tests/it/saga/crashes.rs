//! Tests of the log, and of executors that crash.

use std::sync::Arc;

use bytes::Bytes;
use consensus_core::{
    Time,
    saga::{AppendError, Entry, Event, Record, Saga, Seq, StepId, Verdict},
};

use super::harness::{Harness, ID, graph, graph_within};

// Goal: a linear saga is either completed or fully undone, wherever its executor crashes.
// Method: crash after each record, without rejections and with each step rejected.
#[test]
fn crash_after_each_record() {
    let graph = graph("a b<a c!<b d+<c");
    for refused in ["", "a", "b", "c"] {
        for crash_at in 1..20 {
            let mut harness = Harness::begin(Arc::clone(&graph));
            harness.play(&|step| step == refused, Some(crash_at));
            let completed = harness.verdict == Some(Verdict::Completed);
            assert_eq!(completed, refused.is_empty(), "{refused} {crash_at}");
            harness.check_whole();
        }
    }
}

/// Returns every graph of four steps, one for each set of edges.
pub(super) fn all_of_four() -> impl Iterator<Item = String> {
    let edges = ["b<a", "c<a", "c<b", "d<a", "d<b", "d<c"];
    (0_u32..64).map(move |chosen| {
        let is_chosen = |edge: usize| chosen & 1 << edge != 0;
        let mut text = String::new();
        for step in ["a", "b", "c", "d"] {
            let after: Vec<&str> = (0..6)
                .filter(|edge| is_chosen(*edge))
                .filter_map(|edge| edges[edge].strip_prefix(step)?.strip_prefix('<'))
                .collect();
            text += &format!(" {step}<{}", after.join(","));
        }
        text
    })
}

// Goal: the same for every graph of four steps.
// Method: use each set of edges, reject each step, and crash after each record, also while the saga
// is being undone.
#[test]
fn crash_anywhere_in_any_graph() {
    for text in all_of_four() {
        let graph = graph(&text);
        for refused in ["a", "b", "c", "d"] {
            for crash_at in 1..14 {
                let mut harness = Harness::begin(Arc::clone(&graph));
                harness.play(&|step| step == refused, Some(crash_at));
                assert!(matches!(harness.verdict, Some(Verdict::Compensated(_))), "{text}");
                harness.check_whole();
            }
        }
    }
}

// Goal: a step is undone after all steps that depend on it, even if they depend on it only through
// steps without an effect.
#[test]
fn undo_runs_backwards() {
    let mut harness = Harness::begin(graph("a b?<a c<b d<c"));
    harness.play(&|step| step == "d", None);
    assert_eq!(harness.done, ["a", "b", "c", "undo c", "undo a"]);
    harness.check_whole();
}

// Goal: if two steps fail at the same time, the saga is undone once.
#[test]
fn two_steps_fail_at_once() {
    let mut harness = Harness::begin(graph("a b<a c<a d<a"));
    harness.append();
    harness.serve("a");
    let calls = [harness.pick("b"), harness.pick("c"), harness.pick("d")];
    let replies = [true, true, false].map(|rejects| rejects);
    for (call, rejects) in calls.iter().zip(replies) {
        let outcome = harness.deliver(call, rejects);
        harness.reply(call, outcome);
    }
    harness.play(&|_| false, None);
    assert_eq!((harness.effect("a"), harness.effect("d")), ((1, 1), (1, 1)));
    harness.check_whole();
}

// Goal: if two compensations fail at the same time, the saga is stuck, and both are reported.
#[test]
fn two_undos_fail_at_once() {
    let mut harness = Harness::begin(graph("a b c<a,b"));
    harness.play(&|step| step == "c" || step.starts_with("undo"), None);
    assert_eq!(harness.stuck(), ["a", "b"]);
    assert_eq!(harness.verdict, None);
}

// Goal: a step that was executed but is not in the log as done when the executor crashes is not
// executed again.
#[test]
fn crash_before_the_result_is_logged() {
    let mut harness = Harness::begin(graph("a b<a"));
    harness.append();
    let call = harness.pick("a");
    harness.deliver(&call, false);
    harness.crash().expect("the log makes sense");
    harness.play(&|_| false, None);
    assert_eq!(harness.effect("a"), (1, 0));
    assert_eq!(harness.verdict, Some(Verdict::Completed));
}

// Goal: a request that was about to be sent when the executor crashed is sent by the next executor.
#[test]
fn crash_before_the_request_is_sent() {
    let mut harness = Harness::begin(graph("a"));
    harness.append();
    assert_eq!(harness.requests(), ["a"]);
    harness.crash().expect("the log makes sense");
    harness.append();
    assert_eq!(harness.requests(), ["a"]);
}

// Goal: no request is sent before it is in the log.
#[test]
fn intent_before_call() {
    let mut harness = Harness::begin(graph("a"));
    harness.step(Event::Tick);
    assert!(harness.requests().is_empty());
    harness.append();
    assert_eq!(harness.requests(), ["a"]);
}

// Goal: a log with an impossible record is refused, and nothing is done.
#[test]
fn corrupt_record_is_refused() {
    let mut harness = Harness::begin(graph("a b<a"));
    harness.append();
    harness.serve("a");
    let log = harness.ledger.log(ID).to_vec();
    assert_eq!(log.len(), 4);
    for at in 0..log.len() {
        for record in [
            Record::Undone { step: harness.id("b"), attempts: 1 },
            Record::Begun { digest: 1, input: Bytes::new(), parent: None },
            Record::Done { step: harness.id("b"), output: Bytes::new(), attempts: 1 },
            Record::Intended(StepId(99)),
        ] {
            let mut log = log.clone();
            log[at].record = record;
            let graph = Arc::clone(&harness.graph);
            let mut out = Vec::new();
            let resumed = Saga::resume((ID, graph), harness.epoch, &log, Time::ZERO, &mut out);
            assert!(resumed.is_err() && out.is_empty(), "record {at} of {log:?}");
        }
    }
}

// Goal: a gap in a log is detected both when a record is appended and when the log is read.
#[test]
fn gap_is_refused() {
    let mut harness = Harness::begin(graph("a b<a"));
    harness.append();
    harness.serve("a");
    let epoch = harness.epoch;
    let last = harness.ledger.log(ID).last().cloned().expect("it began");
    let next = last.seq.next();
    let ahead = harness.append_as(epoch, next.next(), last.clone());
    assert_eq!(ahead, Err(AppendError::OutOfPlace(next)));
    let other = Entry { record: Record::Resumed, ..last };
    assert_eq!(harness.append_as(epoch, Seq(1), other), Err(AppendError::OutOfPlace(next)));
    let mut log = harness.ledger.log(ID).to_vec();
    log.remove(1);
    let resumed = Saga::resume((ID, harness.graph), epoch, &log, Time::ZERO, &mut vec![]);
    assert_eq!(resumed.map_err(|error| error.seq).err(), Some(Seq(3)));
}

// Goal: a record is stored once, even if it is appended again because the reply was lost.
#[test]
fn repeated_append_changes_nothing() {
    let mut harness = Harness::begin(graph("a"));
    let first = harness.appends[0].clone();
    harness.append();
    let before = harness.ledger.clone();
    assert_eq!(harness.ledger.append(ID, first), Ok(()));
    assert_eq!(harness.ledger, before);
}

// Goal: no request is sent while appends fail, and another executor can continue the saga.
#[test]
fn no_request_is_sent_while_appends_fail() {
    let mut harness = Harness::begin(graph("a b<a"));
    harness.append();
    let call = harness.pick("a");
    let outcome = harness.deliver(&call, false);
    harness.reply(&call, outcome);
    harness.tick(std::time::Duration::from_secs(60));
    assert!(harness.calls.is_empty(), "{:?}", harness.requests());
    harness.crash().expect("the log makes sense");
    harness.play(&|_| false, None);
    assert_eq!(harness.verdict, Some(Verdict::Completed));
    harness.check_whole();
}

// Goal: a saga cannot continue with a changed definition, but it can with its own.
#[test]
fn changed_definition_is_refused() {
    let mut harness = Harness::begin(graph("a b<a"));
    harness.append();
    let own = std::mem::replace(&mut harness.graph, graph("a b"));
    assert_eq!(harness.crash().map_err(|error| error.seq), Err(Seq(1)));
    // Timeouts may change.
    harness.graph = graph_within("a b<a", Some(std::time::Duration::from_secs(9)));
    assert_eq!(own.digest(), harness.graph.digest());
    harness.crash().expect("it is the same");
    harness.play(&|_| false, None);
    assert_eq!(harness.verdict, Some(Verdict::Completed));
}

// Goal: a compensation gets the output of its step, also from an executor that did not receive that
// output itself.
#[test]
fn undo_gets_the_output_after_a_crash() {
    let mut harness = Harness::begin(graph("a b<a"));
    harness.append();
    harness.serve("a");
    harness.crash().expect("the log makes sense");
    harness.append();
    harness.reject("b");
    let call = harness.pick("undo a");
    assert_eq!(call.output, Some(Bytes::from_static(b"a done")));
    assert_eq!(harness.saga.state().input, Bytes::from_static(b"input"));
}

// Goal: if the executors of a saga crash again and again without any progress, the saga is finally
// stopped and reported, until an operator has it retried.
#[test]
fn saga_without_progress_is_quarantined() {
    use consensus_core::saga::{Order, RESUMES_MAX};

    let mut harness = Harness::begin(graph("a"));
    harness.append();
    for _ in 0..=RESUMES_MAX {
        assert_eq!(harness.requests(), ["a"]);
        harness.crash().expect("the log makes sense");
        harness.append();
    }
    assert!(harness.saga.state().is_quarantined());
    assert!(harness.requests().is_empty());
    harness.order(Order::Retry(None)).expect("it is stuck");
    assert_eq!(harness.requests(), ["a"]);
}
