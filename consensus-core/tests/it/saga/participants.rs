//! Tests of participants with a barrier, and of executors that were replaced.

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus_core::saga::{
    Admission, Age, Answer, AppendError, AttemptOutcome, Barrier, CoordinatorId, EffectKey, Epoch,
    Heard, Op, Place, Recalled, Request, Row, SagaId, StepId, Verdict,
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use super::harness::{Harness, ID, graph, request};

const EPOCH: Epoch = Epoch(3);

fn key(op: Op) -> EffectKey {
    EffectKey { saga: ID, step: StepId(0), op, round: 0 }
}

fn aged(place: u64, oldest: u64) -> Age {
    Age { place: Place(place), oldest: Place(oldest) }
}

fn done(text: &'static str) -> Answer {
    Answer::Done(Bytes::from_static(text.as_bytes()))
}

// Goal: if a reply is lost, the step is executed only once, and the repeated request gets the same
// answer.
#[test]
fn reply_lost_effect_once() {
    let mut harness = Harness::begin(graph("a"));
    harness.append();
    let call = harness.pick("a");
    let lost = harness.deliver(&call, false);
    assert_eq!(harness.deliver(&call, false), lost);
    harness.reply(&call, AttemptOutcome::Unknown);
    harness.play(&|_| false, None);
    assert_eq!(harness.effect("a"), (1, 0));
    assert_eq!(harness.verdict, Some(Verdict::Completed));
}

// Goal: the steps of a running saga are remembered when earlier sagas have ended.
#[test]
fn steps_of_running_sagas_are_remembered() {
    let mut barrier = Barrier::default();
    for place in [1, 2] {
        let of = Request { age: aged(place, 1), ..request(key(Op::Action), EPOCH) };
        assert_eq!(barrier.admit(of), Admission::Run(None));
        barrier.finish(of, Some(done("x")));
    }
    let again = Request { age: aged(2, 2), ..request(key(Op::Action), EPOCH) };
    assert_eq!(barrier.admit(again), Admission::Replay(done("x")));
    assert_eq!(barrier.len(), 1);
}

// Goal: a request for a step is refused if it arrives again after the step's compensation.
#[test]
fn action_after_undo_is_refused() {
    let mut barrier = Barrier::default();
    assert_eq!(barrier.admit(request(key(Op::Action), EPOCH)), Admission::Run(None));
    barrier.finish(request(key(Op::Action), EPOCH), None);
    assert_eq!(barrier.admit(request(key(Op::Undo), EPOCH)), Admission::Replay(done("")));
    assert_eq!(barrier.admit(request(key(Op::Action), EPOCH)), Admission::Sealed);
    let later = Request { age: aged(2, 2), ..request(key(Op::Action), EPOCH) };
    assert_eq!(barrier.admit(later), Admission::Run(None));
    assert_eq!(barrier.len(), 1, "nothing is left of what has ended");
    assert_eq!(barrier.admit(request(key(Op::Action), EPOCH)), Admission::Sealed);
}

// Goal: a compensation that arrives before its step undoes nothing, and the step is refused from
// then on.
#[test]
fn undo_before_action_undoes_nothing() {
    let mut barrier = Barrier::default();
    assert_eq!(barrier.admit(request(key(Op::Undo), EPOCH)), Admission::Replay(done("")));
    assert_eq!(barrier.admit(request(key(Op::Action), EPOCH)), Admission::Sealed);
    assert_eq!(barrier.admit(request(key(Op::Undo), EPOCH)), Admission::Replay(done("")));
}

// Goal: if two equal requests arrive at the same time, one is executed, and the other must be
// repeated.
#[test]
fn one_of_two_equal_requests_is_executed() {
    let mut barrier = Barrier::default();
    assert_eq!(barrier.admit(request(key(Op::Action), EPOCH)), Admission::Run(None));
    assert_eq!(barrier.admit(request(key(Op::Action), EPOCH)), Admission::Busy);
    assert_eq!(barrier.admit(request(key(Op::Undo), EPOCH)), Admission::Busy, "nobody knows yet");
    barrier.finish(request(key(Op::Action), EPOCH), Some(done("x")));
    assert_eq!(barrier.admit(request(key(Op::Action), EPOCH)), Admission::Replay(done("x")));
    let output = Some(Bytes::from_static(b"x"));
    assert_eq!(barrier.admit(request(key(Op::Undo), EPOCH)), Admission::Run(output));
    assert_eq!(barrier.admit(request(key(Op::Undo), EPOCH)), Admission::Busy);
    barrier.finish(request(key(Op::Undo), EPOCH), Some(done("")));
    assert_eq!(barrier.admit(request(key(Op::Undo), EPOCH)), Admission::Replay(done("")));
}

// Goal: after a restart of the participant, a request that was being executed may be repeated, but
// not one that was answered.
#[test]
fn restart_resets_running_requests() {
    let mut barrier = Barrier::default();
    let other = Request { age: aged(2, 1), ..request(key(Op::Action), EPOCH) };
    assert_eq!(barrier.admit(request(key(Op::Action), EPOCH)), Admission::Run(None));
    assert_eq!(barrier.admit(other), Admission::Run(None));
    barrier.finish(other, Some(done("y")));
    barrier.restart();
    assert_eq!(barrier.admit(request(key(Op::Action), EPOCH)), Admission::Run(None));
    assert_eq!(barrier.admit(other), Admission::Replay(done("y")));
}

// Goal: a rejected compensation is executed again when an operator has it retried.
#[test]
fn refused_undo_runs_again_in_its_next_round() {
    let mut barrier = Barrier::default();
    let no = || Answer::Rejected(Bytes::from_static(b"no"));
    assert_eq!(barrier.admit(request(key(Op::Action), EPOCH)), Admission::Run(None));
    barrier.finish(request(key(Op::Action), EPOCH), Some(done("x")));
    assert!(matches!(barrier.admit(request(key(Op::Undo), EPOCH)), Admission::Run(Some(_))));
    barrier.finish(request(key(Op::Undo), EPOCH), Some(no()));
    assert_eq!(barrier.admit(request(key(Op::Undo), EPOCH)), Admission::Replay(no()));
    let again = EffectKey { round: 1, ..key(Op::Undo) };
    assert!(matches!(barrier.admit(request(again, EPOCH)), Admission::Run(Some(_))));
}

// Goal: an executor that was replaced cannot append to the log.
#[test]
fn replaced_executor_cannot_append() {
    let mut harness = Harness::begin(graph("a b<a"));
    harness.append();
    let old = harness.epoch;
    let last = harness.ledger.log(ID).last().cloned().expect("it began");
    let new = harness.ledger.claim();
    let before = harness.ledger.clone();
    let appended = harness.append_as(old, last.seq.next(), last.clone());
    assert_eq!(appended, Err(AppendError::Stale(new)));
    assert_eq!(harness.ledger.put_away(ID, old), Err(AppendError::Stale(new)));
    assert_eq!(harness.ledger, before);
}

// Goal: a participant that has received a request from the next executor refuses the previous one.
#[test]
fn replaced_executor_is_refused_by_participants() {
    let mut barrier = Barrier::default();
    let other = Request { age: aged(2, 1), ..request(key(Op::Action), Epoch(4)) };
    assert_eq!(barrier.admit(other), Admission::Run(None));
    let stale = Admission::Stale { epoch: Epoch(4) };
    assert_eq!(barrier.admit(request(key(Op::Action), EPOCH)), stale);
    assert_eq!(barrier.admit(request(key(Op::Action), Epoch(4))), Admission::Run(None));
}

// Goal: two coordinators have separate epochs, so neither counts as a replaced executor of the
// other.
#[test]
fn coordinators_have_separate_epochs() {
    let mut barrier = Barrier::default();
    assert_eq!(barrier.admit(request(key(Op::Action), Epoch(4))), Admission::Run(None));
    let key = EffectKey { saga: SagaId(8), ..key(Op::Action) };
    let other = Request { coordinator: CoordinatorId(2), ..request(key, EPOCH) };
    assert_eq!(barrier.admit(other), Admission::Run(None));
}

// Goal: a participant that keeps its rows in a database decides like one that keeps everything in
// memory, for any requests.
// Method: send random requests: two steps, both operations, two rounds, current and replaced
// executors, all kinds of answers, and finally the end of the saga. One barrier is kept; the other
// is created for each request from the row that the previous one left.
#[test]
fn decision_depends_only_on_the_row() {
    for seed in 0..200 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut draw = |below: u32| random.next_u32() % below;
        let mut whole = Barrier::default();
        let mut rows = BTreeMap::<StepId, Row>::new();
        let mut heard = Heard::default();
        for _ in 0..60 {
            let op = if draw(2) == 0 { Op::Action } else { Op::Undo };
            let step = StepId(u16::from(draw(2) == 0));
            let key = EffectKey { saga: ID, step, op, round: draw(2) };
            let has_ended = draw(100) == 0;
            let age = aged(1, if has_ended { 2 } else { 1 });
            let of = Request { age, ..request(key, Epoch(u64::from(1 + draw(3)))) };
            let row = rows.get(&step).cloned().unwrap_or_default();
            let mut recalled = Barrier::recall(of, Recalled { heard, row });
            let admission = whole.admit(of);
            assert_eq!(recalled.admit(of), admission, "seed {seed}");
            if !matches!(admission, Admission::Stale { .. }) {
                heard = heard.and(of);
            }
            if matches!(admission, Admission::Run(_)) {
                let answers = [None, Some(Answer::Rejected(Bytes::new())), Some(done("x"))];
                let answer = &answers[draw(3) as usize];
                whole.finish(of, answer.clone());
                recalled.finish(of, answer.clone());
            }
            rows.insert(step, recalled.row(of).cloned().unwrap_or_default());
            assert_eq!(recalled.heard(of.coordinator), heard);
        }
    }
}

// Goal: each key has exactly one text, and only that text is parsed as the key.
#[test]
fn a_key_has_one_text() {
    for op in [Op::Action, Op::Undo] {
        let key = EffectKey { saga: SagaId(u128::MAX - 7), step: StepId(12), op, round: 3 };
        assert_eq!(key.to_string().parse(), Ok(key));
    }
    let text = key(Op::Action).to_string();
    for odd in [
        String::new(),
        format!("{text}-"),
        format!("+{text}"),
        text.to_uppercase(),
        text.replace("action", "act"),
        text.replace("-0", "-00"),
        text.trim_start_matches('0').to_owned(),
    ] {
        assert!(odd.parse::<EffectKey>().is_err(), "{odd}");
    }
}
