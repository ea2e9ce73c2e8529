//! `sim --mutants`: puts known bugs back one at a time, and runs seeds until the bug is caught.
//!
//! Without faults, callers must not notice the bug, whatever the protocol's invariants show. A
//! known bug is unsafe under faults, but the program must work otherwise.

use std::{
    num::NonZeroUsize,
    ops::{ControlFlow, Range},
    process::ExitCode,
};

use comfy_table::{CellAlignment, Table, presets};
use consensus_actors::{
    __private::tools::{self, usage_error},
    Result,
};
use consensus_core::{
    mutants::Bug,
    sim::{Builder, Failure, Plan, Profile},
};
use serde_json::{Value as Json, json};

use super::{options::Sim, progress::Progress, protocol::Simulated, say, sim};

/// The default for the maximum number of seeds until a bug is caught.
const SEEDS_MAX: u64 = 5_000;

/// The number of seeds without faults. All of them must pass, because a mutant must be unsafe but
/// not broken.
const CALM_SEEDS: u64 = 10;

/// Adds the bug `name` to a plan. The protocol must be able to show this bug.
pub(super) fn add_bug(builder: Builder, name: &str, protocol: Simulated) -> Result<Builder> {
    Ok(builder.bug(find_bug(name, protocol)?))
}

fn find_bug(name: &str, protocol: Simulated) -> Result<Bug> {
    let bug = name.parse::<Bug>().map_err(|error| {
        let hint = tools::did_you_mean(name, Bug::all().map(Bug::name));
        usage_error(format!("{error}{hint}"))
    })?;
    if !protocol.bugs().contains(&bug) {
        let advice = match Simulated::showing(bug) {
            Some(other) => format!("add --protocol {}", other.name()),
            None => format!("no simulation shows it, but the test {:?} does", bug.pinned_by()),
        };
        let message = format!("{bug} is not a bug of {}; {advice}", protocol.name());
        return Err(usage_error(message));
    }
    Ok(bug)
}

/// Tests each bug. Returns exit code 0 only if all are caught and none shows without faults.
pub(super) fn run_mutants(options: &Sim) -> Result<ExitCode> {
    if options.history.is_some() || options.trace.is_some() || options.html.is_some() {
        let message = "--history, --trace and --html need the seed of a mutant's run; add --seed N";
        return Err(usage_error(message));
    }
    let bugs = match &options.mutant {
        Some(name) => vec![find_bug(name, options.protocol)?],
        None => {
            let (part, parts) = options.part.unwrap_or((1, 1));
            sim::protocol(options).bugs().into_iter().skip(part - 1).step_by(parts).collect()
        }
    };
    let run = MutantRun {
        options,
        builder: sim::builder(options),
        seeds: sim::seeds(options, SEEDS_MAX)?,
        threads: sim::threads(options),
    };
    let mut progress = Progress::begin();
    let mut results = Vec::new();
    for (number, bug) in (1..).zip(bugs.iter().copied()) {
        let result = run.test(bug, &mut progress)?;
        progress.print(format_args!("{number} of {}, {bug}: {}", bugs.len(), result.summary()));
        results.push(result);
    }
    progress.clear();
    print(&results, &run.seeds);
    say(format_args!("{:.0} s on {} threads", progress.elapsed().as_secs_f64(), run.threads));
    if options.json {
        say(as_json(&results));
    }
    let is_passed = |result: &MutantResult| {
        let is_caught = result.caught.is_some() || result.scripted_only;
        is_caught && result.calm_passed == CALM_SEEDS
    };
    let passed = results.iter().all(is_passed);
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

struct MutantRun<'a> {
    options: &'a Sim,
    builder: Builder,
    seeds: Range<u64>,
    threads: NonZeroUsize,
}

/// The result for one bug.
struct MutantResult {
    bug: Bug,
    /// The number of seeds without faults that passed.
    calm_passed: u64,
    /// The first failure without faults, with its seed.
    calm_failure: Option<(u64, Failure)>,
    /// The number of seeds until the bug was caught, and the failure of the last one.
    caught: Option<(u64, Failure)>,
    /// Whether only a scripted test covers the bug, because random runs show it too rarely.
    scripted_only: bool,
}

