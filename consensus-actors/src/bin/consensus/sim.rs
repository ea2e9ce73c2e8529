//! `sim`: simulates clusters with faults, for many seeds on all cores.
//!
//! The results and the digest depend on the seeds only, not on the number of threads or the
//! machine.

use std::{
    fmt::Write as _,
    fs,
    num::NonZeroUsize,
    ops::{ControlFlow, Range},
    path::Path,
    process::ExitCode,
    thread,
    time::Duration,
};

use consensus_actors::{
    __private::tools::{self, About, BYZANTINE, NODES_MIN, usage_error},
    Error, Result,
};
use consensus_core::{
    Time,
    sim::{Builder, Failure, Fault, Faults, Incident, Plan, PlanError, Report, Served, Shrunk},
};

use super::{
    mutants,
    options::Sim,
    progress::Progress,
    protocol::Simulated,
    say,
    tally::{Outcome, Pace, Tally},
    warn,
};

/// The default number of seeds.
const SEEDS: u64 = 1_000;

/// The maximum number of failing seeds that are shrunk. Shrinking one takes as long as some hundred
/// runs.
const SHRUNK_MAX: u64 = 3;

/// The value of `--mutant` that puts no bug back. The seeds keep the plans that they have with a
/// bug, which differ from those of a run without `--mutant`.
pub(super) const NO_MUTANT: &str = "none";

/// Runs seeds. Returns exit code 0 only if none fails and the faults of the profile occurred often
/// enough.
pub(super) fn sim(options: &Sim) -> Result<ExitCode> {
    if (options.profile == BYZANTINE || options.faulty.is_some())
        && !protocol(options).is_byzantine()
    {
        let name = protocol(options).name();
        let message = format!("{name} does not tolerate replicas that lie; add --protocol pbft");
        return Err(usage_error(message));
    }
    if options.faulty >= Some(nodes(options, 0)) {
        return Err(usage_error("--faulty must be less than --nodes"));
    }
    if options.mutants.is_some() || (mutant(options).is_some() && options.seed.is_none()) {
        return mutants::run_mutants(options);
    }
    let mut builder = builder(options);
    if let Some(name) = mutant(options) {
        builder = mutants::add_bug(builder, name, options.protocol)?;
    }
    let plan = plan(builder)?;
    let count = if options.seed.is_some() { 1 } else { SEEDS };
    let seeds = seeds(options, count)?;
    if options.history.is_some() && !options.protocol.has_history() {
        let message = "--history is for `check`, which cannot check this protocol; leave it out, \
                       because each run checks its own results";
        return Err(usage_error(message));
    }
    if let Some(directory) = &options.history {
        fs::create_dir_all(directory).map_err(|error| cannot_write(directory, &error))?;
    }
    let threads = threads(options);
    let campaign = Campaign { options, plan, seeds, threads };
    campaign.run()
}

/// Creates the builder of the plan from the command line.
pub(super) fn builder(options: &Sim) -> Builder {
    let (operations, seconds) = size(options);
    options
        .faulty
        .into_iter()
        .fold(Plan::builder(), Builder::faulty)
        .operations(operations)
        .duration(Duration::from_secs(seconds))
        .faults(protocol(options).faults(&options.profile))
}

/// Returns the protocol to simulate.
pub(super) fn protocol(options: &Sim) -> Simulated {
    options.mutants.unwrap_or(options.protocol)
}

/// Builds a plan.
pub(super) fn plan(builder: Builder) -> Result<Plan> {
    builder.build().map_err(invalid_plan)
}

/// Returns the plan of a seed.
fn plan_of_seed(options: &Sim, plan: &Plan, seed: u64) -> Result<Plan> {
    let plan = plan.with_seed(seed).with_nodes(nodes(options, seed)).map_err(invalid_plan)?;
    // Incidents (other releases, old disks and wrong clocks) show some bugs and hide others. So
    // with a bug put back, half of the seeds run without them.
    let is_plain = is_mutated(options) && seed / 2 % 2 == 1;
    let plain = Incident::ALL
        .iter()
        .copied()
        .filter(|incident| !incident.is_lie())
        .fold(plan.faults(), Faults::without_incident);
    Ok(if is_plain { plan.with_faults(plain) } else { plan })
}

