//! Random sagas.

use std::{sync::Arc, time::Duration};

use rand_chacha::{ChaCha8Rng, rand_core::Rng};

use crate::{
    base::sorted::SortedMap,
    protocols::saga::{Class, Graph, Retry, Step, StepId},
};

/// Draws a number below `limit`.
pub(super) fn below(random: &mut ChaCha8Rng, limit: u64) -> u64 {
    random.next_u64() % limit.max(1)
}

/// Tells, at random, whether something happens that has odds of `of` in a thousand.
pub(super) fn happens(random: &mut ChaCha8Rng, of: u64) -> bool {
    below(random, 1_000) < of
}

/// How many different keys sagas use.
const KEYS: u64 = 6;
/// How many levels of nested sagas there may be.
const DEPTH: u32 = 2;

/// What a saga consists of.
#[derive(Clone, Debug)]
pub(super) struct Definition {
    pub(super) graph: Arc<Graph>,
    /// The keys that the saga locks, and whether the saga is refused if it would have to wait for
    /// them.
    pub(super) keys: Vec<String>,
    pub(super) refuses: bool,
    /// The steps that are nested sagas.
    pub(super) nested: SortedMap<StepId, Arc<Self>>,
}

/// Draws a saga without keys and nested sagas: up to five steps that can be undone, perhaps a
/// pivot, perhaps retriable steps. Only runs with faults have deadlines, and these are so short
/// that some pass.
pub(super) fn draw_independent_saga(random: &mut ChaCha8Rng, has_faults: bool) -> Definition {
    let free = 1 + below(random, 5) as u16;
    let has_pivot = happens(random, 500);
    let steps = draw_steps(random, free, has_pivot);
    let deadline = draw_deadline(random, has_faults);
    Definition {
        graph: make_graph(deadline, steps),
        keys: vec![],
        refuses: false,
        nested: [].into(),
    }
}

/// What is allowed in a saga. It depends on the step that the saga is nested in.
#[derive(Clone, Copy)]
struct Scope {
    has_faults: bool,
    /// How many levels of nested sagas there may be below.
    depth: u32,
    /// Whether the saga may have a pivot. A saga with a pivot cannot be undone, so it cannot be a
    /// compensatable step.
    may_have_pivot: bool,
    /// Whether the saga may fail for good. The saga of a retriable step may not, since the step is
    /// retried until it succeeds.
    may_fail: bool,
}

/// Draws a saga that may have up to three keys, and whose steps may be nested sagas.
pub(super) fn draw_related_saga(random: &mut ChaCha8Rng, has_faults: bool) -> Definition {
    let keys = if happens(random, 400) { draw_keys(random, 3) } else { Vec::new() };
    let refuses = has_faults && happens(random, 250);
    let scope = Scope { has_faults, depth: DEPTH, may_have_pivot: true, may_fail: has_faults };
    Definition { keys, refuses, ..draw_saga_with_nested(random, scope) }
}

/// Draws a saga whose steps may be nested sagas. A nested saga has keys only if it may fail: it is
/// refused if sagas would wait for each other in a cycle.
fn draw_saga_with_nested(random: &mut ChaCha8Rng, scope: Scope) -> Definition {
    let free = 1 + below(random, 3) as u16;
    let has_pivot = scope.may_have_pivot && happens(random, 500);
    let mut steps = draw_steps(random, free, has_pivot);
    let mut nested = SortedMap::new();
    for (at, step) in steps.iter_mut().enumerate() {
        if scope.depth == 0 || step.class == Class::NoEffect || !happens(random, 200) {
            continue;
        }
        let may_have_pivot = step.class != Class::Compensatable;
        let may_fail = scope.may_fail && step.class != Class::Retriable;
        let inside = Scope { depth: scope.depth - 1, may_have_pivot, may_fail, ..scope };
        let keys = if may_fail && happens(random, 400) { draw_keys(random, 2) } else { Vec::new() };
        let refuses = happens(random, 500);
        let inner = Definition { keys, refuses, ..draw_saga_with_nested(random, inside) };
        // Without faults, no attempt may time out.
        let short = Duration::from_millis(1_000 + below(random, 2_000));
        step.timeout = if scope.has_faults { short } else { Duration::from_secs(60) };
        nested.insert(StepId(at as u16), Arc::new(inner));
    }
    let deadline = draw_deadline(random, scope.has_faults && scope.may_fail);
    Definition { graph: make_graph(deadline, steps), keys: Vec::new(), refuses: false, nested }
}

fn draw_steps(random: &mut ChaCha8Rng, free: u16, has_pivot: bool) -> Vec<Step> {
    let retriable = if has_pivot { below(random, 3) as u16 } else { 0 };
    let mut steps: Vec<Step> = Vec::new();
    for at in 0..free + u16::from(has_pivot) + retriable {
        let class = match at {
            at if at < free && happens(random, 850) => Class::Compensatable,
            at if at < free => Class::NoEffect,
            at if at == free => Class::Pivot,
            _ => Class::Retriable,
        };
        let after = (0..at).filter(|_| happens(random, 350)).map(StepId).collect();
        let attempts_max = Some(2 + below(random, 4) as u32);
        let base = Duration::from_millis(20);
        let cap = Duration::from_millis(200);
        // Without faults, an attempt takes 80 ms at the most.
        let timeout = Duration::from_millis(100 + below(random, 100));
        let retry = Retry { attempts_max, base, cap };
        steps.push(Step { name: format!("s{at}"), class, after, timeout, retry });
    }
    steps
}

fn draw_deadline(random: &mut ChaCha8Rng, has_faults: bool) -> Option<Duration> {
    (happens(random, 300) && has_faults).then(|| Duration::from_millis(100 + below(random, 2_000)))
}

fn make_graph(deadline: Option<Duration>, steps: Vec<Step>) -> Arc<Graph> {
    Arc::new(Graph::new(("random", 1), deadline, steps).expect("the simulator draws valid graphs"))
}

fn draw_keys(random: &mut ChaCha8Rng, most: u64) -> Vec<String> {
    let count = 1 + below(random, most);
    (0..count).map(|_| format!("key-{}", below(random, KEYS))).collect()
}
