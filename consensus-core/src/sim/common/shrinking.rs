//! Shrinking a failing run: fewer faults and fewer operations that still cause the same kind of
//! failure.

use super::{plan::Plan, report::Report};
use crate::{
    protocols::{log_protocol::LogProtocol, sim_hooks::incident::Incident},
    sim::{
        Failure,
        log::{
            runner::{draw_script, run_script},
            script::Script,
        },
        workloads::workload::{AnyWorkload, Workload},
    },
    state::state_machine::StateMachine,
};

/// A failing run that was shrunk.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The shrunk run, with its trace.
    pub report: Report,
    /// How many planned faults there were, before and after.
    pub faults: (usize, usize),
    /// How many operations there were, before and after.
    pub operations: (usize, usize),
    /// How many runs it took.
    pub runs: usize,
}

/// Shrinks a run that fails, by leaving out the operations with the highest numbers. `run` runs a
/// plan with the given number of operations. Returns `None` if the run does not fail.
pub(crate) fn shrink_operations(
    plan: &Plan,
    run: impl Fn(&Plan, usize) -> Report,
) -> Option<Shrunk> {
    let all = plan.operations();
    let mut count = all;
    let mut runs = 1;
    run(plan, count).failure?;
    let mut step = count / 2;
    while step > 0 {
        runs += 1;
        if count > step && run(plan, count - step).failure.is_some() {
            count -= step;
        } else {
            step /= 2;
        }
    }
    let report = run(&plan.recording(true), count);
    let faults = plan.faults().iter().count();
    Some(Shrunk { report, faults: (faults, faults), operations: (all, count), runs })
}

/// The most runs that shrinking takes.
const RUNS_MAX: usize = 300;

/// How often the shrunk run is repeated if it passes.
const AGAIN_MAX: usize = 20;

/// Shrinks a run that fails; returns `None` if it does not fail.
///
/// The parts of a run draw from random streams of their own, so what is left behaves much as
/// before. The same plan is always shrunk to the same run.
///
/// # Errors
/// A text for people, if the workload cannot make an operation.
pub fn shrink<P: LogProtocol, S: StateMachine>(
    plan: &Plan,
    workload: &dyn Workload<S>,
) -> Result<Option<Shrunk>, String> {
    shrink_any::<P>(plan, &workload)
}

fn shrink_any<P: LogProtocol>(
    plan: &Plan,
    workload: &dyn AnyWorkload,
) -> Result<Option<Shrunk>, String> {
    let script = draw_script::<P>(plan, workload)?;
    let run_plan = |plan: &Plan, script: &Script| {
        run_script::<P>(plan, script.clone(), workload, Default::default())
    };
    let run = |script: &Script| run_plan(plan, script).failure;
    let Some(failure) = run(&script) else { return Ok(None) };
    let before = (script.fault_events.len(), script.calls.len());
    let mut shrinking = Shrinking { failure, script, runs: 1, run };
    shrinking.drop_random_faults();
    // Operations take the most time, so most of them are removed first.
    shrinking.drop_calls();
    shrinking.drop_fault_events();
    shrinking.drop_calls();

    let Shrinking { script, runs, .. } = shrinking;
    let after = (script.fault_events.len(), script.calls.len());
    let plan = plan.recording(true);
    let report = || run_plan(&plan, &script);
    let mut last = report();
    // A state machine that is not deterministic fails only sometimes.
    for _ in 0..AGAIN_MAX {
        if last.failure.is_some() {
            break;
        }
        last = report();
    }
    let report = last;
    let faults = (before.0, after.0);
    let operations = (before.1, after.1);
    Ok(Some(Shrunk { report, faults, operations, runs }))
}

/// A failing run while it is shrunk.
pub(crate) struct Shrinking<T, R> {
    pub(crate) failure: Failure,
    pub(crate) script: T,
    pub(crate) runs: usize,
    pub(crate) run: R,
}

impl<T: Clone, R: Fn(&T) -> Option<Failure>> Shrinking<T, R> {
    /// Takes over `script` if it causes the same kind of failure. Returns whether it does.
    pub(crate) fn try_script(&mut self, script: T) -> bool {
        if self.runs >= RUNS_MAX {
            return false;
        }
        self.runs += 1;
        let Some(failure) = (self.run)(&script) else { return false };
        if failure.flaw != self.failure.flaw {
            return false;
        }
        self.failure = failure;
        self.script = script;
        true
    }

    /// Removes parts of a list as long as the run still fails: halves, quarters, and so on to
    /// single items (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input",
    /// 2002).
    pub(crate) fn drop_parts(&mut self, length: fn(&T) -> usize, drop: fn(&mut T, usize, usize)) {
        let mut part = length(&self.script).div_ceil(2);
        while part > 0 && self.runs < RUNS_MAX {
            let mut from = 0;
            while from < length(&self.script) {
                let mut script = self.script.clone();
                let to = (from + part).min(length(&script));
                drop(&mut script, from, to);
                if !self.try_script(script) {
                    from = to;
                }
            }
            part /= 2;
        }
    }
}

impl<R: Fn(&Script) -> Option<Failure>> Shrinking<Script, R> {
    /// Tries to remove each fault that happens with a probability, and each kind of incident.
    fn drop_random_faults(&mut self) {
        let simplifications: [fn(&mut Script); 7] = [
            |script| script.rollout = None,
            |script| script.remove_incidents(Incident::OldDisk),
            |script| script.remove_incidents(Incident::ClockAhead),
            |script| script.environment.loss = 0,
            |script| script.environment.duplication = 0,
            |script| script.environment.reordering = 0,
            |script| script.environment.drift.fill(0),
        ];
        for simplify in simplifications {
            let mut script = self.script.clone();
            simplify(&mut script);
            self.try_script(script);
        }
    }

    fn drop_fault_events(&mut self) {
        self.drop_parts(
            |script| script.planned_incidents.len(),
            |script, from, to| {
                script.planned_incidents.drain(from..to);
            },
        );
        self.drop_parts(
            |script| script.fault_events.len(),
            |script, from, to| {
                script.fault_events.drain(from..to);
            },
        );
    }

    fn drop_calls(&mut self) {
        self.drop_parts(
            |script| script.calls.len(),
            |script, from, to| {
                script.calls.drain(from..to);
            },
        );
    }
}