fn invalid_plan(error: PlanError) -> Error {
    usage_error(error.to_string())
}

/// Returns the number of nodes for a seed. Some bugs show sooner with few nodes, others with more.
fn nodes(options: &Sim, seed: u64) -> u64 {
    let usual = if is_mutated(options) { 3 + seed % 2 * 2 } else { 5 };
    options
        .nodes
        .unwrap_or_else(|| if protocol(options).is_byzantine() { NODES_MIN } else { usual })
}

/// Returns the name of the bug that `--mutant` puts back.
fn mutant(options: &Sim) -> Option<&str> {
    options.mutant.as_deref().filter(|name| *name != NO_MUTANT)
}

fn is_mutated(options: &Sim) -> bool {
    options.mutants.is_some() || options.mutant.is_some()
}

/// Returns the seeds from the command line. `count` is the default for their number.
pub(super) fn seeds(options: &Sim, count: u64) -> Result<Range<u64>> {
    let first = options.seed.unwrap_or(0);
    let count = options.seeds.unwrap_or(count);
    let end = first.checked_add(count).ok_or_else(|| {
        let message = format!("{count} seeds from {first} exceed the largest seed; choose others");
        usage_error(message)
    })?;
    Ok(first..end)
}

/// Returns the number of threads.
pub(super) fn threads(options: &Sim) -> NonZeroUsize {
    let cores = || thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
    options.threads.unwrap_or_else(cores)
}

/// The default size of a run: the number of operations, and the seconds of virtual time.
const SIZE: (usize, u64) = (2_000, 60);

/// The default size of a run with a bug put back. Many short runs find a bug sooner than a few long
/// ones.
const SIZE_OF_MUTANTS: (usize, u64) = (400, 20);

fn size(options: &Sim) -> (usize, u64) {
    let (operations, seconds) = if is_mutated(options) { SIZE_OF_MUTANTS } else { SIZE };
    (options.ops.unwrap_or(operations), options.seconds.unwrap_or(seconds))
}

/// Runs a seed, and returns its failure if it has one.
pub(super) fn failure_of_seed(options: &Sim, plan: &Plan, seed: u64) -> Result<Option<Failure>> {
    let plan = plan_of_seed(options, plan, seed)?;
    let report = protocol(options).run(&plan).map_err(Error::application)?;
    Ok(report.failure)
}

/// Runs a seed with the plan that it has for a mutant, but puts no bug back.
pub(super) fn failure_without_mutant(options: &Sim, seed: u64) -> Result<Option<Failure>> {
    failure_of_seed(options, &plan(builder(options))?, seed)
}

/// Describes a failure that the mutant of the run has not caused.
pub(super) fn describe_real_fault(seed: u64, failure: &Failure) -> String {
    format!("seed {seed} fails without the mutant too, so it shows a real fault: {failure}")
}

fn cannot_write(path: &Path, error: &std::io::Error) -> Error {
    usage_error(format!("cannot write {}: {error}", path.display()))
}

/// The seeds to run, and how to run them.
struct Campaign<'a> {
    options: &'a Sim,
    plan: Plan,
    seeds: Range<u64>,
    threads: NonZeroUsize,
}

/// A run that can be written as a trace or a timeline.
struct ShownRun {
    report: Report,
    /// A description of how the run was shrunk, if it was.
    shrunk: Option<String>,
}

