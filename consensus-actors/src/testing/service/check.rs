//! Runs the seeds of a test on all cores, until one fails.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    io::Write,
    num::NonZeroUsize,
    ops::ControlFlow,
    thread,
};

use super::{
    options::Options,
    report,
    run::{Plan, Run, Script},
    shrink::shrink,
};
use crate::replicated::simulate::{in_order, seed_of_environment};

/// The environment variable that overrides the number of seeds.
const SEEDS: &str = "CONSENSUS_SEEDS";

pub(super) fn threads() -> NonZeroUsize {
    thread::available_parallelism().unwrap_or(NonZeroUsize::MIN)
}

impl Options {
    /// Runs all seeds, or only the one that `CONSENSUS_SEED` names.
    ///
    /// # Panics
    /// If a seed fails.
    #[track_caller]
    pub fn check(&self, new_script: fn() -> Script) {
        if let Err(report) = self.run_protocols(new_script) {
            panic!("{}: {report}", self.name);
        }
    }

    fn run_protocols(&self, new_script: fn() -> Script) -> Result<(), String> {
        if !(1..=9).contains(&self.nodes) {
            return Err(format!("a simulation has 1 to 9 nodes, not {}", self.nodes));
        }
        let mut protocols = Vec::from_iter(self.protocols.iter().copied().map(Some));
        if protocols.is_empty() {
            protocols.push(None);
        }
        for protocol in protocols {
            let options = self.clone();
            let plan = Plan { options, new_script, protocol, seed: 0, left_out: BTreeSet::new() };
            match seed_of_environment()? {
                Some(seed) => run_one(&Plan { seed, ..plan })?,
                None => run_all(&plan, self.seed_count()?)?,
            }
        }
        Ok(())
    }

    fn seed_count(&self) -> Result<u64, String> {
        let Ok(text) = env::var(SEEDS) else { return Ok(self.seeds) };
        let count = text.parse().ok().filter(|count| *count > 0);
        count.ok_or_else(|| format!("{SEEDS}={text} is not a number of seeds, such as 1000"))
    }
}

fn run_one(plan: &Plan) -> Result<(), String> {
    let run = plan.run(None);
    if run.has_failed() {
        return Err(explain_failure(plan, run));
    }
    report::check_equal(plan, &run, &plan.run(None))?;
    // Test harnesses do not capture this, and whoever runs one seed wants to see it.
    writeln!(std::io::stderr(), "{}: {}", plan.options.name, report::passed(plan, &run)).ok();
    Ok(())
}

fn run_all(plan: &Plan, seeds: u64) -> Result<(), String> {
    // The first seed is run again at the end, to find out whether the test is deterministic.
    let plan_of = |number: u64| Plan { seed: number % seeds, ..plan.clone() };
    let mut first: Option<Run> = None;
    let mut last = None;
    let mut coverage = Coverage::default();
    let make_run = |number| plan_of(number).run(None);
    in_order(threads(), 0..seeds.saturating_add(1), make_run, |number, run| {
        coverage.add(&run);
        if run.has_failed() || number == seeds {
            last = Some((number, run));
            return ControlFlow::Break(());
        }
        first.get_or_insert(run);
        ControlFlow::Continue(())
    });
    let (number, last) = last.expect("the last run ends the search");
    if number < seeds {
        return Err(explain_failure(&plan_of(number), last));
    }
    report::check_equal(plan, &first.expect("the first seed has passed"), &last)?;
    coverage.check()
}

/// What all runs together have exercised. A test that has checked nothing must not pass.
#[derive(Default)]
struct Coverage {
    best_result: Option<Result<(), String>>,
    checked_invariants: BTreeMap<String, bool>,
}

impl Coverage {
    fn add(&mut self, run: &Run) {
        if self.best_result.is_none() || run.best_result == Some(Ok(())) {
            self.best_result.clone_from(&run.best_result);
        }
        for (place, was_checked) in &run.invariants {
            *self.checked_invariants.entry(place.clone()).or_default() |= was_checked;
        }
    }

    fn check(&self) -> Result<(), String> {
        if let Some(Err(error)) = &self.best_result {
            return Err(format!(
                "all calls of the callers have failed, so nothing was tested; the first error: \
                 {error}"
            ));
        }
        match self.checked_invariants.iter().find(|(_, was_checked)| !**was_checked) {
            Some((place, _)) => Err(format!(
                "the invariant at {place} was never checked; add it before the commands, and name \
                 a hosted type that is not eventual"
            )),
            None => Ok(()),
        }
    }
}

fn explain_failure(plan: &Plan, run: Run) -> String {
    if run.is_blocked {
        return report::blocked(plan);
    }
    if let Err(difference) = report::check_equal(plan, &run, &plan.run(None)) {
        return difference;
    }
    let original_size = report::size(&run);
    report::failed(plan, &shrink(plan, run), &original_size)
}
