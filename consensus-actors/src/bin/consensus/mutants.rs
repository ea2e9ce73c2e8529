//! `sim --mutants`: puts known bugs back one at a time, and runs seeds until the bug is caught.
//!
//! A failing seed counts as a catch only if it passes without the bug. Otherwise it has found a
//! real fault, and the command fails.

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
    sim::{Builder, Failure},
};
use serde_json::{Value as Json, json};

use super::{options::Sim, progress::Progress, protocol::Simulated, say, sim};

/// The default for the maximum number of seeds until a bug is caught.
const SEEDS_MAX: u64 = 5_000;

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

/// Tests each bug. Returns exit code 0 only if all are caught and no real fault is found.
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
        seeds: sim::seeds(options, SEEDS_MAX)?,
        threads: sim::threads(options),
    };
    let mut progress = Progress::begin();
    let mut results = Vec::new();
    for (number, bug) in (1..).zip(bugs.iter().copied()) {
        let result = MutantResult { bug, verdict: run.hunt(bug, &mut progress)? };
        progress.print(format_args!("{number} of {}, {bug}: {}", bugs.len(), result.summary()));
        if let Verdict::RealFault { seed, .. } = result.verdict {
            let again = sim::command(options, seed, Some(sim::NO_MUTANT));
            progress.print(format_args!("  run again: {again}"));
        }
        results.push(result);
    }
    progress.clear();
    print(&results, &run.seeds);
    say(format_args!("{:.0} s on {} threads", progress.elapsed().as_secs_f64(), run.threads));
    if options.json {
        say(as_json(&results));
    }
    let passed = results.iter().all(|result| result.caught().is_some() || result.is_skipped());
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

struct MutantRun<'a> {
    options: &'a Sim,
    seeds: Range<u64>,
    threads: NonZeroUsize,
}

/// The result for one bug.
struct MutantResult {
    bug: Bug,
    verdict: Verdict,
}

/// How the search for a bug has ended.
enum Verdict {
    /// The last of `seeds_needed` seeds fails with the bug, and passes without it.
    Caught { seeds_needed: u64, failure: Failure },
    /// All seeds pass.
    Missed,
    /// No seed was run. Random runs show the bug too rarely, so only its scripted test covers it.
    Skipped,
    /// A seed fails without the bug too.
    RealFault { seed: u64, failure: Failure },
}

impl MutantRun<'_> {
    fn hunt(&self, bug: Bug, progress: &mut Progress) -> Result<Verdict> {
        if bug.is_seldom() && self.options.mutant.is_none() {
            return Ok(Verdict::Skipped);
        }
        let Some((seed, failure)) = self.first_failure(bug, progress)? else {
            return Ok(Verdict::Missed);
        };
        Ok(match sim::failure_without_mutant(self.options, seed)? {
            Some(failure) => Verdict::RealFault { seed, failure },
            None => Verdict::Caught { seeds_needed: seed - self.seeds.start + 1, failure },
        })
    }

    /// Returns the lowest seed that fails with a bug put back, and its failure.
    fn first_failure(&self, bug: Bug, progress: &mut Progress) -> Result<Option<(u64, Failure)>> {
        let plan = sim::plan(sim::builder(self.options).bug(bug))?;
        let run = |seed| sim::failure_of_seed(self.options, &plan, seed);
        let seeds_max = self.seeds.end - self.seeds.start;
        let mut first = None;
        tools::in_order(self.threads, self.seeds.clone(), run, |seed, done| {
            let seeds_run = seed - self.seeds.start + 1;
            progress.show(|| format!("{bug}: {seeds_run} of at most {seeds_max} seeds"));
            first = match done {
                Ok(None) => return ControlFlow::Continue(()),
                Ok(Some(failure)) => Some(Ok((seed, failure))),
                Err(error) => Some(Err(error)),
            };
            ControlFlow::Break(())
        });
        first.transpose()
    }
}

impl MutantResult {
    /// Returns the number of seeds until the bug was caught, and the failure of the last one.
    fn caught(&self) -> Option<(u64, &Failure)> {
        let Verdict::Caught { seeds_needed, failure } = &self.verdict else { return None };
        Some((*seeds_needed, failure))
    }

    /// Returns the seed that fails without the bug, and that failure.
    fn real_fault(&self) -> Option<(u64, &Failure)> {
        let Verdict::RealFault { seed, failure } = &self.verdict else { return None };
        Some((*seed, failure))
    }

    fn is_skipped(&self) -> bool {
        matches!(self.verdict, Verdict::Skipped)
    }

    fn summary(&self) -> String {
        match &self.verdict {
            Verdict::Caught { seeds_needed, failure } => {
                format!("caught in {seeds_needed} seeds, {failure}")
            }
            Verdict::Missed => "not caught".to_owned(),
            Verdict::Skipped => format!("only tested by {}", self.bug.pinned_by()),
            Verdict::RealFault { seed, failure } => sim::describe_real_fault(*seed, failure),
        }
    }
}

fn print(results: &[MutantResult], seeds: &Range<u64>) {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["MUTANT", "SEEDS", "CAUGHT BY", "TEST", "RULE"]);
    for column in table.column_iter_mut().skip(1).take(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    for MutantResult { bug, verdict } in results {
        let (seeds_needed, by) = match verdict {
            Verdict::Caught { seeds_needed, failure } => {
                (seeds_needed.to_string(), failure.flaw.to_string())
            }
            Verdict::Skipped => ("-".to_owned(), "not run".to_owned()),
            Verdict::Missed => ("-".to_owned(), "not caught".to_owned()),
            Verdict::RealFault { .. } => ("-".to_owned(), "fails without the mutant".to_owned()),
        };
        table.add_row([bug.name(), &seeds_needed, &by, bug.pinned_by(), bug.rule()]);
    }
    say(table);
    let caught = count(results, |result| result.caught().is_some());
    let scripted_only = count(results, MutantResult::is_skipped);
    let all = results.len() - scripted_only;
    let limit = seeds.end - seeds.start;
    say(format_args!("{caught} of {all} caught in at most {limit} seeds each"));
    if scripted_only > 0 {
        say(format_args!(
            "{scripted_only} others were not run, because random runs rarely show them; they have \
             scripted tests, and --mutant NAME runs one of them"
        ));
    }
    for result in results.iter().filter(|result| result.real_fault().is_some()) {
        say(format_args!("{}: {}", result.bug, result.summary()));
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
        .filter(|result| !result.is_skipped())
        .map(|result| result.caught().map(|(seeds, _)| seeds))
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
        let bug = result.bug;
        let caught = result.caught();
        let real_fault = result
            .real_fault()
            .map(|(seed, failure)| json!({ "seed": seed, "what": failure.to_string() }));
        json!({
            "mutant": bug.name(),
            "rule": bug.rule(),
            "pinned_by": bug.pinned_by(),
            "seeds": caught.map(|(seeds, _)| seeds),
            "caught_by": caught.map(|(_, failure)| failure.flaw.to_string()),
            "what": caught.map(|(_, failure)| failure.to_string()),
            "left_to_script": result.is_skipped(),
            "real_fault": real_fault,
            // No seed is run without faults. These keys exist for programs that read them.
            "calm_green": 0,
            "calm_seeds": 0,
            "calm_failure": null,
        })
    });
    json!({
        "mutants": mutants.collect::<Vec<_>>(),
        "caught": count(results, |result| result.caught().is_some()),
        "median": median(results),
        "worst": worst(results),
    })
}