impl Campaign<'_> {
    fn run(&self) -> Result<ExitCode> {
        let mut progress = Progress::begin();
        let (tally, mut shown) = self.run_all(&mut progress)?;
        let pace = self.pace(&progress);
        if mutant(self.options).is_some() {
            self.report_real_faults(&tally.failed, &progress)?;
        }
        if let Some(shrunk) = self.shrink_first(&tally.failed, &progress)? {
            shown = Some(shrunk);
        }
        progress.clear();
        tally.print(self.seeds.start, self.plan.faults(), pace);
        let faults = tally.counts.missing(self.plan.faults(), tally.seeds);
        let mut missing: Vec<_> = faults.into_iter().map(Fault::name).collect();
        let incidents = tally.counts.missing_incidents(self.plan.faults(), tally.seeds);
        missing.extend(incidents.into_iter().map(Incident::name));
        // Without faults, queries use only the levels that they declare. Decisions have only one
        // level.
        let has_levels = self.options.protocol.has_history();
        if has_levels && self.plan.faults() != Faults::NONE {
            let is_possible =
                |served: &Served| *served != Served::Lease || self.options.protocol.has_leases();
            missing.extend(
                tally.reads.missing(tally.seeds).into_iter().filter(is_possible).map(Served::name),
            );
        }
        if !missing.is_empty() {
            progress.print(format_args!(
                "too rare to count as tested, less than once in ten seeds, or once in twenty for \
                 incidents: {}; raise --nodes, --seconds or --ops",
                missing.join(", ")
            ));
        }
        if self.options.json {
            say(tally.json(pace));
        }
        self.write(shown.as_ref())?;
        let passed = tally.failed.is_empty() && missing.is_empty();
        Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    /// Runs all seeds and reports those that fail. Returns the run if there is only one seed.
    fn run_all(&self, progress: &mut Progress) -> Result<(Tally, Option<ShownRun>)> {
        let count = self.seeds.end - self.seeds.start;
        let mut tally = Tally::default();
        let mut only = None;
        let mut ended = Ok(());
        let run = |seed| self.run_one(seed);
        tools::in_order(self.threads, self.seeds.clone(), run, |seed, done| {
            let (outcome, report) = match done {
                Ok(done) => done,
                Err(error) => {
                    ended = Err(error);
                    return ControlFlow::Break(());
                }
            };
            tally.add(seed, &outcome);
            only = report.map(|report| ShownRun { report, shrunk: None });
            if let Some(failure) = &outcome.failure {
                let description = describe_failure(failure);
                let again = command(self.options, seed, self.options.mutant.as_deref());
                progress.print(format_args!("seed {seed}: {description}\n  run again: {again}"));
            }
            let pace = self.pace(progress);
            progress.show(|| tally.progress(count, pace));
            ControlFlow::Continue(())
        });
        ended.map(|()| (tally, only))
    }

    fn pace(&self, progress: &Progress) -> Pace {
        Pace { took: progress.elapsed(), threads: self.threads.get() }
    }

    /// Runs one seed. Returns the whole report only if there is only one seed.
    fn run_one(&self, seed: u64) -> Result<(Outcome, Option<Report>)> {
        let is_only = self.seeds.end - self.seeds.start == 1;
        let shows = self.options.trace.is_some() || self.options.html.is_some();
        let plan = plan_of_seed(self.options, &self.plan, seed)?.recording(is_only && shows);
        let report = self.options.protocol.run(&plan).map_err(Error::application)?;
        if let Some(directory) = &self.options.history {
            let path = directory.join(format!("seed-{seed}.jsonl"));
            tools::write_history(&path, &report.history)
                .map_err(|error| cannot_write(&path, &error))?;
        }
        Ok((Outcome::of(&report), is_only.then_some(report)))
    }

    /// Reports the failing seeds that also fail without the mutant.
    fn report_real_faults(&self, failed: &[u64], progress: &Progress) -> Result {
        for &seed in failed {
            if let Some(failure) = failure_without_mutant(self.options, seed)? {
                progress.print(format_args!("{}", describe_real_fault(seed, &failure)));
            }
        }
        Ok(())
    }

    /// Shrinks the first failing seeds and reports them. Returns the first one.
    fn shrink_first(&self, failed: &[u64], progress: &Progress) -> Result<Option<ShownRun>> {
        let count = SHRUNK_MAX.min(failed.len() as u64);
        let shrink = |place: u64| {
            let plan = plan_of_seed(self.options, &self.plan, failed[place as usize])?;
            self.options.protocol.shrink(&plan).map_err(Error::application)
        };
        let mut first = None;
        let mut ended = Ok(());
        tools::in_order(self.threads, 0..count, shrink, |place, done| {
            let seed = failed[place as usize];
            match done {
                Err(error) => ended = Err(error),
                Ok(None) => progress.print(format_args!(
                    "seed {seed} did not fail again: the run is not deterministic"
                )),
                Ok(Some(shrunk)) => {
                    let failure = shrunk.report.failure.as_ref();
                    let description = failure.map(describe_failure).unwrap_or_default();
                    let changes = changes(&shrunk);
                    let runs = shrunk.runs;
                    progress.print(format_args!(
                        "seed {seed}, shrunk in {runs} runs, {changes}: {description}"
                    ));
                    let shown = ShownRun { report: shrunk.report, shrunk: Some(changes) };
                    first.get_or_insert(shown);
                }
            }
            ControlFlow::Continue(())
        });
        ended.map(|()| first)
    }

    /// Writes the trace and the timeline of a run, if requested.
    fn write(&self, shown: Option<&ShownRun>) -> Result {
        let trace = &self.options.trace;
        let html = &self.options.html;
        if trace.is_none() && html.is_none() {
            return Ok(());
        }
        let Some(ShownRun { report, shrunk }) = shown else {
            warn("no seed failed, so --trace and --html write nothing; choose a run with --seed N");
            return Ok(());
        };
        if let Some(path) = trace {
            tools::write_trace(path, &report.trace).map_err(|error| cannot_write(path, &error))?;
        }
        if let Some(path) = html {
            let seed = report.seed;
            let passed = if report.failure.is_some() { "" } else { ", passed" };
            let left = shrunk.as_ref().map_or_else(String::new, |shrunk| format!(", {shrunk}"));
            let about = About {
                title: format!("{} with seed {seed}{left}{passed}", self.options.protocol.name()),
                command: command(self.options, seed, self.options.mutant.as_deref()),
                nodes: nodes(self.options, seed),
            };
            let page = tools::page(&about, report);
            fs::write(path, page).map_err(|error| cannot_write(path, &error))?;
        }
        Ok(())
    }
}

