//! Sagas with random graphs, amid rejections, lost messages and crashes of their executor.

use std::time::Duration;

use consensus_core::saga::{
    AttemptOutcome, Class, Direction, Op, Order, OrderError, StepId, Verdict,
};
use rand_chacha::{
    ChaCha8Rng,
    rand_core::{Rng, SeedableRng},
};

use super::harness::{Harness, graph_within};

fn below(random: &mut ChaCha8Rng, limit: usize) -> usize {
    random.next_u32() as usize % limit
}

/// Draws up to five steps that can be undone, and perhaps a pivot with a retriable step.
fn draw_graph(random: &mut ChaCha8Rng) -> String {
    let mut words = Vec::new();
    for step in 0..1 + below(random, 5) {
        let earlier = (0..step).filter(|_| below(random, 2) == 0);
        let after = Vec::from_iter(earlier.map(|earlier| format!("s{earlier}")));
        words.push(format!("s{step}<{}", after.join(",")));
    }
    words.extend(["pivot!", "last+<pivot"].map(String::from).into_iter().take(below(random, 3)));
    words.join(" ")
}

/// Lets one random thing happen. Returns false if the saga has ended or is stuck.
fn advance(harness: &mut Harness, random: &mut ChaCha8Rng) -> bool {
    if !harness.appends.is_empty() && (harness.calls.is_empty() || below(random, 2) == 0) {
        harness.append_one();
        if harness.verdict.is_none() && below(random, 20) == 0 {
            harness.crash().expect("the log makes sense");
        }
        return true;
    }
    if harness.calls.is_empty() {
        let Some(due) = harness.saga.due() else { return false };
        harness.tick(due.since(harness.now));
        return true;
    }
    let call = harness.calls.remove(below(random, harness.calls.len()));
    let class = harness.graph.step(call.key.step).unwrap().class;
    let rejects = call.key.op == Op::Action && class != Class::Retriable && below(random, 8) == 0;
    let outcome = match below(random, 10) {
        0 => AttemptOutcome::Unknown,
        1 => {
            harness.deliver(&call, rejects);
            AttemptOutcome::Unknown
        }
        _ => harness.deliver(&call, rejects),
    };
    harness.reply(&call, outcome);
    true
}

/// Asserts that each step was done after those that it waits for, and was undone before them.
fn check_order(harness: &Harness, seed: u64) {
    let place = |prefix: &str, id: StepId| {
        let operation = format!("{prefix}{}", harness.graph.step(id).unwrap().name);
        harness.done.iter().position(|done| *done == operation)
    };
    for (later, _) in harness.graph.steps().filter(|(id, _)| place("", *id).is_some()) {
        for earlier in harness.graph.before(later) {
            let is_done_first = place("", earlier).is_some_and(|at| Some(at) < place("", later));
            assert!(is_done_first, "seed {seed}: {:?}", harness.done);
            let is_undone_last = place("undo ", earlier)
                .is_none_or(|at| place("undo ", later).is_some_and(|before| before < at));
            assert!(is_undone_last, "seed {seed}: {:?}", harness.done);
        }
    }
}

// Goal: a saga of any shape ends whole and in order, or is stuck. The harness checks each request.
#[test]
fn sagas_of_any_shape_end_whole() {
    let (mut completed, mut compensated) = (0, 0);
    for seed in 0..2_000 {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let deadline = (below(random, 4) == 0).then_some(Duration::from_millis(100));
        let mut harness = Harness::begin(graph_within(&draw_graph(random), deadline));
        let has_stopped = (0..10_000).any(|_| !advance(&mut harness, random));
        assert!(has_stopped, "seed {seed} goes on without end");
        match harness.verdict {
            Some(Verdict::Completed) => completed += 1,
            Some(_) => compensated += 1,
            None => {
                assert!(!harness.stuck().is_empty(), "seed {seed} has stopped, and is not stuck");
                continue;
            }
        }
        harness.check_whole();
        check_order(&harness, seed);
    }
    assert!(completed > 500 && compensated > 500, "{completed} and {compensated}");
}

/// Does the work of a stuck step by hand, and tells the saga to skip it.
fn skip_by_hand(harness: &mut Harness, name: &str) -> Result<(), OrderError> {
    let step = harness.id(name);
    let (done, _) = harness.effect(name);
    let is_back = matches!(harness.saga.state().course, Direction::Back(_));
    harness.order(Order::Skip(step))?;
    match is_back {
        true => harness.effects.insert((step, Op::Undo), done),
        false => harness.effects.insert((step, Op::Action), 1),
    };
    Ok(())
}

// Goal: an operator can end any saga, at any moment. It is whole unless it was abandoned, and an
// abandoned one makes no further request, also under a new executor.
#[test]
fn orders_at_any_moment_end_a_saga() {
    let (mut skipped, mut abandoned) = (0, 0);
    for seed in 0..2_000 {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut harness = Harness::begin(graph_within(&draw_graph(random), None));
        // A service that never answers makes its step stuck.
        let silent = ["undo s0", "undo s1", "last"][below(random, 3)];
        for _ in 0..10_000 {
            if harness.verdict.is_some() {
                break;
            }
            match below(random, 150) {
                0 => harness.order(Order::Abandon).unwrap_or_default(),
                1..4 => harness.order(Order::Cancel).unwrap_or_default(),
                _ if harness.requests().iter().any(|request| request == silent) => {
                    harness.lose(silent)
                }
                _ if advance(&mut harness, random) => {}
                _ => {
                    let stuck = harness.stuck().first().map(|name| name.to_string());
                    let stuck = stuck.unwrap_or_else(|| panic!("seed {seed} has stopped"));
                    match skip_by_hand(&mut harness, &stuck) {
                        Ok(()) => skipped += 1,
                        Err(_) => harness.order(Order::Abandon).expect("it has not ended"),
                    }
                }
            }
        }
        if harness.verdict != Some(Verdict::Abandoned) {
            harness.check_whole();
            continue;
        }
        abandoned += 1;
        harness.calls.clear();
        harness.tick(Duration::from_secs(3_600));
        assert!(harness.calls.is_empty(), "seed {seed} goes on after it was abandoned");
        harness.crash().expect("the log makes sense");
        harness.append();
        harness.tick(Duration::from_secs(3_600));
        assert!(harness.calls.is_empty(), "seed {seed} goes on under a new executor");
    }
    assert!(skipped > 100 && abandoned > 100, "{skipped} and {abandoned}");
}
