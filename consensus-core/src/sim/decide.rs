//! Runs of decisions, one after the other: running a plan, and shrinking a run that fails.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{
    deciding::Deciding,
    decision::{Decision, Event},
    decision_script::{self, DecisionScript},
    engine::Engine,
    failure::Failure,
    plan::Plan,
    report::Report,
    served::Reads,
    shrinking::{Shrinking, Shrunk},
};

/// Runs `plan`. Its time and its operations are divided among decisions. Each decision is about one
/// value, and has a group of its own.
pub fn decide<P: Deciding>(plan: &Plan) -> Report {
    run::<P>(plan, &decision_script::draw(plan))
}

/// Shrinks a run that fails; returns `None` if it does not fail.
///
/// Decisions that the failure does not need are left out first, then faults and calls. The same
/// plan is always shrunk to the same run.
pub fn shrink_decisions<P: Deciding>(plan: &Plan) -> Option<Shrunk> {
    let script = decision_script::draw(plan);
    let fails = |script: &Vec<DecisionScript>| run::<P>(plan, script).failure;
    let failure = fails(&script)?;
    let before = sizes(&script);
    let mut shrinking = Shrinking { failure, script, runs: 1, run: fails };
    shrinking.drop_parts(Vec::len, |script, from, to| {
        script.drain(from..to);
    });
    let simplifications: [fn(&mut DecisionScript); 4] = [
        |script| script.environment.loss = 0,
        |script| script.environment.duplication = 0,
        |script| script.environment.reordering = 0,
        |script| script.environment.drift.iter_mut().for_each(|drift| *drift = 0),
    ];
    for simplify in simplifications {
        let mut script = shrinking.script.clone();
        script.iter_mut().for_each(simplify);
        shrinking.try_script(script);
    }
    let last =
        |script: &Vec<DecisionScript>| script.last().map_or(0, |script| script.fault_events.len());
    shrinking.drop_parts(last, |script, from, to| {
        script.last_mut().map(|script| script.fault_events.drain(from..to).count());
    });
    let last =
        |script: &Vec<DecisionScript>| script.last().map_or(0, |script| script.planned_calls.len());
    shrinking.drop_parts(last, |script, from, to| {
        script.last_mut().map(|script| script.planned_calls.drain(from..to).count());
    });

    let Shrinking { script, runs, .. } = shrinking;
    let after = sizes(&script);
    let report = run::<P>(&plan.recording(true), &script);
    let (faults, operations) = ((before.0, after.0), (before.1, after.1));
    Some(Shrunk { report, faults, operations, runs })
}

/// Returns the number of faults and the number of calls.
fn sizes(script: &[DecisionScript]) -> (usize, usize) {
    let fault_events = script.iter().map(|script| script.fault_events.len()).sum();
    let planned_calls = script.iter().map(|script| script.planned_calls.len()).sum();
    (fault_events, planned_calls)
}

fn run<P: Deciding>(plan: &Plan, script: &[DecisionScript]) -> Report {
    let mut engine = Engine::new(plan);
    let mut failure = None;
    for script in script {
        failure = run_one::<P>(plan, script, &mut engine).err();
        if failure.is_some() {
            break;
        }
    }
    engine.into_report(plan, failure, Reads::default())
}

/// Runs one decision.
fn run_one<P: Deciding>(
    plan: &Plan,
    script: &DecisionScript,
    engine: &mut Engine<Event>,
) -> Result<(), Failure> {
    // A failed assertion in the code under test is reported as a failure of the run.
    let done = catch_unwind(AssertUnwindSafe(|| {
        let mut decision = Decision::<P>::new(plan, script.clone(), engine)?;
        decision.run()?;
        decision.check_results()
    }));
    done.unwrap_or_else(|panic| Err(Failure::of_panic(panic.as_ref(), engine.now)))
}
