//! Runs the seeds of a test on all cores, until one fails.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    io::Write,
    num::NonZeroUsize,
    ops::{ControlFlow, Range},
    thread,
};

use super::{
    options::Options,
    report,
    run::{Plan, Run, Script},
    shrink::shrink,
};
use crate::replicated::simulate::{in_order, seed_of_environment};

/// The environment variable that overrides the seeds, with their number or their range.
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
                None => run_all(&plan, self.chosen_seeds()?)?,
            }
        }
        Ok(())
    }

    fn chosen_seeds(&self) -> Result<Range<u64>, String> {
        let Ok(text) = env::var(SEEDS) else { return Ok(0..self.seeds) };
        parse_seeds(&text).ok_or_else(|| {
            format!(
                "{SEEDS}={text} is not a number of seeds, such as 1000, or a range, such as \
                 1000..2000"
            )
        })
    }
}

/// Parses `FIRST..END`, or a number of seeds that begin at 0. There must be at least one seed.
pub(crate) fn parse_seeds(text: &str) -> Option<Range<u64>> {
    let (first, end) = text.split_once("..").unwrap_or(("0", text));
    let seeds: Range<u64> = first.parse().ok()?..end.parse().ok()?;
    (!seeds.is_empty()).then_some(seeds)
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

fn run_all(plan: &Plan, seeds: Range<u64>) -> Result<(), String> {
    let count = seeds.end - seeds.start;
    // The first seed is run again at the end, to find out whether the test is deterministic.
    let plan_of = |number: u64| Plan { seed: seeds.start + number % count, ..plan.clone() };
    let mut first: Option<Run> = None;
    let mut last = None;
    let mut coverage = Coverage::default();
    let mut warnings = BTreeSet::new();
    let make_run = |number| plan_of(number).run(None);
    in_order(threads(), 0..count.saturating_add(1), make_run, |number, run| {
        coverage.add(&run);
        warnings.extend(run.warnings.iter().cloned());
        if run.has_failed() || number == count {
            last = Some((number, run));
            return ControlFlow::Break(());
        }
        first.get_or_insert(run);
        ControlFlow::Continue(())
    });
    for warning in warnings {
        // Test harnesses would hide `eprintln!` if the test passes.
        writeln!(std::io::stderr(), "warning: {}: {warning}", plan.options.name).ok();
    }
    let (number, last) = last.expect("the last run ends the search");
    if number < count {
        return Err(explain_failure(&plan_of(number), last));
    }
    report::check_equal(&plan_of(0), &first.expect("the first seed has passed"), &last)?;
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

#[cfg(test)]
mod tests {
    use super::*;

    // Goal: a search never passes because it has run no seed.
    #[test]
    fn seeds_are_a_number_or_a_range_that_is_not_empty() {
        assert_eq!(parse_seeds("20"), Some(0..20));
        assert_eq!(parse_seeds("7..9"), Some(7..9));
        for text in ["", "0", "-1", "9..7", "7..7", "7..", "..7", "1..=2", "1..2..3"] {
            assert_eq!(parse_seeds(text), None, "{text}");
        }
    }
}