impl MutantRun<'_> {
    fn test(&self, bug: Bug, progress: &mut Progress) -> Result<MutantResult> {
        let calm = self.builder.clone().bug(bug).invariants(false).faults(Profile::Calm.faults());
        let mut calm_passed = 0;
        let mut calm_failure = None;
        self.run_seeds(&sim::plan(calm)?, 0..CALM_SEEDS, |seed, failure| {
            match failure {
                None => calm_passed += 1,
                Some(failure) => calm_failure = calm_failure.take().or(Some((seed, failure))),
            }
            ControlFlow::Continue(())
        })?;
        let mut caught = None;
        let faulty = sim::plan(self.builder.clone().bug(bug))?;
        let scripted_only = bug.is_seldom() && self.options.mutant.is_none();
        let seeds = if scripted_only { 0..0 } else { self.seeds.clone() };
        self.run_seeds(&faulty, seeds, |seed, failure| {
            let seeds = seed - self.seeds.start + 1;
            let most = self.seeds.end - self.seeds.start;
            progress.show(|| format!("{bug}: {seeds} of at most {most} seeds"));
            caught = failure.map(|failure| (seeds, failure));
            if caught.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(MutantResult { bug, calm_passed, calm_failure, caught, scripted_only })
    }

    /// Runs the seeds of a plan, and calls `take` with their failures in the order of the seeds.
    fn run_seeds(
        &self,
        plan: &Plan,
        seeds: Range<u64>,
        mut take: impl FnMut(u64, Option<Failure>) -> ControlFlow<()>,
    ) -> Result {
        let mut ended = Ok(());
        let protocol = sim::protocol(self.options);
        let run = |seed| {
            let report = sim::run(protocol, &sim::plan_of_seed(self.options, plan, seed)?);
            report.map(|report| report.failure)
        };
        tools::in_order(self.threads, seeds, run, |seed, done| match done {
            Ok(failure) => take(seed, failure),
            Err(error) => {
                ended = Err(error);
                ControlFlow::Break(())
            }
        });
        ended
    }
}

impl MutantResult {
    fn summary(&self) -> String {
        let caught = match &self.caught {
            Some((seeds, failure)) => format!("caught in {seeds} seeds, {failure}"),
            None if self.scripted_only => format!("only tested by {}", self.bug.pinned_by()),
            None => "not caught".to_owned(),
        };
        match &self.calm_failure {
            Some((seed, failure)) => format!("{caught}; without faults, seed {seed}: {failure}"),
            None => caught,
        }
    }
}

fn print(results: &[MutantResult], seeds: &Range<u64>) {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["MUTANT", "SEEDS", "CAUGHT BY", "NO FAULTS", "TEST", "RULE"]);
    for column in table.column_iter_mut().skip(1).take(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    for MutantResult { bug, calm_passed, caught, scripted_only, .. } in results {
        let (seeds_needed, by) = match caught {
            Some((seeds_needed, failure)) => (seeds_needed.to_string(), failure.flaw.to_string()),
            None if *scripted_only => ("-".to_owned(), "not run".to_owned()),
            None => ("-".to_owned(), "not caught".to_owned()),
        };
        let calm = format!("{calm_passed} of {CALM_SEEDS}");
        table.add_row([bug.name(), &seeds_needed, &by, &calm, bug.pinned_by(), bug.rule()]);
    }
    say(table);
    let caught = count(results, |result| result.caught.is_some());
    let scripted_only = count(results, |result| result.scripted_only);
    let all = results.len() - scripted_only;
    let limit = seeds.end - seeds.start;
    say(format_args!("{caught} of {all} caught in at most {limit} seeds each"));
    if scripted_only > 0 {
        say(format_args!(
            "{scripted_only} others were not run, because random runs rarely show them; they have \
             scripted tests, and --mutant NAME runs one of them"
        ));
    }
    for MutantResult { bug, calm_failure, .. } in results {
        if let Some((seed, failure)) = calm_failure {
            say(format_args!("{bug} fails even without faults: seed {seed}, {failure}"));
        }
    }
    if sorted(results).is_empty() {
        return;
    }
    let shown =
        |seeds: Option<u64>| seeds.map_or_else(|| "not caught".to_owned(), |n| n.to_string());
    let median = shown(median(results));
    let worst = shown(worst(results));
    say(format_args!("seeds until caught: median {median}, worst {worst}"));
}

fn count(results: &[MutantResult], has: impl Fn(&MutantResult) -> bool) -> usize {
    results.iter().filter(|result| has(result)).count()
}

/// Returns the number of seeds that each tested bug took, in ascending order. Bugs that were not
/// caught are last.
fn sorted(results: &[MutantResult]) -> Vec<Option<u64>> {
    let mut seeds_needed: Vec<_> = results
        .iter()
        .filter(|result| !result.scripted_only)
        .map(|result| result.caught.as_ref().map(|(seeds, _)| *seeds))
        .collect();
    seeds_needed.sort_unstable_by_key(|seeds| seeds.unwrap_or(u64::MAX));
    seeds_needed
}

fn median(results: &[MutantResult]) -> Option<u64> {
    let seeds_needed = sorted(results);
    seeds_needed.get(seeds_needed.len() / 2).copied().flatten()
}

fn worst(results: &[MutantResult]) -> Option<u64> {
    sorted(results).last().copied().flatten()
}

fn as_json(results: &[MutantResult]) -> Json {
    let mutants = results.iter().map(|result| {
        let MutantResult { bug, calm_passed, calm_failure, caught, scripted_only } = result;
        let failed = |failed: &Option<(u64, Failure)>| {
            failed.as_ref().map(|(_, failure)| failure.to_string())
        };
        json!({
            "mutant": bug.name(),
            "rule": bug.rule(),
            "pinned_by": bug.pinned_by(),
            "seeds": caught.as_ref().map(|(seeds, _)| seeds),
            "caught_by": caught.as_ref().map(|(_, failure)| failure.flaw.to_string()),
            "what": failed(caught),
            "left_to_script": scripted_only,
            "calm_green": calm_passed,
            "calm_seeds": CALM_SEEDS,
            "calm_failure": failed(calm_failure),
        })
    });
    json!({
        "mutants": mutants.collect::<Vec<_>>(),
        "caught": count(results, |result| result.caught.is_some()),
        "median": median(results),
        "worst": worst(results),
    })
}