/// Returns the command that runs a seed again, with `mutant` as the value of `--mutant`.
pub(super) fn command(options: &Sim, seed: u64, mutant: Option<&str>) -> String {
    let profile = &options.profile;
    let nodes = nodes(options, seed);
    let protocol = protocol(options).name();
    let faulty = options.faulty.map(|count| format!(" --faulty {count}")).unwrap_or_default();
    let (ops, seconds) = size(options);
    let (features, mutant) = match mutant {
        Some(name) => (" --features mutants", format!(" --mutant {name}")),
        None => ("", String::new()),
    };
    format!(
        "cargo run --release -p consensus-actors{features} --bin consensus -- sim --protocol \
         {protocol} --nodes {nodes} --seed {seed} --profile {profile} --ops {ops} --seconds \
         {seconds}{faulty}{mutant}"
    )
}

/// Returns the description of a failure, with its time and the evidence on separate lines.
fn describe_failure(failure: &Failure) -> String {
    let at = failure.at.since(Time::ZERO).as_secs_f64();
    let mut description = format!("{failure}\n  at {at:.3} s");
    for line in &failure.evidence {
        write!(description, "\n  {line}").expect("a string takes text");
    }
    description
}

/// Describes how much shrinking removed.
fn changes(shrunk: &Shrunk) -> String {
    let Shrunk { faults, operations, .. } = shrunk;
    format!("faults {} -> {}, operations {} -> {}", faults.0, faults.1, operations.0, operations.1)
}
